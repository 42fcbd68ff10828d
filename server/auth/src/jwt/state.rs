//! The `state` parameter of a browser login. No node stores it: it carries its payload under a MAC, and the nonce and
//! the PKCE verifier are derived from it. A login therefore survives a leader change, and unauthenticated clients
//! cannot fill a table.
//!
//! The provider accepts each authorization code once, and only with the verifier of the state that it was issued for.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::pipeline::context::Context;
use keyward_model::{Id, Secret};
use serde::{Deserialize, Serialize};
use serde_json::json;
use subtle::ConstantTimeEq as _;

use super::config::PublicConfig;

/// Seconds that a user has to log in at the provider.
const STATE_TTL_S: i64 = 600;

/// A browser login in progress.
pub(super) struct State {
    pub(super) payload: StatePayload,
    /// The encoded form that passes through the browser.
    pub(super) text: String,
    pub(super) nonce: String,
    pub(super) verifier: Secret<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StatePayload {
    random: Id,
    pub(super) begun_s: i64,
    pub(super) role: String,
    pub(super) redirect_uri: String,
    /// Whether the MAC covers a `client_nonce`, which never passes through the browser.
    has_client_nonce: bool,
}

impl State {
    pub(super) fn begin(
        context: &Context<'_>,
        config: &PublicConfig,
        role: String,
        redirect_uri: String,
    ) -> Result<Self, Refusal> {
        let barrier = &context.worker.app.barrier;
        let random = Id::random(barrier.entropy());
        let begun_s = barrier.now().seconds();
        let has_client_nonce = !context.params.text("client_nonce")?.is_empty();
        Self::of(context, config, StatePayload { random, begun_s, role, redirect_uri, has_client_nonce })
    }

    /// Verifies the request's `state`. Returns `None` if it has expired or belongs to another mount, provider or
    /// client.
    pub(super) fn resume(context: &Context<'_>, config: &PublicConfig) -> Result<Option<Self>, Refusal> {
        let text = context.params.text("state")?;
        let bytes = text.split_once('.').and_then(|(payload, _)| URL_SAFE_NO_PAD.decode(payload).ok());
        let Some(payload) = bytes.and_then(|bytes| postcard::from_bytes(&bytes).ok()) else { return Ok(None) };

        // The payload is the caller's until its MAC is computed again and matches.
        let state = Self::of(context, config, payload)?;
        let is_authentic = bool::from(state.text.as_bytes().ct_eq(text.as_bytes()));
        if !is_authentic {
            return Ok(None);
        }

        if context.worker.app.barrier.now().seconds() >= state.payload.begun_s + STATE_TTL_S {
            return Ok(None);
        }
        Ok(Some(state))
    }

    fn of(context: &Context<'_>, config: &PublicConfig, payload: StatePayload) -> Result<Self, Refusal> {
        let bytes = postcard::to_vec(&payload).map_err(Refusal::internal)?;
        let encoded = URL_SAFE_NO_PAD.encode(bytes);
        let keys = context.keys()?;

        // The MAC covers the mount and its provider, so that a code is never sent to another provider.
        let mount = context.mount()?.id.to_uuid();
        let client_nonce = payload.has_client_nonce.then_some(context.params.text("client_nonce")?);
        let covered = json!([mount, config.oidc_discovery_url, config.oidc_client_id, client_nonce, encoded]);

        // The keyed token hash is an HMAC. No token begins with a NUL, since no header can carry one.
        let mac = |purpose: &str| URL_SAFE_NO_PAD.encode(token::key_of(&keys, &format!("\0oidc {purpose} {covered}")));
        Ok(Self {
            payload,
            text: format!("{encoded}.{}", mac("state")),
            nonce: mac("nonce"),
            verifier: Secret::new(mac("verifier")),
        })
    }
}
