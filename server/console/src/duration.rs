//! Durations in words, such as "8 hours".

use keyward_doctor::text::count;
use keyward_model::duration::{SECOND, parse};

const UNITS: [(&str, u64); 4] = [("day", 86_400), ("hour", 3600), ("minute", 60), ("second", 1)];

/// The exact duration; empty for zero.
pub(crate) fn in_words(mut seconds: u64) -> String {
    let mut parts = Vec::new();
    for (unit, length) in UNITS {
        if seconds >= length {
            parts.push(count(seconds / length, unit));
            seconds %= length;
        }
    }
    parts.join(" ")
}

/// The words for a duration of the API, such as `8h`. Any other text stays as it is.
pub(crate) fn from_api(text: &str) -> String {
    match parse(text) {
        Ok(nanos) if nanos > 0 && nanos % SECOND == 0 => in_words((nanos / SECOND).unsigned_abs()),
        _ => text.to_owned(),
    }
}

/// The API's form of a duration in words. Any other text stays as it is, for the API to judge.
pub(crate) fn for_api(text: &str) -> String {
    seconds_in(text).map_or_else(|| text.to_owned(), |seconds| format!("{seconds}s"))
}

fn seconds_in(text: &str) -> Option<u64> {
    let mut words = text.split_whitespace();
    let mut total: u64 = 0;
    while let Some(number) = words.next() {
        let name = words.next()?.trim_end_matches('s');
        let (_, length) = UNITS.into_iter().find(|(unit, _)| unit.eq_ignore_ascii_case(name))?;
        total = total.checked_add(number.parse::<u64>().ok()?.checked_mul(length)?)?;
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_exact_in_both_directions() {
        for (api, words) in [("28800s", "8 hours"), ("5400s", "1 hour 30 minutes"), ("172801s", "2 days 1 second")] {
            assert_eq!(from_api(api), words);
            assert_eq!(for_api(words), api);
        }
    }

    #[test]
    fn other_texts_are_left_to_the_api() {
        for text in ["8h", "90", "1 hour 30", "2 months", "-1 day", "999999999999999999 days"] {
            assert_eq!(for_api(text), text);
        }
    }
}
