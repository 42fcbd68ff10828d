//! The questions that reports ask about all secrets, and their answers for the whole cluster.
//!
//! [`reads`](crate::reads) and [`denials`](crate::denials) check no rights: their caller must hide what its own caller
//! may not see. They scan and merge on blocking threads. `Subject::of` and `Subject::of_token` give the name
//! under which a token is counted.
//!
//! Numbers are kept by UTC day, so they include the whole day of [`Query::since`]. Times are exact, and a row whose
//! last read or denial is before `since` counts nothing.

use std::fmt;
use std::sync::Arc;

use keyward_model::{Id, Timestamp};
use serde::{Deserialize, Serialize};

use crate::callers::Callers;
use crate::key::{SecretKey, SeenKeys, Version};
use crate::readers::{Cause, MissingNode};

/// The number of days, before today, for which numbers are kept. Times of last reads are kept without a limit.
pub const DAYS_KEPT: u16 = 92;
/// Most texts of [`Subjects::Containing`].
pub const TEXTS_MAX: usize = 16;
/// The subject that stands for those whose counts were dropped at a limit.
pub const OTHERS: &str = "(others)";
/// The subject of a denied request without a valid token.
pub const ANONYMOUS: &str = "(no valid token)";

/// Selects counts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Query {
    /// The start of the period, which ends now.
    pub since: Timestamp,
    /// Only secrets of this mount whose path below it starts with this text. Reads without a name and denials
    /// of [`Target::Others`] are always returned; those of a [`Target::Route`] are not.
    pub within: Option<(Id, String)>,
    /// The readers to return. Ignored for denials.
    pub subjects: Subjects,
}

/// Selects the readers of each secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Subjects {
    /// No readers. Returns every secret that was ever read, also before the period.
    None,
    /// All readers. Returns the secrets that were read in the period.
    All,
    /// Readers whose name contains one of these texts (at most [`TEXTS_MAX`]), ignoring ASCII case. Returns the secrets
    /// that they read in the period, and those with [`SecretReads::dropped_until`], which they may have read.
    Containing(Vec<String>),
    /// Like [`Subjects::Containing`], by origin. The numbers of reads are upper bounds.
    Origins(Callers),
}

/// The merged answers of all members.
#[derive(Clone, Debug)]
pub struct Counted<T> {
    /// In no particular order.
    pub rows: Vec<T>,
    /// The limits of the answer.
    pub coverage: Coverage,
}

/// The reasons why counts may be less than what happened in the period. Says nothing about any one secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The time since which the cluster counts; `None` if no member answered.
    pub counted_since: Option<Timestamp>,
    /// Whether the cluster has counted since it was initialized, so that nothing happened before `counted_since`. An
    /// imported secret can still be older.
    pub is_from_start: bool,
    /// The start of the oldest day whose numbers are kept. Numbers, but not times, may lack what happened before.
    pub days_since: Timestamp,
    /// The members whose counts are not included.
    pub missing: Vec<MissingNode>,
    /// The losses that reach into the period.
    pub gaps: Vec<Gap>,
}

/// A period in which some reads and denials may not have been counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The node's name; `None` for a restore.
    pub node: Option<String>,
    /// Its start, if known.
    pub from: Option<Timestamp>,
    /// Its end.
    pub until: Timestamp,
    /// The reason.
    pub cause: GapCause,
}

/// The reason for a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapCause {
    /// The node lost audit records or files, ran without counting, or crashed with an older release.
    NotSaved,
    /// The node reached its limit of secrets, and forgot those that were read longest ago.
    Limit,
    /// A member was removed, and no copy has these counts.
    Removed,
    /// The cluster was restored from a backup, which has no counts.
    Restored,
}

/// The place of a secret when it was counted. It may have been deleted since, and its mount moved or removed.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Name {
    /// The id of the mount.
    pub mount: Id,
    /// The mount's path, then the secret's.
    text: Box<str>,
    mount_len: usize,
}

/// The reads of one secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretReads {
    /// [`SecretKey::of_id`] for a local KV version 2 secret or static role; otherwise [`SecretKey::of_path`].
    pub key: SecretKey,
    /// `None` if only release 0.9.0, which kept no names, has counted it.
    pub name: Option<Name>,
    /// The kind of secret; `None` where `name` is.
    pub kind: Option<Kind>,
    /// The reads in the period by all subjects. With [`Subjects::Containing`], only on the nodes that return the secret.
    pub reads: u64,
    /// The last read, also before the period.
    pub last_read: Timestamp,
    /// The controls of the reads in the period.
    pub controls: Controls,
    /// One entry for each selected subject and version that was read in the period.
    pub readers: Vec<SubjectReads>,
    /// The reads in the period whose subject and version were dropped at a limit: those of [`OTHERS`].
    pub others: u64,
    /// The last read whose subject and version were dropped, if it is in the period.
    pub dropped_until: Option<Timestamp>,
}

/// The kind of a counted secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A KV version 2 secret that this server stores.
    Versioned,
    /// A KV version 1 secret that this server stores. Its version is 0.
    Unversioned,
    /// A secret in an external store or a file, or a declared resource that is counted by its name.
    External,
    /// A static role of a database mount. The path is the role's name.
    StaticRole,
    /// A role of a database mount, of which each read creates an account. The path is the role's name; the version is 0.
    DynamicRole,
}

