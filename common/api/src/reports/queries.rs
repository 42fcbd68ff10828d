//! The parameters of reports. An unknown or blank one is refused, since a misspelt filter would give a wrong answer.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::{OwnerRotations, PrincipalReads, Report, SecretAge, SecretReads};
use crate::route::Call;
use crate::routes::reports::{REPORT_READS, REPORT_ROTATIONS};

/// The parameters of a report that has a period and nothing of its own.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct PeriodQuery {
    /// The start of the period: a time, a date, or a duration before now.
    pub since: Option<String>,
    /// Only the secrets of this team.
    pub owner: Option<String>,
    /// A mount, a folder or a secret; by default all mounts.
    pub prefix: Option<String>,
    /// The most rows of the page; by default 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 100000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The parameters of the report on reads.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ReadsQuery {
    /// The grouping; by default by secret. One of `secret`, `principal`.
    pub by: Option<String>,
    /// With `by=principal`: a part of the principal's name, in upper or lower case.
    pub containing: Option<String>,
    /// The start of the period: a time, a date, or a duration before now.
    pub since: Option<String>,
    /// Only the secrets of this team.
    pub owner: Option<String>,
    /// A mount, a folder or a secret; by default all mounts.
    pub prefix: Option<String>,
    /// The most rows of the page; by default 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 100000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The parameters of the report on rotations.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RotationsQuery {
    /// The grouping; by default by owner. One of `owner`, `secret`.
    pub by: Option<String>,
    /// The start of the period: a time, a date, or a duration before now.
    pub since: Option<String>,
    /// Only the secrets of this team.
    pub owner: Option<String>,
    /// A mount, a folder or a secret; by default all mounts.
    pub prefix: Option<String>,
    /// The most rows of the page; by default 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 100000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The parameters of the report on denials.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DeniedQuery {
    /// Lists the refusals that shadow mode has recorded, instead of the real ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shadow: bool,
    /// The start of the period: a time, a date, or a duration before now.
    pub since: Option<String>,
    /// Only the secrets of this team.
    pub owner: Option<String>,
    /// A mount, a folder or a secret; by default all mounts.
    pub prefix: Option<String>,
    /// The most rows of the page; by default 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 100000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The parameters of the report on one principal.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ExposureQuery {
    /// A name as other reports show it, a role, a user, an accessor or an entity. The first page needs it.
    pub principal: Option<String>,
    /// The start of the period: a time, a date, or a duration before now.
    pub since: Option<String>,
    /// Only the secrets of this team.
    pub owner: Option<String>,
    /// A mount, a folder or a secret; by default all mounts.
    pub prefix: Option<String>,
    /// The most rows of the page; by default 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 100000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The parameters of the report on certificates.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct CertificatesQuery {
    /// Only those that end within this duration and were not replaced.
    pub expiring: Option<String>,
    /// Only those that are due or have expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub due: bool,
    /// A mount, a folder or a secret; by default all mounts.
    pub prefix: Option<String>,
    /// The most rows of the page; by default 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 100000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// The parameters of the report on secrets without an owner.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct UnownedQuery {
    /// A mount, a folder or a secret; by default all mounts.
    pub prefix: Option<String>,
    /// The most rows of the page; by default 1000.
    #[cfg_attr(test, schema(minimum = 1, maximum = 100000))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

impl PeriodQuery {
    /// A request for the reads of each secret.
    pub fn reads_by_secret(self) -> Call<Report<SecretReads>> {
        REPORT_READS.with(&self.reads("secret", None)).narrowed()
    }

    /// A request for the reads by each principal, or by those with this text in their names.
    pub fn reads_by_principal(self, containing: Option<String>) -> Call<Report<PrincipalReads>> {
        REPORT_READS.with(&self.reads("principal", containing)).narrowed()
    }

    /// A request for the rotations of each owner.
    pub fn rotations_by_owner(self) -> Call<Report<OwnerRotations>> {
        REPORT_ROTATIONS.with(&self.rotations("owner")).narrowed()
    }

    /// A request for the rotation of each secret.
    pub fn rotations_by_secret(self) -> Call<Report<SecretAge>> {
        REPORT_ROTATIONS.with(&self.rotations("secret")).narrowed()
    }

    /// The same filters for the report on denials.
    pub fn denied(self, shadow: bool) -> DeniedQuery {
        let Self { since, owner, prefix, limit, after } = self;
        DeniedQuery { shadow, since, owner, prefix, limit, after }
    }

    /// The same filters for the report on one principal.
    pub fn exposure(self, principal: &str) -> ExposureQuery {
        let Self { since, owner, prefix, limit, after } = self;
        ExposureQuery { principal: Some(principal.to_owned()), since, owner, prefix, limit, after }
    }

    fn reads(self, by: &str, containing: Option<String>) -> ReadsQuery {
        let Self { since, owner, prefix, limit, after } = self;
        ReadsQuery { by: Some(by.to_owned()), containing, since, owner, prefix, limit, after }
    }

    fn rotations(self, by: &str) -> RotationsQuery {
        let Self { since, owner, prefix, limit, after } = self;
        RotationsQuery { by: Some(by.to_owned()), since, owner, prefix, limit, after }
    }
}
