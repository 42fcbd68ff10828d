//! The stored form of secrets: a record in `Table::Secrets` with a blob for each version, or for KV version 1 and cubbyholes a
//! row in `Table::Entries`.

#![expect(clippy::disallowed_methods, reason = "values are opened and sealed here")]

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use keyward_cedar::guard_denying_plain_read;
use keyward_core::authorization::secret::{Authorization, Reason};
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_crypto::{CryptoError, Keyring};
use keyward_kv::{Attributes, RecordError, SecretRecord, Version, from_stored};
use keyward_model::{Id, Row, SecretBytes, Table, VersionBlob};
use keyward_state::draft::open;
use keyward_state::error::{integrity, storage};
use keyward_state::keys::Keys;
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft, Opened};
use keyward_storage::Reader;

use super::KV2;

/// The names of a KV version 2 mount.
pub(super) const fn records(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Secrets }
}

/// The names of a KV version 1 mount, or of one token's cubbyhole.
pub(super) const fn entries(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}

/// The names of a mount that this server stores.
pub(super) fn tree_of(mount: &Mount) -> Tree {
    if mount.kind == KV2 { records(mount.id) } else { entries(mount.id) }
}

/// The name tree that contains the secret of an authorization.
pub(super) fn tree<O>(authorization: &Authorization<'_, O>) -> Result<Tree, Refusal> {
    let mount = authorization.mount();
    match &*mount.kind {
        KV2 => Ok(records(mount.id)),
        "cubbyhole" => Ok(entries(authorization.session().ok_or(Refusal::Unauthenticated)?.token.cubbyhole)),
        _ if mount.has_resources() => Err(Refusal::internal("the secrets of a mount of resources were requested")),
        _ if mount.is_local() => Ok(entries(mount.id)),
        _ => Err(Refusal::internal("the rows of an external store were requested")),
    }
}

/// A record, with the blob of its current version.
pub(super) struct StoredRecord {
    pub(super) record: Arc<SecretRecord>,
    pub(super) key: Vec<u8>,
    /// The size of the row's body.
    pub(super) body_bytes: usize,
    pub(super) head: Option<u64>,
    pub(super) blob: Option<VersionBlob>,
    /// The values by version, if the secret is from an external store.
    pub(super) fetched: BTreeMap<u64, SecretBytes>,
}

/// A record whose versions can be opened.
pub(super) struct LoadedRecord<'a> {
    pub(super) stored: Arc<StoredRecord>,
    /// Reads a snapshot that has the record. Valid until a reader is requested again. `None` if only the current version
    /// is wanted.
    pub(super) state: Option<&'a Reader>,
    pub(super) keys: Arc<Keys>,
}

impl Deref for LoadedRecord<'_> {
    type Target = StoredRecord;

    fn deref(&self) -> &StoredRecord {
        &self.stored
    }
}

/// A record decoder: [`SecretRecord::decode`], or the faster one that skips attribution.
pub(super) type Decode = fn(&[u8]) -> Result<SecretRecord, RecordError>;

/// The record at a path in the committed state, without its authors and its log.
pub(super) fn find<'a>(worker: &'a Worker, mount: Id, path: &str) -> Result<Option<LoadedRecord<'a>>, Refusal> {
    find_with(worker, mount, path, SecretRecord::decode_unattributed)
}

pub(super) fn find_with<'a>(
    worker: &'a Worker,
    mount: Id,
    path: &str,
    decode: Decode,
) -> Result<Option<LoadedRecord<'a>>, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let state = worker.reader();
    let key = records(mount).key(&keys, path);
    let Some((row, blob)) = state.secret(&key).map_err(storage)? else { return Ok(None) };

    let opened = open(&keys, Table::Secrets, &row)?;
    let record = Arc::new(decode(opened.body.expose()).map_err(Refusal::internal)?);
    let stored = Arc::new(StoredRecord {
        record,
        key,
        body_bytes: row.body.len(),
        head: opened.head,
        blob,
        fetched: BTreeMap::new(),
    });
    Ok(Some(LoadedRecord { stored, state: Some(state), keys }))
}

/// Like [`find`], without the blob.
pub(super) fn record(worker: &Worker, mount: Id, path: &str) -> Result<Option<SecretRecord>, Refusal> {
    let row = read(worker, records(mount), path)?;
    row.map(|row| SecretRecord::decode_unattributed(row.body.expose()).map_err(Refusal::internal)).transpose()
}

/// Like [`record`], with its authors and its log.
pub(super) fn whole_record(worker: &Worker, mount: Id, path: &str) -> Result<Option<SecretRecord>, Refusal> {
    read(worker, records(mount), path)?.as_ref().map(decode).transpose()
}

