//! Secret IDs, the secret half of AppRole credentials. Metadata and validation only: no storage, and not the secret
//! itself.

use std::collections::BTreeMap;
use std::net::IpAddr;

use keyward_core::error::Refusal;
use keyward_core::pipeline::login::settings;
use keyward_model::{Id, Timestamp};
use keyward_wire::cidr::{self, Cidr};
use keyward_wire::fields::{Field, Params};
use keyward_wire::gotext::quote;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::role::{Role, check_networks};

/// Parameters of a request to create a secret ID.
pub(super) const FIELDS: &[Field] = &[
    Field::captured("role_name"),
    Field::texts("cidr_list"),
    Field::text("metadata"),
    Field::int("num_uses"),
    Field::texts("token_bound_cidrs"),
    Field::duration("ttl").restricts(),
];

/// The stored record of a secret ID. Does not contain the secret ID itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct SecretId {
    /// How the row key was derived from the secret ID.
    pub digest: Digest,
    /// Refers to the secret ID without revealing it.
    pub accessor: String,
    /// Creation time.
    pub created: Timestamp,
    /// Time of the last update.
    pub updated: Timestamp,
    /// Expiry time; `None` if it never expires.
    pub expires: Option<Timestamp>,
    /// The requested TTL in seconds, which the mount may have capped; 0 for no expiry.
    pub ttl_s: i64,
    /// Remaining logins; 0 for unlimited.
    pub uses: i64,
    /// Copied to the tokens.
    pub metadata: BTreeMap<String, String>,
    /// CIDR blocks from which it may be used; if empty, only the role's apply.
    pub cidr_list: Vec<String>,
    /// Addresses and CIDR blocks from which its tokens may be used; if empty, the role's apply.
    pub token_bound_cidrs: Vec<String>,
    /// The origins of the caller who made it, and then its own id. Its tokens inherit them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lineage: Vec<Id>,
    /// Its logins. Earlier releases recorded them only if a deadline depended on them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logins: Option<LoginTimes>,
    /// Its part in the last rotation of its machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<RotationPart>,
    /// The end of the last secret ID that it replaced; [`Timestamp::MAX`] if it was made by hand, and may replace any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor_end: Option<Timestamp>,
}

/// The first and the last recorded login with a secret ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LoginTimes {
    pub first: Timestamp,
    pub last: Timestamp,
}

/// Whether a rotation replaced a secret ID or made it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RotationPart {
    Old,
    New,
}

/// The way a secret ID is hashed into its row key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Digest {
    /// HMAC-SHA-256 of the role's internal ID and the secret ID, under the keyring's token key.
    Keyring,
    /// Like `Keyring`, but the secret ID is first replaced by its hex HMAC-SHA-256 under the role's own key.
    RoleKey,
}

/// The effect of a login on a secret ID's remaining uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum UseOutcome {
    /// Uses are unlimited, so nothing changes.
    Unlimited,
    /// One use was consumed and at least one remains.
    Decremented,
    /// The last use was consumed.
    Exhausted,
}

impl SecretId {
    /// Builds a secret ID for `role` from request parameters. It expires within `ttl_max_s` seconds, or never.
    ///
    /// # Errors
    /// A parameter is invalid or exceeds the role's limits.
    pub(super) fn from_params(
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
        let token_bound_cidrs = settings::parse_networks(&token_bound_cidrs)?;
        check_within(&role.token.bound_cidrs, &token_bound_cidrs)?;

        let metadata = params.string("metadata")?.map_or_else(|| Ok(BTreeMap::new()), |text| read_metadata(&text))?;
        let uses = within_limit(
            params.int("num_uses")?,
            role.secret_id_uses,
            "num_uses cannot be higher than the role's secret_id_num_uses",
        )?;
        if uses < 0 {
            return Err(Refusal::malformed("num_uses cannot be negative"));
        }

        let ttl_s = within_limit(
            params.duration("ttl")?,
            role.secret_id_ttl_s,
            "ttl cannot be longer than the role's secret_id_ttl",
        )?;

        Ok(Self {
            digest: if role.hmac_key.is_some() { Digest::RoleKey } else { Digest::Keyring },
            accessor,
            created: now,
            updated: now,
            expires: (ttl_s > 0).then(|| now.plus_seconds(ttl_s.min(ttl_max_s))),
            ttl_s,
            uses,
            metadata,
            cidr_list,
            token_bound_cidrs,
            lineage: Vec::new(),
            logins: None,
            rotation: None,
            predecessor_end: None,
        })
    }

