//! The requests of one call to the transit server, and the renewal of its token.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};
use keyward_aws::{ATTEMPT_MAX, RETRY_PAUSES, connect, new_request, read_secret, secret_header};
use keyward_model::text::printable;
use keyward_model::{Secret, SecretBytes, Timestamp};
use keyward_outbound::{Attempt, Outage, Request, Response, Service, retry};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::{Key, NAME, TOKEN_VARIABLE, Transit};
use crate::error::{invalid, no_credentials};
use crate::json_call::secret_json;
use crate::{Cause, KmsError};

/// Most seconds between renewals, if calls come that often.
const RENEWAL_INTERVAL_MAX: i64 = 60;
/// Seconds until the next attempt after the server refused a renewal.
const RENEWAL_REFUSED_PAUSE: i64 = 3600;
/// Seconds before the end of a token from which it is reported.
const EXPIRY_WARNING_S: i64 = 35 * 86_400;
/// Maximum length of a quoted error.
const ERROR_CHARS_MAX: usize = 300;

/// The time of the next renewal.
#[derive(Default)]
pub(super) struct Renewal {
    /// The digest of the token that was renewed.
    token: [u8; 32],
    /// The time without renewals. It has a start, because the clock may be set back.
    pause: Range<Timestamp>,
    /// Whether the last renewal gave the token its full TTL.
    extends: bool,
    /// The token's TTL in seconds, as of its last renewal.
    ttl: Option<i64>,
}

impl Renewal {
    /// A third of the TTL, so that the token outlasts one failed renewal.
    pub(super) fn pause_max(&self) -> Option<Duration> {
        self.ttl.filter(|ttl| *ttl > 0).map(|ttl| Duration::from_secs((ttl.unsigned_abs() / 3).max(1)))
    }
}

pub(super) struct Session<'a> {
    transit: &'a Transit,
    service: Service,
    token: Secret<String>,
    headers: HeaderMap,
}

#[derive(Default, Deserialize)]
pub(super) struct Data {
    pub(super) plaintext: Option<String>,
    pub(super) ciphertext: Option<String>,
}

#[derive(Default, Deserialize)]
struct Body {
    data: Option<Data>,
    auth: Option<Auth>,
    errors: Option<Vec<String>>,
    warnings: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Lookup {
    data: Lifetime,
}

/// The limits of a token in seconds; 0 is none.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Lifetime {
    ttl: i64,
    period: i64,
    explicit_max_ttl: i64,
    creation_time: i64,
    /// A token role may have a period that the token does not show.
    role: String,
}

#[derive(Deserialize)]
struct Auth {
    lease_duration: i64,
}

impl Body {
    fn of(response: &Response) -> Self {
        serde_json::from_slice(response.body.expose()).unwrap_or_default()
    }
}

impl<'a> Session<'a> {
    pub(super) async fn open(transit: &'a Transit) -> Result<Self, KmsError> {
        let settings = &transit.settings;
        let token = match &settings.token_file {
            Some(file) => read_secret(file).await,
            None => settings.environment.secret(TOKEN_VARIABLE).ok_or_else(|| {
                format!("there is no token for {NAME}: set seal.transit.token_file or {TOKEN_VARIABLE}")
            }),
        };

        let token = token.map_err(no_credentials)?;
        let token = Secret::new(token.expose().trim_matches(['"', '\'']).to_owned());
        let header = secret_header(token.expose())
            .filter(|header| !header.is_empty())
            .ok_or_else(|| no_credentials(format!("{} is not one line of text", transit.token_name())))?;

        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        headers.insert("x-vault-token", header);
        if let Some(namespace) = &transit.namespace {
            headers.insert("x-vault-namespace", namespace.clone());
        }

        let service = connect(transit.addresses.clone(), settings.ca_file.as_deref(), Arc::clone(&transit.clock)).await;
        let service = service.map_err(invalid)?;
        Ok(Self { transit, service, token, headers })
    }

