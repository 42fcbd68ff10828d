//! Status of the last backup and the last rehearsal.
//!
//! The status is replicated, so all nodes report the same and a new leader continues the schedule. Older releases
//! ignore the row, so it needs no new data format, and a backup before an upgrade does not prevent a downgrade.

use std::cell::RefCell;
use std::time::Duration;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::rows::Records;
use keyward_core::runtime::app::App;
use keyward_core::runtime::node_call;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_model::{Id, Table, Timestamp};
use keyward_node::config;
use keyward_state::error::storage;
use keyward_state::seal::root::RootRotation;
use keyward_state::{Draft, seal};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::destination::Name;
use crate::reset::Reset;
use crate::second_cluster::SecondCluster;

/// Row key in [`Table::Config`].
pub(crate) const ROW: &[u8] = b"backups";
/// Maximum tolerated clock lead of a previous leader, in seconds.
pub(crate) const CLOCK_SKEW_MAX_S: i64 = 300;

/// Backup status of a cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupStatus {
    /// Cluster ID. A restored cluster has a new ID and starts with an empty status.
    pub cluster: Id,
    /// The addresses of the leader, at which a restored copy asks whether this cluster still runs.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// The last scheduled backup.
    pub scheduled: Option<CompletedBackup>,
    /// The last backup that was sent to a client, unless a scheduled one of the same second replaced it.
    pub manual: Option<CompletedBackup>,
    /// Set if the last scheduled attempt failed.
    pub failure: Option<Failure>,
    /// The last rehearsal.
    pub rehearsal: Option<Rehearsal>,
    /// The result of [`Self::spared_backup`] at the last scheduled backup.
    pub spared: Option<CompletedBackup>,
    /// The time of the last rehearsal that failed.
    pub(crate) failed_rehearsal: Option<Timestamp>,
    /// The start of the present history.
    pub(crate) reset: Option<Reset>,
    /// Set while another cluster with the same origin is evidently alive.
    pub second_cluster: Option<SecondCluster>,
    /// When such a cluster stopped answering, or this one was resumed. Earlier files do not show that it is alive.
    #[serde(default)]
    pub(crate) alone_since: Timestamp,
    /// The time at which a predecessor that had run beside this cluster was found to have ended.
    pub(crate) predecessor_ended: Option<Timestamp>,
}

/// A finished backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CompletedBackup {
    /// Start time.
    pub time: Timestamp,
    /// File size.
    pub bytes: u64,
    /// Duration.
    pub seconds: f64,
    /// Path or URL, for a scheduled backup.
    pub location: Option<String>,
    /// The [`seal_digests`] at its start; empty if they are unknown.
    #[serde(default)]
    pub seals: Vec<String>,
    /// The last log entry in a scheduled backup, if it is known.
    pub index: Option<u64>,
}

/// Failed attempts since the last success.
#[derive(Debug, Serialize, Deserialize)]
pub struct Failure {
    /// End time of the last attempt.
    pub time: Timestamp,
    /// Number of failed attempts.
    pub attempts: u32,
    /// Error of the last attempt.
    pub error: String,
}

/// The result of `keyward operator rehearse`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Rehearsal {
    /// Time of the report.
    pub time: Timestamp,
    /// The path or URL of the backup.
    pub location: String,
    /// The number of entries that were verified.
    pub entries: u64,
    /// Duration.
    pub seconds: f64,
    /// The [`seal_digest`] of the record that its key opened. Older releases report none.
    pub seal: Option<String>,
    /// Whether it used a node's own key file, which is lost with the node. `seal` is then that of the rehearsal before.
    #[serde(default)]
    pub own_key: bool,
    /// The error, if the rehearsal failed.
    pub error: Option<String>,
}

/// Node call by which a follower reports to the leader a backup it sent to a client.
pub const REPORT_BACKUP: NodeCall = NodeCall {
    path: "/node/backup-taken",
    handler: |worker, _, body| {
        Box::pin(async move {
            let Ok(taken) = serde_json::from_slice::<CompletedBackup>(&body) else { return NodeResponse::status(400) };
            NodeResponse::status(if taken.write(worker).await { 204 } else { 503 })
        })
    },
};

impl CompletedBackup {
    /// A backup that began at `time`.
    pub fn new(time: Timestamp, bytes: u64, took: Duration, location: Option<String>) -> Self {
        Self { time, bytes, seconds: took.as_millis() as f64 / 1000.0, location, seals: Vec::new(), index: None }
    }

    /// The history in its name.
    pub(crate) fn history(&self) -> u32 {
        self.name().map_or(0, |name| name.history)
    }

    /// The name of a scheduled backup.
    pub(crate) fn name(&self) -> Option<Name> {
        Name::parse(self.location.as_deref()?.rsplit('/').next()?)
    }

    /// Whether a rekey or a rotation of the root key has replaced all keys that open the backup.
    pub fn needs_old_keys(&self, reader: &Reader) -> bool {
        if self.seals.is_empty() {
            return precedes_root_key(self.time, reader);
        }
        !seal_digests(reader).iter().any(|digest| self.seals.contains(digest))
    }

