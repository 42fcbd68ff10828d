//! A change, as buffered and as decoded for watchers.

use std::sync::{Arc, OnceLock};

use keyward_model::event::{EventKind, Ulid};
use keyward_model::{Change, Command, Id, Row, Table, Timestamp};
use keyward_storage::Scope;
use serde::Deserialize;
use smallvec::SmallVec;

use super::position::{LEASE_MARKER, LogPosition, is_attributes_marker, marked_kind};
use super::rights::RightsChange;
use crate::error::Refusal;

/// Most rows of one command that are resolved to paths. A bulk request has fewer. With more, all streams get `resync`.
const ROWS_MAX: usize = 1024;
/// Approximate memory of a change apart from its record and rows.
const OVERHEAD_BYTES: usize = 300;

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal;)*) => {
        /// The kind of a change.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Its name in the stream.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

kinds! {
    /// A version was written.
    VersionCreated = "version_created";
    /// An alias points to another version, or to none.
    AliasMoved = "alias_moved";
    /// A version was disabled.
    VersionDisabled = "version_disabled";
    /// A version was enabled again.
    VersionEnabled = "version_enabled";
    /// Versions were soft-deleted.
    SecretDeleted = "secret_deleted";
    /// Versions were undeleted.
    SecretUndeleted = "secret_undeleted";
    /// Versions were destroyed.
    VersionDestroyed = "version_destroyed";
    /// A secret was removed with all its versions.
    SecretDestroyed = "secret_destroyed";
    /// A rotation entered another state.
    RotationState = "rotation_state";
    /// A grant of the watcher's was revoked.
    GrantRevoked = "grant_revoked";
    /// A lease of the watcher's was revoked.
    LeaseRevoked = "lease_revoked";
    /// A new version of the rules was activated.
    PolicyActivated = "policy_activated";
    /// The watcher's token may read other secrets than before, or may cache one for another time.
    RightsChanged = "rights_changed";
    /// The watcher's token was revoked, or its entity disabled.
    TokenRevoked = "token_revoked";
}

fn is_rotation(event: &[u8]) -> bool {
    EventKind::ROTATION_STEPS.iter().any(|step| step.name().as_bytes() == event)
}

/// Returns whether changes with this audit event name are buffered.
pub(super) fn is_watched(event: &[u8]) -> bool {
    is_rotation(event)
        || activates_rules(event)
        || matches!(
            event,
            b"VERSION_CREATED"
                | b"ALIAS_MOVED"
                | b"VERSION_STATUS_CHANGED"
                | b"SECRET_DELETED"
                | b"SECRET_UNDELETED"
                | b"VERSION_DESTROYED"
                | b"GRANT_REVOKED"
                | b"LEASE_REVOKED"
        )
}

pub(super) fn activates_rules(event: &[u8]) -> bool {
    matches!(event, b"POLICY_ACTIVATED" | b"POLICY_ROLLED_BACK")
}

/// A buffered change: an audit record and the rows that identify its secret, or the changes of rights in one entry.
pub struct BufferedChange {
    /// The tenant whose watchers get it.
    pub scope: Scope,
    /// Its position in the log.
    pub position: LogPosition,
    /// The time of its command.
    pub time: Timestamp,
    /// The changes of rights; empty if it has an [event](Self::event).
    pub rights: Vec<RightsChange>,
    record: Box<[u8]>,
    rows: Arc<Rows>,
    bytes: usize,
    /// Boxed, because most changes are never decoded.
    decoded: OnceLock<Option<Box<ChangeEvent>>>,
}

/// The still encrypted rows of a command that identify the secrets it changes.
#[derive(Debug, Default)]
pub struct Rows {
    /// Keys of secrets.
    pub secrets: SmallVec<Vec<u8>, 1>,
    /// Rows that map a secret id to its path.
    pub id_rows: Vec<Row>,
    /// The new records of secrets that lose versions to a new one, each with the number of erased values.
    pub pruned: SmallVec<(Row, usize), 1>,
    /// Whether the command had too many rows, so that none is here.
    pub is_truncated: bool,
    /// The id and holder of each removed lease.
    leases: Vec<Vec<u8>>,
    /// Whether a secret was removed.
    removes: bool,
    /// The change of a declared resource.
    marked: Option<Kind>,
    found: OnceLock<ChangedSecrets>,
}

/// The secrets that a command changes.
#[derive(Debug)]
pub struct ChangedSecrets {
    /// Sorted by reference.
    pub secrets: Vec<ChangedSecret>,
    /// Whether the command may change further secrets, whose paths are not known.
    pub is_incomplete: bool,
}

/// The versions that a write has removed, because of `max_versions`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pruned {
    /// One version.
    Version(u64),
    /// Several, or one whose number is not known.
    Unknown,
}

