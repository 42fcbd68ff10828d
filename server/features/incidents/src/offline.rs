//! The offline copies of a principal and of the exposed values. No step can end them, so they are notes.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_usage::offline::{self, CopyRecord};

use crate::record::Record;

pub(crate) fn notes(worker: &Worker, record: &Record) -> Result<Vec<String>, Refusal> {
    let mut notes = Vec::new();
    if let Some(entity) = record.principal.entity {
        // The caller may not see all of its secrets, so this note names none.
        let (own, starts) = offline::of_entity(worker, entity)?;
        notes.extend(own.iter().max_by_key(|copy| &copy.until).map(|copy| {
            format!(
                "{} may hold an offline copy until {}; whoever has the login's files can open it, so replace its values",
                copy.who, copy.until
            )
        }));
        notes.extend(starts.map(|starts| format!("the principal has reported {starts}")));
    }

    let mut newest = BTreeMap::new();
    for secret in record.lists.secrets.iter().filter(|secret| secret.is_visible) {
        let version = newest.entry(secret.shown.path.as_str()).or_insert(0);
        *version = secret.shown.version.unwrap_or(u64::MAX).max(*version);
    }
    let is_exposed =
        |copy: &CopyRecord| newest.get(copy.name().as_str()).is_some_and(|newest| copy.version.unwrap_or(0) <= *newest);
    notes.extend(offline::sentences(offline::held(worker, &is_exposed)?));
    Ok(notes)
}
