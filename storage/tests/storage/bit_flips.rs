//! Single-bit flips in a small database and in its snapshot. By default a sample; `KEYWARD_LONG=1` flips every bit.
//!
//! Two kinds of change are not this crate's to detect. Version blobs are authenticated when they are decrypted. The
//! applied position, the membership, the last version id and the newest timestamp have no checksum.

use std::fs;
use std::path::Path;

use keyward_model::{Outcome, Row, StateSum, Table};
use keyward_storage::{Options, Store, StoreError, examine};

use crate::common::{Database, add, put, row};

/// The number of flips in a sample.
const SAMPLE: usize = 300;

/// The signed part of a state, and the result of each kind of lookup.
#[derive(PartialEq, Debug)]
struct Content {
    sum: StateSum,
    signature: [u8; 32],
    rows: Vec<Vec<Row>>,
}

fn database() -> Database {
    let mut db = Database::new();
    for (number, table) in (0..12u8).zip([Table::Secrets, Table::Tokens, Table::Mounts].into_iter().cycle()) {
        let (group, due) = (vec![number % 2], (number % 4 == 1).then_some(number.into()));
        let row = Row { group, due, head: Some(number.into()), ..row(&[number; 8], 1, &[number; 40]) };
        assert_eq!(db.change(vec![add(u64::from(number) + 1, &[1; 20], &[2; 20]), put(table, row)]), Outcome::Done);
    }
    db
}

/// Opens a database as an unseal does, and reads it. Returns `None` if the rows do not add up to the sum.
fn content(folder: &Path) -> Result<Option<Content>, StoreError> {
    let store = Store::open(folder, &Options::default())?;
    let reader = store.reader()?;
    let verified = reader.verify()?;
    if verified.found != verified.meta.sum {
        return Ok(None);
    }
    let mut rows = Vec::new();
    for table in [Table::Secrets, Table::Tokens, Table::Mounts] {
        rows.push(reader.scan(table, None, 100)?);
        for number in 0..12 {
            rows.push(reader.row(table, &[number; 8])?.into_iter().collect());
        }
    }
    rows.push(reader.due(Table::Tokens, i64::MAX, 100)?);
    for group in 0..2 {
        rows.push(reader.group(Table::Tokens, &[group], None, 100)?);
    }
    Ok(Some(Content { sum: verified.meta.sum, signature: verified.meta.signature, rows }))
}

/// Flips the bits of `bytes` one at a time. `admit` may reject a file before it is opened.
fn flip_each(bytes: &[u8], admit: impl Fn(&Path) -> bool) {
    let read = |bytes: &[u8]| {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("state.db");
        fs::write(&file, bytes).unwrap();
        admit(&file).then(|| content(folder.path()).ok()?).flatten()
    };
    let expected = read(bytes).unwrap();
    let mut bits: Vec<_> = (0..8 * bytes.len()).collect();
    if std::env::var_os("KEYWARD_LONG").is_none_or(|value| value != "1") {
        bits.retain(|bit| bytes[bit / 8] != 0);
        bits = bits.iter().copied().step_by((bits.len() / SAMPLE) | 1).collect();
    }
    let (mut bad, mut detected) = (bytes.to_vec(), 0);
    for bit in bits {
        bad[bit / 8] ^= 1 << (bit % 8);
        // An unseal rejects another signature.
        match read(&bad).filter(|found| found.signature == expected.signature) {
            Some(found) => assert_eq!(found, expected, "bit {} of byte {} went unnoticed", bit % 8, bit / 8),
            None => detected += 1,
        }
        bad[bit / 8] = bytes[bit / 8];
    }
    assert!(detected > SAMPLE / 10, "only {detected} flips were detected");
}

#[test]
fn no_flip_in_a_database_changes_a_row_unnoticed() {
    flip_each(&fs::read(database().close().path().join("state.db")).unwrap(), |_| true);
}

#[test]
fn no_flip_in_a_snapshot_changes_a_row_unnoticed() {
    let db = database();
    let file = db.folder.path().join("snapshot.db");
    db.store.snapshot_into(&file).unwrap();
    flip_each(&fs::read(file).unwrap(), |file| examine(file, &Options::default()).is_ok());
}
