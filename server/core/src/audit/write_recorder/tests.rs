use std::fs;
use std::path::Path;

use keyward_audit::{AuditKey, Durability, Options};
use keyward_model::{Id, Secret, SeededEntropy, Timestamp};
use tempfile::TempDir;

use super::*;
use crate::audit::record::{AuditContext, ExtraRecords};

fn outcomes(folder: &Path, segment_bytes: u64) -> WriteRecorder {
    let key = AuditKey::from_seed(&Secret::new([1; 32])).unwrap();
    let options = Options { segment_bytes, durability: Durability::Kernel, key };
    let journal = Arc::new(Journal::open(folder, Id([1; 16]), 1, options).unwrap());
    let outcomes = WriteRecorder::new(journal, Arc::default());
    outcomes.finish_startup();
    outcomes
}

#[test]
fn backlog_is_bounded_and_written_later() {
    let place = TempDir::new().unwrap();
    let (folder, elsewhere) = (place.path().join("audit"), place.path().join("elsewhere"));
    let outcomes = outcomes(&folder, 64 << 10);
    let entropy = SeededEntropy::new(1);
    let mut index = 0_u64;
    let mut apply = || {
        index += 1;
        let at = Timestamp(0).plus_seconds(index.cast_signed());
        let intent = AuditContext::new(Id::random(&entropy), at, None, "vault").intent(&entropy, at);
        outcomes.record(RaftPosition { term: 1, index }, std::iter::once(intent.as_slice()));
    };
    apply();
    assert!(!outcomes.has_backlog() && outcomes.has_room());

    // The next segment cannot be created.
    fs::rename(&folder, &elsewhere).unwrap();
    let mut late = 0;
    while outcomes.has_room() {
        apply();
        late += u64::from(outcomes.has_backlog());
        assert!(late < 100_000, "the backlog is unbounded");
    }
    assert!(late > 10_000, "entries that the leader already accepted are applied: {late}");
    assert!(!outcomes.make_durable().unwrap());

    fs::rename(&elsewhere, &folder).unwrap();
    assert!(outcomes.has_room() && !outcomes.has_backlog());
    apply();
    assert_eq!(outcomes.journal().last_index(), index);
    assert!(outcomes.make_durable().unwrap());
    assert!(!outcomes.failure.happened());
}

#[test]
fn entries_reapplied_after_restart_are_recorded_once() {
    let place = TempDir::new().unwrap();
    let entropy = SeededEntropy::new(2);
    let intent = |second| {
        let at = Timestamp(0).plus_seconds(second);
        AuditContext::new(Id::random(&entropy), at, None, "vault").intent(&entropy, at)
    };
    let entries: Vec<[Vec<u8>; 3]> = (0..9).map(|second| [intent(second), intent(second), intent(second)]).collect();
    let intents = |index: u64| entries[index as usize].iter().map(Vec::as_slice);
    let at = |index| RaftPosition { term: 1, index };
    let first = outcomes(place.path(), 64 << 10);
    (1..4).for_each(|index| first.record(at(index), intents(index)));
    first.record(at(4), intents(4).take(1));
    drop(first);

    let key = AuditKey::from_seed(&Secret::new([1; 32])).unwrap();
    let options = Options { segment_bytes: 64 << 10, durability: Durability::Kernel, key };
    let journal = Arc::new(Journal::open(place.path(), Id([1; 16]), 1, options).unwrap());
    let again = WriteRecorder::new(journal, Arc::default());
    assert_eq!(again.first_missing(), 4);
    // The state had entry 2 when the node started.
    (3..6).for_each(|index| again.record(at(index), intents(index)));
    assert_eq!(again.journal().last_index(), 4, "records are buffered until open");
    again.finish_startup();
    again.record(at(6), intents(6));
    drop(again);
    let mut text = String::new();
    for file in fs::read_dir(place.path()).unwrap() {
        text.push_str(&fs::read_to_string(file.unwrap().path()).unwrap());
    }
    for intent in entries[1..7].iter().flatten() {
        let id = keyward_audit::id_of(intent).unwrap();
        assert_eq!(text.matches(&format!("\"{id}\"")).count(), 1);
    }
}

#[test]
fn records_stay_in_order_after_a_crash_at_any_line() {
    let entropy = SeededEntropy::new(3);
    let facts = |second| AuditContext::new(Id::random(&entropy), Timestamp(0).plus_seconds(second), None, "vault");
    let command = |others: i64| {
        let first = AuditContext { extra_records: ExtraRecords((1..=others).map(facts).collect()), ..facts(0) };
        first.intent(&entropy, first.at)
    };
    let entry = [command(2), command(0), command(3)];
    let ids = entry.iter().flat_map(|carried| keyward_audit::intents(carried));
    let ids: Vec<&str> = ids.map(|intent| keyward_audit::id_of(intent).unwrap()).collect();
    assert_eq!(ids.len(), 8);
    let record = |outcomes: &WriteRecorder| {
        outcomes.record(RaftPosition { term: 1, index: 5 }, entry.iter().map(Vec::as_slice));
    };

    let read = |folder: &Path| {
        let mut files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let file = files.find(|path| path.extension().is_some_and(|end| end == "jsonl")).unwrap();
        (fs::read_to_string(&file).unwrap(), file)
    };
    for lines in 0..=ids.len() {
        let place = TempDir::new().unwrap();
        record(&outcomes(place.path(), 64 << 10));
        let (text, file) = read(place.path());
        let end: usize = text.split_inclusive('\n').take(lines).map(str::len).sum();
        // Part of the next line was written too.
        fs::write(&file, &text[..text.len().min(end + 30)]).unwrap();

        let again = outcomes(place.path(), 64 << 10);
        assert_eq!(again.first_missing(), if lines == 0 { 1 } else { 5 });
        record(&again);
        drop(again);
        let (text, _) = read(place.path());
        let records: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let found: Vec<_> = records.iter().map(|record| record["id"].as_str().unwrap()).collect();
        assert_eq!(found, ids, "{lines} lines were there");
        assert!(records.iter().zip(1_u64..).all(|(record, seq)| record["seq"] == seq));
    }
}
