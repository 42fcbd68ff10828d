//! Migration of a mount from an external store: `sys/mounts/<mount>/migration`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// The `data` of a `GET`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MigrationStatus {
    /// The state, such as `copying` or `copied`.
    pub state: Option<String>,
    /// The error that the current step is retrying.
    pub trouble: Option<String>,
    /// The number of secrets processed.
    pub secrets: Option<u64>,
    /// The number of versions processed.
    pub versions: Option<u64>,
    /// The number of new or changed secrets.
    pub copied: Option<u64>,
    /// The first findings.
    pub notes: Vec<Note>,
    /// The total number of findings.
    pub notes_in_all: Option<u64>,
    /// The settings of the engine, after the switch and in the response that starts `verify` or `switch`.
    pub settings: BTreeMap<String, Value>,
}

/// A finding about one secret.
#[derive(Debug, Default, Deserialize)]
pub struct Note {
    /// The path of the secret.
    pub path: Option<String>,
    /// The description.
    pub what: Option<String>,
}

/// The `data` of the step `plan`.
#[derive(Debug, Default, Deserialize)]
pub struct MigrationPlan {
    /// The number of secrets.
    pub secrets: Option<u64>,
    /// Whether all secrets were counted.
    pub complete: bool,
    /// The estimated number of versions.
    pub versions: Option<u64>,
    /// The estimated size.
    pub bytes: Option<u64>,
    /// The estimated number of deleted versions.
    pub deleted_versions: Option<u64>,
    /// The settings of the store's engine; none in KV version 1.
    #[serde(default)]
    pub settings: BTreeMap<String, Value>,
    /// The estimated number of secrets with settings of their own.
    pub own_settings: Option<u64>,
    /// The first paths that are not valid in Keyward.
    pub stay_behind: Vec<String>,
    /// The permissions that Keyward lacks in the store.
    pub lacking: Vec<String>,
}
