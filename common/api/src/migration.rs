//! Migration of a mount from an external store.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::outcome::Accepted;
use crate::parse::one_of;

/// The start of a step.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MigrationRequest {
    /// The step.
    pub step: MigrationStep,
    /// Accepts the loss that the step would otherwise be refused for.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// The steps of a migration, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum MigrationStep {
    /// Estimates the work, and changes nothing.
    Plan,
    /// Copies the secrets.
    Copy,
    /// Compares the copies with the store.
    Verify,
    /// Serves the mount from the copies.
    Switch,
    /// Serves it from the store again.
    Back,
    /// Removes the copies.
    Cancel,
    /// Gives up the way back.
    Finish,
}

/// The response to the start of a step.
#[derive(Debug, Serialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum MigrationResult {
    /// For the step `plan`.
    Plan(MigrationPlan),
    /// For any other.
    Status(MigrationStatus),
}

impl<'de> Deserialize<'de> for MigrationResult {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        one_of(deserializer, Self::Plan, Self::Status)
    }
}

/// The progress of a migration.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MigrationStatus {
    /// The path of the mount.
    pub mount: String,
    /// Whether Keyward serves the mount from its own storage.
    pub here: bool,
    /// The current or last completed step.
    pub state: MigrationState,
    /// When that step began, in RFC 3339.
    pub began: Option<String>,
    /// The error that the current step is retrying.
    pub trouble: Option<String>,
    /// The number of secrets processed.
    pub secrets: u64,
    /// The number of versions processed.
    pub versions: u64,
    /// The number of new or changed secrets.
    pub copied: u64,
    /// The bytes of the values that were copied.
    pub bytes: u64,
    /// The number of copies that were removed because the store no longer has the secret.
    pub removed: u64,
    /// The first findings.
    pub notes: Vec<Note>,
    /// The total number of findings.
    pub notes_in_all: u64,
    /// The settings of the engine, after the switch and in the response that starts `verify` or `switch`.
    #[cfg_attr(test, schema(value_type = Option<Object>))]
    pub settings: Option<EngineSettings>,
}

/// The settings of a KV engine, as Vault's route `config` has them.
pub type EngineSettings = BTreeMap<String, Value>;

/// The current or last completed step of a migration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum MigrationState {
    /// Not started.
    #[default]
    None,
    /// Secrets are being copied.
    Copying,
    /// All secrets were copied, as of that pass.
    Copied,
    /// Values are being compared.
    Verifying,
    /// All values were compared.
    Verified,
    /// Recent changes are being copied, after which the mount is served locally.
    Switching,
    /// The mount is served locally.
    Switched,
    /// Local changes are being written to the store, after which the store serves the mount.
    Returning,
    /// The copied secrets are being removed.
    Cancelling,
    /// The data needed to switch back is being removed.
    Finishing,
}

impl MigrationState {
    /// Its name in JSON.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Whether this state has work in progress.
    pub const fn is_in_progress(self) -> bool {
        match self {
            Self::Copying
            | Self::Verifying
            | Self::Switching
            | Self::Returning
            | Self::Cancelling
            | Self::Finishing => true,
            Self::None | Self::Copied | Self::Verified | Self::Switched => false,
        }
    }
}

/// A finding about one secret. It is stored, too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MigrationNote))]
pub struct Note {
    /// The path of the secret below the mount.
    pub path: String,
    /// The description.
    pub what: String,
}

/// The estimate of a migration.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MigrationPlan {
    /// The number of secrets.
    pub secrets: u64,
    /// Whether all secrets were counted.
    pub complete: bool,
    /// The number of secrets on which the estimates rest.
    pub sampled: u64,
    /// The estimated number of versions.
    pub versions: u64,
    /// The estimated size.
    pub bytes: u64,
    /// The estimated number of deleted versions.
    pub deleted_versions: u64,
    /// The settings of the store's engine; none in KV version 1.
    #[cfg_attr(test, schema(value_type = Option<Object>))]
    pub settings: Option<EngineSettings>,
    /// The estimated number of secrets with settings of their own.
    pub own_settings: u64,
    /// The first paths that are not valid in Keyward.
    pub stay_behind: Vec<String>,
    /// The permissions that Keyward lacks in the store.
    pub lacking: Vec<String>,
}
