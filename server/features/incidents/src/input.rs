//! Checks the members of requests. A blank one is an error, since it would silently change what is contained.

use std::collections::BTreeSet;

use keyward_api::Hidden;
use keyward_core::error::Refusal;
use keyward_model::text::pasted;

/// The longest reason, in bytes.
const REASON_BYTES_MAX: usize = 500;
/// The longest other text. An access token fits.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The longest leaked value or file.
const LEAKED_BYTES_MAX: usize = 256 << 10;
/// The most secrets that a request names.
const SECRETS_MAX: usize = 1000;
/// The most ids of items and changes that a request names, and the most bytes of one.
const IDS_MAX: usize = 5000;
const ID_BYTES_MAX: usize = 64;
const OVERLAP_S_MAX: u32 = 30 * 86_400;

pub(crate) fn text(given: Option<&str>, name: &str) -> Result<Option<String>, Refusal> {
    let Some(text) = given.map(pasted) else { return Ok(None) };
    let bytes_max = if name == "reason" { REASON_BYTES_MAX } else { TEXT_BYTES_MAX };
    if text.is_empty() || text.len() > bytes_max || text.contains(char::is_control) {
        return Err(Refusal::malformed(format!("`{name}` must be one line of 1 to {bytes_max} bytes")));
    }
    Ok(Some(text.to_owned()))
}

/// A leaked value or file.
pub(crate) fn value(given: Option<&Hidden>) -> Result<Option<&str>, Refusal> {
    let Some(value) = given.map(Hidden::expose) else { return Ok(None) };
    if pasted(value).is_empty() || value.len() > LEAKED_BYTES_MAX {
        return Err(Refusal::malformed(format!("the leaked text must have 1 to {LEAKED_BYTES_MAX} bytes")));
    }
    Ok(Some(value))
}

pub(crate) fn version(given: Option<u64>) -> Result<Option<u64>, Refusal> {
    if given == Some(0) { Err(Refusal::malformed("`version` must be 1 or more")) } else { Ok(given) }
}

pub(crate) fn overlap_s(given: Option<&str>) -> Result<Option<u32>, Refusal> {
    let Some(text) = text(given, "overlap")? else { return Ok(None) };
    let seconds =
        keyward_wire::duration::parse(&text).ok().and_then(|nanos| u32::try_from(nanos.div_euclid(1_000_000_000)).ok());
    let seconds = seconds.filter(|seconds| *seconds <= OVERLAP_S_MAX);
    seconds.map(Some).ok_or(Refusal::malformed("`overlap` must be a duration from 0 to 30d"))
}

pub(crate) fn paths(paths: Vec<String>, name: &str) -> Result<Vec<String>, Refusal> {
    if paths.len() > SECRETS_MAX {
        return Err(Refusal::malformed(format!("`{name}` can have at most {SECRETS_MAX} paths")));
    }
    Ok(paths)
}

pub(crate) fn ids(ids: &[String], name: &str) -> Result<BTreeSet<String>, Refusal> {
    let is_id = |id: &String| id.len() <= ID_BYTES_MAX && id.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    if ids.len() > IDS_MAX || !ids.iter().all(is_id) {
        return Err(Refusal::malformed(format!("`{name}` takes up to {IDS_MAX} ids, as the incident shows them")));
    }
    Ok(ids.iter().cloned().collect())
}