    /// Records this as the last manual backup. A failure is only logged, because backups must work when writes do not.
    pub async fn record_manual(self, worker: &Worker) {
        let leadership = *worker.app.barrier.node().leadership().borrow();
        let recorded = match (leadership.leader, serde_json::to_vec(&self)) {
            (Some(leader), Ok(body)) if !leadership.is_leader => {
                node_call::call_leader(worker, leader, &REPORT_BACKUP, body.into())
                    .await
                    .is_some_and(|response| response.status == 204)
            }
            _ => self.write(worker).await,
        };
        if !recorded {
            tracing::warn!("a backup was sent, but could not be recorded for status and metrics");
        }
    }

    async fn write(&self, worker: &Worker) -> bool {
        BackupStatus::update(worker, |status| status.manual = Some(self.clone())).await.is_ok()
    }
}

impl Rehearsal {
    /// Whether it shows that an operator has a key that opens new backups.
    pub(crate) fn proves_a_present_key(&self, reader: &Reader) -> bool {
        self.error.is_none() && self.seal.as_ref().is_some_and(|used| seal_digests(reader).contains(used))
    }
}

impl BackupStatus {
    /// Reads the status, even on a sealed node.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn load(reader: &Reader) -> Result<Self, Refusal> {
        let cluster = seal::installation(reader)?.map_or(Id::ZERO, |installation| installation.cluster);
        let row = reader.row(Table::Config, ROW).map_err(storage)?;
        Ok(Self::decode(row.as_ref().map(|row| &row.body), cluster))
    }

    /// Changes the status of `cluster` as part of a command.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn change(draft: &mut Draft<'_>, cluster: Id, change: impl FnOnce(&mut Self)) -> Result<(), Refusal> {
        let row = draft.get(Table::Config, ROW)?;
        let mut status = Self::decode(row.as_ref().map(|row| row.body.expose()), cluster);
        change(&mut status);
        Records::new(Table::Config).put(draft, ROW, &status)
    }

    /// Changes the status in a server-initiated command.
    ///
    /// # Errors
    /// Those of [`Worker::write`].
    pub async fn update(worker: &Worker, change: impl Fn(&mut Self)) -> Result<(), Refusal> {
        let cluster = Self::load(worker.reader())?.cluster;
        let audit = AuditContext::for_system(&worker.app.barrier, EventKind::SysConfig, "backup status");
        let change = |status: &mut Self| {
            status.addresses = crate::restore::resume::own_addresses(&worker.app);
            change(status);
        };
        worker.write(&RefCell::new(audit), |draft| Self::change(draft, cluster, change)).await.map(drop)
    }

    /// Records a scheduled backup. Its time comes from its name and has no fraction of a second, so it replaces a
    /// manual backup of the same second, which would always look newer.
    pub(crate) fn set_scheduled(&mut self, taken: CompletedBackup) {
        self.manual = self.manual.take().filter(|manual| manual.time.seconds() != taken.time.seconds());
        self.scheduled = Some(taken);
    }

    /// The last scheduled backup before a key was retired. That may be the only saved key, so retention spares the
    /// backup until a rehearsal succeeds with a present one. A key service needs no saved key.
    pub fn spared_backup(&self, reader: &Reader) -> Option<&CompletedBackup> {
        if self.has_proven_key(reader) {
            return None;
        }
        let present = seal_digests(reader);
        let has_retired_key = |last: &&CompletedBackup| {
            last.needs_old_keys(reader) || last.seals.iter().any(|digest| !present.contains(digest))
        };
        self.spared.as_ref().or_else(|| self.scheduled.as_ref().filter(has_retired_key))
    }

    /// Whether a key service or a rehearsed key opens new backups.
    pub(crate) fn has_proven_key(&self, reader: &Reader) -> bool {
        seal::records(reader).unwrap_or_default().iter().any(|record| record.name().is_key_service())
            || self.rehearsal.as_ref().is_some_and(|last| last.proves_a_present_key(reader))
    }

    /// The history that new backups belong to. A stored status may lack `reset`, but has the last backup's name.
    pub(crate) fn history(&self) -> u32 {
        let of_last = self.scheduled.as_ref().map_or(0, CompletedBackup::history);
        self.reset.map_or(0, |reset| reset.history).max(of_last)
    }

    /// The newest backup of either kind.
    pub fn last(&self) -> Option<&CompletedBackup> {
        self.scheduled.iter().chain(&self.manual).max_by_key(|taken| taken.time)
    }

    /// When the next scheduled backup is due, at the earliest `now`; `None` without a schedule.
    pub fn next(&self, settings: &config::Backup, now: Timestamp) -> Option<Timestamp> {
        let destination = settings.destination.as_ref()?.to_string();
        let counts = |last: &&CompletedBackup| {
            let file = last.location.as_ref().and_then(|location| location.strip_prefix(&destination));
            // A backup from a clock that was far ahead would suspend the schedule for as long.
            file.is_some_and(|file| !file.contains('/')) && last.time <= now.plus_seconds(CLOCK_SKEW_MAX_S)
        };
        Some(self.scheduled.as_ref().filter(counts).map_or(now, |last| period_end(last.time, settings).max(now)))
    }

    /// Whether a scheduled backup is due. None is while the cluster's id is unknown, as it briefly is during
    /// initialisation: retention and `operator rehearse` find a backup by the id in its name.
    pub fn is_due(&self, settings: &config::Backup, now: Timestamp) -> bool {
        self.cluster != Id::ZERO && self.next(settings, now) == Some(now)
    }

    /// Whether this node has a schedule and no node has stored a scheduled backup for two intervals.
    pub fn is_overdue(&self, app: &App) -> bool {
        let settings = &app.config.backup;
        let since = self.scheduled.as_ref().map_or(app.started, |last| last.time);
        settings.destination.is_some() && app.barrier.now() > since.plus_seconds(2 * i64::from(settings.interval_s))
    }

    /// Returns the last scheduled failure, if this node still has a schedule.
    pub fn failing(&self, app: &App) -> Option<&Failure> {
        if app.config.backup.destination.is_some() { self.failure.as_ref() } else { None }
    }

    /// A row that does not parse counts as absent: it must not stop backups.
    fn decode(body: Option<&Vec<u8>>, cluster: Id) -> Self {
        let stored = body.and_then(|body| serde_json::from_slice::<Self>(body).ok());

        let empty = Self {
            cluster,
            addresses: Vec::new(),
            scheduled: None,
            manual: None,
            failure: None,
            rehearsal: None,
            spared: None,
            failed_rehearsal: None,
            reset: None,
            second_cluster: None,
            alone_since: Timestamp(0),
            predecessor_ended: None,
        };
        stored.filter(|status| status.cluster == cluster).unwrap_or(empty)
    }
}