/// The value of a secret without versions.
pub(super) fn entry(worker: &Worker, tree: Tree, path: &str) -> Result<Option<SecretBytes>, Refusal> {
    Ok(read(worker, tree, path)?.map(|row| from_stored(row.body)))
}

/// Like [`entry`], including the effects of all earlier commands.
pub(super) fn entry_in(draft: &mut Draft<'_>, tree: Tree, path: &str) -> Result<Option<SecretBytes>, Refusal> {
    let key = tree.key(draft.keyring(), path);
    Ok(draft.get(Table::Entries, &key)?.map(|row| from_stored(row.body)))
}

pub(super) fn read(worker: &Worker, tree: Tree, path: &str) -> Result<Option<Opened>, Refusal> {
    let barrier = &worker.app.barrier;
    Ok(barrier.read(worker.reader(), tree.leaves, &tree.key(&*barrier.keyring()?, path))?)
}

/// A record without its authors and its log.
pub(super) fn open_record(keys: &Keyring, row: &Row) -> Result<SecretRecord, Refusal> {
    SecretRecord::decode_unattributed(open(keys, Table::Secrets, row)?.body.expose()).map_err(Refusal::internal)
}

pub(super) fn decode(opened: &Opened) -> Result<SecretRecord, Refusal> {
    SecretRecord::decode(opened.body.expose()).map_err(Refusal::internal)
}

fn no_blob(version: &Version) -> Refusal {
    Refusal::internal(format!("version {} has no blob", version.number))
}

impl LoadedRecord<'_> {
    /// The value of a version, in its stored form.
    pub(super) fn open(&self, version: &Version) -> Result<SecretBytes, Refusal> {
        if let Some(value) = self.fetched.get(&version.number) {
            return Ok(SecretBytes::new(value.expose().to_vec()));
        }

        let fetched;
        let blob = if self.head == Some(version.blob) {
            self.blob.as_ref()
        } else {
            // Read from the same snapshot, since a newer state may have erased the blob.
            fetched = self.state.ok_or_else(|| no_blob(version))?.version(version.blob).map_err(storage)?;
            fetched.as_ref()
        };
        Ok(open_blob(&self.keys, &self.record, version, blob.ok_or_else(|| no_blob(version))?).map_err(integrity)?)
    }

    /// Like [`LoadedRecord::open`], unless that version is erased.
    pub(super) fn open_stored(&self, number: u64) -> Result<Option<SecretBytes>, Refusal> {
        self.record.stored_version(number).map(|version| self.open(version)).transpose()
    }
}

pub(super) fn open_blob(
    keys: &Keyring,
    record: &SecretRecord,
    version: &Version,
    blob: &VersionBlob,
) -> Result<SecretBytes, CryptoError> {
    keys.open_version(record.id, version.number, &blob.wrapped, &blob.payload)
}

/// The value of a version in its stored form, including the effects of all earlier commands.
pub(super) fn open_in(draft: &mut Draft<'_>, record: &SecretRecord, version: &Version) -> Result<SecretBytes, Refusal> {
    draft.version(record.id, version.number, version.blob)?.ok_or_else(|| no_blob(version))
}

/// Seals a value into a reserved blob.
pub(super) fn seal(draft: &mut Draft<'_>, blob: u64, secret: Id, number: u64, value: &[u8]) -> Result<(), Refusal> {
    Ok(draft.put_version(blob, secret, number, value)?)
}

/// Checks that the attributes of a secret allow opening it for this reason. This holds with and without rules.
pub(super) fn check_reason(attributes: &Attributes, reason: Reason) -> Result<(), Refusal> {
    // A use does not show the value to the caller, and an emergency has guards of its own.
    if *attributes == Attributes::UNSET || matches!(reason, Reason::Egress | Reason::Emergency) {
        return Ok(());
    }
    if guard_denying_plain_read(&for_rules(attributes)).is_some() {
        return Err(Refusal::Denied);
    }
    if reason == Reason::Export && attributes.classification > Attributes::UNSET.classification {
        let why = "the secret is classified higher than what the store at the destination may have";
        return Err(Refusal::explained(Problem::ACCESS_DENIED, why));
    }
    Ok(())
}

/// Whether these attributes let a caller see the value.
pub(super) fn is_disclosed(attributes: &Attributes) -> bool {
    check_reason(attributes, Reason::Disclose).is_ok()
}

