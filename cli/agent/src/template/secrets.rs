//! Fetches and caches the secrets that templates read. All templates share a response until an event or its age
//! invalidates it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use keyward_api::envelope::{IssuedCertificate, KeyList};
use keyward_api::{Envelope, Hidden, SecretData};
use keyward_model::{Clock as _, OsEntropy, SystemClock};
use keyward_sdk::kv::{self, Engine};
use keyward_sdk::time::{jitter, now};
use keyward_sdk::{Client, Error, Method, Patience, Reference, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use url::Url;

use super::certificate::{CertificateUse, StoredCertificate};
use super::certificate_check::{CHECK_INTERVAL_MAX, CertificateCheck, Status};
use super::persist::{Handover, SavedLease, thumbprint};
use crate::describe::{self, Explain};
use crate::file::Destination;
use crate::lease::{HeldLease, until_rotation};
use crate::state::{Change, Token};
use crate::{reporting, withdrawal};

/// Maximum distinct requests across all templates.
const CALLS_MAX: usize = 10_000;
/// A secret is read this often although events announce its changes.
const REREAD_EVERY: Duration = Duration::from_secs(3600);

/// A request as written in a template.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Call {
    Read(String),
    List(String),
    /// With `name=value` pairs.
    Write(String, Vec<String>),
    /// A write of `pkiCert`.
    #[serde(skip)]
    Certificate(String, Vec<String>, CertificateUse),
}

/// A response, with the parts of its `data` that the agent itself needs.
#[derive(Default)]
pub(super) struct SecretResponse {
    pub(super) envelope: Envelope<SecretData>,
    /// The names in a list.
    pub(super) keys: Vec<String>,
    /// The version of a KV 2 secret or a static role.
    pub(super) version: Option<u64>,
    pub(super) certificate: IssuedCertificate,
    /// The secret, if events may announce its changes.
    pub(super) followed: Option<Reference>,
}

struct CachedResponse {
    /// The requested path. List paths end in a slash.
    path: String,
    fetched: Arc<SecretResponse>,
    due: Duration,
    lease: Option<HeldLease>,
    check: Option<CertificateCheck>,
    /// Whether repeating the request would issue a new secret.
    is_issued: bool,
    /// The secret, until the server has been asked whether events announce its changes.
    unconfirmed: Option<Reference>,
    /// Until this time, events replace polling.
    has_events_until: Duration,
    is_used: bool,
}

pub(super) struct Secrets {
    token: Arc<Token>,
    interval: Duration,
    purpose: Option<String>,
    patience: Patience,
    explain: Explain,
    cached: BTreeMap<Call, CachedResponse>,
    /// The last path and response of each read, so that one withdrawn value does not hold back the rest of its file.
    earlier: BTreeMap<Call, (String, Arc<SecretResponse>)>,
    /// Why the template that is being rendered got one of them.
    pub(super) withdrawn: Option<String>,
    /// The calls of `pkiCert` whose destination has been searched for a certificate.
    searched: BTreeSet<Call>,
    /// The time at which the server is next asked about the certificates.
    next_check: Duration,
    /// Requests that failed in this round. They are not retried until the next one.
    failed: BTreeMap<Call, Error>,
    /// Set if the server was unreachable in this round: each further request would wait as long.
    outage: Option<String>,
    token_rejected: bool,
    /// Whether a request of this round failed for a reason that may pass.
    pub(super) is_unavailable: bool,
    versions: BTreeSet<(String, Option<u64>)>,
}

impl Secrets {
    pub(super) fn new(token: Arc<Token>, interval: Duration, purpose: Option<String>, explain: Explain) -> Self {
        let (cached, failed, versions) = Default::default();
        Self {
            token,
            interval,
            purpose,
            patience: Patience::for_rate_limits(),
            explain,
            cached,
            earlier: BTreeMap::new(),
            withdrawn: None,
            searched: BTreeSet::new(),
            next_check: Duration::ZERO,
            failed,
            outage: None,
            token_rejected: false,
            is_unavailable: false,
            versions,
        }
    }

