//! The messages of [rotations](crate::routes::rotations).
//!
//! A request waits a few seconds for hooks and other systems. If [`Rotation::pending`] is set in its response, the step is
//! accepted but not done, and the server continues it. A step can also end in [`State::Failed`].

mod requests;
mod words;

use std::fmt;

use keyward_model::text::ago;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub use self::requests::{
    BulkRotate, CanaryStep, FinalStep, ReportStep, RotationQuery, RotationStep, StartRequest, StatusQuery,
};
use crate::directory::short_name;
use crate::readers::Holder;
use crate::verdict::{Gap, Verdict};
use crate::{Hidden, SecretData};

/// Stands in a request path in place of an id, for the newest rotation of a secret.
pub const LATEST: &str = "latest";
/// A subject uses a version for this many seconds after it has read it.
pub const READ_IS_USE_S: i64 = 600;

/// A given value.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum NewValue {
    /// The value of the one key that changes.
    Text(Hidden),
    /// The keys that change, with their values. Other keys stay.
    Keys(SecretData),
}

/// Generates random text: from a password policy, or from a length and an alphabet.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Generator {
    /// Always `password`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The number of characters. Default: 40.
    #[cfg_attr(test, schema(minimum = 1))]
    pub length: Option<u32>,
    /// Default: `alphanumeric`.
    pub alphabet: Option<Alphabet>,
    /// The name of a password policy, instead of `length` and `alphabet`.
    pub policy: Option<String>,
}

/// The characters of a generated value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum Alphabet {
    /// `A-Z a-z 0-9`
    #[default]
    Alphanumeric,
    /// `A-Z a-z 0-9 - _`
    UrlSafe,
    /// `0-9 a-f`
    Hex,
    /// `0-9`
    Digits,
    /// ASCII from `!` to `~`.
    Printable,
}

/// How the credential changes in the system that accepts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RotationStrategy))]
pub enum Strategy {
    /// An operator changes it.
    ManualOverlap,
    /// A second credential is created, and the old one is revoked later.
    DualCredential,
    /// The one credential is replaced, so there can be no canary.
    SingleCredential,
    /// An external store or a database holds it.
    ProviderManaged,
    /// Only the secret changes.
    #[default]
    GenerateOnly,
}

/// The conditions of a canary.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Canary {
    /// False is the same as no canary.
    pub enabled: bool,
    /// How long it lasts, at least. By default 600.
    #[cfg_attr(test, schema(maximum = 4294967295.0))]
    pub min_seconds: u32,
    /// A higher share of errors rolls the rotation back; by default 0.01.
    pub max_error_rate: f64,
    /// The number of subjects that must report before a promotion.
    #[cfg_attr(test, schema(maximum = 4294967295.0))]
    pub reports_required: u32,
}

impl Default for Canary {
    fn default() -> Self {
        Self { enabled: true, min_seconds: 600, max_error_rate: 0.01, reports_required: 0 }
    }
}

/// The hooks of a rotation, by name.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Hooks {
    /// Makes the new credential valid.
    pub apply: Option<String>,
    /// Revokes the old credential on completion, and otherwise the new one.
    pub revoke: Option<String>,
}

/// A ticket in a change management system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RotationTicket))]
pub struct Ticket {
    /// Its id.
    pub id: String,
}

/// A step that a caller requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Points `next` to the new version.
    Canary,
    /// Reports how the new version works.
    Report,
    /// Points `current` to the new version.
    Promote,
    /// Retires the old version.
    Complete,
    /// Returns to the old version.
    Rollback,
    /// Ends a rotation that is not promoted.
    Abort,
}

impl Step {
    /// Its name in commands and forms.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Canary => "canary",
            Self::Report => "report",
            Self::Promote => "promote",
            Self::Complete => "complete",
            Self::Rollback => "rollback",
            Self::Abort => "abort",
        }
    }
}

/// The state of a rotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RotationState))]
pub enum State {
    /// The new version is pending, and its credential is being applied.
    #[default]
    Preparing,
    /// The new version can be promoted.
    Ready,
    /// `next` points to the new version.
    Canary,
    /// `current` points to the new version, and the old one is still readable.
    Promoted,
    /// The old version can be retired once it is unused.
    OverlapDone,
    /// The old credential is being revoked.
    Completing,
    /// The old version is retired.
    Completed,
    /// The old version is being restored, or the new credential revoked.
    RollingBack,
    /// The old version is current again.
    RolledBack,
    /// A caller ended it before the promotion.
    Aborted,
    /// The server ended it.
    Failed,
}

