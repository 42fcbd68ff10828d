//! Authorizations and their challenges.
//!
//! The request that accepts a challenge makes the first attempt, and the client's polls make the others. A new leader
//! therefore has no work to take over.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use http::header::LINK;
use keyward_core::runtime::destinations;
use keyward_core::runtime::state::NodeState;
use keyward_model::{Entropy, Id};
use keyward_outbound::{ChallengeClient, ChallengeFault, Outage};
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::account::Account;
use super::directory::Directory;
use super::order::{Order, identifier, unknown};
use super::problem::{Failure, Outcome, document};
use super::{config, encode, hash, tls_alpn, with_header};
use crate::x509::format_time;

const HTTP: &str = "http-01";
const DNS: &str = "dns-01";
const TLS_ALPN: &str = "tls-alpn-01";
const ATTEMPTS_MAX: u8 = 4;
/// The pause after the first failure. Each further one is longer by as much.
const RETRY_S: i64 = 3;
/// Below the timeouts of clients and of forwarding.
const ATTEMPT_MAX: Duration = Duration::from_secs(7);
/// Attempts that run at once for a tenant. Unproven accounts may use half. Others wait for the next poll.
const RUNNING_MAX: usize = 128;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Authorization {
    /// A host name, which may begin with `*.`, or an IP address.
    pub(super) name: String,
    pub(super) status: Status,
    token: String,
    /// The type of the challenge that the client has accepted.
    accepted: Option<String>,
    attempts: u8,
    attempted_s: i64,
    /// The problem document of the last attempt.
    error: Option<Value>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    #[default]
    Pending,
    Valid,
    Invalid,
    Deactivated,
}

/// The tokens of the attempts that are running.
#[derive(Default)]
struct Attempts(Mutex<BTreeSet<String>>);

struct AttemptPermit<'a>(&'a Attempts, String);

impl Authorization {
    pub(super) fn new(name: String, entropy: &dyn Entropy) -> Self {
        let mut token = [0; 24];
        entropy.fill(&mut token);
        Self { name, token: encode(&token), ..Self::default() }
    }

    pub(super) fn is_due(&self, now_s: i64) -> bool {
        self.is_processing() && now_s >= self.attempted_s + RETRY_S * i64::from(self.attempts)
    }

    fn is_processing(&self) -> bool {
        self.status == Status::Pending && self.accepted.is_some()
    }

    fn host(&self) -> &str {
        self.name.trim_start_matches("*.")
    }

    fn kinds(&self) -> &'static [&'static str] {
        match self.name.parse::<IpAddr>() {
            Ok(_) => &[HTTP],
            Err(_) if self.name.starts_with('*') => &[DNS],
            Err(_) => &[HTTP, DNS, TLS_ALPN],
        }
    }

    fn challenge(&self, directory: &Directory<'_>, id: &str, kind: &str) -> Value {
        let url = format!("{}challenge/{id}/{kind}", directory.url);
        let mut body = json!({ "type": kind, "url": url, "token": self.token, "status": "pending" });
        if self.accepted.as_deref() == Some(kind) {
            body["status"] = match self.status {
                Status::Pending => "processing",
                Status::Valid => "valid",
                Status::Invalid | Status::Deactivated => "invalid",
            }
            .into();
            match &self.error {
                Some(error) => body["error"] = error.clone(),
                None if self.status == Status::Valid => body["validated"] = format_time(self.attempted_s).into(),
                None => {}
            }
        }

        body
    }

    fn response(&self, body: &Value) -> ApiResponse {
        let retry_after_s = self.is_processing().then_some(RETRY_S.unsigned_abs());
        ApiResponse { retry_after_s, ..ApiResponse::bare(200, body) }
    }
}