    /// Postpones the reads that are due, where events make them needless. The event stream must be open.
    ///
    /// Only the server knows whether the token's rights come with events, so the first poll of a secret asks it.
    pub(super) fn skip_polls(&mut self, now: Duration) {
        for cached in self.cached.values_mut().filter(|cached| cached.due <= now) {
            if let Some(secret) = cached.unconfirmed.take() {
                match secret.read_value(&self.token.client, self.purpose.as_deref()) {
                    Ok(read) if read.has_events && read.version == cached.fetched.version => {
                        cached.has_events_until = now + jitter(REREAD_EVERY, &OsEntropy);
                    }
                    // Each further request would wait as long.
                    Err(Error::Unreachable(_)) => return,
                    Ok(_) | Err(_) => {}
                }
            }
            if now < cached.has_events_until {
                cached.due = now + self.interval;
            }
        }
    }

    /// Starts a round of rendering all templates, and renews the leases that are due.
    pub(super) fn begin(&mut self, token: Arc<Token>, changes: &BTreeSet<Change>, now: Duration) {
        // Leases expire with the token that created them.
        let is_same = self.token.secret.expose() == token.secret.expose();
        self.cached.retain(|call, cached| {
            cached.is_used = false;
            if is_same && let Some(lease) = cached.lease.as_mut() {
                if !token.has_use_limit && changes.iter().any(Change::affects_leases) {
                    lease.request_check();
                }
                let is_kept = lease.keep(&token.client);
                cached.due = lease.due();
                return is_kept;
            }

            // A certificate without a lease outlasts its token. No event causes a new secret to be issued.
            (is_same || (matches!(call, Call::Certificate(..)) && cached.lease.is_none()))
                && cached.due > now
                && (cached.is_issued || !changes.iter().any(|change| change.affects(&cached.path)))
        });
        self.failed.clear();
        (self.token, self.outage, self.token_rejected, self.is_unavailable) = (token, None, false, false);
        self.drop_unusable_certificates(now);
    }

    fn drop_unusable_certificates(&mut self, now: Duration) {
        let mut asks_server = self.next_check <= now;
        if asks_server {
            self.next_check = now + self.interval.min(CHECK_INTERVAL_MAX);
        }

        let client = &self.token.client;
        let explain = self.explain;
        self.cached.retain(|_, cached| {
            let Some(check) = &cached.check else { return true };
            match asks_server.then(|| check.status(client)) {
                Some(Ok(Status::Unusable)) => {
                    tracing::warn!("replacing the certificate of {}: it or its chain is no longer valid", cached.path);
                    return false;
                }
                Some(Err(error)) => {
                    tracing::warn!(
                        "cannot check the certificate of {}: {}",
                        cached.path,
                        describe::cause(explain, &error)
                    );
                    asks_server = !matches!(error, Error::Unreachable(_));
                }
                _ => {}
            }

            check.is_current(SystemClock.now())
        });
    }

    /// Ends the round. Returns the time of the next one, and whether the server rejected the token.
    pub(super) fn end(&mut self, is_complete: bool, now: Duration) -> (Duration, bool) {
        // A template that has failed may not have reached all of its calls.
        self.cached.retain(|_, cached| cached.is_used || !is_complete);
        self.earlier.retain(|call, _| self.cached.contains_key(call) || !is_complete);
        let next_check = self.cached.values().any(|cached| cached.check.is_some()).then_some(self.next_check);
        let times = self.cached.values().map(|cached| cached.due).chain(next_check);
        (times.fold(now + self.interval, Duration::min), self.token_rejected)
    }

    /// The error of a request that has failed in this round.
    pub(super) fn into_failure(self) -> Option<Error> {
        self.failed.into_values().next()
    }

    /// Returns the secrets requested since the last call, with their versions.
    pub(super) fn take_versions(&mut self) -> BTreeSet<(String, Option<u64>)> {
        std::mem::take(&mut self.versions)
    }

