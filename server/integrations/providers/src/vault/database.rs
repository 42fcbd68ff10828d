//! Credentials from a database engine of the store.
//!
//! The store revokes a lease when the token that requested it ends. Keyward's session token differs between nodes and
//! is replaced over time, so each lease is requested with an orphan token of its own. That token exists before the
//! account does: revoking it removes an account whose lease id was never received, and no other.

use std::time::Duration;

use http::{Method, StatusCode};
use keyward_model::{Secret, SecretBytes};
use keyward_outbound::Response;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use super::response::{self, Envelope};
use super::session::header;
use super::{REQUEST_TIMEOUT, Vault, path};
use crate::Fault;

/// Seconds for which a lease's token lives before it has a lease, and beyond the end of that lease.
const TOKEN_MARGIN_S: u64 = 60;
/// Timeout of the request that creates an account. After it, the caller gets 503 and the account is revoked.
pub const CREATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The store denies the calls that manage a lease's token.
const TOKEN_DENIED: Fault = Fault::Forbidden(
    "leases need a service token without a use limit, with the `default` policy and `update` on auth/token/create-orphan",
);

/// New credentials, and their lease in the store.
#[derive(Debug)]
pub struct Credentials {
    /// The JSON object with the user name and the password.
    pub data: SecretBytes,
    /// The id of the lease.
    pub lease_id: String,
    /// Seconds until the lease ends.
    pub ttl_s: u64,
    /// Whether the lease can be renewed.
    pub renewable: bool,
}

#[derive(Deserialize)]
struct Leased<'a> {
    lease_id: String,
    lease_duration: u64,
    renewable: bool,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

impl Vault {
    /// Creates the token for one lease. It expires after a minute unless it gets one.
    ///
    /// # Errors
    /// The store denies it, or the request fails.
    pub async fn create_lease_token(&self) -> Result<Secret<String>, Fault> {
        let settings =
            json!({ "ttl": format!("{TOKEN_MARGIN_S}s"), "renewable": true, "display_name": "keyward-lease" });
        let created = self.call(Method::POST, "/v1/auth/token/create-orphan".to_owned(), Some(body(&settings))).await;
        let response = created.map_err(without_effect)?;
        if matches!(response.status, StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN) {
            return Err(TOKEN_DENIED);
        }
        Ok(Secret::new(auth(&response)?.client_token))
    }

    /// Has the store create an account for `role`. After any error, the caller must [revoke](Self::revoke_lease)
    /// `token`.
    ///
    /// # Errors
    /// The store has no such role or cannot create the account, or a request fails.
    pub async fn issue_credentials(&self, token: &Secret<String>, role: &str) -> Result<Credentials, Fault> {
        let request = self.wire.request(Method::GET, self.url("creds/", role)?, CREATION_TIMEOUT);
        let response = self.wire.send(request, Some(&header(token)?)).await?;
        check_role(&response, "it needs `read` on <mount>/creds/<role>")?;
        let leased: Leased<'_> = response::parse(response::succeeded(&response)?)?;
        let incomplete = || Fault::Protocol("the response has no credentials with a lease".into());
        if leased.lease_id.is_empty() || leased.lease_duration == 0 {
            return Err(incomplete());
        }

        let data = leased.data.ok_or_else(incomplete)?;
        let data = SecretBytes::new(data.get().as_bytes().to_vec());
        let ttl_s = self.extend_token(token, leased.lease_duration).await?;
        Ok(Credentials { data, lease_id: leased.lease_id, ttl_s, renewable: leased.renewable })
    }

    /// Renews a lease for `increment_s` seconds from now. Returns the seconds until it ends.
    ///
    /// # Errors
    /// [`Fault::Absent`] if the lease has ended in the store; or a request fails.
    pub async fn renew_lease(&self, token: &Secret<String>, lease_id: &str, increment_s: u64) -> Result<u64, Fault> {
        let settings = json!({ "lease_id": lease_id, "increment": increment_s });
        let response = self.post_as(token, "/v1/sys/leases/renew", &settings).await?;
        if response::is_invalid_token(&response) {
            return Err(Fault::Absent);
        }

        let renewed = response::succeeded(&response).map_err(|fault| match fault {
            Fault::Invalid(text) if ["lease not found", "lease expired"].iter().any(|end| text.contains(end)) => {
                Fault::Absent
            }
            fault => fault,
        })?;
        let ttl_s = response::parse::<Leased<'_>>(renewed)?.lease_duration;
        self.extend_token(token, ttl_s).await
    }

