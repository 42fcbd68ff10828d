//! Fuzzes `keyward audit verify` with dumps of a topic.

use keyward_audit::verify::{Expected, verify_dump};
use keyward_audit::{AuditKey, Durability, Journal, Options, segment};
use keyward_model::event::{Event, EventKind, EventOutcome, Ulid};
use keyward_model::{Id, Secret, Timestamp};

/// Verifies the input as a dump. A stream that passes must have every record from its first.
pub fn audit_dump(bytes: &[u8]) {
    drop(keyward_audit::SignedHead::read(&String::from_utf8_lossy(bytes)));
    let Ok(report) = verify_dump(bytes, &Expected::default()) else { return };
    for stream in report.streams.iter().filter(|stream| stream.ok) {
        assert_eq!((stream.first, stream.events), (1, stream.last));
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let dir = tempfile::tempdir().unwrap();
    let key = AuditKey::from_seed(&Secret::new([1; 32])).unwrap();
    let options = Options { segment_bytes: 64 << 10, durability: Durability::Kernel, key };
    let journal = Journal::open(dir.path(), Id::ZERO, 1, options).unwrap();
    let mut batch = journal.batch();
    for kind in [EventKind::SysStart, EventKind::AuditRetention, EventKind::Listed] {
        batch.push(&Event::new(Ulid(1), Timestamp(0), kind, EventOutcome::Success));
    }
    journal.append(&mut batch).unwrap();
    journal.last_checkpoint(Timestamp(0)).unwrap();
    let path = segment::list(dir.path(), journal.stream()).unwrap().remove(0).path;
    drop(journal);
    let text = std::fs::read_to_string(path).unwrap();
    let forms: [fn(&str) -> String; 3] = [
        |line| format!("{line}\n"),
        |line| format!("Partition:0\tacme|key\t{line}\r\n"),
        |line| format!("{}\n", serde_json::json!({"payload": line})),
    ];
    forms.map(|form| text.lines().rev().map(form).collect::<String>().into_bytes()).into()
}
