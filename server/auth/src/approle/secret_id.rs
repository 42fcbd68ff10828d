//! A secret id: the half of a machine's credentials that is secret, without the secret. Data and rules, without rows.

use std::collections::BTreeMap;
use std::net::IpAddr;

use keyward_model::Timestamp;
use keyward_wire::cidr::{self, Cidr};
use keyward_wire::fields::{Field, Params};
use keyward_wire::gotext::quote;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::role::{Role, check_networks};
use keyward_core::pipeline::login::settings;
use keyward_core::error::Refusal;

/// What a request for a secret id declares.
pub(super) const FIELDS: [Field; 6] = [
    Field::captured("role_name"),
    Field::texts("cidr_list"),
    Field::text("metadata"),
    Field::int("num_uses"),
    Field::texts("token_bound_cidrs"),
    Field::duration("ttl"),
];

/// What is known of a secret id, as its row keeps it. The secret id itself is not in it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct SecretId {
    /// How the row's key was made of the secret id.
    pub digest: Digest,
    /// What it may be called by without being given away.
    pub accessor: String,
    /// When it was made.
    pub created: Timestamp,
    /// When its row was last written.
    pub updated: Timestamp,
    /// When it ends; `None` for never.
    pub expires: Option<Timestamp>,
    /// Seconds that it was made for; 0 for ever.
    pub ttl_s: i64,
    /// Log-ins that it is still good for; 0 for any number.
    pub uses: i64,
    /// Goes to the tokens.
    pub metadata: BTreeMap<String, String>,
    /// Networks from which it works; none for those of the role.
    pub cidr_list: Vec<String>,
    /// Addresses and networks from which its tokens work; none for those of the role.
    pub token_bound_cidrs: Vec<String>,
}

/// How a secret id is recognised.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Digest {
    /// HMAC-SHA-256 under the keyring's key of tokens, over the role's id and the secret id.
    Keyring,
    /// The same, with the hex of HMAC-SHA-256 under the role's own key in place of the secret id.
    RoleKey,
}

/// What is left of a secret id after a log-in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Left {
    /// It is good for any number of log-ins: nothing changes.
    Same,
    /// It was good for fewer of them, and now for one less.
    Less,
    /// This was the last one.
    Nothing,
}

impl SecretId {
    /// What a request for a secret id of `role` gives. Its life is at most `ttl_max_s` seconds, if it ends at all.
    ///
    /// # Errors
    /// A parameter is wrong, or more than the role allows.
    pub(super) fn asked(
        params: &Params<'_>,
        role: &Role,
        accessor: String,
        ttl_max_s: i64,
        now: Timestamp,
    ) -> Result<Self, Refusal> {
        if !role.bind_secret_id {
            return Err(Refusal::malformed("bind_secret_id is not set on the role"));
        }
        let cidr_list = params.strings("cidr_list")?.unwrap_or_default();
        check_networks(&cidr_list)?;
        check_within(role.secret_id_networks(), &cidr_list)?;
        let token_bound_cidrs = params.strings("token_bound_cidrs")?.unwrap_or_default();
        let token_bound_cidrs = settings::read_networks(&token_bound_cidrs)?;
        check_within(&role.token.bound_cidrs, &token_bound_cidrs)?;
        let metadata = params.string("metadata")?.map_or_else(|| Ok(BTreeMap::new()), |text| read_metadata(&text))?;
        let uses = within(
            params.int("num_uses")?,
            role.secret_id_uses,
            "num_uses cannot be higher than the role's secret_id_num_uses",
        )?;
        if uses < 0 {
            return Err(Refusal::malformed("num_uses cannot be negative"));
        }
        let ttl_s = within(
            params.duration("ttl")?,
            role.secret_id_ttl_s,
            "ttl cannot be longer than the role's secret_id_ttl",
        )?;
        let ttl_s = ttl_s.min(ttl_max_s);
        Ok(Self {
            digest: if role.hmac_key.is_some() { Digest::RoleKey } else { Digest::Keyring },
            accessor,
            created: now,
            updated: now,
            expires: (ttl_s > 0).then(|| now.plus_seconds(ttl_s)),
            ttl_s,
            uses,
            metadata,
            cidr_list,
            token_bound_cidrs,
        })
    }

