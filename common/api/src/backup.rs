//! The status of backups and rehearsals.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The media type of a backup.
pub const MEDIA_TYPE: &str = "application/gzip";

/// The header with the keys that decrypt a backup, in hex and separated by commas.
pub const KEY_HEADER: &str = "keyward-backup-key";

/// Changes are stored within seconds, so this delay is not caused by an election or one slow request.
const UNSAVED_OLD_S: u64 = 60;

/// The options of a request for the status.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupStatusQuery {
    /// First waits up to 20 seconds for a new verification.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
}

/// The schedule, the last backup and the last rehearsal.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BackupStatus {
    /// The schedule, if one is configured.
    pub schedule: Option<Schedule>,
    /// Whether the schedule has made no backup for two intervals.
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
    /// The time by which the old cluster had ended, if it ran beside this one within the last week.
    #[cfg_attr(test, schema(format = DateTime))]
    pub predecessor_ended: Option<String>,
    /// The reason why the list of destroyed versions is not up to date.
    pub destructions_error: Option<String>,
    /// The server's time.
    #[cfg_attr(test, schema(format = DateTime))]
    pub now: String,
}

/// The result of reading the destination as a restore does.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BackupVerdict))]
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
    /// The storage of the destination, as the leader sees it.
    #[serde(default)]
    pub placement: Placement,
}

/// The storage of a destination, compared with that of the machine that writes to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BackupPlacement))]
#[serde(rename_all = "snake_case")]
pub enum Placement {
    /// A bucket, another disk or another machine.
    Separate,
    /// The disk of the data directory.
    DataDisk,
    /// The disk of the root directory.
    SystemDisk,
    /// A file system in memory.
    Memory,
    /// It is not known.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Placement {
    /// Describes the place, if backups there are known not to outlive the machine's disk.
    pub const fn unsafe_place(self) -> Option<&'static str> {
        match self {
            Self::DataDisk => Some("on the same disk as the data"),
            Self::SystemDisk => Some("on the machine's system disk"),
            Self::Memory => Some("in the machine's memory, and on no disk"),
            Self::Separate | Self::Unknown => None,
        }
    }
}

/// Whether a restore would work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BackupVerdictState))]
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
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ContinuousBackupStatus))]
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

/// The backup schedule, as the leader has it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BackupSchedule))]
pub struct Schedule {
    /// The directory or S3 URL.
    pub destination: String,
    /// The seconds between backups.
    pub interval_s: u64,
    /// The number of newest backups that retention keeps; 0 for all.
    pub keep: usize,
    /// The number of earlier days of which it keeps one backup each.
    pub keep_daily: usize,
    /// The time of the next backup.
    #[cfg_attr(test, schema(format = DateTime))]
    pub next: String,
}

/// A successful backup. A manual one counts once it is sent, whether or not the client kept it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LastBackup {
    /// Its start.
    #[cfg_attr(test, schema(format = DateTime))]
    pub time: String,
    /// Its age in seconds.
    pub age_s: u64,
    /// Its size.
    pub bytes: u64,
    /// Its duration.
    pub seconds: f64,
    /// Whether the schedule triggered it.
    pub scheduled: bool,
    /// The path or URL of a scheduled backup.
    pub location: Option<String>,
    /// Whether all keys that open it have been replaced.
    pub needs_old_keys: bool,
    /// The names of the keys that open it; empty if they are unknown.
    pub opened_by: Vec<String>,
}

/// The failed attempts since the last scheduled backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BackupFailure))]
pub struct Failure {
    /// The end of the last one.
    #[cfg_attr(test, schema(format = DateTime))]
    pub time: String,
    /// Seconds since then.
    pub age_s: u64,
    /// Their number.
    pub attempts: u64,
    /// The error of the last one.
    pub error: String,
}

/// The result of a restore rehearsal.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Rehearsal {
    /// Whether it succeeded.
    pub ok: bool,
    /// The time of its report.
    #[cfg_attr(test, schema(format = DateTime))]
    pub time: String,
    /// Seconds since then.
    pub age_s: u64,
    /// The path or URL of the backup.
    pub location: String,
    /// Whether the root key was rotated since.
    pub used_old_keys: bool,
    /// The name of the key that it used, if that was recorded.
    pub opened_by: Option<String>,
    /// Whether it used a node's own key file, which is lost with the node.
    pub own_key: bool,
    /// Whether that key may fail to open the newest backup or the next one.
    pub key_in_doubt: bool,
    /// The number of restored entries.
    pub entries: u64,
    /// Its duration.
    pub seconds: f64,
    /// The error message.
    pub error: Option<String>,
}

/// A rehearsal, as the client that made it reports it. Each text is one line of at most 1024 characters.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RehearsalReport {
    /// The UUID of the cluster that made the backup, which must be this one.
    pub cluster_id: String,
    /// The path or URL of the backup.
    pub location: String,
    /// The number of restored entries.
    pub entries: u64,
    /// Its duration.
    pub duration_ms: u64,
    /// Identifies the seal record that the key opened.
    pub seal: Option<String>,
    /// The path of the key file that it used.
    pub key_file: Option<String>,
    /// Whether that is a node's own key file.
    #[serde(default)]
    pub own_key: bool,
    /// The error, if it failed.
    pub error: Option<String>,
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
