//! Emergency access: `/v1/break-glass`. The server writes these same types.
//!
//! Members are required, so that no other response reads as an active access. Times are RFC 3339, in UTC.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

/// The start of the id of an emergency access.
pub const ID_PREFIX: &str = "bg_";
/// The most secrets in one request.
pub const SECRETS_MAX: usize = 10;
/// The fewest characters of a reason.
pub const REASON_CHARS_MIN: usize = 10;
/// The most characters of a reason, and of the notes of a review.
pub const TEXT_CHARS_MAX: usize = 500;
/// The longest window, in minutes.
pub const MINUTES_MAX: u32 = 60;
/// The window of a request that names none.
pub const MINUTES_DEFAULT: u32 = 30;
/// The most reads of each secret.
pub const USES_MAX: u32 = 10;
/// The reads of each secret for a request that names no number.
pub const USES_DEFAULT: u32 = 3;

/// The state of an emergency access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyState))]
pub enum State {
    /// It waits for approvals.
    Pending,
    /// The requester may read.
    Active,
    /// An approver rejected it, or the requester withdrew it.
    Rejected,
    /// Nobody decided in time.
    Lapsed,
    /// It has ended and waits for its review.
    Closed,
    /// Its review is late.
    Overdue,
    /// It has ended and was reviewed.
    Reviewed,
}

/// The result of a review.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyOutcome))]
pub enum Outcome {
    /// The emergency needed the access.
    Justified,
    /// It did not.
    Unjustified,
}

/// The rotation that follows an emergency read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyRotation))]
pub enum Rotation {
    /// A version that was read is still the current one.
    Due,
    /// The same, after the deadline.
    Overdue,
    /// No version that was read is the current one.
    Done,
    /// The secret was removed, or is in an external store that was not asked or gave no answer.
    Unknown,
}

/// A request for the secrets in `uris`, or for the one in `uri`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyAccessRequest))]
pub struct Request {
    /// The secrets, as URIs, or without `scheme://` for that of the mount. One with a key limits the access to that key.
    #[cfg_attr(test, schema(min_items = 1, max_items = 10))]
    pub uris: Vec<String>,
    /// One secret, instead of `uris`.
    pub uri: Option<String>,
    /// The emergency, in 10 to 500 characters.
    #[cfg_attr(test, schema(required = true))]
    pub reason: String,
    /// An id or a URL. By default the header `Keyward-Ticket`.
    pub ticket: Option<TicketReference>,
    /// The length of the window. By default 30.
    #[cfg_attr(test, schema(minimum = 1, maximum = 60))]
    pub duration_minutes: Option<u32>,
    /// The reads of each secret. By default 3.
    #[cfg_attr(test, schema(minimum = 1, maximum = 10))]
    pub max_uses_per_secret: Option<u32>,
    /// Another name for `ticket`.
    #[serde(rename = "ticketUrl", skip_serializing_if = "Option::is_none")]
    pub ticket_alias: Option<String>,
    /// Another name for `duration_minutes`.
    #[serde(rename = "durationMinutes", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(minimum = 1, maximum = 60))]
    pub duration_alias: Option<u32>,
    /// Another name for `max_uses_per_secret`.
    #[serde(rename = "maxUsesPerSecret", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(minimum = 1, maximum = 10))]
    pub max_uses_alias: Option<u32>,
}

/// The ticket in a request.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum TicketReference {
    /// An id or a URL.
    Text(String),
    /// An id, a URL or both.
    Parts(#[cfg_attr(test, schema(inline))] TicketParts),
}

/// An id, a URL or both.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TicketParts {
    /// Such as `INC-1842`.
    pub id: Option<String>,
    /// Its address.
    pub url: Option<String>,
}

/// The derived reader of an untagged enum cannot report an unknown member.
impl<'de> Deserialize<'de> for TicketReference {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::String(text) => Ok(Self::Text(text)),
            parts => crate::parse(&parts).map(Self::Parts).map_err(|error| match error.known_fields() {
                Some(known) => D::Error::unknown_field("", known),
                None => D::Error::custom(error),
            }),
        }
    }
}

/// The query of a list of emergency accesses.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct EmergencyQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Only those that await a further step.
    pub open: Option<bool>,
    /// Only the caller's.
    pub own: Option<bool>,
}

/// A comment on a rejection or a close.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyComment))]
pub struct Comment {
    /// The person's comment.
    pub comment: Option<String>,
    /// Another name for `comment`.
    pub reason: Option<String>,
}

/// An approval.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyApproval))]
pub struct Approval {
    /// Approves only if the access has this hash.
    pub sha256: Option<String>,
    /// The person's comment.
    pub comment: Option<String>,
    /// Another name for `comment`.
    pub reason: Option<String>,
}

/// A review.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyReviewRequest))]
pub struct ReviewRequest {
    /// The result.
    pub outcome: Outcome,
    /// The reviewer's notes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notes: Option<String>,
}