    /// The response to a call, which is sent only if no current response is cached.
    pub(super) fn get(&mut self, call: &Call, destination: &Destination) -> Result<Arc<SecretResponse>, String> {
        if let Some(stored) = self.stored_certificate(call, destination) {
            self.cached.insert(call.clone(), stored);
        }

        if let Some(cached) = self.cached.get_mut(call) {
            cached.is_used = true;
            self.versions.insert((cached.path.clone(), call.held_version(&cached.fetched)));
            return Ok(Arc::clone(&cached.fetched));
        }

        if let Some(error) = self.failed.get(call) {
            let why = describe::cause_in_template(self.explain, error);
            return match self.earlier.get(call) {
                Some((path, fetched)) if withdrawal::concerns_one_secret(error) => {
                    self.versions.insert((path.clone(), call.held_version(fetched)));
                    self.withdrawn = Some(why);
                    Ok(Arc::clone(fetched))
                }
                _ => Err(why),
            };
        }

        if let Some(why) = &self.outage {
            return Err(why.clone());
        }
        if self.cached.len() >= CALLS_MAX {
            return Err(format!("the templates read more than {CALLS_MAX} secrets"));
        }

        let sent_at = now();
        match self.fetch(call).or_else(|error| self.fetch_replacement(call, destination, error)) {
            Ok((path, fetched)) => {
                let lease = HeldLease::new(&fetched.envelope, sent_at);
                self.store(call, path, fetched, lease, sent_at);
                self.get(call, destination)
            }
            Err(error) => {
                let why = describe::cause_in_template(self.explain, &error);
                self.token_rejected |= error.is_invalid_token();
                self.is_unavailable |= error.is_transient();
                self.outage = matches!(error, Error::Unreachable(_)).then_some(why);
                self.failed.insert(call.clone(), error);
                self.get(call, destination)
            }
        }
    }

    fn store(
        &mut self,
        call: &Call,
        path: String,
        fetched: SecretResponse,
        lease: Option<HeldLease>,
        sent_at: Duration,
    ) {
        let lifetime = fetched.lifetime();
        let wait = jitter(lifetime.map_or(self.interval, |time| time / 3 * 2), &OsEntropy);
        let rotation = fetched.envelope.data.as_ref().and_then(|data| until_rotation(data.expose()));
        let wait = wait.min(rotation.unwrap_or(Duration::MAX));
        let due = lease.as_ref().map_or(sent_at.saturating_add(wait), HeldLease::due);
        let is_issued = lifetime.is_some() || matches!(call, Call::Write(..));
        let data = fetched.envelope.data.as_ref().filter(|_| matches!(call, Call::Write(..) | Call::Certificate(..)));
        let check = data.and_then(|data| CertificateCheck::new(&path, data.expose(), SystemClock.now()));

        let fetched = Arc::new(fetched);
        if matches!(call, Call::Read(_)) && (self.earlier.len() < CALLS_MAX || self.earlier.contains_key(call)) {
            self.earlier.insert(call.clone(), (path.clone(), Arc::clone(&fetched)));
        }

        // No event tells that the time of a previous version is over.
        let unconfirmed = if call.is_optional() { None } else { fetched.followed.clone() };
        self.cached.insert(
            call.clone(),
            CachedResponse {
                path,
                unconfirmed,
                has_events_until: Duration::ZERO,
                fetched,
                due,
                lease,
                check,
                is_issued,
                is_used: true,
            },
        );
    }

    /// The token and its leases, for the next agent. That agent finds the certificates of `pkiCert` in their files.
    pub(super) fn hand_over(&self, login: &str) -> Handover {
        let mut leases = Vec::new();
        for (call, cached) in &self.cached {
            if cached.lease.is_some() && !matches!(call, Call::Certificate(..)) {
                let Envelope { lease_id, lease_duration, renewable, data, .. } = &cached.fetched.envelope;
                let response = json!({
                    "lease_id": lease_id, "lease_duration": lease_duration, "renewable": renewable, "data": data,
                });
                let due_at =
                    SystemClock.now().seconds().saturating_add_unsigned(cached.due.saturating_sub(now()).as_secs());
                leases.push(SavedLease { call: call.clone(), path: cached.path.clone(), response, due_at });
            }
        }

        let token = Hidden::new(self.token.secret.expose());
        Handover { login: login.to_owned(), token, thumbprint: thumbprint(&self.token.client), leases }
    }

    /// Continues the leases of an earlier agent, unless they end with a token that this one does not renew.
    pub(super) fn take_over(&mut self, earlier: &Handover) {
        if earlier.token.expose() != self.token.secret.expose() {
            return;
        }

        for saved in &earlier.leases {
            let Ok(envelope) = keyward_api::parse::<Envelope<SecretData>>(&saved.response) else { continue };
            let wait_s = u64::try_from(saved.due_at.saturating_sub(SystemClock.now().seconds())).unwrap_or(0);
            let lease = HeldLease::new(&envelope, now()).map(|lease| lease.resume(Duration::from_secs(wait_s)));
            let fetched = SecretResponse { envelope, ..SecretResponse::default() };
            self.store(&saved.call, saved.path.clone(), fetched, lease, now());
        }
    }

