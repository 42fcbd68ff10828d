//! The access that a person asks to borrow.

use keyward_api::team::{BorrowRequest, Level, for_purposes};
use keyward_approvals::kind::check_reason;
use keyward_core::error::Refusal;
use keyward_model::Timestamp;
use keyward_model::text::pasted;
use serde::{Deserialize, Serialize};

use crate::access::{purposes, target, until};

/// The most bytes of a path. It is stored before anybody has checked that it means something.
const BORROWED_PATH_BYTES_MAX: usize = 1024;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Terms {
    pub(super) level: Level,
    /// With the mount. A folder ends with a slash.
    pub(super) path: String,
    pub(super) purposes: Vec<String>,
    period: Period,
    pub(super) reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Period {
    /// Counted from the last approval, so that the wait costs the requester nothing.
    Seconds(i64),
    Until(Timestamp),
}

impl Terms {
    pub(super) fn parse(wanted: &BorrowRequest, now: Timestamp) -> Result<Self, Refusal> {
        let path = target::normalise(&wanted.path);
        target::check_form(&path)?;
        if !path.contains('/') || path.len() > BORROWED_PATH_BYTES_MAX {
            return Err(Refusal::malformed(format!(
                "`path` must begin with its mount, as in `secret/prod/`, and have at most {BORROWED_PATH_BYTES_MAX} bytes"
            )));
        }

        let reason = pasted(wanted.reason.as_deref().unwrap_or_default());
        check_reason(reason)?;

        let end = until::parse_brief(&wanted.until, now)?;
        let is_duration = until::is_duration(wanted.until.trim());
        let period = if is_duration { Period::Seconds(end.seconds() - now.seconds()) } else { Period::Until(end) };
        let purposes = wanted.purpose.as_deref().map(|list| purposes::parse(list, wanted.level)).transpose()?;
        Ok(Self {
            level: wanted.level,
            path,
            purposes: purposes.unwrap_or_default(),
            period,
            reason: reason.to_owned(),
        })
    }

    pub(super) fn is_whole_mount(&self) -> bool {
        !self.path.trim_end_matches('/').contains('/')
    }

    /// The end, if the requester has named a time.
    pub(super) const fn fixed_end(&self) -> Option<Timestamp> {
        match self.period {
            Period::Seconds(_) => None,
            Period::Until(end) => Some(end),
        }
    }

    /// The end of an entry that is written at `now`, in whole seconds.
    pub(super) fn end(&self, now: Timestamp) -> Timestamp {
        match self.period {
            Period::Seconds(seconds) => Timestamp(0).plus_seconds(now.seconds()).plus_seconds(seconds),
            Period::Until(end) => end,
        }
    }

    /// Such as "read and change everything in secret/prod/ for 4 hours".
    pub(super) fn summary(&self) -> String {
        let period = match self.period {
            Period::Seconds(seconds) => format!("for {}", in_words(seconds)),
            Period::Until(end) => format!("until {}", end.rfc3339()),
        };
        let only = if self.purposes.is_empty() { "" } else { ", only" };
        format!("{} {period}{only}{}", self.level.words_for(&self.path), for_purposes(&self.purposes))
    }
}

/// A duration in the largest unit that gives a whole number.
fn in_words(seconds: i64) -> String {
    let units = [(86_400, "day"), (3600, "hour"), (60, "minute")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds % length == 0).unwrap_or((1, "second"));
    let count = seconds / length;
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}
