//! The parameters of a report. An unknown one is an error: a misspelt filter would give a wrong answer.

use keyward_api::audit::text::path_of;
use keyward_api::reports::PAGE_ROWS_MAX;
use keyward_core::error::Refusal;
use keyward_core::request::input::{nanoseconds, time_or_age};
use keyward_model::Timestamp;

use keyward_model::text::pasted;
use keyward_wire::fields::{Field, Params};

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

impl Kind {
    /// The parameters of the report.
    pub(crate) const fn fields(self) -> &'static [Field] {
        const PAGE: Field =
            Field::group(&[Field::text("prefix"), Field::int("limit").checked_by_handler(), Field::text("after")]);
        const FILTERS: Field = Field::group(&[Field::text("since"), Field::text("owner"), PAGE]);
        const SHADOW: Field = Field::bool("shadow").checked_by_handler();
        const DUE: Field = Field::bool("due").checked_by_handler();

        match self {
            Self::Reads => const { &[Field::text("by"), Field::text("containing"), FILTERS, Field::NO_OTHERS] },
            Self::Rotations => const { &[Field::text("by"), FILTERS, Field::NO_OTHERS] },
            Self::Exposure => const { &[Field::text("principal"), FILTERS, Field::NO_OTHERS] },
            Self::Denied => &[SHADOW, FILTERS, Field::NO_OTHERS],
            Self::Unread | Self::Stale | Self::Controls | Self::BreakGlass => &[FILTERS, Field::NO_OTHERS],
            Self::Certificates => const { &[Field::text("expiring"), DUE, PAGE, Field::NO_OTHERS] },
            Self::Unowned => &[PAGE, Field::NO_OTHERS],
        }
    }
}

impl Input {
    pub(crate) fn read(params: &Params<'_>, kind: Kind, now: Timestamp) -> Result<Self, Refusal> {
        // A blank value is often an unset variable, and must not widen the report.
        let text = |name: &str| match params.string(name)? {
            Some(value) if pasted(&value).is_empty() => Err(Refusal::malformed(format!("`{name}` is empty"))),
            value => Ok(value.map(std::borrow::Cow::into_owned)),
        };

        let by = match (kind, text("by")?.as_deref().map(pasted)) {
            (Kind::Reads, Some("principal")) => GroupBy::Principal,
            (Kind::Rotations, None | Some("owner")) => GroupBy::Owner,
            (_, None | Some("secret")) => GroupBy::Secret,
            (Kind::Reads, _) => return Err(Refusal::malformed("`by` must be secret or principal")),
            _ => return Err(Refusal::malformed("`by` must be owner or secret")),
        };
        let containing = text("containing")?.unwrap_or_default().to_lowercase();
        if !containing.is_empty() && by != GroupBy::Principal {
            return Err(Refusal::malformed("`containing` needs `by=principal`"));
        }

        let since = match (text("since")?, kind) {
            (Some(since), _) => Some(start(pasted(&since), now)?),
            (None, Kind::Stale | Kind::Unowned | Kind::Exposure | Kind::Certificates) => None,
            (None, _) => Some(now.plus_seconds(-DEFAULT_DAYS * DAY_S)),
        };

        let after = text("after")?;
        let principal = text("principal")?.unwrap_or_default();
        if kind == Kind::Exposure && after.is_none() && !(1..=PRINCIPAL_BYTES_MAX).contains(&principal.len()) {
            return Err(Refusal::malformed(format!("`principal` must have 1 to {PRINCIPAL_BYTES_MAX} bytes")));
        }

        let flag = |name: &str| match text(name)?.as_deref().map(pasted) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(Refusal::malformed(format!("`{name}` must be true or false"))),
        };

        let limit = text("limit")?.map_or(Some(DEFAULT_PAGE_ROWS), |limit| limit.parse().ok());
        let limit = limit.filter(|limit| (1..=PAGE_ROWS_MAX).contains(limit));
        Ok(Self {
            since,
            prefix: text("prefix")?
                .map(|prefix| path_of(prefix.trim_start_matches('/')))
                .filter(|path| !path.is_empty()),
            owner: text("owner")?,
            by,
            principal,
            containing,
            shadow: flag("shadow")?,
            expiring: text("expiring")?.map(|within| end(pasted(&within), now)).transpose()?,
            due: flag("due")?,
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
