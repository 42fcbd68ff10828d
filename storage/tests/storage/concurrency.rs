//! Readers see a consistent state while the writer and the background thread run concurrently.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use keyward_model::{Change, Outcome, Row, Table};
use keyward_storage::{Kind, Store};

use crate::common::{Database, add, put, row};

/// The number of rows that are repeatedly overwritten.
const ROWS: u8 = 12;
const WRITES: u64 = 20_000;

#[test]
fn readers_see_consistent_state_during_writes() {
    let mut db = Database::new();
    let (store, done) = (db.store.clone(), AtomicBool::new(false));
    thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                store.flush().unwrap();
                store.evict_flushed().unwrap();
                store.flush().unwrap();
                store.checkpoint(Kind::Passive).unwrap();
            }
        });
        let readers = [(); 2].map(|()| scope.spawn(|| read(&store, &done)));
        for number in 1..=WRITES {
            write(&mut db, number);
        }
        done.store(true, Ordering::Release);
        let passes = readers.map(|reader| reader.join().unwrap());
        assert!(passes.iter().all(|passes| *passes > 10), "{passes:?}");
    });
    drop(store);
    let verified = db.reopen().store.reader().unwrap().verify().unwrap();
    assert_eq!((verified.found, verified.rows), (verified.meta.sum, ROWS.into()));
}

/// Writes the next version of a row, with its number as the blob, and erases the previous version.
fn write(db: &mut Database, number: u64) {
    let (key, rev) = ([(number % u64::from(ROWS)) as u8], number.div_ceil(ROWS.into()));
    let mut changes = vec![
        add(number, b"w", &number.to_be_bytes()),
        put(Table::Secrets, Row { head: Some(number), ..row(&key, rev, &number.to_be_bytes()) }),
    ];
    changes.extend(number.checked_sub(ROWS.into()).map(|id| Change::EraseVersion { id }));
    assert_eq!(db.change(changes), Outcome::Done);
}

/// Checks the whole state repeatedly until `done`, and returns the number of passes.
fn read(store: &Store, done: &AtomicBool) -> usize {
    let reader = store.reader().unwrap();
    let mut passes = 0;
    while !done.load(Ordering::Acquire) {
        reader.pin().unwrap();
        let newest = reader.meta().unwrap().last_version;
        let rows = reader.scan(Table::Secrets, None, 100).unwrap();
        assert_eq!(rows.len() as u64, newest.min(ROWS.into()));
        for row in rows {
            let (again, blob) = reader.secret(&row.key).unwrap().unwrap();
            assert_eq!(again, row);
            assert_eq!(blob.unwrap().payload, row.body, "the blob that the row names");
            assert!(row.head.unwrap() + u64::from(ROWS) > newest, "stale row");
        }
        let blobs = reader.versions_after(0, 100).unwrap();
        assert_eq!(blobs.len() as u64, newest.min(ROWS.into()));
        reader.unpin().unwrap();
        let verified = reader.verify().unwrap();
        assert_eq!(verified.found, verified.meta.sum);
        passes += 1;
    }
    passes
}
