//! The KV secrets engine, version 2. In version 1, bodies are plain [`SecretData`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::outcome::Accepted;
use crate::{Nullable, SecretData};

/// The request header that names the only key that a reader needs, escaped as in a URI.
pub const KEY_HEADER: &str = "keyward-key";
/// The request header that limits a wrapped read to one key, escaped as in a URI. `wrap_info.key` confirms it.
pub const WRAP_KEY_HEADER: &str = "keyward-wrap-key";
/// The request header that is `true` if the caller herself has stated the `cas` of a guarded write. She then means to
/// replace every value of that version. A client's own check-and-set goes without it.
pub const STATED_VERSION_HEADER: &str = "keyward-stated-version";
/// The warning of a guarded write that has added no version. The response describes the current one.
pub const UNCHANGED_WARNING: &str = "nothing changed, so no version was written";

/// An element of `data.keys` of `GET <mount>/subkeys/<path>?details=true`.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeyDetails {
    /// The key's name.
    pub name: String,
    /// When it got its value (RFC 3339).
    pub changed: String,
    /// False if that may have been earlier, in a version that is erased.
    pub exact: bool,
    /// Whether its value is null or the empty string.
    pub empty: bool,
    /// Whether a rotation keeps others from changing it.
    pub rotating: bool,
}

/// The `data` of `GET <mount>/data/<path>`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SecretVersion {
    /// Whether the version is past its expiry, so that it cannot be undeleted. Only Keyward sets it.
    pub expired: bool,
    /// The value; `None` if the version is deleted or destroyed.
    pub data: Option<SecretData>,
    /// The metadata of the version.
    pub metadata: VersionMetadata,
}

/// The `data` of `GET <mount>/metadata/<path>`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SecretMetadata {
    /// The versions, keyed by number.
    pub versions: BTreeMap<String, VersionMetadata>,
}

/// The author of a change. Not every server reports it.
#[derive(Debug, Default, Deserialize)]
pub struct Attribution {
    /// The display name.
    pub actor: Option<String>,
}

/// The aliases of a secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = KvAliases))]
pub struct Aliases {
    /// The version that each alias points to.
    pub aliases: BTreeMap<String, u64>,
    /// The id of the secret in the native API.
    #[cfg_attr(test, schema(format = "uuid"))]
    pub secret_id: String,
}

/// A move of an alias.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = KvAliasMove))]
pub struct AliasMove {
    /// `current`, `next`, or a name of your own.
    pub alias: String,
    /// The version that it is to point to.
    #[cfg_attr(test, schema(minimum = 1))]
    pub version: u64,
    /// The version that it points to now, or null if it does not exist.
    #[cfg_attr(test, schema(value_type = Option<u64>, required = true))]
    pub expected_previous_version: Nullable<u64>,
    /// The harm to accept, such as the loss of changes that came after a staged version.
    // A policy may permit only the other parameters, so false is not sent.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

impl AliasMove {
    /// Points `alias` to `version`, if it points to `expected` now.
    pub fn new(alias: &str, version: u64, expected: Option<u64>) -> Self {
        Self { alias: alias.to_owned(), version, expected_previous_version: expected.into(), force: Accepted::NONE }
    }
}

/// The metadata of one version, and the `data` of the response to a write.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct VersionMetadata {
    /// The version number.
    pub version: Option<u64>,
    /// When the version was written, in RFC 3339.
    pub created_time: Option<String>,
    /// When the version was or will be deleted; empty if never.
    pub deletion_time: String,
    /// Whether the value has been destroyed.
    pub destroyed: bool,
    /// Whether Keyward has disabled the version. It then has a `deletion_time`, too.
    pub disabled: bool,
    /// The custom metadata of the secret.
    pub custom_metadata: Map<String, Value>,
    /// The caller that wrote the version.
    pub created_by: Attribution,
    /// The caller that deleted the version.
    pub deleted_by: Attribution,
    /// The caller that destroyed the version.
    pub destroyed_by: Attribution,
}

/// The body of `PUT <mount>/data/<path>`.
#[derive(Debug, Serialize)]
pub struct WriteRequest<'a> {
    /// The new value.
    pub data: &'a SecretData,
    /// Conditions for the write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub options: Option<WriteOptions>,
}

/// Conditions for a write.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct WriteOptions {
    /// Check-and-set: the version that the write replaces, or 0 if the secret must not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cas: Option<u64>,
}

/// The settings of a mount or a secret, as an import sends them.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct KvConfig {
    /// The number of versions to keep; 0 is the default of 10.
    pub max_versions: u32,
    /// Whether every data write needs `cas`.
    pub cas_required: bool,
    /// Whether every metadata write needs `metadata_cas`.
    pub metadata_cas_required: bool,
    /// Seconds until a new version is deleted; 0 is never, and -1 on a mount also overrides its secrets.
    pub delete_version_after: i64,
}
