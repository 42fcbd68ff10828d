//! Changes to a secret, with their payloads.

use std::collections::BTreeMap;

use keyward_cedar::Action;
use keyward_kv::changes::ChangeLog;
use keyward_kv::keys::KeyChange;
use keyward_kv::{Attributes, DESCRIPTION, Demote, Disable, Expected, MetadataChange, Scope, Status, Verb};
use keyward_model::{SecretBytes, Timestamp};
use keyward_policy::Operation;
use serde_json::{Value, json};

use super::{KvRoute, SecretOperation};
use crate::error::Refusal;

/// A change to one secret. Values are JSON objects in their stored form ([`keyward_kv::to_stored`]).
pub enum Change {
    /// Creates a secret without versions.
    Create {
        /// Its attributes.
        attributes: Attributes,
        /// Its custom metadata.
        labels: BTreeMap<String, String>,
    },
    /// Adds a version. In KV version 1 it replaces the value.
    Write {
        /// The value.
        data: SecretBytes,
        /// The expected current version; 0 for none.
        cas: Option<i64>,
        /// `Current` or `Pending`.
        status: Status,
        /// When the version ends. Only KV version 2 mounts of this server support it.
        expires: Option<Timestamp>,
    },
    /// Adds a version by a JSON merge patch of the current one.
    Patch {
        /// The patch.
        data: SecretBytes,
        /// The expected current version. As in Vault, a malformed one is reported only if the secret exists.
        cas: Result<Option<i64>, Refusal>,
    },
    /// Adds a version in which some keys are replaced or removed.
    SetKeys {
        /// The edits by key.
        keys: BTreeMap<String, KeyEdit>,
        /// The expected current version.
        cas: Option<i64>,
    },
    /// Adds versions that come from another secret or from a backup.
    AddVersions(Box<Versions>),
    /// Soft-deletes the current version. In KV version 1 it removes the secret.
    DeleteCurrent,
    /// Soft-deletes these versions.
    DeleteVersions(Vec<i64>),
    /// Soft-deletes all versions.
    DeleteAll,
    /// Restores soft-deleted versions.
    Undelete(Vec<i64>),
    /// Erases the values of these versions.
    Destroy(Vec<i64>),
    /// Removes the secret with all versions and metadata.
    Remove,
    /// Changes the metadata of a secret that this server stores.
    UpdateMetadata(Box<MetadataChange>, Verb),
    /// Passes the JSON body of a `metadata/` request to an external store, which validates it.
    ForwardMetadata(String, Verb),
    /// Passes the JSON body of a `config` request to an external store.
    ForwardConfig(String),
    /// Changes aliases, the status of versions, or attributes.
    Lifecycle(Lifecycle),
}

/// The change of one key.
#[derive(Debug)]
pub struct KeyEdit {
    /// Any JSON text; `None` removes the key.
    pub value: Option<SecretBytes>,
    /// The origin of the value.
    pub source: KeySource,
}

/// The origin of a key's new value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeySource {
    /// The caller has sent it.
    Given,
    /// The server has generated it.
    Generated,
    /// It is from the same secret, such as from another key.
    Stored,
    /// It is the value of the same key in a version that the caller has named.
    RolledBack,
    /// It is the state of that key before the change that an undo takes back.
    Undone,
    /// It is from another secret.
    Copied,
    /// It is not known yet. Such an authorization writes nothing and is only used to
    /// [reauthorize](super::Authorization::reauthorize).
    Unknown,
}

/// Changes that only secrets stored by this server support.
#[derive(Clone, Debug)]
pub enum Lifecycle {
    /// Points an alias to a version.
    SetAlias {
        /// The alias.
        name: String,
        /// The version.
        version: u64,
        /// The expected current target of the alias.
        expected: Expected,
        /// If set, the change is a promotion, and this is the new status of the former current version.
        demote: Option<Demote>,
    },
    /// Removes an alias.
    RemoveAlias {
        /// The alias.
        name: String,
        /// The expected current target of the alias.
        expected: Expected,
    },
    /// Disables a version, so that reads no longer return it. If keys are named, its others can be read one at a time.
    Disable(u64, Disable, Vec<String>),
    /// Enables a disabled version.
    Enable(u64),
    /// Erases a retired version after its retention period.
    Destroy(u64),
    /// Soft-deletes a version that is not in use, or the whole secret.
    Delete(Scope),
    /// Reverts a soft delete.
    Undelete(Scope),
    /// Sets the owning team.
    SetOwner(String),
    /// Sets or removes the description.
    Describe(Option<String>),
    /// Sets the classification.
    Classify {
        /// From 0 to 4.
        classification: u8,
        /// `None` leaves the flag unchanged.
        egress_only: Option<bool>,
    },
}

