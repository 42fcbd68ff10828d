//! The seals of a state that comes from a backup.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_crypto::{KeyFileSeal, Keyring, RootKey};
use keyward_model::{Change, Command, Entropy, Id, Outcome, Row, Secret, SecretBytes, Table, Timestamp};
use keyward_storage::{Content, Entry, Position, Store, row_digest};

use super::{KEY_FILE, SEALS, SealRecord, context, of_keys, put_records, record};
use crate::draft::Draft;
use crate::error::{StateError, storage};

/// The root key and the record that gave it, if `keys` open any of `records`, whichever node it belongs to.
pub fn root_key<'a>(records: &'a [SealRecord], domain: Id, keys: &[SecretBytes]) -> Option<(RootKey, &'a SealRecord)> {
    records.iter().find_map(|record| {
        let (seal, wrapped) = (of_keys(&record.kind, keys).ok()?, STANDARD.decode(&record.wrapped).ok()?);
        Some((seal.unwrap(&wrapped, &context(domain)).ok()?, record))
    })
}

/// Whether a node unseals itself by this record.
pub fn is_of_a_node(record: &SealRecord) -> bool {
    record.kind == KEY_FILE && !record.recovery
}

/// `records` with these `keys` of `node` in place of the key files of all earlier nodes.
///
/// # Errors
/// The root key cannot be wrapped.
pub fn adopted(
    records: &[SealRecord],
    (root, domain): (&RootKey, Id),
    node: Id,
    keys: impl IntoIterator<Item = Secret<[u8; 32]>>,
    entropy: &dyn Entropy,
) -> Result<Vec<SealRecord>, StateError> {
    let own = keys.into_iter().map(|key| {
        let record = record(&KeyFileSeal::new(key), root, domain, (1, 1), false, entropy)?;
        Ok(SealRecord { node: Some(node.to_uuid()), ..record })
    });
    own.chain(records.iter().filter(|record| !is_of_a_node(record)).cloned().map(Ok)).collect()
}

/// Replaces the records of the seals within a command.
///
/// # Errors
/// The row cannot be read.
pub fn put(draft: &mut Draft<'_>, records: &[SealRecord]) -> Result<(), StateError> {
    put_records(draft, records)
}

/// Replaces them in an unpacked backup whose signed sum was verified, and signs the new sum.
///
/// # Errors
/// The database fails.
pub fn replace(store: &Store, keyring: &Keyring, records: &[SealRecord]) -> Result<(), StateError> {
    let old = store.reader().and_then(|reader| reader.row(Table::Config, SEALS)).map_err(storage)?;
    let old = old.ok_or_else(|| StateError::invalid("the backup has no seals"))?;
    let body = serde_json::to_vec(records).map_err(|error| StateError::internal(error.to_string()))?;
    let row = Row { rev: old.rev + 1, body, ..old.clone() };
    let mut writer = store.writer().map_err(storage)?;
    let after = writer.sum().minus(row_digest(Table::Config, &old)).plus(row_digest(Table::Config, &row));
    let command = Command {
        request: Id::ZERO,
        at: Timestamp(0),
        before: writer.sum(),
        signature: keyring.sign_sum(after),
        changes: vec![Change::Put { table: Table::Config, row }],
        intent: Vec::new(),
    };
    let position = Position { term: 0, leader: 0, index: 1 };
    if writer.apply(&[Entry { position, content: Content::Commands(&[command]) }]).map_err(storage)?
        != [[Outcome::Done]]
    {
        return Err(StateError::internal("the seals of a backup could not be replaced"));
    }
    store.settle().map_err(storage)
}