    /// Revokes a lease and its token; repeating it is harmless. With `lease_id`, the account is gone when this returns.
    /// Without it, the store removes the account in the background.
    ///
    /// # Errors
    /// The store cannot remove the account, or a request fails.
    pub async fn revoke_lease(&self, token: &Secret<String>, lease_id: Option<&str>) -> Result<(), Fault> {
        let confirmed = match lease_id {
            Some(lease_id) => self.revoke_by_id(lease_id).await,
            None => Ok(()),
        };

        // The token ends its lease even if the store refuses Keyward's session, but without a confirmation.
        if !matches!(confirmed, Ok(()) | Err(Fault::Forbidden(_))) {
            return confirmed;
        }

        let response = self.post_as(token, "/v1/auth/token/revoke-self", &json!({})).await?;
        match response.status {
            status if status.is_success() || response::is_invalid_token(&response) => confirmed,
            StatusCode::FORBIDDEN => Err(TOKEN_DENIED),
            _ => Err(response::to_fault(&response)),
        }
    }

    /// Reads the credentials of a static role, as a JSON object.
    ///
    /// # Errors
    /// The store has no such role, or the request fails.
    pub async fn static_credentials(&self, role: &str) -> Result<SecretBytes, Fault> {
        let response = self.call(Method::GET, self.url("static-creds/", role)?, None).await?;
        check_role(&response, "it needs `read` on <mount>/static-creds/<role>")?;
        Ok(response::plain_value(&response)?.data)
    }

    async fn revoke_by_id(&self, lease_id: &str) -> Result<(), Fault> {
        // The id is in the path, so that Keyward's policy can be limited to the leases of this mount.
        let mut url = "/v1/sys/leases/revoke/".to_owned();
        path::push(&mut url, lease_id)?;
        let response =
            self.call(Method::PUT, url, Some(body(&json!({ "sync": true })))).await.map_err(without_effect)?;
        match response.status {
            status if status.is_success() => Ok(()),
            StatusCode::FORBIDDEN => Err(Fault::Forbidden("it needs `update` on sys/leases/revoke/<mount>/creds/*")),
            _ => Err(response::to_fault(&response)),
        }
    }

    /// Makes a token outlive its lease. Returns `ttl_s`, or less if the token cannot live that long.
    async fn extend_token(&self, token: &Secret<String>, ttl_s: u64) -> Result<u64, Fault> {
        let settings = json!({ "increment": ttl_s.saturating_add(TOKEN_MARGIN_S) });
        let response = self.post_as(token, "/v1/auth/token/renew-self", &settings).await?;
        if response.status == StatusCode::FORBIDDEN {
            return Err(TOKEN_DENIED);
        }
        Ok(u64::try_from(auth(&response)?.lease_duration).unwrap_or(0).min(ttl_s))
    }

    async fn post_as(
        &self,
        token: &Secret<String>,
        url: &str,
        settings: &serde_json::Value,
    ) -> Result<Response, Fault> {
        let request = self.wire.request(Method::POST, url.to_owned(), REQUEST_TIMEOUT).with_body(body(settings));
        self.wire.send(request, Some(&header(token)?)).await.map_err(without_effect)
    }
}

/// Explains a denied request for a role, and one with a name that matches no route of the store.
fn check_role(response: &Response, needs: &'static str) -> Result<(), Fault> {
    match response.status {
        StatusCode::FORBIDDEN => Err(Fault::Forbidden(needs)),
        StatusCode::NOT_FOUND if matches!(response::to_fault(response), Fault::Protocol(_)) => {
            Err(Fault::Invalid("unknown role: the store allows no such name".into()))
        }
        _ => Ok(()),
    }
}

fn body(settings: &serde_json::Value) -> SecretBytes {
    SecretBytes::new(settings.to_string().into_bytes())
}

fn auth(response: &Response) -> Result<response::Auth, Fault> {
    let auth = response::parse::<Envelope<IgnoredAny>>(response::succeeded(response)?)?.auth;
    auth.ok_or_else(|| Fault::Protocol("the response has no token".into()))
}

/// All these calls can be repeated, so an unknown outcome is an ordinary outage.
fn without_effect(fault: Fault) -> Fault {
    if let Fault::Unconfirmed(cause) = fault { Fault::Unavailable(cause) } else { fault }
}