/// Versions to be added to a secret.
pub struct Versions {
    /// Their source version numbers and values, in ascending order. Empty while they are unknown: such an authorization
    /// writes nothing and is only used to [reauthorize](super::Authorization::reauthorize).
    pub values: Vec<(u64, SecretBytes)>,
    /// The number of the version that becomes current. Later versions stay pending.
    pub current: u64,
    /// The last change of each key of that version in the source; empty if unknown.
    pub key_changes: Vec<KeyChange>,
    /// Whether a secret without versions adopts the source version numbers.
    pub keep_numbers: bool,
    /// Custom metadata that replace those of the secret.
    pub labels: Option<BTreeMap<String, String>>,
    /// The source's description, which a new secret gets even without `labels`.
    pub description: Option<String>,
    /// The expiries of the versions that have one, by source version number.
    pub expiries: BTreeMap<u64, Timestamp>,
    /// The source's settings, which a new secret gets in a move.
    pub settings: SecretSettings,
    /// The classification of the source. The secret must not have a lower one.
    pub classification: u8,
    /// The expected current version; 0 for none.
    pub cas: Option<i64>,
}

/// The settings of one secret. Zero and `false` defer to the mount.
#[derive(Clone, Debug, Default)]
pub struct SecretSettings {
    /// The number of versions that are retained.
    pub max_versions: u32,
    /// Whether every data write must include `cas`.
    pub cas_required: bool,
    /// Whether every metadata write must include `metadata_cas`.
    pub metadata_cas_required: bool,
    /// Seconds until a new version is deleted.
    pub delete_version_after: i64,
    /// The times at which existing versions are deleted, by version number.
    pub deletions: BTreeMap<u64, Timestamp>,
    /// The history of its variables, which belongs to its version numbers.
    pub log: ChangeLog,
}

impl SecretSettings {
    /// The settings that are set, as the parameters of a `metadata/` request.
    pub fn parameters(&self) -> BTreeMap<&'static str, Value> {
        let all = [
            ("max_versions", (self.max_versions > 0).then(|| json!(self.max_versions))),
            ("cas_required", self.cas_required.then_some(Value::Bool(true))),
            ("metadata_cas_required", self.metadata_cas_required.then_some(Value::Bool(true))),
            ("delete_version_after", (self.delete_version_after > 0).then(|| json!(self.delete_version_after))),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

impl Change {
    /// Adds a current version.
    pub const fn write(data: SecretBytes, cas: Option<i64>) -> Self {
        Self::Write { data, cas, status: Status::Current, expires: None }
    }

    /// Adds a version in which one key has this JSON text.
    pub fn set_key(key: String, value: SecretBytes, source: KeySource, cas: Option<i64>) -> Self {
        Self::SetKeys { keys: BTreeMap::from([(key, KeyEdit { value: Some(value), source })]), cas }
    }

    /// Changes keys whose values are not known yet.
    pub fn set_keys_later<'k>(names: impl Iterator<Item = &'k str>) -> Self {
        let keys = names.map(|name| (name.to_owned(), KeyEdit { value: None, source: KeySource::Unknown }));
        Self::SetKeys { keys: keys.collect(), cas: None }
    }

    /// Adds versions whose values are not known yet.
    pub fn add_later(cas: Option<i64>) -> Self {
        let classification = Attributes::UNSET.classification;
        Self::AddVersions(Box::new(Versions {
            values: Vec::new(),
            current: 0,
            key_changes: Vec::new(),
            keep_numbers: false,
            labels: None,
            description: None,
            expiries: BTreeMap::new(),
            settings: SecretSettings::default(),
            classification,
            cas,
        }))
    }

    /// Replaces the custom metadata.
    pub fn set_labels(labels: &BTreeMap<String, String>) -> Self {
        Self::ForwardMetadata(json!({ "custom_metadata": labels }).to_string(), Verb::Write)
    }
}

const UPDATE_DATA: KvRoute = KvRoute::new(Operation::Update, "data");
const CREATE_DATA: KvRoute = KvRoute::new(Operation::Create, "data");
const PATCH_DATA: KvRoute = KvRoute::new(Operation::Patch, "data");
const DELETE_DATA: KvRoute = KvRoute::new(Operation::Delete, "data");
const DELETE_VERSIONS: KvRoute = KvRoute::new(Operation::Update, "delete");
const UPDATE_METADATA: KvRoute = KvRoute::new(Operation::Update, "metadata");

impl SecretOperation for Change {
    fn action(&self) -> Action {
        match self {
            Self::Create { .. }
            | Self::Write { .. }
            | Self::Patch { .. }
            | Self::SetKeys { .. }
            | Self::AddVersions(_)
            | Self::UpdateMetadata(..)
            | Self::ForwardMetadata(..)
            | Self::Lifecycle(Lifecycle::Describe(_)) => Action::Write,
            Self::DeleteCurrent | Self::DeleteVersions(_) | Self::DeleteAll | Self::Lifecycle(Lifecycle::Delete(_)) => {
                Action::Delete
            }
            Self::Undelete(_) | Self::Lifecycle(Lifecycle::Undelete(_)) => Action::Undelete,
            Self::Destroy(_) | Self::Remove | Self::Lifecycle(Lifecycle::Destroy(_)) => Action::Destroy,
            Self::Lifecycle(Lifecycle::SetAlias { .. } | Lifecycle::RemoveAlias { .. }) => Action::Promote,
            Self::Lifecycle(Lifecycle::SetOwner(_)) => Action::OwnerUpdate,
            Self::ForwardConfig(_)
            | Self::Lifecycle(Lifecycle::Disable(..) | Lifecycle::Enable(_) | Lifecycle::Classify { .. }) => {
                Action::Administer
            }
        }
    }