pub(super) fn for_rules(attributes: &Attributes) -> keyward_cedar::Attributes {
    let Attributes { classification, owner_team, egress_only } = attributes.clone();
    keyward_cedar::Attributes { classification, owner_team, egress_only, rotation_active: false }
}

/// The record at a path and its row key, including the effects of all earlier commands.
pub(super) fn current(
    draft: &mut Draft<'_>,
    mount: Id,
    path: &str,
) -> Result<Option<(Vec<u8>, SecretRecord)>, Refusal> {
    let key = records(mount).key(draft.keyring(), path);
    let Some(opened) = draft.get(Table::Secrets, &key)? else { return Ok(None) };
    Ok(Some((key, decode(&opened)?)))
}

/// Like [`current`], without the key.
pub(super) fn record_in<O>(
    draft: &mut Draft<'_>,
    secret: &Authorization<'_, O>,
) -> Result<Option<SecretRecord>, Refusal> {
    Ok(current(draft, secret.mount().id, secret.path())?.map(|(_, record)| record))
}

pub(super) fn put_record(draft: &mut Draft<'_>, key: &[u8], record: &SecretRecord) -> Result<(), Refusal> {
    put_in_group(draft, key, record, b"")
}

pub(super) fn put_in_group(
    draft: &mut Draft<'_>,
    key: &[u8],
    record: &SecretRecord,
    group: &[u8],
) -> Result<(), Refusal> {
    let columns = Columns { group: group.to_vec(), head: record.head_blob(), ..Columns::default() };
    Ok(draft.put(Table::Secrets, key, columns, &record.encode().map_err(Refusal::internal)?)?)
}

/// An empty record for a new secret, with its row key.
pub(super) fn create(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<(Vec<u8>, SecretRecord), Refusal> {
    let record = SecretRecord::new(Id::random(draft.entropy()), draft.now());
    Ok((register(draft, mount, path, record.id)?, record))
}

/// Adds the folders above a new secret and its row in the index of ids. Returns the key for its record.
pub(super) fn register(draft: &mut Draft<'_>, mount: Id, path: &str, secret: Id) -> Result<Vec<u8>, Refusal> {
    records(mount).add_folders(draft, path)?;
    draft.put(Table::SecretIds, &secret.0, Columns::default(), &[&mount.0[..], path.as_bytes()].concat())?;
    Ok(records(mount).key(draft.keyring(), path))
}

/// The mount and the path in a row of the index of ids.
pub(super) fn location(body: &[u8]) -> Option<(Id, String)> {
    let (mount, path) = body.split_at_checked(16)?;
    Some((Id(mount.try_into().ok()?), std::str::from_utf8(path).ok()?.to_owned()))
}

/// Erases the blobs of the record at a row key, and its row in the index of ids.
pub(super) fn erase_blobs(draft: &mut Draft<'_>, key: &[u8]) -> Result<(), Refusal> {
    let Some(opened) = draft.get(Table::Secrets, key)? else { return Ok(()) };
    let record = decode(&opened)?;
    record.blobs().into_iter().for_each(|blob| draft.erase_version(blob));
    Ok(draft.remove(Table::SecretIds, &record.id.0)?)
}

/// Removes a secret of either KV version with everything that belongs to it, if it exists.
pub(super) fn erase(draft: &mut Draft<'_>, tree: Tree, path: &str) -> Result<(), Refusal> {
    let key = tree.key(draft.keyring(), path);
    if !draft.exists(tree.leaves, &key)? {
        return Ok(());
    }
    if tree.leaves == Table::Secrets {
        erase_blobs(draft, &key)?;
    }
    draft.remove(tree.leaves, &key)?;
    Ok(tree.remove_empty_folders(draft, path)?)
}

pub(super) fn exists_in(draft: &mut Draft<'_>, tree: Tree, path: &str) -> Result<bool, Refusal> {
    let key = tree.key(draft.keyring(), path);
    Ok(draft.exists(tree.leaves, &key)?)
}

pub(super) fn exists(worker: &Worker, tree: Tree, path: &str) -> Result<bool, Refusal> {
    let key = tree.key(&*worker.app.barrier.keyring()?, path);
    Ok(worker.reader().row(tree.leaves, &key).map_err(storage)?.is_some())
}

/// Writes a secret without versions.
pub(super) fn put_entry(draft: &mut Draft<'_>, tree: Tree, path: &str, value: &[u8]) -> Result<(), Refusal> {
    let key = tree.key(draft.keyring(), path);
    if !draft.exists(Table::Entries, &key)? {
        tree.add_folders(draft, path)?;
    }
    Ok(draft.put(Table::Entries, &key, Columns::default(), value)?)
}
