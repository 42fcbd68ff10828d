use keyward_model::{Change, Command, Id, Outcome, Timestamp, VersionBlob};

use super::*;
use crate::{Content, Entry, Options, Store, Writer};

/// Writes version `id` as log entry `id`.
fn add(writer: &mut Writer, id: u64) -> Result<Vec<Vec<Outcome>>, StoreError> {
    let blob = VersionBlob { wrapped: vec![1], payload: vec![2; 50 << 10] };
    let command = Command {
        request: Id([0; 16]),
        at: Timestamp(0),
        before: writer.sum(),
        signature: [0; 32],
        changes: vec![Change::AddVersion { id, blob }],
        intent: Vec::new(),
    };
    let position = Position { term: 1, leader: 1, index: id };
    writer.apply(&[Entry { position, content: Content::Commands(&[command]) }])
}

/// Applies `change` as log entry `index`.
fn change(writer: &mut Writer, index: u64, change: Change) {
    let command = Command {
        request: Id([0; 16]),
        at: Timestamp(0),
        before: writer.sum(),
        signature: [0; 32],
        changes: vec![change],
        intent: Vec::new(),
    };
    let position = Position { term: 1, leader: 1, index };
    assert_eq!(writer.apply(&[Entry { position, content: Content::Commands(&[command]) }]).unwrap(), [[Outcome::Done]]);
}

/// Limits the database to its current number of pages plus `more`.
fn limit(store: &Store, more: i64) {
    let generation = store.generation();
    let base = generation.base();
    let connection = &base.as_ref().unwrap().connection;
    let pages: i64 = connection.pragma_query_value(None, "page_count", |row| row.get(0)).unwrap();
    connection.pragma_update_and_check(None, "max_page_count", pages.saturating_add(more), |_| Ok(())).unwrap();
}

fn versions(store: &Store) -> Vec<u64> {
    let found = store.reader().unwrap().versions_after(0, usize::MAX).unwrap();
    found.into_iter().map(|(id, _)| id).collect()
}

#[test]
fn full_disk_buffers_writes_up_to_a_limit_and_loses_none() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let mut writer = store.writer().unwrap();
    limit(&store, 40);
    let mut last = 0;
    loop {
        add(&mut writer, last + 1).unwrap();
        last += 1;
        if let Err(error) = store.flush() {
            break assert!(matches!(error, StoreError::DiskFull), "{error}");
        }
        assert!(last < 40, "the limit was never noticed");
    }
    let flushed = last - 1;
    assert!(flushed > 0, "nothing fitted");
    // Operations that need no space still work.
    assert!(store.checkpoint(Kind::Passive).unwrap().complete);
    assert_eq!(store.make_durable().unwrap().map(|at| at.index), Some(flushed));
    let full = loop {
        match add(&mut writer, last + 1) {
            Ok(outcomes) => assert_eq!(outcomes, [[Outcome::Done]]),
            Err(error) => break error,
        }
        last += 1;
        assert!(last < 2000, "the memtable must be bounded");
    };
    assert!(matches!(full, StoreError::DiskFull), "{full}");
    assert!(matches!(add(&mut writer, last + 1), Err(StoreError::DiskFull)));
    assert_eq!(writer.applied().map(|at| at.index), Some(last));
    assert_eq!(versions(&store), (1..=last).collect::<Vec<_>>());

    limit(&store, i64::from(i32::MAX));
    assert_eq!(add(&mut writer, last + 1).unwrap(), [[Outcome::Done]]);
    assert!(matches!(add(&mut writer, last + 1), Err(StoreError::OutOfOrder { .. })), "once, not twice");
    store.flush().unwrap();
    assert_eq!(
        store.generation().base().as_ref().unwrap().state().index(),
        Some(last + 1),
        "one call flushes everything"
    );
    assert_eq!(versions(&store), (1..=last + 1).collect::<Vec<_>>());
    assert_eq!(store.reader().unwrap().verify().unwrap().found, writer.sum());
}

#[test]
fn version_erased_before_flush_is_never_written() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let mut writer = store.writer().unwrap();
    let before = store.wal().unwrap().pages;
    add(&mut writer, 1).unwrap();
    change(&mut writer, 2, Change::EraseVersion { id: 1 });
    store.flush().unwrap();
    assert!(store.wal().unwrap().pages < before + 5, "{before}, then {:?}", store.wal());
    assert_eq!(versions(&store), [] as [u64; 0]);
}

#[test]
fn rewrap_does_not_load_payload() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &Options::default()).unwrap();
    let (mut writer, reader) = (store.writer().unwrap(), store.reader().unwrap());
    add(&mut writer, 1).unwrap();
    store.flush().unwrap();
    store.evict_flushed().unwrap();
    let rewrap = |wrapped| Change::Rewrap { id: 1, wrapped: vec![wrapped] };
    for (index, wrapped) in [(2, 7), (3, 8)] {
        change(&mut writer, index, rewrap(wrapped));
        let blob_entry = store.generation().memtable().view().version(1).flatten().unwrap();
        assert!(
            matches!(blob_entry.payload, Payload::InDatabase(bytes) if bytes == 50 << 10),
            "the payload is not loaded"
        );
        assert!(store.pending_pages() >= 12, "the payload still counts as pages to write");
        let whole = VersionBlob { wrapped: vec![wrapped], payload: vec![2; 50 << 10] };
        assert_eq!(reader.version(1).unwrap(), Some(whole.clone()));
        if wrapped == 8 {
            store.flush().unwrap();
            store.evict_flushed().unwrap();
            assert_eq!(reader.version(1).unwrap(), Some(whole));
        }
    }
    // A version whose payload is still in memory.
    add(&mut writer, 4).unwrap();
    change(&mut writer, 5, Change::Rewrap { id: 4, wrapped: vec![9] });
    store.flush().unwrap();
    store.evict_flushed().unwrap();
    assert_eq!(reader.version(4).unwrap(), Some(VersionBlob { wrapped: vec![9], payload: vec![2; 50 << 10] }));
}
