//! A role: what may log in with its id, and what tokens it gets. Data and rules, without rows.

use keyward_api::import::Hidden;
use keyward_model::Id;
use keyward_wire::cidr::Cidr;
use keyward_wire::fields::{Field, Input, Params};
use keyward_wire::json::Kind;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::core::login::Settings;
use crate::core::login::settings;
use crate::core::refusal::Refusal;

/// What a write of a role declares beside the settings of its tokens.
const OWN_FIELDS: [Field; 10] = [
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
];

/// Names without `token_` that are taken for settings of tokens, too.
const OLD_NAMES: &[&str] = &["period", "policies"];

/// A role, as its row keeps it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Role {
    /// What its secret ids hang on. Another role has another one, also under the same name.
    pub id: Id,
    /// In lower case.
    pub name: String,
    /// The half of the credentials that is no secret.
    pub role_id: String,
    /// Whether a log-in needs a secret id.
    pub bind_secret_id: bool,
    /// Networks from which secret ids work; `None` until some are set.
    pub secret_id_bound_cidrs: Option<Vec<String>>,
    /// Log-ins that a new secret id is good for; 0 for any number.
    pub secret_id_uses: i64,
    /// Seconds that a new secret id lives; 0 for ever.
    pub secret_id_ttl_s: i64,
    /// Kept and shown.
    pub local_secret_ids: bool,
    /// What its tokens may be.
    pub token: Settings,
    /// Of a role that came from a Vault: the key under which its secret ids are hashed first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hmac_key: Option<Hidden>,
}

/// All parameters that a write of a role takes.
pub(super) fn fields() -> Vec<Field> {
    [&OWN_FIELDS[..], &settings::FIELDS[..]].concat()
}

impl Role {
    /// A role as it is before anything is said about it.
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
        }
    }

    /// Takes over what is given, and leaves the rest. Gives warnings.
    ///
    /// # Errors
    /// A parameter is wrong, or the role would let anybody in: nothing may be stored.
    pub(super) fn update(&mut self, params: &Params<'_>, is_new: bool) -> Result<Vec<String>, Refusal> {
        if let Some(local) = params.bool("local_secret_ids")? {
            if !is_new && local != self.local_secret_ids {
                return Err(Refusal::malformed("local_secret_ids can only be modified during role creation"));
            }
            self.local_secret_ids = local;
        }
        let warnings = self.token.update(params, OLD_NAMES)?;
        if let Some(role_id) = params.string("role_id")? {
            let role_id = role_id.trim(); // as a log-in has it
            if role_id.is_empty() {
                return Err(Refusal::malformed("invalid role_id supplied, or failed to generate a role_id"));
            }
            self.role_id = role_id.to_owned();
        }
        if let Some(bind) = params.bool("bind_secret_id")? {
            self.bind_secret_id = bind;
        }
        if let Some(networks) = networks(params, "secret_id_bound_cidrs")?.or(networks(params, "bound_cidr_list")?) {
            self.secret_id_bound_cidrs = networks;
        }
        if let Some(uses) = params.int("secret_id_num_uses")? {
            if uses < 0 {
                return Err(Refusal::malformed("secret_id_num_uses cannot be negative"));
            }
            self.secret_id_uses = uses;
        }
        if let Some(ttl_s) = params.duration("secret_id_ttl")? {
            self.secret_id_ttl_s = ttl_s;
        }
        let is_bound =
            self.bind_secret_id || !self.secret_id_networks().is_empty() || !self.token.bound_cidrs.is_empty();
        if !is_bound {
            return Err(Refusal::Unnamed("at least one constraint should be enabled on the role".into()));
        }
        Ok(warnings)
    }

    /// The networks from which its secret ids work; none for any.
    pub(super) fn secret_id_networks(&self) -> &[String] {
        self.secret_id_bound_cidrs.as_deref().unwrap_or_default()
    }

    /// What a read shows. The role id has an endpoint of its own.
    pub(super) fn shown(&self) -> Map<String, Value> {
        let mut shown = self.token.shown();
        for (name, value) in [
            ("bind_secret_id", json!(self.bind_secret_id)),
            ("local_secret_ids", json!(self.local_secret_ids)),
            ("secret_id_bound_cidrs", json!(self.secret_id_bound_cidrs)),
            ("secret_id_num_uses", json!(self.secret_id_uses)),
            ("secret_id_ttl", json!(self.secret_id_ttl_s)),
        ] {
            shown.insert(name.to_owned(), value);
        }
        shown
    }
}

/// The networks in a parameter, as written; `None` where it is not given, and in it `None` for null.
fn networks(params: &Params<'_>, field: &str) -> Result<Option<Option<Vec<String>>>, Refusal> {
    if matches!(params.get(field), Some(Input::Json(raw)) if raw.kind() == Kind::Null) {
        return Ok(Some(None));
    }
    let Some(given) = params.strings(field)? else { return Ok(None) };
    check_networks(&given)?;
    Ok(Some(Some(given)))
}

/// That each of these is a network. An address without a length is none here.
///
/// # Errors
/// [`Refusal::Unnamed`] with Vault's text.
pub(super) fn check_networks(given: &[String]) -> Result<(), Refusal> {
    let why = given.iter().find_map(|text| Cidr::parse_network(text).err());
    why.map_or(Ok(()), |why| Err(Refusal::Unnamed(format!("failed to validate CIDR blocks: {why}").into())))
}

#[cfg(test)]
mod tests;
