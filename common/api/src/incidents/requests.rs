//! The requests about incidents.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::Hidden;
use crate::outcome::Accepted;

/// The query of the list of incidents.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct IncidentQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Only the open incidents, all on one page.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
}

/// A request to open an incident, about either a principal or a secret.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OpenIncidentRequest))]
pub struct Open {
    /// A name, an accessor or a token.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub principal: Option<Hidden>,
    /// A path with its mount, or `PATH#KEY` for one variable.
    pub secret: Option<String>,
    /// The version of `secret` that has leaked. The default is the current one.
    #[cfg_attr(test, schema(minimum = 1))]
    pub version: Option<u64>,
    /// In place of `secret`: a leaked value or file. It is not stored.
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub value: Option<Hidden>,
    /// The start of the period whose changes count: a time, a date, or a duration before now.
    pub since: Option<String>,
    /// The cause, in words.
    pub reason: Option<String>,
    /// Whether the principal leaves, and nothing is known to have leaked.
    pub offboard: bool,
    /// With `offboard`: the person who takes over schedules, egress rules and the credentials of services.
    pub successor: Option<String>,
    /// Disables the secret's current version instead of rotating it.
    pub disable: bool,
    /// States that a random value can replace the secret.
    pub generate: bool,
    /// The time for which the old value stays readable after the rotation.
    pub overlap: Option<String>,
    /// Accepts the `lockouts` of the plan.
    pub allow_lockout: bool,
    /// Ends nothing, so that the block can be lifted without loss.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub block_only: bool,
    /// The ids of shared items that stay, whatever the plan says.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keep: Vec<String>,
    /// The ids of shared items that end, whatever the plan says.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub end: Vec<String>,
}

/// A step that takes only a reason.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = IncidentComment))]
pub struct Comment {
    /// The cause, for the timeline.
    pub reason: Option<String>,
}

/// The replacement of exposed values.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = IncidentRotationRequest))]
pub struct Replacement {
    /// The secrets that a random value can replace, as paths or `PATH#KEY`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// The time for which the old values stay readable, such as `1h`.
    pub overlap: Option<String>,
}

/// The answers for rows. It needs `revoked`, or else rows to accept and a `reason`.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = IncidentConfirmation))]
pub struct Confirmation {
    /// The credentials to accept, as paths or `PATH#KEY`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// The ids of the rows to accept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<String>,
    /// The rows that no longer work, by their ids or as `PATH#KEY`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<String>,
    /// The reason why the rows are accepted.
    pub reason: Option<String>,
}

/// The end of shared items.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EndIncidentItemsRequest))]
pub struct Ending {
    /// The ids of the items.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<String>,
    /// The cause, for the timeline.
    pub reason: Option<String>,
}

/// Shared items that go on working.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = KeepIncidentItemsRequest))]
pub struct HandOver {
    /// The ids of the items.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<String>,
    /// The person who takes them over.
    pub successor: Option<String>,
    /// The cause, for the timeline.
    pub reason: Option<String>,
}

/// The close of an incident.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = CloseIncidentRequest))]
pub struct Closing {
    /// Accepts all open rows. Needs `reason`.
    #[serde(skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
    /// The rows that no longer work, by their ids or as `PATH#KEY`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<String>,
    /// The cause, for the timeline.
    pub reason: Option<String>,
}