/// The reads of one version by one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectReads {
    /// The subject's name, such as `approle role web`. Equal names of one answer share their allocation.
    pub subject: Arc<str>,
    /// The version.
    pub version: Version,
    /// The reads in the period.
    pub reads: u64,
    /// The time of the last one.
    pub last_read: Timestamp,
    /// The last read in the period that gave the subject the value, or copied it for the subject. `None` if the server
    /// only used the value in outgoing calls.
    pub last_seen: Option<Timestamp>,
    /// Whether the subject had the value copied to another secret in the period.
    pub is_copied: bool,
    /// The keys that the subject has seen.
    pub keys: SeenKeys,
}

/// Numbers of reads by their controls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Controls {
    /// The reads whose controls are known, which is the base of shares: all but those that release 0.9.0 counted.
    pub known: u64,
    /// With a stated purpose.
    pub purpose: u64,
    /// With a grant.
    pub grant: u64,
    /// With a token that is bound to its sender, by DPoP or a certificate.
    pub bound: u64,
    /// With at least one of these three.
    pub any: u64,
    /// The server used the value in an outgoing call, and the caller did not see it.
    pub used: u64,
    /// Named by a URI, and not `used`. Members send it after their answer.
    #[serde(skip)]
    pub by_uri: u64,
}

/// The denials of one subject, target, action and reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denials {
    /// The subject's name, [`ANONYMOUS`] or [`OTHERS`].
    pub subject: Arc<str>,
    /// The secret or the kind of route.
    pub target: Target,
    /// The action of the audit record, such as `read`; empty if it has none.
    pub action: Box<str>,
    /// The code of the audit record, such as `ACCESS_DENIED`.
    pub reason: Box<str>,
    /// The denials in the period.
    pub count: u64,
    /// The time of the last one.
    pub last_denied: Timestamp,
}

/// The target of a denied request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Target {
    /// A secret, folder or database role, which need not exist. The caller chose the path.
    Secret(Name),
    /// A request that names no secret, by the engine of its audit record: `system`, `token`, `userpass` …
    Route(Box<str>),
    /// Targets that were dropped at a limit.
    Others,
}

impl Name {
    /// `mount_path` ends with a slash, and `path` is relative to it.
    pub fn new(mount: Id, mount_path: &str, path: &str) -> Self {
        Self { mount, text: [mount_path, path].concat().into(), mount_len: mount_path.len() }
    }

    /// The path that the mount had, with its slash.
    pub fn mount_path(&self) -> &str {
        self.text.get(..self.mount_len).unwrap_or_default()
    }

    /// The path below the mount.
    pub fn path(&self) -> &str {
        self.text.get(self.mount_len..).unwrap_or_default()
    }
}

impl Query {
    pub(crate) fn includes(&self, name: &Name) -> bool {
        self.within.as_ref().is_none_or(|(mount, prefix)| name.mount == *mount && name.path().starts_with(prefix))
    }
}

/// Omits the path.
impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Name").field("mount", &self.mount).finish_non_exhaustive()
    }
}

impl Coverage {
    /// Names the members that count reads and have not given their counts, so that any secret may be in use.
    pub fn unanswered(&self) -> Option<String> {
        let silent = self.missing.iter().filter(|node| node.cause != Cause::Disabled);
        let silent: Vec<_> = silent.map(MissingNode::sentence).collect();
        (!silent.is_empty()).then(|| silent.join(", and "))
    }

    /// The reasons why reads at or after `since` may be missing, as sentences for a person. Empty if there are none.
    /// A report of numbers must also compare `since` with [`Coverage::days_since`].
    pub fn warnings(&self, since: Timestamp) -> Vec<String> {
        let nodes = self.missing.iter().map(MissingNode::sentence);
        let late = self.counted_since.filter(|start| *start > since && !self.is_from_start);
        let late = late.map(|start| format!("counts exist only since {}", second_after(start)));
        nodes.chain(late).chain(self.gaps.iter().map(Gap::sentence)).collect()
    }
}

impl Gap {
    /// A sentence for a person.
    pub fn sentence(&self) -> String {
        let node = self.node.as_deref().unwrap_or_default();
        let until = second_after(self.until);
        match (self.cause, self.from.map(Timestamp::rfc3339_seconds)) {
            (GapCause::NotSaved, Some(from)) => {
                format!("node `{node}` may have lost counts between {from} and {until}")
            }
            (GapCause::NotSaved, None) => format!("node `{node}` may have lost counts before {until}"),
            (GapCause::Limit, _) => format!("node `{node}` reached its limit and dropped counts from before {until}"),
            (GapCause::Restored, _) => format!("the cluster was restored, and may lack counts from before {until}"),
            (GapCause::Removed, Some(from)) => {
                format!("a member was removed with its counts from between {from} and {until}")
            }
            (GapCause::Removed, None) => format!("a member was removed with its counts from before {until}"),
        }
    }
}

pub(crate) fn second_after(time: Timestamp) -> String {
    time.plus_seconds(1).rfc3339_seconds()
}