/// A secret that a command changes.
#[derive(Clone, Debug)]
pub struct ChangedSecret {
    /// The id of its mount.
    pub mount: Id,
    /// The path of its mount, which may have been moved since.
    pub mount_path: String,
    /// Its path below the mount.
    pub path: String,
    /// Its `resource_ref`.
    pub reference: String,
    /// The versions that it has lost to new ones.
    pub pruned: Option<Pruned>,
}

/// A decoded change.
#[derive(Debug)]
pub struct ChangeEvent {
    /// The kind of change.
    pub kind: Kind,
    /// The time of the change.
    pub time: String,
    /// The secret's audit reference.
    pub reference: Option<String>,
    /// The version, if it is about one.
    pub version: Option<u64>,
    /// The alias.
    pub alias: Option<String>,
    /// The grant.
    pub grant: Option<Ulid>,
    /// The lease: `ls_…`.
    pub lease: Option<String>,
    /// The version of the rules: `pv_…`.
    pub policy_version: Option<String>,
    /// The rotation that made the change.
    pub rotation: Option<RotationStep>,
}

impl ChangeEvent {
    /// Creates an event that has only a kind and a time.
    pub const fn new(kind: Kind, time: String) -> Self {
        Self {
            kind,
            time,
            reference: None,
            version: None,
            alias: None,
            grant: None,
            lease: None,
            policy_version: None,
            rotation: None,
        }
    }
}

/// A rotation and its state.
#[derive(Debug, Deserialize)]
pub struct RotationStep {
    /// `rot_…`
    pub id: String,
    /// The name of its state.
    pub step: String,
}

/// The audit record fields that are needed here.
#[derive(Deserialize)]
struct Record {
    event: String,
    ts: String,
    alias: Option<String>,
    kv_version: Option<u64>,
    version_status: Option<String>,
    resource_ref: Option<String>,
    policy_version: Option<String>,
    grant: Option<Named>,
    lease: Option<Named>,
    rotation: Option<RotationStep>,
}

#[derive(Deserialize)]
struct Named {
    id: String,
}

impl BufferedChange {
    pub(super) fn new(
        (scope, position): (Scope, LogPosition),
        time: Timestamp,
        record: &[u8],
        rows: Arc<Rows>,
    ) -> Self {
        let bytes = OVERHEAD_BYTES + record.len();
        Self { scope, position, time, rights: Vec::new(), record: record.into(), rows, bytes, decoded: OnceLock::new() }
    }

    pub(super) fn of_rights(at: (Scope, LogPosition), time: Timestamp, rights: Vec<RightsChange>) -> Self {
        let bytes = OVERHEAD_BYTES + rights.iter().map(RightsChange::bytes).sum::<usize>();
        Self { rights, bytes, ..Self::new(at, time, b"", Arc::default()) }
    }

    /// Adds the rows of its command to its size.
    pub(super) fn count_rows(&mut self) {
        let Rows { secrets, id_rows, pruned, .. } = &*self.rows;
        let rows = id_rows.iter().chain(pruned.iter().map(|(row, _)| row));
        self.bytes += secrets.iter().map(Vec::len).sum::<usize>();
        self.bytes += rows.map(|row| row.key.len() + row.body.len()).sum::<usize>();
    }

    /// Returns its approximate size in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The secrets that the change's command is about. The first call has `locate` find them.
    ///
    /// # Errors
    /// As `locate`.
    pub fn secrets(
        &self,
        locate: impl FnOnce(&Rows) -> Result<ChangedSecrets, Refusal>,
    ) -> Result<&ChangedSecrets, Refusal> {
        if let Some(found) = self.rows.found.get() {
            return Ok(found);
        }
        let found = locate(&self.rows)?;
        Ok(self.rows.found.get_or_init(|| found))
    }