    /// Reads the current version in place of one that was withdrawn after it was read, or returns `error`.
    fn fetch_replacement(
        &self,
        call: &Call,
        destination: &Destination,
        error: Error,
    ) -> Result<(String, SecretResponse), Error> {
        let earlier = self.earlier.get(call);
        // After a restart, the file may still hold the withdrawn value.
        let was_read = earlier.is_some() || destination.path.exists();
        let (Call::Read(written), true) = (call, was_read) else { return Err(error) };
        let current = reference(written)?.and_then(|secret| withdrawal::replacement(&secret, &error));
        let Some(current) = current else { return Err(error) };

        let (path, fetched) = match self.fetch_reference(&self.token.client, &current)? {
            Some(fetched) => (current.base_uri(), fetched),
            None => self.fetch(&Call::Read(current.name))?,
        };
        if earlier.is_none_or(|(_, earlier)| earlier.version != fetched.version) {
            tracing::warn!("{}; {}", describe::line(&error), withdrawal::REPLACED);
        }
        Ok((path, fetched))
    }

    /// For the first call of `pkiCert`: the certificate of an earlier run, unless it is revoked or of another authority.
    fn stored_certificate(&mut self, call: &Call, destination: &Destination) -> Option<CachedResponse> {
        let Call::Certificate(path, pairs, used) = call else { return None };
        if self.searched.len() >= CALLS_MAX || !self.searched.insert(call.clone()) {
            return None;
        }

        let stored = StoredCertificate::parse(&destination.read()?, pairs, used, SystemClock.now())?;
        let path = path.trim_matches('/');
        let check = CertificateCheck::new(path, &stored.data, SystemClock.now())?;
        let client = &self.token.client;
        let is_usable = match check.status(client) {
            Ok(Status::Unusable) => false,
            Ok(Status::Unrecorded) => {
                let issuer = client.get(&format!("{}/cert/ca", check.mount), &[]).ok()??;
                stored.is_issued_by(issuer.body["data"]["certificate"].as_str()?)
            }
            // An unanswered check is repeated later, and is no reason to give up a valid certificate.
            Ok(Status::Good) | Err(_) => true,
        };
        if !is_usable {
            return None;
        }

        let envelope = Envelope { data: Some(SecretData::new(stored.data)), ..Envelope::default() };
        Some(CachedResponse {
            path: path.to_owned(),
            fetched: Arc::new(SecretResponse { envelope, ..SecretResponse::default() }),
            due: now().saturating_add(jitter(stored.renew_in, &OsEntropy)),
            lease: None,
            check: Some(check),
            is_issued: true,
            unconfirmed: None,
            has_events_until: Duration::ZERO,
            is_used: true,
        })
    }

