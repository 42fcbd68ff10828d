//! Requests, responses and errors common to all external stores.
//!
//! They are not in `keyward_providers`, so that an edit of a provider does not rebuild `keyward_core`.

mod fault;

use std::collections::BTreeMap;

use keyward_model::{SecretBytes, Timestamp};

pub use fault::Fault;

/// Selects the version to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestedVersion {
    /// The current version.
    Current,
    /// The version with this number, which is not 0.
    Version(u64),
}

/// The value of a version.
#[derive(Debug)]
pub struct Value {
    /// The key-value pairs, as a JSON object.
    pub data: SecretBytes,
    /// The version; `None` if the store is unversioned.
    pub version: Option<Version>,
    /// The store's version metadata, as a JSON object.
    pub metadata: Option<Box<str>>,
}

/// A version without its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// The version number, starting at 1.
    pub number: u64,
    /// The creation time.
    pub created: Timestamp,
    /// The time of a past or scheduled deletion.
    pub deletion: Option<Timestamp>,
    /// Whether the value is permanently destroyed.
    pub destroyed: bool,
}

/// A secret's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Metadata {
    /// The newest version's number; 0 if there was none.
    pub current: u64,
    /// The oldest version's number, as the store reports it.
    pub oldest: u64,
    /// The remaining versions, in ascending order.
    pub versions: Vec<Version>,
    /// The creation time.
    pub created: Timestamp,
    /// The time of the last change.
    pub updated: Timestamp,
    /// Number of versions to keep; 0 means the mount's default.
    pub max_versions: u32,
    /// Whether every write must set `cas`.
    pub cas_required: bool,
    /// Seconds until a new version is deleted; 0 means the mount's default.
    pub delete_version_after: i64,
    /// The custom metadata.
    pub custom: BTreeMap<String, String>,
    /// The store's original JSON object with all of the above.
    pub raw_json: Box<str>,
}

/// A change to a secret.
#[derive(Debug)]
pub enum Change<'a> {
    /// Writes a new version. With `cas`, only if that is the current version; 0 means only if there is none.
    Write {
        /// The key-value pairs, as a JSON object.
        data: &'a SecretBytes,
        /// The expected current version.
        cas: Option<u64>,
    },
    /// Writes a new version by applying a JSON merge patch (RFC 7396) to the current one.
    Patch {
        /// The merge patch.
        data: &'a SecretBytes,
        /// The expected current version.
        cas: Option<u64>,
    },
    /// Soft-deletes these versions, or the current one.
    Delete(Option<&'a [u64]>),
    /// Restores deleted versions.
    Undelete(&'a [u64]),
    /// Permanently destroys the values of these versions.
    Destroy(&'a [u64]),
    /// Permanently removes the secret with all its versions and metadata.
    Remove,
    /// Sets or patches the secret's metadata.
    UpdateMetadata {
        /// A JSON object with the metadata fields of KV version 2.
        settings: &'a str,
        /// Whether to keep the keys of `custom_metadata` that are not mentioned.
        patch: bool,
    },
}

/// The result of a change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChangeResult {
    /// The version that was created.
    pub version: Option<u64>,
    /// The store's metadata of that version, as a JSON object.
    pub raw_json: Option<Box<str>>,
    /// The store's warnings.
    pub warnings: Vec<String>,
}