    fn routes(&self) -> &'static [KvRoute] {
        match self {
            Self::Create { .. } => &[CREATE_DATA],
            Self::Write { .. } | Self::AddVersions(_) => &[UPDATE_DATA, CREATE_DATA],
            Self::SetKeys { .. } => &[PATCH_DATA, UPDATE_DATA, CREATE_DATA],
            Self::Patch { .. } => &[PATCH_DATA],
            Self::DeleteCurrent => &[DELETE_DATA],
            Self::DeleteVersions(_) | Self::DeleteAll | Self::Lifecycle(Lifecycle::Delete(_)) => {
                &[DELETE_DATA, DELETE_VERSIONS]
            }
            Self::Undelete(_) | Self::Lifecycle(Lifecycle::Undelete(_)) => {
                const { &[KvRoute::new(Operation::Update, "undelete")] }
            }
            Self::Destroy(_) | Self::Lifecycle(Lifecycle::Destroy(_)) => {
                const { &[KvRoute::new(Operation::Update, "destroy")] }
            }
            Self::Remove => const { &[KvRoute::new(Operation::Delete, "metadata")] },
            Self::UpdateMetadata(_, Verb::Patch) | Self::ForwardMetadata(_, Verb::Patch) => {
                const { &[KvRoute::new(Operation::Patch, "metadata")] }
            }
            Self::UpdateMetadata(..) | Self::ForwardMetadata(..) => {
                const { &[UPDATE_METADATA, KvRoute::new(Operation::Create, "metadata")] }
            }
            Self::ForwardConfig(_) => const { &[KvRoute::new(Operation::Update, "config")] },
            Self::Lifecycle(Lifecycle::SetAlias { .. } | Lifecycle::RemoveAlias { .. }) => {
                const { &[KvRoute::new(Operation::Update, "aliases")] }
            }
            Self::Lifecycle(
                Lifecycle::Disable(..)
                | Lifecycle::Enable(_)
                | Lifecycle::SetOwner(_)
                | Lifecycle::Describe(_)
                | Lifecycle::Classify { .. },
            ) => &[UPDATE_METADATA],
        }
    }

    fn implied_route(&self) -> Option<KvRoute> {
        match self {
            Self::Create { .. } => Some(const { KvRoute::new(Operation::Create, "metadata") }),
            Self::DeleteVersions(_) | Self::DeleteAll | Self::Lifecycle(Lifecycle::Delete(_)) => Some(DELETE_VERSIONS),
            _ => None,
        }
    }

