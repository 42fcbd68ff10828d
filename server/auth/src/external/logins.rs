//! Keeps a login from turning a denied or bound credential into a token that is neither.

use keyward_core::error::Refusal;
use keyward_core::identity::external::Ids;
use keyward_core::identity::external::denied::cause_at_login;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use serde_json::Value;

use super::profile::is_client;
use super::sessions;
use super::spiffe_id::{SCHEME, SpiffeId};
use crate::jose::Claims;

/// Returns why a JWT with these verified claims must not log in, if there is a reason.
pub(crate) fn jwt_obstacle(worker: &Worker, claims: &Claims) -> Result<Option<&'static str>, Refusal> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);

    // Without `iat` it may be older than any entry.
    let issued = Timestamp(0).plus_seconds(claims.time("iat").ok().flatten().unwrap_or(0));
    let trusted = sessions::trusted(worker)?;
    if let Some(issuer) = text("iss").and_then(|iss| trusted.issuer(iss)) {
        if claims.named("cnf").is_some() {
            return Ok(Some("it is bound by the claim \"cnf\", which a login does not prove"));
        }

        let id = issuer.profile.token_id(claims).and_then(text).map_or_else(|| claims.digest(), str::to_owned);
        let machine = text(issuer.profile.client_id(claims)).filter(|client| is_client(claims, client));
        let subjects = [text(issuer.profile.subject()), machine];
        if let Some(cause) = cause_at_login(worker, &issuer.issuer, Some(&id), subjects, issued)? {
            return Ok(Some(cause));
        }
    }

    text("sub").map_or(Ok(None), |subject| svid_obstacle(worker, subject, issued))
}

/// The subjects that a JWT would have as an access token, so that their block also ends its login.
pub(crate) fn jwt_origins(worker: &Worker, claims: &Claims) -> Result<Vec<Id>, Refusal> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let trusted = sessions::trusted(worker)?;
    let Some(issuer) = text("iss").and_then(|iss| trusted.issuer(iss)) else {
        return Ok(Vec::new());
    };

    let keys = worker.app.barrier.keyring()?;
    let subject = text(issuer.profile.subject());
    let machine = text(issuer.profile.client_id(claims)).filter(|it| is_client(claims, it) && Some(*it) != subject);
    Ok(machine.into_iter().chain(subject).map(|name| Ids::of_subject(&keys, &issuer.issuer, name)).collect())
}

/// Returns why a credential with this name must not log in, if the name is a denied SPIFFE ID.
pub(crate) fn svid_obstacle(worker: &Worker, uri: &str, issued: Timestamp) -> Result<Option<&'static str>, Refusal> {
    let Some(id) = SpiffeId::parse(uri) else { return Ok(None) };
    if !sessions::trusted(worker)?.has_domain(id.domain) {
        return Ok(None);
    }
    cause_at_login(worker, &format!("{SCHEME}{}", id.domain), None, [Some(uri), None], issued)
}