    /// Whether it has ended.
    pub(super) fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }

    /// Takes a use for a log-in.
    pub(super) fn take_use(&mut self, now: Timestamp) -> Left {
        match self.uses {
            0 => return Left::Same,
            1 => return Left::Nothing,
            _ => self.uses -= 1,
        }
        self.updated = now;
        Left::Less
    }

    /// That it works from `source`.
    ///
    /// # Errors
    /// [`Refusal::Malformed`] with Vault's text, which differs where uses are limited.
    pub(super) fn admit(&self, source: IpAddr) -> Result<(), Refusal> {
        if is_within(&self.cidr_list, source) {
            return Ok(());
        }
        let how = if self.uses == 0 {
            "through CIDR restrictions on the secret ID"
        } else {
            "by CIDR restrictions on the secret ID: %!w(<nil>)"
        };
        Err(Refusal::malformed(format!("source address \"{source}\" unauthorized {how}")))
    }

    /// What the request learns that made it: the only time that the secret id is told.
    pub(super) fn handed_out(&self, secret_id: &str) -> Value {
        json!({
            "secret_id": secret_id,
            "secret_id_accessor": self.accessor,
            "secret_id_num_uses": self.uses,
            "secret_id_ttl": self.ttl_s,
        })
    }

    /// What a look-up shows.
    pub(super) fn shown(&self) -> Value {
        json!({
            "cidr_list": self.cidr_list,
            "creation_time": self.created.rfc3339(),
            "expiration_time": self.expires.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), Timestamp::rfc3339),
            "last_updated_time": self.updated.rfc3339(),
            "metadata": self.metadata,
            "secret_id_accessor": self.accessor,
            "secret_id_num_uses": self.uses,
            "secret_id_ttl": self.ttl_s,
            "token_bound_cidrs": self.token_bound_cidrs,
        })
    }
}

/// That a log-in with this role may come from `source`.
///
/// # Errors
/// [`Refusal::Malformed`] with Vault's text.
pub(super) fn admit_by_role(role: &Role, source: IpAddr) -> Result<(), Refusal> {
    if is_within(role.secret_id_networks(), source) {
        return Ok(());
    }
    let text = format!("source address \"{source}\" unauthorized by CIDR restrictions on the role: %!w(<nil>)");
    Err(Refusal::malformed(text))
}

/// Whether an address is in one of the networks, or there is none. What cannot be read holds no address.
fn is_within(networks: &[String], source: IpAddr) -> bool {
    networks.is_empty() || networks.iter().any(|text| Cidr::parse(text).is_ok_and(|one| one.contains(source)))
}

/// What was asked for, within a limit of the role; 0 is no limit. What was not asked for is the role's.
fn within(asked: Option<i64>, limit: i64, refusal: &'static str) -> Result<i64, Refusal> {
    match asked {
        None => Ok(limit),
        Some(asked) if limit > 0 && (asked == 0 || asked > limit) => Err(Refusal::malformed(refusal)),
        Some(asked) => Ok(asked),
    }
}

/// That the networks of a secret id lie within those of its role, if that has any.
fn check_within(outer: &[String], inner: &[String]) -> Result<(), Refusal> {
    let read = |texts: &[String]| texts.iter().filter_map(|text| Cidr::parse(text).ok()).collect::<Vec<_>>();
    if cidr::cover(&read(outer), &read(inner)) {
        return Ok(());
    }
    let list = |texts: &[String]| texts.iter().map(|text| quote(text)).collect::<Vec<_>>().join(" ");
    Err(Refusal::Unnamed(
        format!(
            "failed to verify subset relationship between CIDR blocks on the role [{}] and CIDR blocks on the secret ID [{}]: \
             %!w(<nil>)",
            list(outer),
            list(inner)
        )
        .into(),
    ))
}

/// Metadata as clients send it: a text that is a JSON object of texts, or `name=text` with commas between.
fn read_metadata(text: &str) -> Result<BTreeMap<String, String>, Refusal> {
    if text.is_empty() {
        return Ok(BTreeMap::new());
    }
    if let Ok(metadata) = serde_json::from_str(text) {
        return Ok(metadata);
    }
    let pair = |pair: &str| pair.split_once('=').map(|(name, text)| (name.trim().to_owned(), text.trim().to_owned()));
    let pairs: Option<_> = text.split(',').map(pair).collect();
    pairs.ok_or(Refusal::malformed("failed to parse metadata: failed to parse the input: invalid <key,value> format"))
}

#[cfg(test)]
mod tests;