    fn request_count(&self) -> usize {
        if let Self::AddVersions(versions) = self { versions.values.len() } else { 1 }
    }

    fn parameters(&self, route: KvRoute, index: usize) -> Vec<(&'static str, Value)> {
        let json = |text: &[u8]| serde_json::from_slice::<Value>(text).unwrap_or_default();
        let write = |data: Value, cas: Option<i64>| {
            [("data", data)].into_iter().chain(cas.map(|cas| ("options", json!({ "cas": cas })))).collect()
        };

        match self {
            Self::Create { labels, .. } if route.family == "metadata" => vec![("custom_metadata", json!(labels))],
            Self::Write { data, cas, .. } => write(json(data.expose()), *cas),
            Self::Patch { data, cas } => write(json(data.expose()), cas.clone().ok().flatten()),
            Self::SetKeys { keys, cas } => {
                // As in a patch, null stands for a removal.
                let value = |edit: &KeyEdit| edit.value.as_ref().map_or(Value::Null, |value| json(value.expose()));
                write(Value::Object(keys.iter().map(|(key, edit)| (key.clone(), value(edit))).collect()), *cas)
            }
            Self::AddVersions(versions) => {
                let data = versions.values.get(index).map(|(_, data)| json(data.expose()));
                write(data.unwrap_or_default(), versions.cas)
            }
            Self::DeleteVersions(numbers) | Self::Undelete(numbers) | Self::Destroy(numbers) => {
                vec![("versions", json!(numbers))]
            }
            Self::ForwardMetadata(settings, _) => {
                let settings = json(settings.as_bytes());
                METADATA_FIELDS.iter().filter_map(|name| Some((*name, settings.get(name)?.clone()))).collect()
            }
            Self::Lifecycle(change) => change.parameters(),
            _ => Vec::new(),
        }
    }

    fn key(&self) -> Option<&str> {
        let Self::SetKeys { keys, .. } = self else { return None };
        let (key, edit) = keys.first_key_value()?;

        // A rule for one key permits setting it. Anything else is a patch of the secret.
        let is_removal = edit.value.is_none() && edit.source != KeySource::Unknown;
        if keys.len() > 1 || is_removal { None } else { Some(key) }
    }

    fn has_all_parameters(&self) -> bool {
        match self {
            Self::AddVersions(versions) => !versions.values.is_empty(),
            Self::SetKeys { keys, .. } => keys.values().all(|edit| edit.source != KeySource::Unknown),
            Self::DeleteAll | Self::Lifecycle(Lifecycle::Delete(Scope::Secret)) => false,
            _ => true,
        }
    }

    fn keeps_controls(&self) -> bool {
        matches!(self, Self::Lifecycle(Lifecycle::Disable(..) | Lifecycle::Enable(_)))
    }

    fn keeps_other_keys(&self) -> bool {
        matches!(self, Self::SetKeys { .. })
    }
}

/// The settings that a `metadata/` request can change.
const METADATA_FIELDS: [&str; 5] =
    ["custom_metadata", "max_versions", "cas_required", "metadata_cas_required", "delete_version_after"];

impl Lifecycle {
    fn parameters(&self) -> Vec<(&'static str, Value)> {
        match self {
            Self::SetAlias { name, version, expected, .. } => vec![
                ("alias", json!(name)),
                ("version", json!(version)),
                ("expected_previous_version", json!(expected.version)),
            ],
            Self::RemoveAlias { name, expected } => {
                vec![("alias", json!(name)), ("expected_previous_version", json!(expected.version))]
            }
            Self::Destroy(number) | Self::Delete(Scope::Version(number)) | Self::Undelete(Scope::Version(number)) => {
                vec![("versions", json!([number]))]
            }
            Self::Describe(text) => vec![("custom_metadata", json!({ DESCRIPTION: text }))],
            Self::SetOwner(team) => vec![("owner_team", json!(team))],
            Self::Classify { classification, egress_only } => {
                let egress_only = egress_only.map(|only| ("egress_only", json!(only)));
                [("classification", json!(classification))].into_iter().chain(egress_only).collect()
            }
            Self::Disable(number, ..) => vec![("versions", json!([number])), ("disabled", json!(true))],
            Self::Enable(number) => vec![("versions", json!([number])), ("disabled", json!(false))],
            Self::Delete(Scope::Secret) | Self::Undelete(Scope::Secret) => Vec::new(),
        }
    }
}
