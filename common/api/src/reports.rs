//! The rows of reports, and their summary.
//!
//! Members are required, so that no other response reads as an empty report. Times are RFC 3339, in UTC.

mod queries;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::queries::{
    CertificatesQuery, DeniedQuery, ExposureQuery, PeriodQuery, ReadsQuery, RotationsQuery, UnownedQuery,
};
use crate::schedules::RotationStatus;

/// The most rows in a page.
pub const PAGE_ROWS_MAX: usize = 100_000;

/// A report, or one page of it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report<R> {
    /// The same on every page.
    #[serde(flatten)]
    pub summary: Summary,
    /// The rows, the most important first.
    pub rows: Vec<R>,
    /// The `after` of the next page.
    pub next: Option<String>,
}

/// Each kind of row gives a schema of its own.
#[cfg(test)]
impl<R: utoipa::ToSchema> utoipa::PartialSchema for Report<R> {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
        use crate::openapi::reference;

        let rows = serde_json::json!({
            "type": "array",
            "description": "The rows, the most important first.",
            "items": reference(&R::name()),
        });
        let next = serde_json::json!({ "type": ["string", "null"], "description": "The `after` of the next page." });
        let page = serde_json::json!({
            "type": "object",
            "required": ["rows", "next"],
            "properties": { "rows": rows, "next": next },
        });
        let parts = [reference("ReportSummary"), page];
        serde_json::from_value(serde_json::json!({ "description": "One page of a report.", "allOf": parts })).unwrap()
    }
}

#[cfg(test)]
impl<R: utoipa::ToSchema> utoipa::ToSchema for Report<R> {
    fn name() -> std::borrow::Cow<'static, str> {
        format!("{}Report", R::name().trim_end_matches("Row")).into()
    }

    fn schemas(schemas: &mut Vec<(String, utoipa::openapi::RefOr<utoipa::openapi::Schema>)>) {
        schemas.push((R::name().into_owned(), R::schema()));
        R::schemas(schemas);
        schemas.push(("ReportSummary".to_owned(), <Summary as utoipa::PartialSchema>::schema()));
        Summary::schemas(schemas);
    }
}

/// A row of the report on reads, in the form that `by` selects.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum ReadsRow {
    /// For `by=secret`.
    Secret(SecretReads),
    /// For `by=principal`.
    Principal(PrincipalReads),
}

/// A row of the report on rotations, in the form that `by` selects.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum RotationsRow {
    /// For `by=owner`.
    Owner(OwnerRotations),
    /// For `by=secret`.
    Secret(SecretAge),
}

/// The scope and the limits of a report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ReportSummary))]
pub struct Summary {
    /// The report's name.
    pub report: String,
    /// When it was made.
    pub generated_at: String,
    /// The start of its period, if it has one.
    pub since: Option<String>,
    /// The time since which reads are counted, for a report that uses the counts.
    pub counted_since: Option<String>,
    /// The number of rows on all pages.
    pub total: u64,
    /// The number of secrets that went into it.
    pub checked: u64,
    /// Whether reads or denials of the period may be missing.
    pub incomplete: bool,
    /// The reasons, as sentences.
    pub gaps: Vec<String>,
    /// The names of the members whose counts are not included.
    pub missing_nodes: Vec<String>,
    /// Further remarks for a person.
    pub notes: Vec<String>,
    /// For `exposure`: the names under which the principal's reads are counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub principals: Vec<String>,
    /// For `exposure`: the rows of an incident about the principal, whatever the period and the prefix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checklist: Vec<crate::incidents::Row>,
    /// The names of the people whose logins in the rows are called otherwise, by principal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<String, String>,
}

/// One right of a person or machine, in words. A member without any has one row with an empty `path`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct MemberAccess {
    /// The member's label.
    pub name: String,
    /// `person` or `machine`.
    pub kind: String,
    /// `active`, `invited`, `blocked` or `no login`.
    pub status: String,
    /// `administrator`, `auditor` and `planner`, where they apply.
    pub roles: Vec<String>,
    /// The groups that it is in directly.
    pub groups: Vec<String>,
    /// The paths of its auth methods.
    pub logins: Vec<String>,
    /// `yes`, `not asked for`, `not set up` or `no`. A check at an identity provider does not count.
    pub second_factor: String,
    /// A time, `none recorded`, `none since TIME` or `unknown`.
    pub last_login: String,
    /// A secret, folder, role or pattern.
    pub path: String,
    /// The actions, with their conditions.
    pub access: String,
    /// The deciding policies and rules.
    pub why: Vec<String>,
    /// The end of the right.
    pub until: Option<String>,
    /// The last counted read there.
    pub last_used: Option<String>,
    /// The time until which the member may hold an offline copy of any secret.
    #[serde(default)]
    pub offline_copy_until: Option<String>,
}

/// The reads of one secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretReads {
    /// The path with its mount.
    pub secret: String,
    /// The owning team.
    pub owner: Option<String>,
    /// From 0 to 4, if this server stores the secret's metadata.
    pub classification: Option<u8>,
    /// Whether the secret is known to have been removed since.
    pub deleted: bool,
    /// Whether it still exists; null if the report cannot tell, as for an external store.
    #[serde(default)]
    pub exists: Option<bool>,
    /// The reads in the period.
    pub reads: u64,
    /// The number of principals that read it.
    pub principals: u64,
    /// The three that read it most.
    pub top_principals: Vec<String>,
    /// The last read.
    pub last_read: String,
}

/// The reads by one principal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PrincipalReads {
    /// The reader, such as `approle role web`.
    pub principal: String,
    /// The reads in the period.
    pub reads: u64,
    /// The number of secrets that it read.
    pub secrets: u64,
    /// The last read.
    pub last_read: String,
}

