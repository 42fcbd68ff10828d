//! The age for which an entry permits offline copies.

use keyward_api::offline::parse_age;
use keyward_api::team::{Entry, Level};
use keyward_core::error::Refusal;

use super::target::Target;

/// The age in seconds for `entry`, which replaces the `earlier` ones. A new end alone must not stop the offline starts.
pub(super) fn choose(
    given: Option<&str>,
    entry: &Entry,
    target: &Target,
    earlier: &[&Entry],
    notes: &mut Vec<String>,
) -> Result<Option<u32>, Refusal> {
    let kept = earlier.iter().find_map(|entry| entry.offline.as_deref());
    let Some(text) = given.or(kept) else { return Ok(None) };
    let Some(age_s) = parse_age(text).map_err(Refusal::malformed)? else { return Ok(None) };

    if !matches!(entry.level, Level::Read | Level::Write) {
        return Err(Refusal::malformed("an offline copy holds values, so it needs a `read` or `write` entry"));
    }
    if !target.mount.is_local() {
        return Err(Refusal::malformed("the values of an external store cannot be kept offline"));
    }
    if !entry.purposes.is_empty() {
        return Err(Refusal::malformed(
            "a value that needs a purpose is not kept offline: give the entry no purpose, or `offline` as 0",
        ));
    }

    if given.is_none() {
        notes.push(format!("the entry still permits offline copies for {text}: to end that, give `offline` as 0"));
    }
    Ok(Some(age_s))
}
