//! Backups and restores.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Hidden;

/// The media type of a backup.
pub const MEDIA_TYPE: &str = "application/gzip";

/// The header with the keys that decrypt a backup, in hex and separated by commas.
pub const KEY_HEADER: &str = "keyward-backup-key";

/// Changes are stored within seconds, so this delay is not caused by an election or one slow request.
const UNSAVED_OLD_S: u64 = 60;

/// The `data` of `GET sys/backups/status`.
#[derive(Debug, Default, Deserialize)]
pub struct BackupStatus {
    /// The schedule, if one is configured.
    pub schedule: Option<Schedule>,
    /// Whether a scheduled backup is overdue.
    pub overdue: bool,
    /// The last successful backup.
    pub last_backup: Option<LastBackup>,
    /// The current failure of scheduled backups.
    pub failure: Option<Failure>,
    /// The last restore rehearsal.
    pub last_rehearsal: Option<Rehearsal>,
    /// The location of the last backup that a retired key opens, while retention spares it.
    pub spared_backup: Option<String>,
    /// The continuous backup, if the leader has it on.
    pub changes: Option<ChangesStatus>,
    /// Whether a restore from the destination of the schedule would work.
    pub verdict: Option<Verdict>,
    /// The writes that the cluster lacks, if its nodes were recently reset to older data.
    pub reset: Option<String>,
    /// The id of another live cluster with the same origin, and the evidence.
    pub second_cluster: Option<String>,
}

/// The result of reading the destination as a restore does.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Verdict {
    /// The result.
    pub state: VerdictState,
    /// The cause of any state but `ok`.
    pub reason: Option<String>,
    /// The name of the node that read the destination.
    pub node: Option<String>,
    /// The log entry that a restore reaches.
    pub entry: Option<u64>,
    /// Seconds since the verification began.
    pub age_s: Option<u64>,
}

/// Whether a restore would work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerdictState {
    /// It would bring back all that the leader has stored.
    Ok,
    /// It would fail, or lack writes that were stored.
    Failed,
    /// It would work, but recent writes are not stored.
    Behind,
    /// It would work, but needs a key that may not be saved.
    KeyUnproven,
    /// It is not known.
    #[default]
    #[serde(other)]
    Unverified,
}

/// The state of the continuous backup.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ChangesStatus {
    /// The loss of all nodes would now cost the writes of up to this many seconds; 0 if all are stored.
    pub unsaved_s: u64,
    /// The reason why the last attempt failed.
    pub error: Option<String>,
}

impl ChangesStatus {
    /// Whether storing fails, or takes unusually long.
    pub fn is_behind(&self) -> bool {
        self.error.is_some() || self.unsaved_s > UNSAVED_OLD_S
    }
}

/// The blocks and revocations that came after a restored state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RevocationReport {
    /// The time of the last known state. Without one, nothing is known.
    pub compared_until: Option<String>,
    /// Whether they are applied again.
    pub applied: bool,
    /// Their number by kind.
    pub counts: BTreeMap<String, u64>,
    /// The first of each kind in the tenant `default`, if the caller gave a key or has a root token.
    pub names: Vec<String>,
    /// The number of accounts and rights that go back to their earlier state, even if the rest is applied.
    pub reverted_count: usize,
    /// Their descriptions, for the same callers as `names`.
    pub reverted: Vec<String>,
    /// The number of transit keys that lose versions.
    pub lost_keys_count: usize,
    /// These keys and versions, for the same callers as `names`.
    pub lost_keys: Vec<String>,
    /// The number of rows that were added, changed or removed since, by kind.
    pub differences: BTreeMap<String, u64>,
    /// The places whose revocations could not be compared.
    pub unknown: Vec<String>,
}

/// The backup schedule.
#[derive(Debug, Default, Deserialize)]
pub struct Schedule {
    /// The directory or S3 URL.
    pub destination: Option<String>,
    /// The time of the next backup.
    pub next: Option<String>,
}

/// A successful backup.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct LastBackup {
    /// Its age in seconds.
    pub age_s: Option<u64>,
    /// Its size.
    pub bytes: Option<u64>,
    /// Whether the schedule triggered it.
    pub scheduled: bool,
    /// Whether all keys that open it have been replaced.
    pub needs_old_keys: bool,
    /// The names of the keys that open it; empty if they are unknown.
    pub opened_by: Vec<String>,
}

/// A failed scheduled backup.
#[derive(Debug, Default, Deserialize)]
pub struct Failure {
    /// Seconds since the failure.
    pub age_s: Option<u64>,
    /// The error message.
    pub error: Option<String>,
}

/// The result of a restore rehearsal.
#[derive(Debug, Default, Deserialize)]
pub struct Rehearsal {
    /// Seconds since the rehearsal.
    pub age_s: Option<u64>,
    /// Whether it succeeded.
    pub ok: bool,
    /// Whether the root key was rotated since.
    #[serde(default)]
    pub used_old_keys: bool,
    /// The name of the key that it used, if that was recorded.
    pub opened_by: Option<String>,
    /// Whether that key may fail to open the newest backup or the next one.
    #[serde(default)]
    pub key_in_doubt: bool,
    /// The number of restored entries.
    pub entries: Option<u64>,
    /// Its duration.
    pub seconds: Option<f64>,
    /// The error message.
    pub error: Option<String>,
}

/// The response to `POST sys/restore/check`.
#[derive(Debug, Default, Deserialize)]
pub struct RestoreCheck {
    /// Whether the node's own key file decrypts the backup.
    pub key_file_opens: bool,
    /// The key service of the node that decrypts the backup.
    pub key_service: Option<String>,
    /// The reasons why no key service of the backup does.
    pub key_service_error: Option<String>,
}

/// The response to a full restore.
#[derive(Debug, Default, Deserialize)]
pub struct Restored {
    /// The UUID of the new cluster.
    pub cluster_id: Option<String>,
    /// Whether the node is sealed.
    pub sealed: bool,
    /// A new root token, if all tokens were revoked.
    pub root_token: Option<Hidden>,
    /// The path of the node's key file, if it differs from that of the backup.
    pub new_key_file: Option<String>,
}

/// The `data` of `POST sys/restore/secrets`.
#[derive(Debug, Default, Deserialize)]
pub struct RestoredSecrets {
    /// The result for each secret.
    pub secrets: Vec<RestoredSecret>,
    /// The number of secrets by result.
    pub counts: BTreeMap<String, u64>,
}

/// The result of restoring one secret.
#[derive(Debug, Default, Deserialize)]
pub struct RestoredSecret {
    /// The path of the secret.
    pub path: Option<String>,
    /// `restored`, `unchanged`, `skipped`, `denied` or `failed`.
    pub result: Option<String>,
    /// The version that was written.
    pub version: Option<u64>,
    /// Why it was not restored, or why another version than the current one was taken.
    pub reason: Option<String>,
}

/// The `data` of `POST sys/resume`.
#[derive(Debug, Default, Deserialize)]
pub struct Resumed {
    /// Whether the cluster was paused.
    pub was_paused: bool,
}

/// The `data` of `GET sys/database-passwords`. It is empty unless the cluster was recovered, or restored and resumed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PasswordCheck {
    /// The logins that failed.
    pub faults: Vec<PasswordFault>,
    /// The passwords and tenants that this request had no time for.
    pub remaining: usize,
}

/// A failed login with a stored password.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PasswordFault {
    /// The path of a connection or static role, or a tenant.
    pub subject: String,
    /// Whether the database refused the password. Otherwise it could not be asked.
    pub is_refused: bool,
    /// The error.
    pub cause: String,
    /// The command to run next.
    pub repair: String,
}
