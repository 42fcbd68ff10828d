//! The search of the audit log.

use std::ops::Not;

use serde::{Deserialize, Deserializer, Serialize};
use serde_with::skip_serializing_none;

use super::record::Record;

/// The most records of a page.
pub const PAGE_RECORDS_MAX: usize = 500;

/// The conditions of a search. All must match, and of a list any item. An empty list or a blank text is refused.
///
/// `refs`, `origins`, `except` and `subjects` may have 64 items together.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditSearchRequest))]
pub struct SearchRequest {
    /// References (`rr1.…`) of secrets, variables or objects.
    #[serde(deserialize_with = "present")]
    pub refs: Option<Vec<String>>,
    /// The accessor of the caller's token. Not with `token_hash`.
    pub accessor: Option<String>,
    /// The hash of that accessor, as records have it.
    pub token_hash: Option<String>,
    /// The id of the record's subject.
    pub subject: Option<String>,
    /// The id of the request.
    pub request_id: Option<String>,
    /// Entries of a record's `auth.origins`.
    #[serde(deserialize_with = "present")]
    pub origins: Option<Vec<String>>,
    /// Counts records that predate origins as having one of `origins`.
    #[serde(skip_serializing_if = "Not::not")]
    pub with_older: bool,
    /// Also searches the files that are only in the archive.
    #[serde(skip_serializing_if = "Not::not")]
    pub archived: bool,
    /// A record needs either `origins`, or `refs` and `actions`, instead of all three.
    #[serde(skip_serializing_if = "Not::not")]
    pub either: bool,
    /// Events and actions to leave out.
    #[serde(deserialize_with = "present")]
    pub except: Option<Vec<String>>,
    /// Up to 8 actions.
    #[serde(deserialize_with = "present")]
    pub actions: Option<Vec<String>>,
    /// The name of an event.
    pub event: Option<String>,
    /// Only denied requests.
    #[serde(skip_serializing_if = "Not::not")]
    pub denied: bool,
    /// Only gains and losses of rights.
    #[serde(skip_serializing_if = "Not::not")]
    pub rights: bool,
    /// Ids of subjects.
    #[serde(deserialize_with = "present")]
    pub subjects: Option<Vec<String>>,
    /// Leaves out successful reads of settings, status and tokens.
    #[serde(skip_serializing_if = "Not::not")]
    pub skip_status: bool,
    /// The start, inclusive: a time, a date, or a duration before now.
    pub since: Option<String>,
    /// The end, exclusive, in the same forms.
    pub until: Option<String>,
    /// The most records of the page; by default 100.
    #[cfg_attr(test, schema(minimum = 1, maximum = 500))]
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// Keeps a null list from reading as a missing one, which would widen the search.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    Vec::deserialize(deserializer).map(Some)
}

/// One page of records.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditPage))]
pub struct Page {
    /// Newest first.
    pub records: Vec<Hit>,
    /// The `after` of the next page. Only null ends the search.
    pub next: Option<String>,
    /// The time to which the search has come back.
    pub reached: Option<String>,
    /// The members whose files begin within the period.
    pub beginnings: Vec<Beginning>,
    /// When a member was last removed, with its files.
    pub member_removed: Option<String>,
    /// When the cluster was last restored from a backup.
    pub restored: Option<String>,
    /// The members that were not searched.
    pub missing: Vec<MissingMember>,
    /// The members whose files have damaged lines.
    pub damaged: Vec<Damage>,
    /// Whether a member could not read the archive.
    pub archive_failed: bool,
    /// Only for `with_older`: the time of the last searched record that predates origins.
    pub older: Option<String>,
    /// The time until which some writes are in no file.
    pub writes_lost_until: Option<String>,
}

/// A record that was found.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditHit))]
pub struct Hit {
    /// The member that recorded it.
    pub member: Option<String>,
    /// The record, as it is stored.
    #[cfg_attr(test, schema(value_type = Object))]
    pub record: Record,
}

/// The start of a member's audit files.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditBeginning))]
pub struct Beginning {
    /// The member; null for a former one.
    pub name: Option<String>,
    /// The time of its first record.
    pub time: String,
}

/// The damaged lines in a member's audit files.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditDamage))]
pub struct Damage {
    /// The member; null for a former one.
    pub name: Option<String>,
    /// Their number.
    pub lines: u64,
}

/// A member whose audit files were not read.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditMissingMember))]
pub struct MissingMember {
    /// The member; null for a former one.
    pub name: Option<String>,
    /// The reason.
    pub cause: Cause,
}

/// The reason why the records of a member are missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditMissingCause))]
pub enum Cause {
    /// It has too many other searches.
    Busy,
    /// It cannot read its files.
    Unreadable,
    /// It did not answer in time.
    #[serde(other)]
    NoAnswer,
}

impl Cause {
    /// The reason as a clause.
    pub const fn phrase(self) -> &'static str {
        match self {
            Self::NoAnswer => "it does not answer",
            Self::Busy => "it is busy",
            Self::Unreadable => "it cannot use its audit files",
        }
    }
}

impl MissingMember {
    /// The reason, as words that follow the member's name.
    pub const fn why(&self) -> &'static str {
        match self.cause {
            Cause::Busy => "was busy with other searches",
            Cause::Unreadable => "cannot read its audit files",
            Cause::NoAnswer => "did not answer",
        }
    }
}

impl Beginning {
    /// The member's name.
    pub fn member(&self) -> &str {
        member(self.name.as_deref())
    }
}

impl Page {
    /// The faults because of which records may be missing.
    pub fn failures(&self) -> Vec<String> {
        let files = |name: Option<&str>, fault: &str| format!("the audit files of {} {fault}", member(name));
        let missing = self.missing.iter().map(|it| files(it.name.as_deref(), "could not be searched"));
        let damaged = self.damaged.iter().map(|it| files(it.name.as_deref(), "have damaged lines"));
        let archive = self.archive_failed.then(|| "the audit archive could not be read".to_owned());
        let lost = self.writes_lost_until.iter().map(|time| format!("no node has recorded some writes until {time}"));
        missing.chain(damaged).chain(archive).chain(lost).collect()
    }
}

fn member(name: Option<&str>) -> &str {
    name.filter(|name| !name.is_empty()).unwrap_or("a node")
}
