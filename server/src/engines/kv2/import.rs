//! Secrets that come from a Vault, with all their versions.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_kv::{Attribution, Client, Deed, Imported, ImportedVersion, SecretRecord};
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::Draft;
use sha2::{Digest as _, Sha256};

use super::{Caller, SecretAt, current, moved, put_record, secrets};
use crate::core::import::{At, Given, Importer, Prepared, unknown_form};
use crate::core::refusal::Refusal;
use crate::engines::imported::{check_path, tell, value};
use crate::import::content::{Author, Secret};

/// A secret, by its path.
pub(super) const SECRET: Importer = Importer {
    below: "",
    object: "imported secrets",
    look: |draft, at| {
        let key = secrets(at.mount).key(draft.keyring(), at.path);
        Ok(draft.get(Table::Secrets, &key)?.map(|row| row.body))
    },
    prepare,
    remove: |draft, at| SecretAt::of(at.mount, at.path, Caller::default()).remove(draft),
    keeps_removals: false,
    tell: Some(tell),
};

fn prepare<'a>(at: At<'a>, given: Given<'a>) -> Result<Prepared<'a>, Refusal> {
    check_path(at.path)?;
    let secret: Secret = given.read()?;
    if !secret.versions.is_sorted_by(|one, next| one.number < next.number) {
        return Err(unknown_form());
    }
    let values = given.values.iter().map(|(number, text)| Ok((*number, value(text.expose())?)));
    let values = values.collect::<Result<BTreeMap<_, _>, Refusal>>()?;
    Ok(Prepared::new(move |draft| put(draft, at, &secret, &values, given.partial)))
}

/// Versions whose values have not come yet are left out until they do.
fn put(
    draft: &mut Draft<'_>,
    at: At<'_>,
    secret: &Secret,
    values: &BTreeMap<u64, SecretBytes>,
    partial: bool,
) -> Result<(), Refusal> {
    let tree = secrets(at.mount);
    let found = current(draft, tree, at.path)?;
    let known = found.as_ref().map(|(_, record)| record);
    let id = known.map_or_else(|| Id::random(draft.entropy()), |known| known.id);
    let mut versions = Vec::with_capacity(secret.versions.len());
    for given in &secret.versions {
        let (number, created, deletion, destroyed) = (given.number, given.created, given.deletion, given.destroyed);
        let mut version = ImportedVersion { number, created, deletion, destroyed, blob: None };
        if !destroyed {
            version.blob = match (version.blob_in(known), values.get(&number)) {
                (Some(held), _) => Some(held),
                (None, Some(value)) => {
                    let blob = draft.reserve_blob();
                    draft.put_version(blob, id, number, value.expose());
                    Some(blob)
                }
                (None, None) if partial => continue,
                (None, None) => return Err(Refusal::malformed(format!("the value of version {number} did not come"))),
            };
        }
        versions.push(version);
    }
    let mut record = SecretRecord::imported(id, imported(secret, versions), draft.now());
    record.last_updated_by = attribution(secret.updated_by.as_ref());
    let mut given = secret.versions.iter();
    for version in &mut record.versions {
        let Some(given) = given.find(|given| given.number == version.number) else { break };
        version.created_by = attribution(given.created_by.as_ref());
        version.deleted_by = attribution(given.deleted_by.as_ref());
    }
    let key = moved::succeed(draft, tree, at.path, found, &mut record)?;
    put_record(draft, &key, &record)
}

fn imported(secret: &Secret, versions: Vec<ImportedVersion>) -> Imported {
    Imported {
        created: secret.created,
        updated: secret.updated,
        current: secret.current,
        oldest: secret.oldest,
        versions,
        max_versions: secret.settings.max_versions,
        cas_required: secret.settings.cas_required,
        metadata_cas_required: secret.settings.metadata_cas_required,
        delete_version_after: secret.settings.delete_version_after,
        metadata_version: secret.metadata_version,
        custom_metadata: secret.custom_metadata.clone(),
    }
}

/// The id of a client without an entity is longer than what is kept here: a digest of it tells clients apart as well.
fn attribution(author: Option<&Author>) -> Option<Arc<Attribution>> {
    let Author { actor, operation, client } = author?;
    let deeds = [Deed::Create, Deed::Patch, Deed::Delete, Deed::Undelete, Deed::Destroy];
    let deed = deeds.into_iter().find(|deed| deed.name() == operation).unwrap_or(Deed::Update);
    let digest = || Client::Policies(Id(Sha256::digest(client).first_chunk().copied().unwrap_or_default()));
    Some(Arc::new(Attribution::new(actor, Id::from_uuid(client).map_or_else(digest, Client::Entity), deed)))
}
