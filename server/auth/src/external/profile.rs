//! The claims of access tokens that do not follow RFC 9068, and the presets for well-known issuers.

use keyward_core::error::Refusal;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::issuer::is_claim;
use crate::jose::Claims;

/// The claims of ID tokens and logout tokens.
const OTHER_KINDS: [&str; 5] = ["nonce", "at_hash", "c_hash", "s_hash", "events"];
/// The claims in which issuers name the kind of a token.
const KIND_CLAIMS: [&str; 5] = ["typ", "token_use", "token_type", "tokenType", "tokenName"];
/// The largest `backdating_s` of a preset.
pub(super) const BACKDATING_S_MAX: i64 = 300;

/// The audience and the claim names of one issuer. An empty setting selects the default.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Profile {
    pub(super) preset: String,
    pub(super) audience: Vec<String>,
    pub(super) subject_claim: String,
    pub(super) client_id_claim: String,
    pub(super) token_id_claim: String,
    pub(super) scope_claim: String,
}

/// The settings that fit a product's default tokens.
pub(super) struct Preset {
    name: &'static str,
    pub(super) subject_claim: &'static str,
    pub(super) groups_claim: &'static str,
    pub(super) max_lifetime: i64,
    /// Seconds by which `iat` precedes the true time of issue.
    pub(super) backdating_s: i64,
}

static PRESETS: [Preset; 4] = [
    Preset { name: "auth0", subject_claim: "", groups_claim: "permissions", max_lifetime: 86_400, backdating_s: 0 },
    // Its `sub` differs for each application, and administrators cannot look it up.
    Preset {
        name: "entra",
        subject_claim: "oid",
        groups_claim: "roles",
        max_lifetime: 86_400,
        backdating_s: BACKDATING_S_MAX,
    },
    Preset {
        name: "keycloak",
        subject_claim: "",
        groups_claim: "/realm_access/roles",
        max_lifetime: 3600,
        backdating_s: 0,
    },
    Preset { name: "okta", subject_claim: "", groups_claim: "groups", max_lifetime: 3600, backdating_s: 0 },
];

impl Preset {
    pub(super) fn named(name: &str) -> Option<&'static Self> {
        PRESETS.iter().find(|preset| preset.name == name)
    }
}

impl Profile {
    /// Drops empty audiences, and checks the settings.
    pub(super) fn check(&mut self) -> Result<(), Refusal> {
        self.audience.retain(|name| !name.is_empty());
        if !self.audience.iter().all(|name| is_claim(name)) {
            return Err(Refusal::malformed("audience must list values of `aud`, such as api://keyward"));
        }
        if !self.preset.is_empty() && Preset::named(&self.preset).is_none() {
            return Err(Refusal::malformed("preset is auth0, entra, keycloak or okta"));
        }
        Ok(())
    }

    /// The name of the claim with the subject.
    pub(super) fn subject(&self) -> &str {
        if self.subject_claim.is_empty() { "sub" } else { &self.subject_claim }
    }

    /// The name of the claim with the client.
    pub(super) fn client_id(&self, claims: &Claims) -> &str {
        choose(&self.client_id_claim, &["client_id", "azp", "appid", "cid"], claims).unwrap_or("client_id")
    }

    /// The name of the claim with the token's id, unless there is none.
    pub(super) fn token_id(&self, claims: &Claims) -> Option<&str> {
        choose(&self.token_id_claim, &["jti", "uti"], claims)
    }

    /// The name of the claim with the scopes, unless it is `scope` or `scp`.
    pub(super) fn scopes(&self, claims: &Claims) -> Option<&str> {
        choose(&self.scope_claim, &[], claims).or_else(|| is_entra_application(claims).then_some("roles"))
    }
}

/// Whether a token without a type is an access token. No setting has a part in this, because ID tokens also have
/// claims such as `roles`.
pub(super) fn is_access_token(claims: &Claims) -> bool {
    // Okta names the kind in the id.
    let is_other_kind = has_any(claims, &OTHER_KINDS) || text(claims, "jti").is_some_and(|id| id.starts_with("ID."));
    !is_other_kind && (has_any(claims, &["scope", "scp"]) || is_entra_application(claims) || is_auth0_client(claims))
}

/// Whether a claim says that this is no access token, whatever its header says.
pub(super) fn names_other_kind(claims: &Claims) -> bool {
    KIND_CLAIMS.into_iter().filter_map(|name| text(claims, name)).any(|kind| {
        let kind = kind.to_ascii_lowercase();
        matches!(kind.trim_end_matches("token").trim_end_matches(['_', '-']), "id" | "logout" | "refresh" | "offline")
    })
}

/// Whether the token is the client's own, from the client credentials grant.
pub(super) fn is_client(claims: &Claims, client_id: &str) -> bool {
    let is_named =
        text(claims, "sub").is_some_and(|it| it == client_id || it.strip_suffix("@clients") == Some(client_id));
    let id = text(claims, "jti").unwrap_or_default();
    let is_okta = id.starts_with("AT.") && has_any(claims, &["cid"]) && !has_any(claims, &["uid"]);
    // Keycloak begins the id with two letters each for the session, the kind of token and the grant.
    let has_grant = id.split_once(':').is_some_and(|(code, _)| matches!(code.get(2..), Some("rtcc" | "ltcc")));
    // Its older releases do not. The name alone proves nothing, because people may choose theirs.
    let is_service_account = has_any(claims, &["clientHost", "clientAddress"])
        && text(claims, "preferred_username").is_none_or(|name| name.starts_with("service-account-"));
    is_named || is_okta || has_grant || is_service_account || is_auth0_client(claims) || is_entra_application(claims)
}

fn is_auth0_client(claims: &Claims) -> bool {
    text(claims, "gty") == Some("client-credentials")
}

/// Entra's ID tokens name no client, and their `sub` is never the `oid`. `idtyp` is optional.
fn is_entra_application(claims: &Claims) -> bool {
    let is_own_subject = || text(claims, "oid").is_some_and(|oid| text(claims, "sub") == Some(oid));
    !has_any(claims, &["scope", "scp"])
        && has_any(claims, &["azp", "appid"])
        && text(claims, "idtyp").map_or_else(is_own_subject, |kind| kind == "app")
}

fn choose<'a>(configured: &'a str, usual: &[&'static str], claims: &Claims) -> Option<&'a str> {
    if configured.is_empty() {
        usual.iter().copied().find(|name| claims.named(name).is_some())
    } else {
        Some(configured)
    }
}

fn has_any(claims: &Claims, names: &[&str]) -> bool {
    names.iter().any(|name| claims.named(name).is_some())
}

fn text<'a>(claims: &'a Claims, name: &str) -> Option<&'a str> {
    claims.named(name).and_then(Value::as_str)
}