/// Identifies the keys that open a backup of the present state.
pub fn seal_digests(reader: &Reader) -> Vec<String> {
    seal::backup_records(reader).unwrap_or_default().iter().map(seal_digest).collect()
}

/// Identifies a key by the root key that it wraps.
pub fn seal_digest(record: &seal::SealRecord) -> String {
    hex::encode(&Sha256::digest(record.wrapped.as_bytes())[..8])
}

/// Whether the root key was rotated after `time`.
pub(crate) fn precedes_root_key(time: Timestamp, reader: &Reader) -> bool {
    RootRotation::load(reader).ok().flatten().is_some_and(|rotation| time < rotation.at)
}

/// The end of the period that contains `time`. Periods are counted from 1970, so all nodes agree on them.
pub fn period_end(time: Timestamp, settings: &config::Backup) -> Timestamp {
    let interval_s = i64::from(settings.interval_s);
    Timestamp(0).plus_seconds((time.seconds() / interval_s + 1) * interval_s)
}

#[cfg(test)]
mod tests {
    use keyward_node::config::Location;

    use super::*;

    #[test]
    fn no_backup_is_due_before_the_cluster_has_an_id() {
        let settings = config::Backup { destination: Some(Location::Directory("/a".into())), ..Default::default() };
        assert!(!BackupStatus::decode(None, Id::ZERO).is_due(&settings, Timestamp(0)));
        assert!(BackupStatus::decode(None, Id([1; 16])).is_due(&settings, Timestamp(0)));
    }

    #[test]
    fn within_one_second_the_backup_recorded_last_is_the_newest() {
        let at = |ms: i64| CompletedBackup::new(Timestamp(ms * 1_000_000), 1, Duration::ZERO, None);
        for (manual_ms, newest_ms) in [(6900, 7000), (7000, 7000), (7900, 7000), (8000, 8000)] {
            let mut status = BackupStatus::decode(None, Id::ZERO);
            status.manual = Some(at(manual_ms));
            status.set_scheduled(at(7000));
            assert_eq!(status.last().unwrap().time, at(newest_ms).time);
            status.manual = Some(at(7950));
            assert_eq!(status.last().unwrap().time, at(7950).time);
        }
    }

    #[test]
    fn a_backup_is_due_once_in_each_period() {
        let at = |seconds| Timestamp(0).plus_seconds(seconds);
        let mut status = BackupStatus::decode(None, Id::ZERO);
        status.scheduled = Some(CompletedBackup::new(at(7210), 1, Duration::ZERO, Some("/a/b/x.snap".into())));
        let next = |folder: &str, now| {
            let destination = Some(Location::Directory(folder.into()));
            status.next(&config::Backup { destination, ..Default::default() }, at(now)).unwrap().seconds()
        };
        assert_eq!(next("/a/b", 9000), 10_800);
        assert_eq!(next("/a/b", 50_000), 50_000, "after an outage");
        assert_eq!(next("/a/b", 7190), 10_800, "the clock of a new leader is slightly behind");
        assert_eq!(next("/a/b", 100), 100, "the clock was far ahead");
        assert_eq!(next("/a", 9000), 9000, "another destination");
    }
}