pub(super) async fn authorization(directory: &Directory<'_>, signer: &Account, id: &str, payload: &Value) -> Outcome {
    let (mut order, at) = find(directory, signer, id)?;
    if payload["status"] == "deactivated" {
        let deactivate = |one: &mut Authorization| {
            if one.status != Status::Invalid {
                one.status = Status::Deactivated;
            }
        };
        change(directory, signer, (&mut order, at), "deactivate_authorization", &deactivate).await?;
    }

    validate(directory, signer, &mut order, at).await?;
    let found = &order.authorizations[at];
    let is_final = matches!(found.status, Status::Valid | Status::Invalid);
    let kinds = found.kinds().iter().copied().filter(|kind| !is_final || found.accepted.as_deref() == Some(*kind));

    let mut body = json!({
        "identifier": identifier(found.host()),
        "status": found.status,
        "expires": format_time(order.expires_s),
        "challenges": kinds.map(|kind| found.challenge(directory, id, kind)).collect::<Value>(),
    });
    if found.name.starts_with('*') {
        body["wildcard"] = true.into();
    }
    if directory.now_s >= order.expires_s && matches!(found.status, Status::Pending | Status::Valid) {
        body["status"] = "expired".into();
    }
    Ok(found.response(&body))
}

/// Accepts a challenge, or without a payload only reads it.
pub(super) async fn respond(
    directory: &Directory<'_>,
    signer: &Account,
    id: &str,
    kind: &str,
    payload: &Value,
) -> Outcome {
    let (mut order, at) = find(directory, signer, id)?;
    let found = &mut order.authorizations[at];
    if !found.kinds().contains(&kind) {
        return Err(Failure::malformed(format!("this identifier is validated by {}", found.kinds().join(" or "))));
    }

    if !payload.is_null() && found.status == Status::Pending {
        if directory.now_s >= order.expires_s {
            return Err(Failure::malformed("the authorization has expired"));
        }
        if found.accepted.get_or_insert_with(|| kind.to_owned()).as_str() != kind {
            return Err(Failure::malformed("another challenge of this authorization is being validated"));
        }
    }

    validate(directory, signer, &mut order, at).await?;
    let found = &order.authorizations[at];
    let up = format!("<{}authorization/{id}>;rel=\"up\"", directory.url);
    Ok(with_header(found.response(&found.challenge(directory, id, kind)), LINK, &up))
}

/// Makes an attempt if one is due, and stores its result with the accepted challenge.
pub(super) async fn validate(directory: &Directory<'_>, signer: &Account, order: &mut Order, at: usize) -> Outcome<()> {
    let mut next = order.authorizations[at].clone();
    let app = &directory.worker.app;
    if !next.is_due(directory.now_s) || directory.now_s >= order.expires_s {
        return Ok(());
    }

    let earlier_attempts = next.attempts;
    let mut verb = "accept_challenge";
    let permit = app.state::<Attempts>().begin(&next.token, signer.is_proven);
    if permit.is_some() {
        let result = tokio::time::timeout(ATTEMPT_MAX, Box::pin(is_answered(directory, signer, &next))).await;
        let result = result.unwrap_or(Err(ChallengeFault::Connection(Outage::Timeout)));
        next.attempts = earlier_attempts + 1;
        next.attempted_s = app.barrier.effective_now().seconds();
        next.error = problem(next.host(), result);
        (verb, next.status) = match result {
            Ok(true) => ("pass_challenge", Status::Valid),
            Err(ChallengeFault::Forbidden(_)) => ("fail_challenge", Status::Invalid),
            _ => ("fail_challenge", if next.attempts < ATTEMPTS_MAX { Status::Pending } else { Status::Invalid }),
        };
    }

    let store = |stored: &mut Authorization| {
        // The result is dropped if another request has stored an attempt or a decision in the meantime.
        let is_news = next.attempts > earlier_attempts || stored.accepted.is_none();
        if is_news && stored.status == Status::Pending && stored.attempts == earlier_attempts {
            stored.clone_from(&next);
        }
    };
    change(directory, signer, (order, at), verb, &store).await
}

