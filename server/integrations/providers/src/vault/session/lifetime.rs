//! Asks a store until when Keyward can use the token or secret ID that an operator gave it.
//!
//! A secret ID has its end in its lookup. A token's lookup does not show how far renewals can take it, so it is renewed
//! for twenty years to see where the store cuts that, and at once renewed again for its usual time.

use std::sync::Arc;

use http::{Method, StatusCode};
use keyward_api::error::Warning;
use keyward_model::{SecretBytes, Timestamp};
use keyward_outbound::Response;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use super::{LOGIN_TIME_MAX, LOGIN_WAIT_MAX, Login, Sessions, login_body};
use crate::Fault;
use crate::vault::response::{self, Envelope};
use crate::vault::{Vault, path};

/// Seconds for which a known end is reused. Only a change of the store's limits moves it.
const REUSE_S: i64 = 3600;
/// A renewal for this many seconds is cut at the token's maximum TTL, which no lookup shows.
const LONGEST_RENEWAL_S: i64 = 20 * 365 * 86_400;
const TOKEN_LOOKUP: &str = "auth/token/lookup-self";

/// The end of Keyward's credential for a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialEnd {
    /// It lasts, or Keyward can renew it without a limit.
    Never,
    /// No renewal takes it beyond `end`.
    At {
        /// Its creation.
        start: Timestamp,
        /// Its end.
        end: Timestamp,
    },
    /// The store's policy lacks the capability for the path that would tell.
    Hidden(&'static str, String),
    /// A token ends after a number of requests.
    AfterUses,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Token {
    ttl: i64,
    creation_time: i64,
    creation_ttl: i64,
    explicit_max_ttl: i64,
    period: i64,
    renewable: Option<bool>,
    meta: Option<TokenMetadata>,
}

#[derive(Deserialize)]
struct TokenMetadata {
    role_name: Option<String>,
}

#[derive(Deserialize)]
struct SecretId {
    creation_time: String,
    expiration_time: String,
    secret_id_ttl: i64,
}

impl Vault {
    /// Finds the end of the configured token or secret ID.
    ///
    /// # Errors
    /// The store rejects the credential or does not respond, and has never told its end.
    pub async fn credential_end(&self) -> Result<CredentialEnd, Fault> {
        let now = self.wire.now();
        let cache = || self.sessions.known_end.lock();
        let known = cache().clone();
        if let Some((asked, end)) = &known
            && now < asked.plus_seconds(REUSE_S)
        {
            return Ok(end.clone());
        }

        match self.sessions.look_up_end().await {
            // An operator who adds the missing right must see the effect at once.
            Ok(hidden @ CredentialEnd::Hidden(..)) => Ok(hidden),
            Ok(end) => {
                *cache() = Some((now, end.clone()));
                Ok(end)
            }
            // A credential that has ended cannot look itself up.
            Err(fault) => known.map(|(_, end)| end).ok_or(fault),
        }
    }
}

impl Sessions {
    async fn look_up_end(self: &Arc<Self>) -> Result<CredentialEnd, Fault> {
        // Each question would take one of the uses.
        let has_use_limit = self.current().is_some_and(|session| session.uses_max.is_some());
        if has_use_limit && matches!(self.login, Login::Token(_)) {
            return Ok(CredentialEnd::AfterUses);
        }

        let Some(token) = data::<Token>(&self.ask(TOKEN_LOOKUP, None).await?)? else {
            return Ok(CredentialEnd::Hidden("read", TOKEN_LOOKUP.to_owned()));
        };
        let Login::AppRole { mount, role_id, secret_id } = &self.login else { return self.token_end(&token).await };

        let role = token.meta.and_then(|meta| meta.role_name).ok_or_else(|| unexpected("a token without a role"))?;
        let path = format!("auth/{mount}/role/{role}/secret-id/lookup");
        let response = self.ask(&path, Some(login_body(role_id, secret_id))).await?;
        if matches!(response.status, StatusCode::NO_CONTENT | StatusCode::NOT_FOUND) {
            // The session outlives its secret ID, and the next login will fail.
            return Ok(CredentialEnd::At { start: Timestamp(0), end: self.wire.now() });
        }

        let Some(found) = data::<SecretId>(&response)? else { return Ok(CredentialEnd::Hidden("update", path)) };
        if found.secret_id_ttl == 0 {
            return Ok(CredentialEnd::Never);
        }
        let time = |text: &str| Timestamp::parse_rfc3339(text).ok_or_else(|| unexpected("an invalid time"));
        Ok(CredentialEnd::At { start: time(&found.creation_time)?, end: time(&found.expiration_time)? })
    }

    async fn token_end(self: &Arc<Self>, token: &Token) -> Result<CredentialEnd, Fault> {
        let start = Timestamp(0).plus_seconds(token.creation_time);
        let after = |seconds: i64| CredentialEnd::At { start, end: self.wire.now().plus_seconds(seconds) };
        if token.ttl == 0 {
            return Ok(CredentialEnd::Never);
        }
        if token.renewable != Some(true) {
            return Ok(after(token.ttl));
        }

        let response = self.renew_for(LONGEST_RENEWAL_S).await?;
        if response.status == StatusCode::FORBIDDEN {
            return Ok(after(token.ttl));
        }
        // The token must not stay valid for longer than an ordinary renewal makes it.
        self.renew_for(token.creation_ttl.max(token.ttl)).await?;

        // A periodic token ignores the increment. Its period may be that of a role, which the lookup does not show.
        let renewal = response::parse::<Envelope<IgnoredAny>>(response::succeeded(&response)?)?;
        let was_cut = renewal.warnings.iter().flatten().any(|warning| Warning::TtlCapped.matches(warning));
        if token.period == 0 && was_cut {
            return Ok(after(renewal.auth.ok_or_else(|| unexpected("a renewal without a TTL"))?.lease_duration));
        }

        Ok(match token.explicit_max_ttl {
            0 => CredentialEnd::Never,
            seconds => CredentialEnd::At { start, end: start.plus_seconds(seconds) },
        })
    }

    async fn renew_for(self: &Arc<Self>, seconds: i64) -> Result<Response, Fault> {
        let body = format!(r#"{{"increment":{seconds}}}"#);
        self.ask("auth/token/renew-self", Some(SecretBytes::new(body.into_bytes()))).await
    }

    /// Unlike a request for a secret, it leaves the session alone if the store refuses.
    async fn ask(self: &Arc<Self>, path: &str, body: Option<SecretBytes>) -> Result<Response, Fault> {
        let mut url = "/v1/".to_owned();
        path::push(&mut url, path)?;
        let session = self.get(Instant::now() + LOGIN_WAIT_MAX).await?;

        let request = match body {
            Some(body) => self.wire.request(Method::POST, url, LOGIN_TIME_MAX).with_body(body),
            None => self.wire.request(Method::GET, url, LOGIN_TIME_MAX),
        };
        self.wire.send(request, Some(&session.token)).await
    }
}

/// `None` if the store denies the request.
fn data<'a, T: Deserialize<'a>>(response: &'a Response) -> Result<Option<T>, Fault> {
    if response.status == StatusCode::FORBIDDEN {
        return Ok(None);
    }
    let found = response::parse::<Envelope<T>>(response::succeeded(response)?)?.data;
    found.map(Some).ok_or_else(|| unexpected("a lookup without data"))
}

fn unexpected(what: &'static str) -> Fault {
    Fault::Protocol(what.into())
}
