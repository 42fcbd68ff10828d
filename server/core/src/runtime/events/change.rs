//! One change: as it is kept, and as it is opened for those who watch.

use std::fmt;
use std::sync::{Arc, OnceLock};

use keyward_model::event::Ulid;
use keyward_model::{Change, Command, Id, Row, Table};
use serde::Deserialize;

use super::place::Place;
use crate::error::Refusal;

/// Secrets that one command changes and that are looked up. Above it, changes are told without their paths.
const ROWS_MAX: usize = 512;
/// What a change takes beside its record and its rows, near enough.
const OVERHEAD_BYTES: usize = 300;

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal;)*) => {
        /// What happened.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Kind {
            $($(#[$doc])* $kind,)*
        }

        impl Kind {
            /// All of them.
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
    /// A version may not be read any more.
    VersionDisabled = "version_disabled";
    /// It may again.
    VersionEnabled = "version_enabled";
    /// Versions were deleted, and can be brought back.
    SecretDeleted = "secret_deleted";
    /// They were.
    SecretUndeleted = "secret_undeleted";
    /// Versions were destroyed.
    VersionDestroyed = "version_destroyed";
    /// A secret was removed with all its versions.
    SecretDestroyed = "secret_destroyed";
    /// A grant of the watcher's was revoked.
    GrantRevoked = "grant_revoked";
    /// Other rules are in force.
    PolicyActivated = "policy_activated";
}

/// Whether changes are kept of which a record with this name of an event tells.
pub(super) fn is_watched(event: &[u8]) -> bool {
    matches!(
        event,
        b"VERSION_CREATED"
            | b"ALIAS_MOVED"
            | b"VERSION_STATUS_CHANGED"
            | b"SECRET_DELETED"
            | b"SECRET_UNDELETED"
            | b"VERSION_DESTROYED"
            | b"GRANT_REVOKED"
            | b"POLICY_ACTIVATED"
            | b"POLICY_ROLLED_BACK"
    )
}

/// A change as it is kept: its audit record, and the rows that say which secret it is about.
pub struct Heard {
    /// Where it stands in the log.
    pub place: Place,
    record: Box<[u8]>,
    rows: Arc<Rows>,
    told: OnceLock<Option<Told>>,
}

/// What of a command says which secrets it changes: sealed, as it came.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// Keys of secrets.
    secrets: Vec<Vec<u8>>,
    /// Rows that say which path an id stands for.
    places: Vec<Row>,
    /// Whether a secret was removed.
    removes: bool,
    found: OnceLock<Vec<ChangedSecret>>,
}

/// A secret that a command changes.
#[derive(Clone, Debug)]
pub struct ChangedSecret {
    /// The id of its mount.
    pub mount: Id,
    /// Its path below the mount.
    pub path: String,
    /// Its `resource_ref`.
    pub reference: String,
}

/// A change, opened.
#[derive(Debug)]
pub struct Told {
    /// What happened.
    pub kind: Kind,
    /// When.
    pub time: String,
    /// How records call the secret.
    pub reference: Option<String>,
    /// The version, if it is about one.
    pub version: Option<u64>,
    /// The alias.
    pub alias: Option<String>,
    /// The grant.
    pub grant: Option<Ulid>,
    /// The version of the rules: `pv_…`.
    pub policy_version: Option<String>,
}

/// What is read of an audit record.
#[derive(Deserialize)]
struct Record {
    event: String,
    ts: String,
    alias: Option<String>,
    kv_version: Option<u64>,
    version_status: Option<String>,
    resource_ref: Option<String>,
    policy_version: Option<String>,
    grant: Option<Grant>,
}

#[derive(Deserialize)]
struct Grant {
    id: String,
}

impl Heard {
    pub(super) fn new(place: Place, record: &[u8], rows: Arc<Rows>) -> Self {
        Self { place, record: record.into(), rows, told: OnceLock::new() }
    }

    /// The memory that it takes, near enough.
    pub(super) fn bytes(&self) -> usize {
        let keys: usize = self.rows.secrets.iter().map(Vec::len).sum();
        let places: usize = self.rows.places.iter().map(|row| row.key.len() + row.body.len()).sum();
        OVERHEAD_BYTES + self.record.len() + keys + places
    }

    /// The secrets that the change's command is about. The first call has `locate` find them, by the keys of the command's records
    /// and its rows in the index of ids.
    ///
    /// # Errors
    /// As `locate`.
    pub fn secrets(
        &self,
        locate: impl FnOnce(&[Vec<u8>], &[Row]) -> Result<Vec<ChangedSecret>, Refusal>,
    ) -> Result<&[ChangedSecret], Refusal> {
        if let Some(found) = self.rows.found.get() {
            return Ok(found);
        }
        let found = locate(&self.rows.secrets, &self.rows.places)?;
        Ok(self.rows.found.get_or_init(|| found))
    }

    /// The change without the name of its secret; `None` if it is no event.
    pub fn open(&self) -> Option<&Told> {
        self.told.get_or_init(|| self.read()).as_ref()
    }

    fn read(&self) -> Option<Told> {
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
            _ => Kind::PolicyActivated,
        };
        let grant = record.grant.and_then(|grant| Ulid::parse(grant.id.strip_prefix("gr_")?));
        let is_about = match kind {
            Kind::GrantRevoked => grant.is_some(),
            Kind::PolicyActivated => true,
            // What a token keeps for itself has no name in records.
            _ => record.resource_ref.is_some(),
        };
        is_about.then_some(Told {
            kind,
            time: record.ts,
            reference: record.resource_ref,
            version: record.kv_version,
            alias: record.alias,
            grant,
            policy_version: record.policy_version,
        })
    }
}

impl Rows {
    pub(super) fn of(command: &Command) -> Self {
        let mut rows = Self::default();
        for change in &command.changes {
            match change {
                Change::Put { table: Table::Secrets, row } => rows.secrets.push(row.key.clone()),
                Change::Put { table: Table::SecretIds, row } => rows.places.push(row.clone()),
                Change::Remove { table: Table::Secrets, .. } => rows.removes = true,
                _ => {}
            }
            if rows.secrets.len() + rows.places.len() > ROWS_MAX {
                return Self { removes: rows.removes, ..Self::default() };
            }
        }
        rows
    }
}

/// Without what it is about.
impl fmt::Debug for Heard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Heard").field("place", &self.place).finish_non_exhaustive()
    }
}