async fn is_answered(
    directory: &Directory<'_>,
    signer: &Account,
    found: &Authorization,
) -> Result<bool, ChallengeFault> {
    let app = &directory.worker.app;
    let settings = &directory.config;
    let [high, low, ..] = Id::random(app.barrier.entropy()).0;
    let [permitted, excluded] = [&settings.challenge_permitted_ip_ranges, &settings.challenge_excluded_ip_ranges]
        .map(|list| list.iter().flatten().filter_map(|text| config::network(text)).collect::<Vec<_>>());
    let client = ChallengeClient {
        name_server: settings.dns_resolver.parse().ok(),
        query_id: u16::from_be_bytes([high, low]),
        restriction: destinations::restriction(app),
        permitted,
        excluded,
    };

    let host = found.host();
    let expected = format!("{}.{}", found.token, hash(&signer.key));
    if found.accepted.as_deref() == Some(DNS) {
        return Ok(client.texts(&format!("_acme-challenge.{host}")).await?.contains(&hash(&expected)));
    }
    if found.accepted.as_deref() == Some(TLS_ALPN) {
        let presented = Box::pin(client.certificate(host)).await?;
        return Ok(presented.is_some_and(|certificate| tls_alpn::is_proof(&certificate, host, &expected)));
    }

    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let body = client.get(&format!("http://{host}/.well-known/acme-challenge/{}", found.token)).await?;
    Ok(body.trim_ascii() == expected.as_bytes())
}

fn problem(host: &str, result: Result<bool, ChallengeFault>) -> Option<Value> {
    let (kind, cause) = match result {
        Ok(true) => return None,
        Ok(false) => ("incorrectResponse", "the response is missing or is not the key authorization".to_owned()),
        Err(ChallengeFault::Status(status)) => ("incorrectResponse", format!("it responded with status {status}")),
        Err(ChallengeFault::Dns(cause)) => ("dns", cause.to_owned()),
        Err(ChallengeFault::Forbidden(cause)) => ("connection", cause.to_owned()),
        Err(ChallengeFault::Connection(outage)) => ("connection", outage.text().to_owned()),
    };
    Some(document(400, kind, &format!("cannot validate {host}: {cause}")))
}

/// The id of an authorization is that of its order, with its position.
fn find(directory: &Directory<'_>, signer: &Account, id: &str) -> Outcome<(Order, usize)> {
    let (order, at) = id.rsplit_once('-').ok_or_else(unknown)?;
    let order = Order::find(directory, signer, order)?;
    let at = at.parse::<usize>().ok().filter(|at| *at < order.authorizations.len()).ok_or_else(unknown)?;
    Ok((order, at))
}

/// Edits the stored authorization, and replaces `order` with the stored one.
async fn change(
    directory: &Directory<'_>,
    signer: &Account,
    (order, at): (&mut Order, usize),
    verb: &'static str,
    edit: &dyn Fn(&mut Authorization),
) -> Outcome<()> {
    let name = order.authorizations[at].name.clone();
    let mut decide = |draft: &mut Draft<'_>| {
        signer.reload(directory, draft)?;
        *order = Order::get(directory, draft, signer, &order.id)?;
        let before = order.authorizations[at].clone();
        edit(&mut order.authorizations[at]);
        if order.authorizations[at] == before { Ok(()) } else { order.put(directory, draft, signer) }
    };
    directory.write((verb, &signer.id, &name), &mut decide).await
}

impl Attempts {
    fn begin(&self, token: &str, is_proven: bool) -> Option<AttemptPermit<'_>> {
        let mut running = self.0.lock();
        let limit = if is_proven { RUNNING_MAX } else { RUNNING_MAX / 2 };
        (running.len() < limit && running.insert(token.to_owned())).then(|| AttemptPermit(self, token.to_owned()))
    }
}

impl Drop for AttemptPermit<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl NodeState for Attempts {}
