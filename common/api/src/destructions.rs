//! Destroyed versions, and the backups and members that may still hold them.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The header with the number of bytes of the lists that precede a backup in a request.
pub const LENGTH_HEADER: &str = "keyward-destructions-length";

/// The extent of a destruction. It is also stored, so its variants keep their order and names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DestructionScope))]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// Some versions of a secret.
    Versions,
    /// A secret with its metadata. This includes the versions that were pruned before.
    Secret,
    /// A mount with everything in it.
    Mount,
}

/// The versions that were destroyed since a backup was made.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DestructionReport {
    /// All lists that were found.
    pub lists: Vec<ListStatus>,
    /// The time of the newest list of the cluster that made the backup. Without one, destructions there are unknown.
    pub complete_until: Option<String>,
    /// Set if that list lacks destructions between the backup and this time.
    pub incomplete_before: Option<String>,
    /// Whether destroyed versions are erased again.
    pub applied: bool,
    /// Whether the node has no keys yet, so that it checks the signatures and finds the versions when it is unsealed.
    pub deferred: bool,
    /// The number of secrets with destroyed versions. A restore of single secrets counts those that it writes.
    pub count: usize,
    /// The first of them, in a whole restore.
    pub secrets: Vec<RevivedSecret>,
}

/// A list of destructions that a restore has found.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DestructionList))]
pub struct ListStatus {
    /// Its path or URL.
    pub name: String,
    /// The time at which it was made, if it is used.
    pub made: Option<String>,
    /// The reason why it is not used.
    pub problem: Option<String>,
}

/// A secret of which a backup holds destroyed versions.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RevivedSecret {
    /// Its path, unless the caller has shown no right to see it.
    pub path: Option<String>,
    /// Its id; null in KV version 1.
    pub secret_id: Option<String>,
    /// The destroyed versions.
    pub versions: Vec<u64>,
    /// The extent of the destruction.
    pub scope: Scope,
    /// The time of the last destruction.
    pub destroyed: String,
}

/// Selects the versions of a report.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ErasureQuery {
    /// Only this version.
    #[cfg_attr(test, schema(minimum = 1))]
    pub version: Option<u64>,
}

/// The places that may still hold the destroyed versions of a secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Erasure {
    /// Whether a secret exists at the path now.
    pub exists: bool,
    /// The time from which the record lacks no destruction.
    pub complete_from: String,
    /// The destination of the schedule, if its backups were listed.
    pub destination: Option<String>,
    /// The destroyed versions, the newest first.
    pub versions: Vec<ErasedVersion>,
    /// Whether older ones are left out.
    pub truncated: bool,
    /// The places about which Keyward knows nothing.
    pub unknown: Vec<String>,
}

/// A destroyed version.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ErasedVersion {
    /// Its number.
    pub version: u64,
    /// The time of its write.
    pub created: String,
    /// The time of its destruction, if the record has it.
    pub destroyed: Option<String>,
    /// Whether it belongs to a secret that was removed with its metadata.
    pub secret_removed: bool,
    /// Whether a restore has brought it back.
    pub restored: bool,
    /// The state of each member.
    pub members: Vec<MemberCopy>,
    /// The number of backups at the destination that may hold it.
    pub backup_count: usize,
    /// The newest of them.
    pub backups: Vec<BackupCopy>,
    /// Whether a member or a backup may hold it, or did not answer.
    pub recoverable: bool,
    /// The time at which the last of these copies is expected to go; null if there is none, or one has no known end.
    pub last_copy_expires: Option<String>,
}

/// The Raft log and the snapshots of a member.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MemberCopy {
    /// The member's name.
    pub name: String,
    /// Whether they may hold the version; null if the member did not answer.
    pub may_hold: Option<bool>,
    /// The time at which that ends, if it is known.
    pub until: Option<String>,
    /// The reason.
    pub reason: String,
}

/// A backup that may hold a version.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BackupCopy {
    /// Its file name.
    pub name: String,
    /// The time at which retention removes it if the schedule keeps running; null if it never does.
    pub expires: Option<String>,
}