/// The emergency access after this read.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BreakGlassUse))]
pub struct AccessUse {
    /// `bg_…`
    pub id: String,
    /// The reads that are left of this secret.
    pub uses_remaining: u32,
    /// The end of the window.
    #[cfg_attr(test, schema(format = DateTime))]
    pub window_end: Option<String>,
}

/// An emergency access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyAccess))]
pub struct Access {
    /// `bg_…`
    pub id: String,
    /// Its state now.
    pub state: State,
    /// The requester's name.
    pub requester: String,
    /// Whether the caller is the requester.
    pub is_own: bool,
    /// The secrets, as requested.
    pub uris: Vec<String>,
    /// The requester's reason.
    pub reason: String,
    /// The ticket.
    pub ticket: Option<Ticket>,
    /// The length of the window.
    pub duration_minutes: u32,
    /// The reads allowed of each secret.
    pub max_uses_per_secret: u32,
    /// The approvals given.
    pub approvals: Vec<Action>,
    /// The approvals needed.
    pub approvals_required: u32,
    /// The time of the request.
    #[cfg_attr(test, schema(format = DateTime))]
    pub created_at: String,
    /// The time by which the next step is needed: the approval, the first read, the last read, or the review.
    #[cfg_attr(test, schema(format = DateTime))]
    pub deadline: Option<String>,
    /// The time of the first read.
    #[cfg_attr(test, schema(format = DateTime))]
    pub window_start: Option<String>,
    /// The end of the window, once it has started.
    #[cfg_attr(test, schema(format = DateTime))]
    pub window_end: Option<String>,
    /// The rejection, the lapse or the close.
    pub ended: Option<Action>,
    /// The review.
    pub review: Option<Review>,
    /// The use of each secret, in the order of `uris`.
    pub secrets: Vec<SecretUse>,
    /// The hash that an approval may name.
    pub sha256: String,
}

/// The ticket of an emergency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyTicket))]
pub struct Ticket {
    /// Such as `INC-1842`.
    pub id: String,
    /// Its address, if one was given.
    pub url: Option<String>,
}

/// A step of an emergency access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyStep))]
pub struct Action {
    /// The person's name; null if a deadline passed.
    pub by: Option<String>,
    /// The time.
    #[cfg_attr(test, schema(format = DateTime))]
    pub at: String,
    /// The person's comment.
    pub comment: Option<String>,
}

/// The review of an emergency access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyReview))]
pub struct Review {
    /// The reviewer's name.
    pub by: String,
    /// The time.
    #[cfg_attr(test, schema(format = DateTime))]
    pub at: String,
    /// The result.
    pub outcome: Outcome,
    /// The reviewer's notes.
    pub notes: Option<String>,
}

/// The reads of one secret of an emergency access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencySecret))]
pub struct SecretUse {
    /// Its URI, as requested.
    pub uri: String,
    /// The number of reads.
    pub uses: u32,
    /// The versions that were read.
    pub versions: Vec<u64>,
    /// For a secret that was read, once the access has ended.
    pub rotation: Option<Rotation>,
    /// The deadline of that rotation.
    #[cfg_attr(test, schema(format = DateTime))]
    pub rotate_by: Option<String>,
}

/// A page of `GET /v1/break-glass`, the newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EmergencyAccessPage))]
pub struct Page {
    /// The accesses that the caller may see.
    pub accesses: Vec<Access>,
    /// The `after` of the next page; null on the last. A page before the last can be empty.
    pub next: Option<String>,
}

/// A row of the report `break-glass`: one secret of one emergency access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = BreakGlassRow))]
pub struct ReportRow {
    /// `bg_…`
    pub id: String,
    /// The time of the request.
    pub created_at: String,
    /// The requester's name.
    pub requester: String,
    /// The path with its mount.
    pub secret: String,
    /// The state of the access.
    pub state: State,
    /// The number of reads.
    pub reads: u64,
    /// The approvers' names.
    pub approvers: Vec<String>,
    /// The reviewer's name.
    pub reviewer: Option<String>,
    /// The result of the review.
    pub outcome: Option<Outcome>,
    /// See [`SecretUse::rotation`].
    pub rotation: Option<Rotation>,
    /// The ticket's id.
    pub ticket: Option<String>,
    /// The requester's reason.
    pub reason: String,
}

impl State {
    /// All states.
    pub const ALL: [Self; 7] =
        [Self::Pending, Self::Active, Self::Rejected, Self::Lapsed, Self::Closed, Self::Overdue, Self::Reviewed];

    /// The name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Active => "active",
            Self::Rejected => "rejected",
            Self::Lapsed => "lapsed",
            Self::Closed => "closed",
            Self::Overdue => "overdue",
            Self::Reviewed => "reviewed",
        }
    }

    /// Whether no step follows.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Rejected | Self::Lapsed | Self::Reviewed)
    }
}

impl Outcome {
    /// The name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Justified => "justified",
            Self::Unjustified => "unjustified",
        }
    }
}

impl Rotation {
    /// The name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Due => "due",
            Self::Overdue => "overdue",
            Self::Done => "done",
            Self::Unknown => "unknown",
        }
    }
}