    /// Returns whether it has expired.
    pub(super) fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }

    /// Consumes one use for a login.
    pub(super) fn take_use(&mut self, now: Timestamp) -> UseOutcome {
        match self.uses {
            0 => return UseOutcome::Unlimited,
            1 => return UseOutcome::Exhausted,
            _ => self.uses -= 1,
        }
        self.updated = now;
        UseOutcome::Decremented
    }

    /// Checks that it may be used from `source`.
    ///
    /// # Errors
    /// [`Refusal::Malformed`] with Vault's message, which differs if uses are limited.
    pub(super) fn check_source(&self, source: IpAddr) -> Result<(), Refusal> {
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

    /// Returns the data of the create response, the only one that contains the secret ID and the capped TTL.
    pub(super) fn to_create_response(&self, secret_id: &str, ttl_max_s: i64) -> Value {
        json!({
            "secret_id": secret_id,
            "secret_id_accessor": self.accessor,
            "secret_id_num_uses": self.uses,
            "secret_id_ttl": self.ttl_s.min(ttl_max_s),
        })
    }

    /// Returns the data of a lookup response.
    pub(super) fn to_response(&self) -> Value {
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

/// Checks that the role allows logins from `source`.
///
/// # Errors
/// [`Refusal::Malformed`] with Vault's message.
pub(super) fn check_role_source(role: &Role, source: IpAddr) -> Result<(), Refusal> {
    if is_within(role.secret_id_networks(), source) {
        return Ok(());
    }
    let text = format!("source address \"{source}\" unauthorized by CIDR restrictions on the role: %!w(<nil>)");
    Err(Refusal::malformed(text))
}

/// Returns whether `source` is in one of the networks, or the list is empty. An unparsable entry matches nothing.
fn is_within(networks: &[String], source: IpAddr) -> bool {
    networks.is_empty() || networks.iter().any(|text| Cidr::parse(text).is_ok_and(|one| one.contains(source)))
}

/// Checks a requested value against the role's limit (0 for unlimited). Defaults to the limit.
fn within_limit(requested: Option<i64>, limit: i64, message: &'static str) -> Result<i64, Refusal> {
    match requested {
        None => Ok(limit),
        Some(requested) if limit > 0 && (requested == 0 || requested > limit) => Err(Refusal::malformed(message)),
        Some(requested) => Ok(requested),
    }
}

/// Checks that a secret ID's networks are a subset of its role's, if the role has any.
fn check_within(outer: &[String], inner: &[String]) -> Result<(), Refusal> {
    let read = |texts: &[String]| texts.iter().filter_map(|text| Cidr::parse(text).ok()).collect::<Vec<_>>();
    if cidr::cover(&read(outer), &read(inner)) {
        return Ok(());
    }

    let list = |texts: &[String]| texts.iter().map(|text| quote(text)).collect::<Vec<_>>().join(" ");
    Err(Refusal::MalformedAs500(
        format!(
            "failed to verify subset relationship between CIDR blocks on the role [{}] and CIDR blocks on the secret ID [{}]: \
             %!w(<nil>)",
            list(outer),
            list(inner)
        )
        .into(),
    ))
}

/// Parses metadata: a JSON object of strings, or comma-separated `name=value` pairs.
fn read_metadata(text: &str) -> Result<BTreeMap<String, String>, Refusal> {
    if text.is_empty() {
        return Ok(BTreeMap::new());
    }

    let pair = |pair: &str| pair.split_once('=').map(|(name, text)| (name.trim().to_owned(), text.trim().to_owned()));
    let metadata: BTreeMap<String, String> = (serde_json::from_str(text).ok())
        .or_else(|| text.split(',').map(pair).collect())
        .ok_or(Refusal::malformed("failed to parse metadata: failed to parse the input: invalid <key,value> format"))?;

    // In a policy, `{{…}}*` with an empty value would match every name.
    if let Some((name, _)) = metadata.iter().find(|(_, value)| value.is_empty()) {
        return Err(Refusal::malformed(format!("failed to parse metadata: invalid value for key {name:?}")));
    }
    Ok(metadata)
}

#[cfg(test)]
mod tests;