impl State {
    /// All states.
    pub const ALL: [Self; 11] = [
        Self::Preparing,
        Self::Ready,
        Self::Canary,
        Self::Promoted,
        Self::OverlapDone,
        Self::Completing,
        Self::Completed,
        Self::RollingBack,
        Self::RolledBack,
        Self::Aborted,
        Self::Failed,
    ];

    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Canary => "canary",
            Self::Promoted => "promoted",
            Self::OverlapDone => "overlap_done",
            Self::Completing => "completing",
            Self::Completed => "completed",
            Self::RollingBack => "rolling_back",
            Self::RolledBack => "rolled_back",
            Self::Aborted => "aborted",
            Self::Failed => "failed",
        }
    }

    /// Whether no other state follows.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Completed | Self::RolledBack | Self::Aborted | Self::Failed)
    }
}

/// A rotation. It never contains a value. Times are RFC 3339.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Rotation {
    /// `rot_…`
    pub id: String,
    /// The URI of the secret, unless a URI cannot express its name.
    pub uri: Option<String>,
    /// The path of the secret, with its mount.
    pub path: String,
    /// The keys that change. Only in a status or list, and for a caller who may read the names of keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// In a status, the ids of the active rotations of other keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub concurrent: Vec<String>,
    /// Its state. An unknown one is not guessed, so the response does not decode.
    pub state: State,
    /// Its strategy.
    pub strategy: Strategy,
    /// The version that is replaced.
    pub from_version: u64,
    /// The new version. An external store numbers it at the promotion.
    pub to_version: Option<u64>,
    /// The current version after its last step, if other keys were edited.
    pub current_version: Option<u64>,
    /// The states that it has entered, oldest first.
    pub history: Vec<Transition>,
    /// Its canary, if it has one.
    pub canary: Option<CanaryStatus>,
    /// See [`StartRequest::overlap_seconds`].
    pub overlap_seconds: u32,
    /// See [`StartRequest::rollback_seconds`].
    pub rollback_seconds: u32,
    /// The end of the overlap, once it is promoted.
    #[cfg_attr(test, schema(format = DateTime))]
    pub overlap_until: Option<String>,
    /// The last time for a rollback, once it is promoted. An automatic completion can come right after the overlap, so
    /// it is then the end of the overlap. In `overlap_done`, the completion can come before it.
    #[cfg_attr(test, schema(format = DateTime))]
    pub rollback_until: Option<String>,
    /// When the old version will be destroyed, once the rotation is completed.
    pub destroy_at: Option<String>,
    /// Its hooks.
    pub hooks: Hooks,
    /// See [`StartRequest::auto_promote`].
    pub auto_promote: bool,
    /// See [`StartRequest::auto_complete`].
    pub auto_complete: bool,
    /// Its deadline.
    #[cfg_attr(test, schema(format = DateTime))]
    pub deadline: Option<String>,
    /// Whether it is unfinished after its deadline.
    pub overdue: bool,
    /// Its ticket.
    pub ticket: Option<Ticket>,
    /// The call to another system that is not done yet.
    pub pending: Option<Pending>,
    /// Why it failed, or why the server rolled it back.
    pub error: Option<String>,
    /// The users of the old version. Only in a status between promotion and completion, and only for a caller who may read
    /// the secret's metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub usage: Option<Usage>,
    /// Only in a status with `copies=true`, for a caller who may read the old value, and if that is no common word.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub copies: Option<Copies>,
    /// Who may hold an offline copy of a value that it ends, and until when, as sentences. It does not wait for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offline_copies: Vec<String>,
    /// All warnings so far, oldest first. In the response to a step, only the new ones.
    pub warnings: Vec<String>,
}

impl Rotation {
    /// Its path, with its keys if they are shown.
    pub fn name(&self) -> String {
        if self.keys.is_empty() { self.path.clone() } else { format!("{}#{}", self.path, self.keys.join(",")) }
    }

    /// What is left to do at the issuer, if it is completed and neither a hook nor a static role has ended the old value.
    pub fn left_to_revoke(&self) -> Option<String> {
        let is_overwritten = self.strategy == Strategy::SingleCredential && self.hooks.apply.is_some();
        let is_role = self.uri.as_deref().is_some_and(|uri| uri.contains("+db://"));
        let is_left = self.state == State::Completed && self.hooks.revoke.is_none() && !is_overwritten && !is_role;
        is_left.then(|| {
            format!(
                "nothing has revoked the old value of {}: if another system accepts it, revoke it there",
                self.name()
            )
        })
    }

    /// When it entered `state`, if it did.
    pub fn entered(&self, state: State) -> Option<&str> {
        self.history.iter().find(|transition| transition.state == state).map(|transition| transition.time.as_str())
    }
}

/// The other keys that have the old value, among the current versions that the caller may read.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RotationCopies))]
pub struct Copies {
    /// Each as `PATH#KEY`.
    pub keys: Vec<String>,
    /// Whether the search reached a limit, or a store did not answer.
    pub incomplete: bool,
}

