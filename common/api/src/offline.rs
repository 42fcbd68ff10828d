//! Offline copies, from which `keyward run` starts a program during an outage. Times are RFC 3339, in UTC.

use keyward_model::duration;

/// The longest age that an entry can permit, in seconds.
pub const AGE_S_MAX: u32 = 90 * 86_400;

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
