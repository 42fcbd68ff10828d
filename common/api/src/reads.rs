//! The read of a value. For speed, the server reads and writes its JSON directly; tests compare that with these types.

#![expect(missing_docs, reason = "a field is described only where its name in the API is not enough")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::SecretJson;
use crate::break_glass::AccessUse;
use crate::grants::GrantUse;
use crate::sdk::CacheGuidance;

/// The members of a [`ReadRequest`], for the server's direct reader.
pub const READ_FIELDS: [&str; 8] = ["uri", "environment", "path", "secretId", "alias", "version", "key", "purpose"];

/// Names a value by `uri` alone, by `secretId`, or by `environment` and `path`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ReadRequest {
    /// It can end with `#key`, and then with `?version=` or `?alias=`.
    pub uri: Option<String>,
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: Option<String>,
    pub environment: Option<String>,
    pub path: Option<String>,
    /// Not with `alias` or `uri`.
    #[cfg_attr(test, schema(minimum = 1, maximum = 4294967295_u32))]
    pub version: Option<u64>,
    /// Not with `version` or `uri`.
    pub alias: Option<String>,
    /// Not with `uri`.
    pub key: Option<String>,
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
}

impl ReadRequest {
    /// A read of the secret, key and version that this URI names.
    pub fn of(uri: impl Into<String>, purpose: Option<&str>) -> Self {
        Self { uri: Some(uri.into()), purpose: purpose.map(str::to_owned), ..Self::default() }
    }
}

/// The version and the key of a read by path.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ReadQuery {
    /// The version; not with `alias`.
    // A text, since a malformed version has its own error code.
    #[cfg_attr(test, schema(value_type = Option<u64>, minimum = 1, maximum = 4294967295_u32))]
    pub version: Option<String>,
    /// The alias; by default `current`.
    pub alias: Option<String>,
    /// Returns only this key, as `value`.
    pub key: Option<String>,
}

/// The value of a version.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretValue {
    #[serde(default)]
    pub uri: String,
    /// Absent in an external store, and for a database role.
    #[serde(rename = "secretId")]
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: Option<String>,
    /// Absent or null if the store keeps no versions.
    pub version: Option<u64>,
    #[cfg_attr(test, schema(value_type = Option<crate::secrets::VersionStatus>))]
    pub status: Option<String>,
    #[cfg_attr(test, schema(format = DateTime))]
    pub created: Option<String>,
    /// When the version stops being readable; null if never.
    #[serde(rename = "expiresAt")]
    #[cfg_attr(test, schema(format = DateTime))]
    pub expires_at: Option<String>,
    /// With `uri`: the alias that named the version, or null.
    pub alias: Option<String>,
    /// With `uri`: the decision in the audit log.
    pub decision_id: Option<String>,
    /// Without `uri`: the path below the environment.
    pub path: Option<String>,
    /// The value, or the one key that `uri` names. Absent with `key`.
    #[cfg_attr(test, schema(value_type = Option<Object>))]
    pub data: Option<BTreeMap<String, SecretJson>>,
    /// Without `uri`: the value of `key`, or of a secret whose only key is `value`.
    #[serde(default, deserialize_with = "SecretJson::present")]
    #[cfg_attr(test, schema(value_type = serde_json::Value))]
    pub value: Option<SecretJson>,
    pub grant: Option<GrantUse>,
    pub break_glass: Option<AccessUse>,
    pub cache: Option<CacheGuidance>,
}
