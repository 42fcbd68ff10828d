//! Offline copies, from which `keyward run` starts a program during an outage. Times are RFC 3339, in UTC.

use std::fmt;

use keyward_model::duration;
use serde::{Deserialize, Serialize};

/// In a read, any value asks whether a copy is permitted. In the response, the seconds for which one may be used.
pub const OFFLINE_HEADER: &str = "keyward-offline";
/// The most copies in one report.
pub const OFFLINE_COPIES_MAX: usize = 500;
/// The longest age that an entry can permit, in seconds.
pub const AGE_S_MAX: u32 = 90 * 86_400;

/// The copies that a client is about to write, and the starts that it has made from earlier ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OfflineReport))]
#[serde(default, deny_unknown_fields)]
pub struct Report {
    /// One for each secret.
    #[cfg_attr(test, schema(max_items = 500))]
    pub copies: Vec<NewCopy>,
    /// The starts since the last report, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts: Option<Starts>,
}

/// The copy of one secret or static role.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = NewOfflineCopy))]
#[serde(deny_unknown_fields)]
pub struct NewCopy {
    /// A UUID that the client has chosen. The copy replaces the caller's earlier one with this id.
    pub id: String,
    /// The URI that was read.
    pub uri: String,
    /// The version that it returned, where there are versions.
    pub version: Option<u64>,
}

/// Starts of programs from an offline copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OfflineStarts))]
pub struct Starts {
    /// Their number.
    pub count: u32,
    /// The time of the last one, by the client's clock.
    pub last: String,
}

impl fmt::Display for Starts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => write!(f, "1 offline start, at {}", self.last),
            count => write!(f, "{count} offline starts, the last at {}", self.last),
        }
    }
}

/// The server's decision about the copies of a [`Report`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OfflinePermits))]
pub struct Permits {
    /// For each copy, in their order: how long it may be used. With 0, it must not be written.
    pub seconds: Vec<u32>,
    /// The time that the caller's token has left; null if it has no end. A token that fails sooner was revoked.
    pub login_seconds: Option<u32>,
}

/// A copy that somebody may hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = OfflineCopy))]
pub struct HeldCopy {
    /// The name of the person or machine.
    pub who: String,
    /// The secret or role, with its mount.
    pub path: String,
    /// The version, where there are versions.
    pub version: Option<u64>,
    /// The time from which `keyward run` no longer uses it.
    pub until: String,
}

impl fmt::Display for HeldCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { who, path, version, until } = self;
        let version = version.map(|number| format!("version {number} of ")).unwrap_or_default();
        write!(f, "{who} may hold an offline copy of {version}{path} until {until}")
    }
}

/// Reads the age that an entry permits, in seconds. `0` permits no copy, and gives `None`.
///
/// # Errors
/// The message that it is no duration, or too long.
pub fn parse_age(text: &str) -> Result<Option<u32>, String> {
    let text = text.trim();
    if text == "0" {
        return Ok(None);
    }

    // A bare number could be meant as days.
    let length = duration::parse_length(text).filter(|_| text.ends_with(['d', 'h', 'm', 's']));
    match length.and_then(|length| u32::try_from(length.as_secs()).ok()) {
        Some(0) => Ok(None),
        Some(seconds) if seconds <= AGE_S_MAX => Ok(Some(seconds)),
        _ => Err(format!("`offline` must be a duration like 12h or 7d, at most {}, or 0 for none", age(AGE_S_MAX))),
    }
}

/// An age in its largest whole unit, such as `7d`. [`parse_age`] reads it back.
pub fn age(seconds: u32) -> String {
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm')];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

/// Such as ` (offline for 7d)`; empty without an age.
pub fn for_age(age: Option<&str>) -> String {
    age.map(|age| format!(" (offline for {age})")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_has_a_unit_and_a_limit_and_reads_back() {
        for (text, shown) in [("7d", "7d"), ("168h", "7d"), ("90m", "90m"), ("61s", "61s"), ("90d", "90d")] {
            assert_eq!(parse_age(text).unwrap().map(age).as_deref(), Some(shown));
        }
        assert_eq!([parse_age("0"), parse_age("0s")], [Ok(None), Ok(None)]);
        for text in ["", "7", "91d", "-1h", "true"] {
            assert!(parse_age(text).is_err(), "{text}");
        }
    }
}
