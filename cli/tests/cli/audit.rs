//! `audit verify` on files and dumps, without a server.

use keyward_model::event::{Event, EventKind, EventOutcome, Ulid};
use keyward_model::{Id, Secret, Timestamp};
use serde_json::{Value, json};

use crate::responder::Run;

#[test]
fn an_audit_trail_is_verified_without_a_server() {
    let home = tempfile::tempdir().unwrap();
    let audit = |arguments: &[&str]| Run::of(home.path(), &[&["audit", "verify"], arguments].concat(), "", &[]);
    audit(&[]).expect(2);
    let run = audit(&["absent"]).expect(3);
    assert!(run.err.contains("`absent`: no such file or directory"), "{}", run.err);
    audit(&["."]).expect(3);
    let options = keyward_audit::Options {
        segment_bytes: 1 << 20,
        durability: keyward_audit::Durability::Kernel,
        key: keyward_audit::AuditKey::from_seed(&Secret::new([7; 32])).unwrap(),
    };
    let public = options.key.public();
    let directory = home.path().join("trail");
    let journal = keyward_audit::Journal::open(&directory, Id([1; 16]), 1, options).unwrap();
    let mut batch = journal.batch();
    for number in 0..3 {
        let moment = Timestamp(1_764_000_000_000_000_000 + number);
        let id = Ulid(u128::from(number.unsigned_abs()));
        batch.push(&Event::new(id, moment, EventKind::SysStart, EventOutcome::Success));
    }
    journal.append(&mut batch).unwrap();
    let (seq, hash) = journal.head();
    let head = json!({"stream": journal.stream(), "seq": seq, "hash": hex::encode(hash)});
    drop(journal);
    std::fs::write(home.path().join("heads"), format!("# remembered\n{head}\n")).unwrap();
    let report: Value = serde_json::from_str(&audit(&["trail", "--checkpoints=heads"]).expect(0).out).unwrap();
    assert_eq!((&report["ok"], &report["streams"][0]["events"]), (&json!(true), &json!(3)));
    let table = audit(&["--from=trail", "-format=table"]).expect(0).out;
    assert!(table.contains("whole"), "{table}");
    audit(&["trail", "--keys=heads"]).expect(2);

    // Before the first checkpoint, only its name shows whose a key is.
    assert_eq!(report["streams"][0]["unsigned"], 3);
    let named = |stream: &str| {
        let text = format!("keyward/{stream}/1/1868016620d8fb06\n1\n{}=\n", "A".repeat(43));
        keyward_audit::tlog::Checkpoint::parse(&text).unwrap().verifier_key(&public)
    };
    let (own, foreign) = (named(head["stream"].as_str().unwrap()), named("other-0001"));
    for (keys, code) in [(hex::encode(public), 0), (format!("{foreign}\n{own}"), 0), (foreign, 1)] {
        std::fs::write(home.path().join("keys"), keys).unwrap();
        let run = audit(&["trail", "--keys=keys"]).expect(code);
        assert!(run.err.contains("3 of 3 records, so no signature in this stream was checked"), "{}", run.err);
        assert_eq!(run.err.contains("only the keys of other nodes"), code == 1, "{}", run.err);
    }

    let mut segments = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let segment = segments.find(|path| path.extension().is_some_and(|extension| extension == "jsonl")).unwrap();
    let records = std::fs::read_to_string(&segment).unwrap();
    let dump: Vec<_> = records.lines().rev().map(|line| format!("acme|key\t{line}\r\n")).collect();
    let piped = |lines: &[String], arguments: &[&str]| {
        Run::of(home.path(), &[&["audit", "verify", "--heads=heads"], arguments].concat(), &lines.concat(), &[])
    };
    let run = piped(&[&dump[..], &dump[..1]].concat(), &["-"]).expect(0);
    assert_eq!(serde_json::from_str::<Value>(&run.out).unwrap()["dump"]["duplicates"], 1);
    let run = piped(&dump[..2], &["--from", "-"]).expect(1);
    assert!(run.err.contains("(1 to 1)") && run.err.contains("--since"), "{}", run.err);
    let stream = format!("-stream={}", head["stream"].as_str().unwrap());
    let run = piped(&dump[..2], &[&stream, "-first=2", "-format=table", "/dev/stdin"]).expect(0);
    assert!(run.out.contains("whole from record 2"), "{}", run.out);
    piped(&dump[..2], &["-since=2026-01-01", "-"]).expect(0);
    piped(&[], &["-"]).expect(3);
    audit(&["trail", "-first=2"]).expect(2);
    audit(&["trail", &stream, "-first=3", "-last=2"]).expect(2);

    let text = records.replacen("SYS_START", "SYS_STARS", 1);
    std::fs::write(&segment, text).unwrap();
    let run = audit(&["trail", "-format=table"]).expect(1);
    assert!(run.out.contains("NOT WHOLE") && run.err.contains("at record 1"), "{}{}", run.out, run.err);
}
