//! Reads the end of an entry.

use keyward_api::team::NEVER;
use keyward_core::error::Refusal;
use keyward_model::{Timestamp, duration};

const DAY_S: i64 = 86_400;

/// The moment at which an entry ends. A date includes its whole day, in UTC.
pub(crate) fn parse(text: &str, now: Timestamp) -> Result<Timestamp, Refusal> {
    match text.trim().strip_suffix('m').and_then(|count| count.parse::<u32>().ok()).map(u64::from) {
        Some(count) => Err(ambiguous(&[format!("{}s", count * 60), format!("{}d", count * 30)])),
        None => parse_brief(text, now),
    }
}

/// Like [`parse`], and `None` for `never`.
pub(crate) fn parse_or_never(text: &str, now: Timestamp) -> Result<Option<Timestamp>, Refusal> {
    if text.trim() == NEVER { Ok(None) } else { parse(text, now).map(Some) }
}

/// The end in a team file. It may have passed, and is no duration, since each run would move that.
pub(super) fn parse_fixed(text: &str) -> Result<Timestamp, Refusal> {
    let text = text.trim();
    let end = fixed(text).map(|end| Timestamp(0).plus_seconds(end.seconds()));
    end.ok_or_else(|| Refusal::malformed("`until` must be a date like 2027-03-31, or a time like 2027-03-31T18:00:00Z"))
}

/// The shortest text that [`parse_fixed`] reads as `end`.
pub(crate) fn text(end: Timestamp) -> String {
    let day_before = end.plus_seconds(-DAY_S).rfc3339_seconds();
    day_before.strip_suffix("T00:00:00Z").map_or_else(|| end.rfc3339_seconds(), str::to_owned)
}

fn fixed(text: &str) -> Option<Timestamp> {
    end_of_day(text).or_else(|| Timestamp::parse_rfc3339(text))
}

/// Like [`parse`], for access so brief that `3m` cannot mean months.
pub(super) fn parse_brief(text: &str, now: Timestamp) -> Result<Timestamp, Refusal> {
    let text = text.trim();
    let after_duration = || {
        if !is_duration(text) {
            return None;
        }
        let nanos = duration::parse(text).ok()?;
        now.0.checked_add(nanos).map(Timestamp)
    };
    let Some(end) = fixed(text).or_else(after_duration) else {
        return Err(ambiguous(&dates(text)));
    };

    let end = Timestamp(0).plus_seconds(end.seconds());
    if end <= now {
        return Err(Refusal::malformed(format!("`until` means {}, which has passed", end.rfc3339())));
    }
    Ok(end)
}

fn ambiguous(readings: &[String]) -> Refusal {
    Refusal::malformed(if readings.is_empty() {
        "`until` must be a date like 2027-03-31, a time like 2027-03-31T18:00:00Z, or a duration like 8h or 30d".into()
    } else {
        format!("`until` could mean {}: write it in that form", readings.join(" or "))
    })
}

/// A bare number could be a year, so it does not count.
pub(crate) fn is_duration(text: &str) -> bool {
    text.ends_with(['d', 'h', 'm', 's'])
}

fn end_of_day(date: &str) -> Option<Timestamp> {
    Some(Timestamp::parse_rfc3339(&format!("{date}T00:00:00Z"))?.plus_seconds(DAY_S))
}

/// The meanings of a text such as `03/04/2027`.
fn dates(text: &str) -> Vec<String> {
    let numbers: Option<Vec<u32>> = text.split(['/', '.', '-']).map(|part| part.parse().ok()).collect();
    let Some(&[first, second, third]) = numbers.as_deref() else { return Vec::new() };
    let mut dates = Vec::new();
    for (year, month, day) in [(third, first, second), (third, second, first), (first, second, third)] {
        let year = if year < 100 { year + 2000 } else { year };
        let date = format!("{year}-{month:02}-{day:02}");
        if end_of_day(&date).is_some() && !dates.contains(&date) {
            dates.push(date);
        }
    }

    dates
}