    /// Whether the change is about a lease whose holder has this row group.
    pub fn is_lease_of(&self, holder: &[u8]) -> bool {
        let id = self.event().and_then(|event| Ulid::parse(event.lease.as_deref()?.strip_prefix("ls_")?));
        id.is_some_and(|id| self.rows.leases.contains(&[&id.0.to_be_bytes(), holder].concat()))
    }

    /// Decodes the change, without the secret's path; `None` if it is not a watchable event.
    pub fn event(&self) -> Option<&ChangeEvent> {
        self.decoded.get_or_init(|| self.read().map(Box::new)).as_deref()
    }

    fn read(&self) -> Option<ChangeEvent> {
        let record = serde_json::from_slice::<Record>(&self.record).ok()?;
        let kind = match record.event.as_str() {
            "VERSION_CREATED" => Kind::VersionCreated,
            "ALIAS_MOVED" => Kind::AliasMoved,
            "VERSION_STATUS_CHANGED" if record.version_status.as_deref() == Some("DISABLED") => Kind::VersionDisabled,
            "VERSION_STATUS_CHANGED" => Kind::VersionEnabled,
            "SECRET_DELETED" => Kind::SecretDeleted,
            "SECRET_UNDELETED" => Kind::SecretUndeleted,
            "VERSION_DESTROYED" if self.rows.removes => Kind::SecretDestroyed,
            "VERSION_DESTROYED" => Kind::VersionDestroyed,
            "GRANT_REVOKED" => Kind::GrantRevoked,
            "LEASE_REVOKED" => Kind::LeaseRevoked,
            name if is_rotation(name.as_bytes()) => Kind::RotationState,
            name if activates_rules(name.as_bytes()) => Kind::PolicyActivated,
            _ => self.rows.marked?,
        };

        let grant = record.grant.and_then(|grant| Ulid::parse(grant.id.strip_prefix("gr_")?));
        let is_watchable = match kind {
            Kind::GrantRevoked => grant.is_some(),
            Kind::LeaseRevoked => record.lease.is_some(),
            Kind::PolicyActivated => true,
            // Cubbyhole entries have no reference in audit records.
            _ => record.resource_ref.is_some(),
        };

        is_watchable.then_some(ChangeEvent {
            kind,
            time: record.ts,
            reference: record.resource_ref,
            version: record.kv_version.filter(|_| self.rows.marked.is_none_or(|kind| kind == Kind::VersionCreated)),
            alias: record.alias,
            grant,
            lease: record.lease.map(|lease| lease.id),
            policy_version: record.policy_version,
            rotation: record.rotation,
        })
    }
}

impl Rows {
    pub(super) fn of(command: &Command) -> Self {
        let mut rows = Self { marked: marked_kind(command), ..Self::default() };
        let mut adds = false;
        let mut erased = 0;
        for change in &command.changes {
            match change {
                Change::AddVersion { .. } => adds = true,
                Change::EraseVersion { .. } => erased += 1,
                // A record follows the changes of its values.
                Change::Put { table: Table::Secrets, row } => {
                    rows.secrets.push(row.key.clone());
                    if adds && erased > 0 {
                        rows.pruned.push((row.clone(), erased));
                    }
                    (adds, erased) = (false, 0);
                }
                Change::Put { table, row } if is_attributes_marker(*table, &row.key) => {}
                Change::Put { table: Table::SecretIds, row } => rows.id_rows.push(row.clone()),
                Change::Remove { table: Table::Secrets, .. } => rows.removes = true,
                Change::Remove { table: Table::Leases, key, .. } => {
                    rows.leases.extend(key.strip_prefix(LEASE_MARKER).map(<[u8]>::to_vec));
                }
                _ => {}
            }

            if rows.secrets.len() + rows.id_rows.len() > ROWS_MAX {
                return Self { removes: rows.removes, is_truncated: true, ..Self::default() };
            }
        }

        rows
    }
}