/// The entry into a state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RotationTransition))]
pub struct Transition {
    /// The state.
    pub state: State,
    /// When.
    #[cfg_attr(test, schema(format = DateTime))]
    pub time: String,
    /// The display name of the caller; null for the server.
    pub actor: Option<String>,
    /// The reason that was given.
    pub reason: Option<String>,
}

/// The conditions and the reports of a canary.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CanaryStatus {
    /// See [`Canary::min_seconds`].
    pub min_seconds: u32,
    /// See [`Canary::max_error_rate`].
    pub max_error_rate: f64,
    /// See [`Canary::reports_required`].
    pub reports_required: u32,
    /// Its earliest end, once it has begun.
    #[cfg_attr(test, schema(format = DateTime))]
    pub until: Option<String>,
    /// The number of subjects that have reported.
    pub reports: u32,
    /// The sum of their successes.
    pub ok: u64,
    /// The sum of their errors.
    pub errors: u64,
}

/// A call to a hook, a database or an external store that is not done yet.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = PendingCall))]
pub struct Pending {
    /// `apply`, `promote`, `restore`, `revoke_new` or `revoke_old`.
    pub call: String,
    /// The number of failed attempts.
    pub failures: u32,
    /// The time of the next attempt.
    #[cfg_attr(test, schema(format = DateTime))]
    pub next_attempt: String,
    /// Why the last attempt did not succeed.
    pub cause: Option<String>,
}

impl Pending {
    /// Whether it is the revocation of a withdrawn value that waits for the users of that value.
    pub fn waits_for_users(&self) -> bool {
        self.call == "revoke_new" && self.failures == 0 && self.cause.is_some()
    }

    /// The call in words.
    pub fn activity(&self) -> &str {
        match self.call.as_str() {
            "apply" => "applying the new credential",
            "promote" => "writing the new version",
            "restore" => "restoring the old version",
            "revoke_new" => "revoking the new credential",
            "revoke_old" => "revoking the old credential",
            other => other,
        }
    }
}

/// The remaining users of the old version, between promotion and completion.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RotationUsage))]
pub struct Usage {
    /// The subjects that read it in the last ten minutes, and the machines for whose next read the rotation waits. The
    /// latest is first.
    pub readers: Vec<Reader>,
    /// The subjects whose clients have reported a cached copy of it, the latest first.
    #[serde(default)]
    #[cfg_attr(test, schema(required = true))]
    pub holders: Vec<Holder>,
    /// Open connections of the old database account.
    pub connections: u64,
    /// Why there may be more users, such as a node that did not answer.
    pub incomplete: Vec<String>,
    /// The machines that have not fetched the new version, if the completion revokes nothing and so does not wait for them.
    /// During the overlap, other programs' tokens are listed too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_fetched: Vec<Reader>,
    /// The readers that pass values on. With any, only a caller completes the rotation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passed_on_by: Vec<String>,
    /// The other variables that serve the old value, or from which a program still has it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<UsedCopy>,
}

/// Another variable through which the old value of a rotation is in use.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct UsedCopy {
    /// As `PATH#KEY`. Null stands for all copies that the caller may not see, and then the other members are empty.
    pub variable: Option<String>,
    /// Whether its current version has the old value.
    pub served: bool,
    /// The subjects that may still have the old value from it.
    pub users: Vec<String>,
    /// The time after which the rotation no longer waits for those of them that do not report their cache.
    #[cfg_attr(test, schema(format = DateTime, nullable = false))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_until: Option<String>,
}

/// The copy, and what to do about it.
impl fmt::Display for UsedCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(variable) = &self.variable else {
            return f.write_str("a copy of the old value that you may not see is in use, so ask an administrator");
        };
        let users = self.users.iter().map(short_name).collect::<Vec<_>>().join(", ");
        match (self.served, users.is_empty()) {
            (true, true) => write!(f, "{variable} still has the old value, so store the new one there"),
            (true, false) => {
                write!(f, "{variable} still has the old value, so store the new one there, and then restart {users}")
            }
            (false, true) => {
                write!(f, "a program may still have the old value of {variable}, or it was read in the last 10 minutes")
            }
            (false, false) => {
                write!(
                    f,
                    "{users} may still have the old value of {variable}, so restart what has not fetched the new one"
                )?;
                match &self.waits_until {
                    Some(time) => {
                        let time = crate::wording::time(time);
                        write!(f, "; after {time}, only programs that report their cache are waited for")
                    }
                    None => f.write_str("; a machine that no longer runs must be removed"),
                }
            }
        }
    }
}

impl Usage {
    /// Whether no client of this server uses the old version, so that a caller may complete the rotation.
    pub fn is_unused(&self) -> bool {
        self.readers.iter().all(|reader| reader.left) && !self.has_other_users() && self.incomplete.is_empty()
    }

