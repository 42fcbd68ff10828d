//! The messages of the schedules and deadlines of [rotations](crate::routes::rotations).

mod requests;

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub use self::requests::{
    CanaryChange, OverdueQuery, ScheduleAddress, ScheduleQuery, ScheduleRequest, SecretScheduleRequest,
};
use crate::rotations::{Canary, Generator, Hooks, Strategy};

/// The settings of a schedule. Durations are ISO 8601 (`P30D`), or like `30d` and `12h`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ScheduleSettings))]
pub struct Settings {
    /// Rotates when the oldest of `keys` has this age.
    pub interval: Option<String>,
    /// Rotates at these times: five fields, in UTC unless they follow a zone like `CRON_TZ=Europe/Berlin`.
    pub cron: Option<String>,
    /// Rotations start only in this period.
    pub window: Option<Period>,
    /// No rotation starts in these periods.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blackouts: Vec<Period>,
    /// Spreads the rotations over this duration.
    pub jitter: Option<String>,
    /// Starts nothing, not even by the schedule of an enclosing folder.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Replaces the maximum age of the classification, if it is shorter.
    pub max_age: Option<String>,
    /// Lets `max_age` be longer. Needs `sudo`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub loosen: bool,
    /// For one key: the day (UTC) or the time (RFC 3339) at which its issuer ends it. It is overdue from 14 days before.
    pub expires: Option<String>,
    /// Promotes as soon as the canary allows it. Needs the right to promote. Default: true.
    pub auto_promote: Option<bool>,
    /// The keys to change. A secret with one key needs none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// The generator of the values.
    pub generator: Option<Generator>,
    /// The strategy of its rotations.
    pub strategy: Option<Strategy>,
    /// Serves the new version under the alias `next` before it is promoted.
    pub canary: Option<Canary>,
    /// The names of hooks. By default those of the key's last rotation; `{}` calls none.
    pub hooks: Option<Hooks>,
    /// How long the old version stays readable after the promotion, at least; by default a day.
    #[cfg_attr(test, schema(maximum = 4294967295_u32))]
    pub overlap_seconds: Option<u32>,
    /// How long after the promotion a rollback is accepted. If it is given, the overlap lasts at least as long.
    #[cfg_attr(test, schema(maximum = 4294967295_u32))]
    pub rollback_seconds: Option<u32>,
    /// Destroys the old version this long after the completion. Needs the right to destroy.
    #[cfg_attr(test, schema(maximum = 4294967295_u32))]
    pub destroy_after_seconds: Option<u32>,
}

/// A period that recurs (`cron` and `duration`), or one that does not (`from` and `until`, RFC 3339).
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Period {
    /// When it begins, each time.
    pub cron: Option<String>,
    /// How long it lasts, each time.
    pub duration: Option<String>,
    /// Its beginning.
    #[cfg_attr(test, schema(format = DateTime))]
    pub from: Option<String>,
    /// Its end.
    #[cfg_attr(test, schema(format = DateTime))]
    pub until: Option<String>,
}

/// The schedule of a secret or folder.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Schedule {
    /// The path with its mount. That of a folder ends with a slash.
    pub path: String,
    /// The key, if it is the schedule of that key alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Its settings.
    pub settings: Settings,
    /// The display name of the caller who set it.
    pub set_by: String,
    /// When it was set.
    #[cfg_attr(test, schema(format = DateTime))]
    pub set_at: String,
    /// In the response to a change, the secrets that it will rotate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rotates: Vec<Deadline>,
    /// In the response to a preview or a forced change, the settings that it drops and the unnamed key that it replaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
    /// The reason why it has stopped; in the response to a change, likely mistakes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Schedule {
    /// Its name in a command: `PATH`, or `PATH#KEY`.
    pub fn name(&self) -> String {
        self.key.as_ref().map_or_else(|| self.path.clone(), |key| format!("{}#{key}", self.path))
    }
}

/// Whether a secret needs a rotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum RotationStatus {
    /// Nothing is to be done yet.
    #[default]
    Ok,
    /// Its scheduled time or its maximum age is reached.
    Due,
    /// The grace period after its maximum age has ended.
    Overdue,
    /// A rotation is not promoted yet.
    InProgress,
    /// The last rotation failed, or its schedule cannot start one.
    Failed,
}

impl RotationStatus {
    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Due => "due",
            Self::Overdue => "overdue",
            Self::InProgress => "in_progress",
            Self::Failed => "failed",
        }
    }
}

/// The age and the deadline of a secret or static role. Times are RFC 3339.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RotationDeadline))]
pub struct Deadline {
    /// The path with its mount.
    pub path: String,
    /// The owning team.
    pub owner: Option<String>,
    /// From 0 to 4.
    #[cfg_attr(test, schema(value_type = crate::secrets::Classification))]
    pub classification: u8,
    /// Its state.
    pub rotation_status: RotationStatus,
    /// When its current value was written.
    #[cfg_attr(test, schema(format = DateTime))]
    pub last_rotated: String,
    /// The time after which it is overdue.
    #[cfg_attr(test, schema(format = DateTime))]
    pub deadline: String,
    /// When its schedule starts the next rotation.
    #[cfg_attr(test, schema(format = DateTime))]
    pub next_rotation: Option<String>,
    /// The cause of a failure or delay.
    pub error: Option<String>,
}

/// The schedule that applies, and for a secret its deadline.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ScheduleStatus {
    /// Its own schedule, or else the inherited one that rotates it.
    pub schedule: Option<Schedule>,
    /// For a secret that has a current version.
    pub secret: Option<Deadline>,
    /// The schedules of single keys of the secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_schedules: Vec<Schedule>,
    /// The hooks of the schedule or of the last rotation, if one of them applies the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usual_hooks: Option<Hooks>,
}

/// A page of schedules.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SchedulePage {
    /// The schedules, in no particular order.
    pub schedules: Vec<Schedule>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}

/// A page of the overdue report. Its members are required, so that no other response reads as "nothing is late".
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct OverduePage {
    /// The late secrets and static roles, in no particular order.
    pub overdue: Vec<Deadline>,
    /// The number of those that were examined and that the caller may see.
    pub checked: u64,
    /// The number of those that may be late too, but whose ages are hidden from a caller who may only write them.
    #[serde(default)]
    pub hidden: u64,
    /// The external stores that were not fully examined, each with the cause. They may have late secrets too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
    /// Only with `quick`: the seconds since the survey whose findings were examined, instead of all secrets. `checked` and
    /// `hidden` then leave out the secrets that are not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survey_age_s: Option<u64>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}
