//! The parameters of a report. An unknown one is an error: a misspelt filter would give a wrong answer.

use std::collections::BTreeMap;

use keyward_api::audit::text::path_of;
use keyward_api::reports::{
    CertificatesQuery, DeniedQuery, ExposureQuery, PAGE_ROWS_MAX, PeriodQuery, ReadsQuery, RotationsQuery, UnownedQuery,
};
use keyward_core::error::Refusal;
use keyward_core::request::input::{nanoseconds, time_or_age};
use keyward_model::Timestamp;
use keyward_model::text::pasted;
use keyward_wire::fields::Params;

pub(crate) const DAY_S: i64 = 86_400;
/// The period of a report that names none.
const DEFAULT_DAYS: i64 = 30;
/// The rows of a page without `limit`.
const DEFAULT_PAGE_ROWS: usize = 1000;
/// The longest `principal`, in bytes.
const PRINCIPAL_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Reads,
    Denied,
    Unread,
    Stale,
    Unowned,
    Rotations,
    Exposure,
    Controls,
    BreakGlass,
    Certificates,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum GroupBy {
    Secret,
    Principal,
    Owner,
}

pub(crate) struct Input {
    pub(crate) since: Option<Timestamp>,
    /// A path with its mount.
    pub(crate) prefix: Option<String>,
    pub(crate) owner: Option<String>,
    pub(crate) by: GroupBy,
    /// Empty for reports other than `exposure`.
    pub(crate) principal: String,
    /// The text that the principals of `reads` have in their names, in lower case; empty for all.
    pub(crate) containing: String,
    /// Whether `denied` lists the refusals of shadow mode instead.
    pub(crate) shadow: bool,
    /// The latest end of the certificates to list.
    pub(crate) expiring: Option<Timestamp>,
    pub(crate) due: bool,
    pub(crate) after: Option<String>,
    pub(crate) limit: usize,
}

/// The parameters of any report, as they were sent.
#[derive(Default)]
pub(crate) struct Request {
    by: Option<String>,
    containing: Option<String>,
    principal: Option<String>,
    shadow: bool,
    expiring: Option<String>,
    due: bool,
    since: Option<String>,
    owner: Option<String>,
    prefix: Option<String>,
    limit: Option<usize>,
    after: Option<String>,
}

impl From<PeriodQuery> for Request {
    fn from(PeriodQuery { since, owner, prefix, limit, after }: PeriodQuery) -> Self {
        Self { since, owner, prefix, limit, after, ..Self::default() }
    }
}

impl From<ReadsQuery> for Request {
    fn from(ReadsQuery { by, containing, since, owner, prefix, limit, after }: ReadsQuery) -> Self {
        Self { by, containing, since, owner, prefix, limit, after, ..Self::default() }
    }
}

impl From<RotationsQuery> for Request {
    fn from(RotationsQuery { by, since, owner, prefix, limit, after }: RotationsQuery) -> Self {
        Self { by, since, owner, prefix, limit, after, ..Self::default() }
    }
}

impl From<DeniedQuery> for Request {
    fn from(DeniedQuery { shadow, since, owner, prefix, limit, after }: DeniedQuery) -> Self {
        Self { shadow, since, owner, prefix, limit, after, ..Self::default() }
    }
}

impl From<ExposureQuery> for Request {
    fn from(ExposureQuery { principal, since, owner, prefix, limit, after }: ExposureQuery) -> Self {
        Self { principal, since, owner, prefix, limit, after, ..Self::default() }
    }
}

impl From<CertificatesQuery> for Request {
    fn from(CertificatesQuery { expiring, due, prefix, limit, after }: CertificatesQuery) -> Self {
        Self { expiring, due, prefix, limit, after, ..Self::default() }
    }
}

impl From<UnownedQuery> for Request {
    fn from(UnownedQuery { prefix, limit, after }: UnownedQuery) -> Self {
        Self { prefix, limit, after, ..Self::default() }
    }
}

/// A blank value is often an unset variable, and must not widen the report. The message has already read a blank flag
/// as false, so this looks at the parameters themselves. Their names must be known to be the route's.
pub(crate) fn refuse_blanks(params: &Params<'_>) -> Result<(), Refusal> {
    let given: BTreeMap<String, serde_json::Value> =
        serde_json::from_str(&params.to_json()).map_err(Refusal::internal)?;
    match given.iter().find(|(_, value)| value.as_str().is_some_and(|text| pasted(text).is_empty())) {
        Some((name, _)) => Err(Refusal::malformed(format!("`{name}` is empty"))),
        None => Ok(()),
    }
}

impl Input {
    pub(crate) fn read(request: Request, kind: Kind, now: Timestamp) -> Result<Self, Refusal> {
        let by = match (kind, request.by.as_deref().map(pasted)) {
            (Kind::Reads, Some("principal")) => GroupBy::Principal,
            (Kind::Rotations, None | Some("owner")) => GroupBy::Owner,
            (_, None | Some("secret")) => GroupBy::Secret,
            (Kind::Reads, _) => return Err(Refusal::malformed("`by` must be secret or principal")),
            _ => return Err(Refusal::malformed("`by` must be owner or secret")),
        };
        let containing = request.containing.unwrap_or_default().to_lowercase();
        if !containing.is_empty() && by != GroupBy::Principal {
            return Err(Refusal::malformed("`containing` needs `by=principal`"));
        }

        let since = match (request.since, kind) {
            (Some(since), _) => Some(start(pasted(&since), now)?),
            (None, Kind::Stale | Kind::Unowned | Kind::Exposure | Kind::Certificates) => None,
            (None, _) => Some(now.plus_seconds(-DEFAULT_DAYS * DAY_S)),
        };

        let after = request.after;
        let principal = request.principal.unwrap_or_default();
        if kind == Kind::Exposure && after.is_none() && !(1..=PRINCIPAL_BYTES_MAX).contains(&principal.len()) {
            return Err(Refusal::malformed(format!("`principal` must have 1 to {PRINCIPAL_BYTES_MAX} bytes")));
        }

        let limit = Some(request.limit.unwrap_or(DEFAULT_PAGE_ROWS));
        let limit = limit.filter(|limit| (1..=PAGE_ROWS_MAX).contains(limit));
        Ok(Self {
            since,
            prefix: request
                .prefix
                .map(|prefix| path_of(prefix.trim_start_matches('/')))
                .filter(|path| !path.is_empty()),
            owner: request.owner,
            by,
            principal,
            containing,
            shadow: request.shadow,
            expiring: request.expiring.map(|within| end(pasted(&within), now)).transpose()?,
            due: request.due,
            after,
            limit: limit.ok_or_else(|| Refusal::malformed(format!("`limit` must be from 1 to {PAGE_ROWS_MAX}")))?,
        })
    }
}

/// Parses `since`: a time, a date, or a duration before now.
///
/// # Errors
/// It is none of these, or in the future.
pub fn start(text: &str, now: Timestamp) -> Result<Timestamp, Refusal> {
    let start = time_or_age("since", text, now)?;
    if start > now { Err(Refusal::malformed("`since` is in the future")) } else { Ok(start.max(Timestamp(0))) }
}

/// Parses a duration after now.
fn end(text: &str, now: Timestamp) -> Result<Timestamp, Refusal> {
    let nanos = nanoseconds(text).ok_or(Refusal::malformed("`expiring` must be a duration like 30d or 12h"))?;
    Ok(Timestamp(now.0.saturating_add(nanos)))
}