    /// True if a caller must wait for a read that stops counting as a use within ten minutes.
    pub fn has_recent_reader(&self) -> bool {
        self.readers.iter().any(|reader| reader.is_recent() && !reader.left)
    }

    /// True if no program can have the old version, so that a caller may complete the rotation during its overlap.
    pub fn may_end_overlap(&self) -> bool {
        self.is_unused() && self.not_fetched.is_empty() && self.passed_on_by.is_empty()
    }

    /// Whether the old version is unused, so that the server may complete the rotation. `name` is that of the
    /// rotation in a command.
    pub fn verdict(&self, name: &str) -> Verdict {
        if self.has_users() {
            return Verdict::No("the old value is still served, read, cached or logged in with".to_owned());
        }
        Verdict::unless(self.gaps(name), "the reads of ten minutes and the reports of clients, on all nodes")
    }

    /// The known users of version `from`, one on each line, for all clients. `to` is the version that replaces it.
    pub fn users(&self, from: u64, to: Option<u64>) -> Vec<String> {
        let new = to.map_or_else(|| "the current version".to_owned(), |number| format!("version {number}"));
        let mut lines: Vec<_> = self.copies.iter().map(ToString::to_string).collect();

        for Holder { version, subject, instances, clients, seconds_ago, .. } in &self.holders {
            lines.push(format!(
                "version {version} is cached by {} ({instances} instance{}; {}; last report {})",
                short_name(subject),
                if *instances == 1 { "" } else { "s" },
                clients.join(", "),
                ago(*seconds_ago)
            ));
        }

        for reader in &self.readers {
            let subject = short_name(&reader.subject);
            let last = ago(reader.seconds_ago);
            let from = reader.version.unwrap_or(from);
            lines.push(if reader.moved || reader.left {
                format!("moved to {new}: {subject} (last read of version {from} {last})")
            } else if reader.fetched {
                format!("fetched {new}: {subject} (last read of version {from} {last}; its copies are unseen)")
            } else if reader.is_recent() {
                format!("still on version {from}: {subject} (last read {last})")
            } else {
                format!("still on version {from}: {subject} (last read {last}); restart that machine, or remove it")
            });
        }

        match self.connections {
            0 => {}
            1 => lines.push(format!("still on version {from}: 1 database connection")),
            number => lines.push(format!("still on version {from}: {number} database connections")),
        }
        for Reader { subject, seconds_ago, .. } in &self.not_fetched {
            let last = ago(*seconds_ago);
            let subject = short_name(subject);
            lines.push(format!("has not fetched {new}: {subject} (last read {last}); restart it if it still runs"));
        }
        lines
    }

    /// The uses that the server cannot see.
    pub fn gaps(&self, name: &str) -> Vec<Gap> {
        let complete = format!("keyward rotate complete {name}");
        let uncounted = self.incomplete.iter().map(|what| Gap::new(what, format!("{complete} -wait=20m")));
        let copies = self.passed_on_by.iter().map(|subject| {
            let machine = short_name(subject);
            Gap::new(
                format!("{machine} passes the value on, so restart the programs that have copies, and confirm it"),
                &complete,
            )
        });
        uncounted.chain(copies).collect()
    }

    /// True if the server waits for anybody before it completes the rotation by itself.
    pub fn has_users(&self) -> bool {
        !self.readers.is_empty() || self.has_other_users()
    }

    fn has_other_users(&self) -> bool {
        !self.holders.is_empty() || self.connections > 0 || !self.copies.is_empty()
    }
}

/// A subject that read a version.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = VersionReader))]
pub struct Reader {
    /// Such as `approle role web`.
    pub subject: String,
    /// The version with the old value that it read last.
    pub version: Option<u64>,
    /// The number of its reads.
    pub reads: u64,
    /// The time of the last one.
    #[cfg_attr(test, schema(format = DateTime))]
    pub last_read: String,
    /// Its age by the server's clock.
    pub seconds_ago: u64,
    /// Whether it has read the new version since, and reports no copy of the old one.
    #[serde(default)]
    pub fetched: bool,
    /// Whether its clients also report that they have the new version.
    #[serde(default)]
    pub moved: bool,
    /// True if each of its tokens that read the old version did so only once, and has read the new one since. A caller
    /// may then complete the rotation without a wait for this reader.
    #[serde(default)]
    pub left: bool,
}

impl Reader {
    const fn is_recent(&self) -> bool {
        self.seconds_ago <= READ_IS_USE_S.unsigned_abs()
    }
}

/// A page of rotations. It may be short or empty although another follows.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RotationPage {
    /// The rotations, newest first.
    pub rotations: Vec<Rotation>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}