/// The denials of one principal, target, action and reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Denials {
    /// The caller.
    pub principal: String,
    /// The path with its mount, which need not exist.
    pub secret: Option<String>,
    /// The kind of route, for requests that name no secret.
    pub route: Option<String>,
    /// The action, as in audit records.
    pub action: String,
    /// The error code, as in audit records.
    pub reason: String,
    /// The denials in the period.
    pub denials: u64,
    /// The last one.
    pub last_denied: String,
}

/// A secret that nobody read in the period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct UnreadSecret {
    /// The path with its mount.
    pub secret: String,
    /// The owning team.
    pub owner: Option<String>,
    /// From 0 to 4.
    pub classification: u8,
    /// When it was created.
    pub created: String,
    /// The last read before the period, if one was counted.
    pub last_read: Option<String>,
}

/// A secret without an owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct UnownedSecret {
    /// The path with its mount.
    pub secret: String,
    /// From 0 to 4.
    pub classification: u8,
    /// When it was created.
    pub created: String,
    /// When its current value was written.
    pub last_rotated: String,
}

/// The age and the deadline of a secret or static role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretAge {
    /// The path with its mount.
    pub secret: String,
    /// The owning team.
    pub owner: Option<String>,
    /// From 0 to 4.
    pub classification: u8,
    /// The state of its rotation.
    pub rotation_status: RotationStatus,
    /// When its current value was written.
    pub last_rotated: String,
    /// The whole days since then.
    pub age_days: u64,
    /// The time after which it is overdue.
    pub deadline: String,
    /// When its schedule starts the next rotation.
    pub next_rotation: Option<String>,
    /// The cause of a failure or delay.
    pub error: Option<String>,
}

/// The secrets and static roles of one owner, by the state of their rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct OwnerRotations {
    /// The team; null for the secrets without one.
    pub owner: Option<String>,
    /// All of them: the sum of the five states.
    pub secrets: u64,
    /// Those that a schedule rotates.
    pub scheduled: u64,
    /// Those whose value was replaced in the period.
    pub rotated: u64,
    /// Those in the state `ok`.
    pub ok: u64,
    /// Those in the state `due`.
    pub due: u64,
    /// Those in the state `overdue`.
    pub overdue: u64,
    /// Those in the state `in_progress`.
    pub in_progress: u64,
    /// Those in the state `failed`.
    pub failed: u64,
}

/// One version of a secret that the principal read. Only the `checklist` of the report says whether it still works.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ExposureRow))]
pub struct Exposure {
    /// The path with its mount.
    pub secret: String,
    /// The version, where there are versions.
    pub version: Option<u64>,
    /// The owning team.
    pub owner: Option<String>,
    /// From 0 to 4, if this server stores the secret's metadata.
    pub classification: Option<u8>,
    /// False if the server only used it for the principal. Null if the secret's readers were dropped at a limit, and
    /// the principal may be one of them.
    pub seen: Option<bool>,
    /// The principal's reads in the period.
    pub reads: u64,
    /// The last one.
    pub last_read: String,
    /// The only keys that the principal read. Empty if it read all, or if the caller may not know their names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// A certificate that the principal asked for. `secret` is then its role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<IssuedCertificate>, nullable = false))]
    pub certificate: Option<Box<IssuedCertificate>>,
}

/// The share of reads with one control.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ControlsRow))]
pub struct Control {
    /// `purpose`, `grant`, `bound_sender`, `any` or `none` of these three, `not_seen`, or `by_uri`.
    pub control: String,
    /// The reads with it.
    pub reads: u64,
    /// All reads; for `by_uri`, without those that are `not_seen`.
    pub total_reads: u64,
    /// From 0 to 1; null if there are no reads.
    pub share: Option<f64>,
}

/// An issuer, or a certificate that an engine has issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = CertificatesRow))]
pub struct IssuedCertificate {
    /// The path of its mount, with the slash.
    pub mount: String,
    /// The serial number, as its engine writes it.
    pub serial: String,
    /// `issuer`, `leaf`, or for SSH `host` or `user`.
    pub kind: String,
    /// The names for which it is valid.
    pub names: Vec<String>,
    /// The role that issued it.
    pub role: Option<String>,
    /// The principal that asked for it, if that is known.
    pub requested_by: Option<String>,
    /// The start of its validity.
    pub not_before: String,
    /// The end of its validity.
    pub not_after: String,
    /// The state of its renewal. In the report `exposure` it is always `valid`.
    pub status: CertificateStatus,
    /// Whether an issuer in its chain was revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub issuer_revoked: bool,
    /// For an issuer that needs attention, the failure to expect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub warning: Option<String>,
}

impl IssuedCertificate {
    /// Its serial number, names and end, for a person.
    pub fn summary(&self) -> String {
        let names = if self.names.is_empty() { "no particular name".to_owned() } else { self.names.join(", ") };
        format!("{} for {names}, until {}", self.serial, self.not_after)
    }
}

/// The state of a certificate's renewal, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = CertificateRenewalStatus))]
pub enum CertificateStatus {
    /// It has ended without a replacement.
    Expired,
    /// It should have been replaced by now.
    Due,
    /// Its renewal is not yet due.
    Valid,
    /// It lives at most a week, and is never due.
    ShortLived,
    /// Each of its names has a certificate that ends later, or it is an issuer that no longer signs.
    Replaced,
}

impl CertificateStatus {
    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Due => "due",
            Self::Valid => "valid",
            Self::ShortLived => "short_lived",
            Self::Replaced => "replaced",
        }
    }

    /// Whether it counts for the alert.
    pub const fn needs_attention(self) -> bool {
        matches!(self, Self::Expired | Self::Due)
    }
}
