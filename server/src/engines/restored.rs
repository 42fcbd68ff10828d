//! Writes a secret back as a backup has it, without destroying what is there now.

use keyward_cedar::Action;
use keyward_kv::{Attributes, Resolution, SecretRecord, Selector, is_same};
use keyward_model::{SecretBytes, Table};
use keyward_state::{Columns, Draft};

use super::kv1;
use super::kv2::{self, Taken};
use crate::core::events::tell_place;
use crate::core::provider::Allowed;
use crate::core::refusal::Refusal;
use crate::core::{formats, mounts};

/// A secret in a backup.
#[derive(Debug)]
pub struct Earlier {
    /// Its record; `None` in KV version 1.
    pub record: Option<SecretRecord>,
    /// Its current value, as it is stored.
    pub value: SecretBytes,
}

/// What became of one secret.
#[derive(Debug, Clone, Copy)]
pub enum Outcome {
    /// It was written, as this version if it has versions; in a dry run, it would be.
    Restored(Option<u64>),
    /// It has this value already.
    Unchanged,
    /// There is nothing to bring back, for this reason.
    Skipped(&'static str),
    /// The caller may not write it.
    Denied,
    /// It cannot be written, for this reason.
    Failed(&'static str),
}

/// Makes the earlier value the current one. A secret that was removed also gets back its settings and its version number.
///
/// # Errors
/// The mount is closed, or a row cannot be read.
pub fn put(draft: &mut Draft<'_>, allowed: &Allowed<'_>, earlier: &Earlier, dry_run: bool) -> Result<Outcome, Refusal> {
    allowed.demand(&[Action::Write])?;
    mounts::demand_unchanged(draft, allowed.mount())?;
    let Some(record) = &earlier.record else { return put_entry(draft, allowed, &earlier.value, dry_run) };
    let (tree, path) = (kv2::secrets(allowed.mount()), allowed.path());
    let present = kv2::current(draft, tree, path)?.map(|(_, present)| present);
    if let Some(present) = &present {
        let (now, then) = (&present.attributes, &record.attributes);
        if now.classification < then.classification || (then.egress_only && !now.egress_only) {
            return Ok(Outcome::Failed("it is classified lower than in the backup: raise it first"));
        }
        if let Resolution::Live(version) = present.resolve(Selector::Current, draft.now())
            // A value that is damaged here is replaced.
            && let Ok(Some(value)) = draft.version(present.id, version.number, version.blob)
            && is_same(value.expose(), earlier.value.expose())
        {
            return Ok(Outcome::Unchanged);
        }
    }
    if dry_run {
        return Ok(Outcome::Restored(None));
    }
    if present.is_none() {
        if record.attributes != Attributes::UNSET {
            formats::demand(draft, kv2::ATTRIBUTES_FORMAT)?;
        }
        let (key, new) = kv2::create(draft, tree, path)?;
        let new = SecretRecord {
            max_versions: record.max_versions,
            cas_required: record.cas_required,
            metadata_cas_required: record.metadata_cas_required,
            delete_version_after: record.delete_version_after,
            custom_metadata: record.custom_metadata.clone(),
            attributes: record.attributes.clone(),
            ..new
        };
        kv2::put_record(draft, &key, &new)?;
    }
    let taken = Taken {
        versions: vec![(record.current_number(), SecretBytes::new(earlier.value.expose().clone()))],
        current: record.current_number(),
        keep_numbers: true,
        custom: record.custom_metadata.clone(),
        classification: record.attributes.classification,
    };
    let cas = i64::try_from(present.map_or(0, |present| present.current_number())).ok();
    Ok(Outcome::Restored(kv2::put(draft, allowed, &taken, cas, false)?.pop()))
}

/// KV version 1 keeps no history, so another value is never overwritten.
fn put_entry(
    draft: &mut Draft<'_>,
    allowed: &Allowed<'_>,
    value: &SecretBytes,
    dry_run: bool,
) -> Result<Outcome, Refusal> {
    let (tree, path) = (kv1::entries(allowed.mount().id), allowed.path());
    let key = tree.key(draft.keyring(), path);
    match draft.get(Table::Entries, &key)? {
        Some(present) if is_same(present.body.expose(), value.expose()) => return Ok(Outcome::Unchanged),
        Some(_) => return Ok(Outcome::Failed("its present value would be lost in KV version 1: delete it first")),
        None if dry_run => {}
        None => {
            tree.add_folders(draft, path)?;
            tell_place(draft, tree.mount, path)?;
            draft.put(Table::Entries, &key, Columns::default(), value.expose())?;
        }
    }
    Ok(Outcome::Restored(None))
}
