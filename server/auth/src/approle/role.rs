//! AppRole roles: login constraints and token settings. Data and validation only, no storage.

use keyward_api::import::Hidden;
use keyward_core::error::Refusal;
use keyward_core::pipeline::login::{Settings, settings};
use keyward_model::Id;
use keyward_wire::cidr::Cidr;
use keyward_wire::fields::{Field, Params};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::secret_id::SecretId;
use crate::text::{is_null, set};

pub(super) const FIELDS: &[Field] = &[
    Field::captured("role_name"),
    Field::bool("bind_secret_id"),
    Field::texts("bound_cidr_list"),
    Field::bool("local_secret_ids"),
    Field::duration("period"),
    Field::texts("policies"),
    Field::text("role_id"),
    Field::texts("secret_id_bound_cidrs"),
    Field::int("secret_id_num_uses"),
    Field::duration("secret_id_ttl"),
    Field::group(settings::FIELDS),
];

/// Legacy aliases of token settings, without the `token_` prefix.
const LEGACY_NAMES: &[&str] = &["period", "policies"];

/// A stored role.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Role {
    /// Internal ID that owns the role's secret IDs. A role recreated under the same name gets a new one.
    pub id: Id,
    /// In lower case.
    pub name: String,
    /// The non-secret half of the credentials.
    pub role_id: String,
    /// Whether login requires a secret ID.
    pub bind_secret_id: bool,
    /// CIDR blocks from which secret IDs may be used; `None` if never set.
    pub secret_id_bound_cidrs: Option<Vec<String>>,
    /// Number of logins that a new secret ID allows; 0 for unlimited.
    pub secret_id_uses: i64,
    /// TTL of a new secret ID in seconds; 0 for no expiry.
    pub secret_id_ttl_s: i64,
    /// Stored and returned, but has no effect.
    pub local_secret_ids: bool,
    /// Settings of the tokens that the role issues.
    pub token: Settings,
    /// For a role imported from Vault, the HMAC key that is applied to its secret IDs first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hmac_key: Option<Hidden>,
    /// A copy of the newest secret ID if it has limits, which its replacement needs also after it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<Box<SecretId>>,
}

impl Role {
    /// Creates a role with default settings.
    pub(super) fn new(name: &str, id: Id, role_id: String) -> Self {
        Self {
            id,
            name: name.to_owned(),
            role_id,
            bind_secret_id: true,
            secret_id_bound_cidrs: None,
            secret_id_uses: 0,
            secret_id_ttl_s: 0,
            local_secret_ids: false,
            token: Settings::default(),
            hmac_key: None,
            newest: None,
        }
    }

    /// Applies the given parameters and leaves other settings unchanged. Returns warnings.
    ///
    /// # Errors
    /// A parameter is invalid, or the role would have no constraint. The role must not be stored then.
    pub(super) fn update(&mut self, params: &Params<'_>, is_new: bool) -> Result<Vec<String>, Refusal> {
        if let Some(local) = params.bool("local_secret_ids")? {
            if !is_new && local != self.local_secret_ids {
                return Err(Refusal::malformed("local_secret_ids can only be modified during role creation"));
            }
            self.local_secret_ids = local;
        }

        let warnings = self.token.update(params, LEGACY_NAMES)?;
        if let Some(role_id) = params.verbatim("role_id")? {
            let role_id = role_id.trim(); // login trims it too
            if role_id.is_empty() {
                return Err(Refusal::malformed("invalid role_id supplied, or failed to generate a role_id"));
            }
            self.role_id = role_id.to_owned();
        }

        set(&mut self.bind_secret_id, params.bool("bind_secret_id")?);
        if let Some(networks) = networks(params, "secret_id_bound_cidrs")?.or(networks(params, "bound_cidr_list")?) {
            self.secret_id_bound_cidrs = networks;
        }

        if let Some(uses) = params.int("secret_id_num_uses")? {
            if uses < 0 {
                return Err(Refusal::malformed("secret_id_num_uses cannot be negative"));
            }
            self.secret_id_uses = uses;
        }

        set(&mut self.secret_id_ttl_s, params.duration("secret_id_ttl")?);

        // A role ID is no secret, and must never be enough for a login.
        let is_bound =
            self.bind_secret_id || !self.secret_id_networks().is_empty() || !self.token.bound_cidrs.is_empty();
        if !is_bound {
            return Err(Refusal::MalformedAs500("at least one constraint should be enabled on the role".into()));
        }
        Ok(warnings)
    }

    /// Returns the CIDR blocks from which secret IDs may be used; empty for no restriction.
    pub(super) fn secret_id_networks(&self) -> &[String] {
        self.secret_id_bound_cidrs.as_deref().unwrap_or_default()
    }

    /// Returns the data of a read response. The role ID has its own endpoint.
    pub(super) fn to_response(&self) -> Map<String, Value> {
        let mut rendered = self.token.to_json();
        for (name, value) in [
            ("bind_secret_id", json!(self.bind_secret_id)),
            ("local_secret_ids", json!(self.local_secret_ids)),
            ("secret_id_bound_cidrs", json!(self.secret_id_bound_cidrs)),
            ("secret_id_num_uses", json!(self.secret_id_uses)),
            ("secret_id_ttl", json!(self.secret_id_ttl_s)),
        ] {
            rendered.insert(name.to_owned(), value);
        }
        rendered
    }
}

/// Parses a CIDR list parameter, preserving its spelling. Returns `None` if it is absent and `Some(None)` if it is
/// null.
fn networks(params: &Params<'_>, field: &str) -> Result<Option<Option<Vec<String>>>, Refusal> {
    if is_null(params, field) {
        return Ok(Some(None));
    }
    let Some(given) = params.strings(field)? else { return Ok(None) };
    check_networks(&given)?;
    Ok(Some(Some(given)))
}

/// The start of the error of [`check_networks`].
pub(super) const INVALID_NETWORKS: &str = "failed to validate CIDR blocks";

/// Checks that each string is a CIDR block. An address without a prefix length is rejected.
///
/// # Errors
/// [`Refusal::MalformedAs500`] with Vault's message.
pub(super) fn check_networks(given: &[String]) -> Result<(), Refusal> {
    let why = given.iter().find_map(|text| Cidr::parse_network(text).err());
    why.map_or(Ok(()), |why| Err(Refusal::MalformedAs500(format!("{INVALID_NETWORKS}: {why}").into())))
}

#[cfg(test)]
mod tests;
