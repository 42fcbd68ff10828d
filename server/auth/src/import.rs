//! Imports configurations and named entries of auth methods from Vault, without contacting any issuer or cluster.

use keyward_core::error::Refusal;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Importer, Prepared, state_of, unknown_format};
use keyward_core::rows::folder;
use serde::Serialize;

use super::entries::{self, CONFIG, Entry};
use super::text::check_name;

/// Importer for rows stored at their item's path. `below` is the folder with a trailing slash, or `config`.
pub(super) const fn rows(
    below: &'static str,
    prepare: for<'a> fn(ImportTarget<'a>, ImportInput<'a>) -> Result<Prepared<'a>, Refusal>,
) -> Importer {
    Importer {
        prefix: below,
        object: "imported settings of a log-in method",
        read_state: |draft, at| folder::get_body(draft, at.mount.id, at.path),
        prepare,
        remove: |draft, at| folder::remove(draft, at.mount.id, at.path),
        keeps_removals: false,
        audit: None,
    }
}

/// Prepares an entry from the parameters of a write.
pub(super) fn entry<'a, T: Entry>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (params, note) = given.params(T::PARAMETERS)?;
    let mut entry = T::default();
    entry.update(&params, at.mount, at.name)?;
    check_name(at.name)?;
    prepared_at_any_path(at, entry, note)
}

/// Prepares `value` to be stored at its item's path.
pub(super) fn prepared<'a>(
    at: ImportTarget<'a>,
    value: impl Serialize + 'a,
    note: Option<String>,
) -> Result<Prepared<'a>, Refusal> {
    match at.path.split_once('/') {
        Some((_, name)) => check_name(name)?,
        None if at.path == CONFIG => {}
        None => return Err(unknown_format()),
    }
    prepared_at_any_path(at, value, note)
}

/// Like [`prepared`], where the path is no name of a user or role.
pub(super) fn prepared_at_any_path<'a>(
    at: ImportTarget<'a>,
    value: impl Serialize + 'a,
    note: Option<String>,
) -> Result<Prepared<'a>, Refusal> {
    let state = Some(state_of(&value)?);
    Ok(Prepared { state, note, ..Prepared::new(move |draft| entries::put(draft, at.mount.id, at.path, &value)) })
}
