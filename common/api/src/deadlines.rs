//! The things that stop working unless somebody acts. A node lists them in its metrics, for alerts and `doctor`.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::verdict::Gap;

/// A credential that lasts no longer than this is meant to end, and is no deadline.
pub const SHORT_LIFE_S: i64 = DAY_S;
/// How long before its end a credential is due, at most.
pub const CREDENTIAL_WARNING_S: i64 = 14 * DAY_S;

const DAY_S: i64 = 86_400;

/// A request for the deadlines.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeadlinesQuery {
    /// A large installation may reuse a recent search that found nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quick: bool,
}

/// The credentials and entries on which programs depend, and that end soon or have ended.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DueCredentials {
    /// The earliest first.
    pub due: Vec<DueCredential>,
    /// The credentials whose end could not be found out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<Gap>,
    /// The time of the search, in Unix seconds. An item that ends no later has ended.
    pub now_s: Option<i64>,
    /// The rotations that have waited too long for the clients of an old value.
    pub rotations: Vec<WaitingRotation>,
    /// The rotation schedules that have stopped. A `quick` request that reuses a search does not look for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped_schedules: Vec<Gap>,
    /// Only with `quick`: the seconds since the search that found nothing due, and that was not repeated.
    pub survey_age_s: Option<u64>,
    /// Whether `access renew` would change anything. A `quick` request that reuses a search does not find out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_outdated_access: bool,
}

/// A rotation that cannot retire its old value.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct WaitingRotation {
    /// A sentence that names the secret and its holders.
    pub text: String,
    /// The command that shows more.
    pub fix: String,
}

/// A credential or entry that ends soon, or has ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DueCredential {
    /// Its description, such as `the secret id of billing`.
    pub subject: String,
    /// Its end, in Unix seconds; the present if it has ended and the time is no longer stored.
    pub at_s: i64,
    /// The commands that replace or extend it, one on each line.
    pub fix: String,
    /// Whether it has reached an end that somebody chose, and no program is known to have tried it since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_untried: bool,
}

/// How long before its end a credential is due. One that is replaced after two thirds of its life never is.
pub fn warning_s(lifetime_s: i64) -> i64 {
    CREDENTIAL_WARNING_S.min(lifetime_s / 3)
}

/// The time at which something stops working.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// In Unix seconds.
    pub at_s: i64,
    /// Whether a person must act now.
    pub is_due: bool,
}

impl Deadline {
    /// The end of one of a node's own certificates. `of` is its label in the metrics.
    pub fn of_certificate(of: &str, at_s: i64, now_s: i64) -> Self {
        let warning_s = match of {
            "node" => 4 * 3600,
            "api" => 14 * DAY_S,
            // Every client needs the successor of a CA.
            _ => 180 * DAY_S,
        };
        Self { at_s, is_due: at_s.saturating_sub(now_s) < warning_s }
    }

    /// The one that is due, or else the earlier one.
    pub fn most_urgent(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter().chain(other).min_by_key(|deadline| (!deadline.is_due, deadline.at_s))
    }
}
