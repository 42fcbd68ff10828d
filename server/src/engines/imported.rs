//! Secrets that come from a Vault: those of KV version 1, and what both versions share.

use keyward_kv::to_stored;
use keyward_model::event::EventKind;
use keyward_model::{SecretBytes, Table};
use keyward_state::keys::Keys;
use keyward_state::{Columns, Draft};
use keyward_wire::json::{Limits, Object};

use super::kv1::{canonical, entries};
use super::kv2;
use crate::core::events::tell_place;
use crate::core::import::{At, Change, Given, Importer, Prepared};
use crate::core::record::Facts;
use crate::core::references;
use crate::core::refusal::Refusal;
use crate::import::Hidden;

/// A secret of KV version 1, by its path.
pub(super) const KV1: Importer = Importer {
    below: "",
    object: "imported secrets",
    look: |draft, at| {
        let key = entries(at.mount.id).key(draft.keyring(), at.path);
        Ok(draft.get(Table::Entries, &key)?.map(|row| row.body))
    },
    prepare,
    remove,
    keeps_removals: false,
    tell: Some(tell),
};

/// That a request could name the secret.
pub(super) fn check_path(path: &str) -> Result<(), Refusal> {
    if canonical(path).is_err() || path.split('/').any(|part| part == "." || part == "..") {
        return Err(Refusal::malformed("a secret cannot have this path here: a part of it is empty, `.` or `..`"));
    }
    Ok(())
}

/// A value as it is to be stored. It was taken once, so only its depth is bounded.
pub(super) fn value(text: &str) -> Result<SecretBytes, Refusal> {
    let limits = Limits { memory_bytes_max: u64::MAX, strings_max: u64::MAX, ..Limits::DEFAULT };
    match Object::parse(text.as_bytes(), &limits) {
        Ok(Some(object)) => Ok(to_stored(object.raw().text().as_bytes())),
        Ok(None) => Ok(to_stored(b"null")),
        Err(_) => Err(Refusal::malformed("a value is no JSON object")),
    }
}

/// Each secret has the record of a write or a deletion, so that searches find it and watchers hear of it.
pub(super) fn tell(keys: &Keys, at: At<'_>, change: Change, facts: &mut Facts) {
    let engine = if at.mount.kind == kv2::KIND { "kv2" } else { "kv1" };
    match change {
        Change::Put => facts.set(EventKind::VersionCreated, "write", engine),
        Change::Removed if engine == "kv2" => facts.set(EventKind::VersionDestroyed, "destroy", engine),
        Change::Removed => facts.set(EventKind::SecretDeleted, "delete", engine),
    }
    facts.tell_secret(references::of_path(keys, at.mount, at.path, None));
}

fn prepare<'a>(at: At<'a>, given: Given<'a>) -> Result<Prepared<'a>, Refusal> {
    check_path(at.path)?;
    let (tree, value) = (entries(at.mount.id), value(given.read::<Hidden>()?.expose())?);
    let state = Some(SecretBytes::new(value.expose().clone()));
    let put = move |draft: &mut Draft<'_>| {
        tree.add_folders(draft, at.path)?;
        tell_place(draft, tree.mount, at.path)?;
        let key = tree.key(draft.keyring(), at.path);
        Ok(draft.put(Table::Entries, &key, Columns::default(), value.expose())?)
    };
    Ok(Prepared { state, ..Prepared::new(put) })
}

fn remove(draft: &mut Draft<'_>, at: At<'_>) -> Result<(), Refusal> {
    let tree = entries(at.mount.id);
    tell_place(draft, tree.mount, at.path)?;
    let key = tree.key(draft.keyring(), at.path);
    draft.remove(Table::Entries, &key)?;
    Ok(tree.remove_empty_folders(draft, at.path)?)
}