    /// Calls `encrypt` or `decrypt`.
    pub(super) async fn use_key(
        &self,
        action: &str,
        key: Key<'_>,
        parameters: &[(&str, &str)],
    ) -> Result<Data, KmsError> {
        let path = format!("{}/{action}/{}", key.mount, key.name);
        let body = secret_json(&parameters.iter().copied().collect::<BTreeMap<_, _>>())?;
        let response = retry(&RETRY_PAUSES, |earlier| self.attempt(&path, &body, earlier)).await;
        let response = response.map_err(|outage| {
            let address = &self.transit.settings.address;
            KmsError::new(Cause::Unreachable, format!("{NAME} at {address} is not available: {}", outage.text()))
        })?;

        // The token must also outlast a time in which the key is unusable.
        if response.status.as_u16() < 429 {
            self.renew_if_due().await;
        }

        if response.status.is_success() {
            return Ok(Body::of(&response).data.unwrap_or_default());
        }
        Err(self.explain(&response, key, &path))
    }

    async fn attempt(&self, path: &str, body: &SecretBytes, earlier: usize) -> Attempt<Result<Response, Outage>> {
        let has_others = self.service.addresses() > 1;
        if earlier > 0 && has_others {
            let health = "/v1/sys/health?standbyok=true&perfstandbyok=true".to_owned();
            let deadline = Instant::now() + ATTEMPT_MAX;
            self.service.choose(&Request::for_status(Method::GET, health, HeaderMap::new(), deadline)).await;
        }

        let response = self.post(path, body).await;
        let is_temporary = match &response {
            Ok(response) => matches!(response.status.as_u16(), 412 | 429 | 500 | 502..=504),
            Err(outage) => *outage == Outage::Closed || (*outage == Outage::Timeout && has_others),
        };
        Attempt::new(response, is_temporary)
    }

    /// Describes the end of the token, unless it is far away or renewals prevent it.
    pub(super) async fn expiry(&self) -> Result<Option<String>, KmsError> {
        let request = new_request(Method::GET, "/v1/auth/token/lookup-self", self.headers.clone());
        let response = self.service.send_now(&request).await;
        let response = response.map_err(|outage| KmsError::new(Cause::Unreachable, outage.text()))?;
        let extends = self.transit.renewal.lock().extends;
        let name = self.transit.token_name();
        let now_s = self.transit.clock.now().seconds();

        if response.status.as_u16() == 403 {
            let text = format!("renewal does not extend {name}, and it may not read its end at auth/token/lookup-self");
            return Ok((!extends).then_some(text));
        }

        let lookup = serde_json::from_slice::<Lookup>(response.body.expose());
        let token = lookup.map_err(|_| KmsError::new(Cause::Other, "the token cannot be looked up"))?.data;
        let end_s = match token {
            Lifetime { ttl: 0, .. } => return Ok(None),
            _ if !extends => now_s.saturating_add(token.ttl),
            Lifetime { explicit_max_ttl: 1.., .. } => token.creation_time.saturating_add(token.explicit_max_ttl),
            Lifetime { period: 0, .. } if token.role.is_empty() => {
                return Ok(Some(format!("{name} is not periodic, so it expires at its maximum TTL")));
            }
            _ => return Ok(None),
        };
        let is_near = end_s.saturating_sub(now_s) < EXPIRY_WARNING_S;
        Ok(is_near.then(|| format!("{name} expires at {}", Timestamp(0).plus_seconds(end_s).rfc3339())))
    }

    async fn post(&self, path: &str, body: &SecretBytes) -> Result<Response, Outage> {
        let request = new_request(Method::POST, &format!("/v1/{path}"), self.headers.clone())
            .with_body(Secret::new(body.expose().clone()));
        self.service.send_now(&request).await
    }