    fn fetch(&self, call: &Call) -> Result<(String, SecretResponse), Error> {
        let client = &self.token.client.plain().with_patience(Some(self.patience.clone()));
        let (Call::Read(written) | Call::List(written) | Call::Write(written, _) | Call::Certificate(written, ..)) =
            call;
        let secret = if matches!(call, Call::Read(_)) { reference(written)? } else { None };
        if let Some(secret) = &secret
            && let Some(fetched) = self.fetch_reference(client, secret)?
        {
            return Ok((secret.base_uri(), fetched));
        }

        let (name, query) = written.split_once('?').unwrap_or((written, ""));
        let query = Url::parse(&format!("query:?{query}")).map_err(|error| Error::Invalid(error.to_string()))?;
        let query: Vec<_> = query.query_pairs().collect();
        let query: Vec<_> = query.iter().map(|(name, value)| (&**name, &**value)).collect();
        let prefix = if matches!(call, Call::List(_)) { "metadata" } else { "data" };
        let mut followed = None;
        let (path, engine) = match kv::locate(client, None, name) {
            Ok(location) => {
                let found = (location.as_written_or_below(prefix), location.engine);
                if !location.has_scheme && location.in_kv_mount().is_ok() {
                    followed = secret;
                }
                found
            }
            Err(error) if error.is_transient() => return Err(error),
            // Send the request anyway: its error is more informative.
            Err(_) => (name.trim_matches('/').to_owned(), Engine::V1),
        };

        let response = match call {
            Call::List(_) => {
                let response = client.send(Method::List, &path, &query, None)?;
                return Ok((
                    format!("{path}/"),
                    response
                        .map(|response| SecretResponse::from_response(&path, &response))
                        .transpose()?
                        .unwrap_or_default(),
                ));
            }
            Call::Read(_) => client.get(&path, &query)?,
            Call::Write(_, pairs) | Call::Certificate(_, pairs, _) => {
                let pair =
                    |pair: &String| pair.split_once('=').map(|(name, value)| (name.trim().into(), value.trim().into()));
                let data: Option<Map<String, Value>> = pairs.iter().map(pair).collect();
                let data = data.ok_or_else(|| Error::Invalid("it takes a path, then `name=value`".into()))?;
                Some(kv::write(client, engine, &path, &SecretData::new(data), None)?)
            }
        };

        // A deleted version is a 404 with metadata.
        match response.filter(|response| response.status != 404) {
            Some(response) => {
                Ok((path.clone(), SecretResponse { followed, ..SecretResponse::from_response(&path, &response)? }))
            }
            None => {
                let absent = Error::NotFound(format!("no value found at `{path}`"), None);
                Err(followed.unwrap_or_default().explain_absence(client, absent))
            }
        }
    }

    /// Reads by URI or for a purpose. `None` if the path must be read as it is written.
    fn fetch_reference(&self, client: &Client, secret: &Reference) -> Result<Option<SecretResponse>, Error> {
        if let Some(read) = secret.read(client, self.purpose.as_deref())? {
            let fetched = SecretResponse::from_response(&secret.name, &read.response)?;
            let followed = read.has_events.then(|| secret.clone());
            return Ok(Some(SecretResponse { version: read.version, followed, ..fetched }));
        }
        if secret.scheme.is_none() {
            return Ok(None);
        }
        let location = kv::locate(client, None, &secret.name)?.versioned()?;
        let response = secret.read_at(client, &location)?.filter(|response| response.status != 404);
        SecretResponse::from_response(&secret.name, &response.ok_or_else(|| location.absent(None))?).map(Some)
    }
}

/// The secret that a read names. `None` for a request that only Vault's API has.
fn reference(written: &str) -> Result<Option<Reference>, Error> {
    let parsed = Reference::parse(written)?;
    if parsed.scheme.is_some() {
        return Ok(Some(parsed));
    }

    let (name, query) = written.split_once('?').unwrap_or((written, ""));
    if query.contains('&') {
        return Ok(None);
    }

    let selector = match query.split_once('=') {
        Some(("version", number)) => Some(("version", number.to_owned())),
        Some(("alias", alias)) => Some(("alias", alias.to_owned())),
        _ if query.is_empty() => None,
        _ => return Ok(None),
    };
    let is_value = !(name.contains("/metadata/") || name.contains("/subkeys/"));
    Ok(is_value.then(|| Reference { name: name.trim_matches('/').to_owned(), selector, ..parsed }))
}

impl Call {
    fn is_optional(&self) -> bool {
        matches!(self, Self::Read(written) if reporting::is_optional(written))
    }

    /// The version of the response, if rotations must wait for it.
    fn held_version(&self, response: &SecretResponse) -> Option<u64> {
        if self.is_optional() { None } else { response.version }
    }
}

impl SecretResponse {
    fn from_response(path: &str, response: &Response) -> Result<Self, Error> {
        Ok(Self {
            envelope: response.parse()?,
            keys: response.data::<KeyList>().unwrap_or_default().keys,
            version: reporting::version(path, &response.body),
            certificate: response.data().unwrap_or_default(),
            followed: None,
        })
    }

    /// Returns the TTL of a token or a certificate that was issued for this request.
    fn lifetime(&self) -> Option<Duration> {
        let Self { envelope, certificate, .. } = self;
        let expiration = certificate.expiration.filter(|_| certificate.serial_number.is_some());
        let certified = expiration.and_then(|end| u64::try_from(end.saturating_sub(SystemClock.now().seconds())).ok());
        let seconds = envelope.auth.as_ref().and_then(|auth| auth.lease_duration).or(certified);
        seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }
}