    /// A failure does not fail the call: the token may still be valid.
    async fn renew_if_due(&self) {
        let renewal = || self.transit.renewal.lock();
        let token: [u8; 32] = Sha256::digest(self.token.expose()).into();
        let now = self.transit.clock.now();

        // The token is read anew for every call. A replaced one does not wait for the pause of its predecessor.
        let is_early = |renewal: &Renewal| renewal.token == token && renewal.pause.contains(&now);
        if !self.transit.settings.renew_token || is_early(&renewal()) {
            return;
        }
        let Ok(response) = self.post("auth/token/renew-self", &Secret::new(b"{}".to_vec())).await else { return };
        let Body { auth, warnings, .. } = Body::of(&response);
        let extends = auth.is_some() && !warnings.iter().flatten().any(|text| reports_last_renewal(text));

        let (pause, ttl) = match (response.status.as_u16(), auth) {
            (200, Some(auth)) => ((auth.lease_duration / 4).min(RENEWAL_INTERVAL_MAX), Some(auth.lease_duration)),
            // The token is not renewable.
            (400, _) => (RENEWAL_REFUSED_PAUSE, None),
            (status, _) => {
                tracing::warn!("{NAME} answered {status} to the renewal of {}", self.transit.token_name());
                let ttl = renewal().ttl;
                (ttl.map_or(RENEWAL_INTERVAL_MAX, |ttl| (ttl / 4).min(RENEWAL_INTERVAL_MAX)), ttl)
            }
        };
        *renewal() = Renewal { token, pause: now..now.plus_seconds(pause), extends, ttl };
    }

    fn explain(&self, response: &Response, Key { mount, name }: Key<'_>, path: &str) -> KmsError {
        // The token is removed before the text is shortened, which could otherwise leave a part of it.
        let errors = Body::of(response).errors.unwrap_or_default().join("; ").replace(self.token.expose(), "[token]");
        let errors = errors.split_whitespace().collect::<Vec<_>>().join(" ");
        let errors = printable(&errors.chars().take(ERROR_CHARS_MAX).collect::<String>());
        let says = |words: &[&str]| words.iter().any(|word| errors.contains(word));
        let status = response.status.as_u16();
        let token = self.transit.token_name();
        let key = format!("{mount}/keys/{name}");

        let (cause, message) = match status {
            401 | 403 if status == 401 || says(&["invalid token", "bad token"]) => (
                Cause::Credentials,
                format!("{NAME} does not accept {token}: it is wrong, expired or revoked; replace it"),
            ),
            403 => (
                Cause::Denied,
                format!(
                    "{NAME} denied {path}: check that the key exists, and that {token} is valid and may update that path"
                ),
            ),
            404 => (Cause::KeyMissing, format!("{NAME} has no {path}: check the mount and the namespace")),
            429 => (Cause::Throttled, format!("{NAME} throttles requests: wait, or raise its rate limit")),
            503 if says(&["sealed"]) => (Cause::Unreachable, format!("{NAME} is sealed: unseal it")),
            _ if says(&["key not found"]) => {
                (Cause::KeyMissing, format!("the transit key {key} does not exist: check its name, or restore it"))
            }
            _ if says(&["too old"]) => (
                Cause::KeyDisabled,
                format!(
                    "the needed version of the transit key {key} is disabled: lower its min_decryption_version; if the \
                     version was trimmed, use another seal"
                ),
            ),
            _ if says(&["soft deleted", "soft-deleted"]) => {
                (Cause::KeyDisabled, format!("the transit key {key} is soft-deleted: restore it"))
            }
            _ if says(&["authentication failed", "invalid ciphertext", "decryption error"]) => (
                Cause::WrongKey,
                format!("the transit key {key} does not decrypt the stored value: it is another key of that name"),
            ),
            _ if says(&["not supported", "does not support", "derivation"]) => (
                Cause::WrongKey,
                format!("the transit key {key} is of the wrong type: use an encryption key that is not derived"),
            ),
            500.. => (Cause::Unreachable, format!("{NAME} is not available: it answered {status} {errors}")),
            _ => (Cause::Other, format!("{NAME} refused {path}: it answered {status} {errors}")),
        };
        KmsError::new(cause, message.trim_end())
    }
}

/// Whether a warning says that the token has reached its maximum TTL. A capped period only shortens each renewal.
fn reports_last_renewal(warning: &str) -> bool {
    warning.contains("capped") && !warning.starts_with("period")
}

#[cfg(test)]
mod tests {
    use super::reports_last_renewal;

    #[test]
    fn a_capped_period_does_not_end_a_token() {
        for (name, is_last) in [("TTL", true), ("period", false)] {
            let warning = format!("{name} of 1000h exceeded the effective max_ttl of 768h; {name} value is capped");
            assert_eq!(reports_last_renewal(&warning), is_last);
        }
    }
}
