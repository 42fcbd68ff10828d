use keyward_model::{Id, SeededEntropy};

use super::*;
use crate::denied::Denied;
use crate::history::Loss;
use crate::scan::{NodeDenials, Sum};
use crate::{Denials, NodeReads, Query, Read, SecretKey, SecretReads, Subject, Subjects, Target};

const EVERYTHING: Query = Query { since: Timestamp(0), within: None, subjects: Subjects::All };

fn reads(counter: &Counter) -> Vec<SecretReads> {
    NodeReads::merge(&[NodeReads::of(counter, &EVERYTHING).unwrap()], &EVERYTHING).unwrap()
}

#[test]
fn the_file_is_encrypted_and_shows_how_the_node_stopped() {
    let (data, entropy) = (tempfile::tempdir().unwrap(), SeededEntropy::new(1));
    let (file, keyring) =
        (CountsFile::new(data.path().join("usage")), Keyring::generate(Id([7; 16]), Timestamp(0), &entropy));
    let (counter, subject) = (Counter::new(1), Subject::named("approle role web"));
    let read = Read::sample(9, 3, &subject, 8);
    counter.count(&read);
    let denied = Denied { subject: "job".into(), target: Target::Others, action: "".into(), reason: "".into() };
    counter.count_denial(denied, Timestamp(1));
    file.save(&counter, Timestamp(20), &keyring, &entropy).unwrap();
    assert!(!counter.is_changed());
    assert!(!file.open().unwrap(), "not closed");
    file.close().unwrap();
    assert!(file.open().unwrap());
    assert!(!file.open().unwrap(), "a crash after a clean stop");

    // The next run counts before it can decrypt the file.
    let next = Counter::new(1);
    next.add_gap(Timestamp(30));
    next.count(&read);
    next.flush();
    file.load(&keyring, &next).unwrap();
    counter.count(&read);
    assert_eq!((reads(&next)[0].reads, reads(&next)), (2, reads(&counter)));
    let part = NodeDenials::scan(&next, &EVERYTHING, 0).unwrap().pieces.concat();
    assert_eq!(postcard::from_bytes::<Vec<Denials>>(&part).unwrap()[0].count, 1);
    assert_eq!(lock(&next.history).losses, [Loss { from: Some(Timestamp(20)), until: Timestamp(30), has_reads: true }]);

    let mut bytes = fs::read(&file.running).unwrap();
    assert!(!bytes.windows(7).any(|part| part == b"approle" || part == b"secret/"));
    assert!(file.load(&Keyring::generate(Id([7; 16]), Timestamp(0), &entropy), &next).is_err());
    bytes.pop();
    fs::write(&file.running, bytes).unwrap();
    assert!(file.load(&keyring, &next).is_err());
}

#[test]
fn counts_stay_unsaved_if_the_file_cannot_be_written() {
    let (data, entropy) = (tempfile::NamedTempFile::new().unwrap(), SeededEntropy::new(1));
    let (counter, keyring) = (Counter::new(1), Keyring::generate(Id([7; 16]), Timestamp(0), &entropy));
    counter.count(&Read::sample(1, 1, &Subject::named("web"), 1));
    assert!(CountsFile::new(data.path().join("usage")).save(&counter, Timestamp(2), &keyring, &entropy).is_err());
    assert!(counter.is_changed());
}

#[test]
fn the_first_layout_is_read_without_loss() {
    // One secret; one count: version 3, `web`, 5 reads, the last at 8; dropped until 4. Then the table's length,
    // dropped until 2, and a gap until 6.
    let plain = [&[1][..], &[9; 16], &[1, 3, 0, 3], b"web", &[5, 16, 1, 8], &[1, 1, 4, 1, 12]].concat();
    let (data, entropy) = (tempfile::tempdir().unwrap(), SeededEntropy::new(1));
    let (file, keyring) =
        (CountsFile::new(data.path().join("usage")), Keyring::generate(Id([7; 16]), Timestamp(0), &entropy));
    fs::create_dir(&file.folder).unwrap();
    fs::write(&file.running, keyring.seal_row(TABLE, first_layout::KEY, 0, b"", None, None, &plain, &entropy)).unwrap();
    let (counter, key, other) = (Counter::new(1), SecretKey([9; 16]), SecretKey([1; 16]));
    file.load(&keyring, &counter).unwrap();

    let (totals, dropped_until) = counter.table(key).of_secret(key);
    assert_eq!((totals[0].subject.name(), totals[0].version.number, totals[0].reads), ("web", 3, 5));
    assert_eq!((totals[0].last_read, dropped_until), (Timestamp(8), Some(Timestamp(4))));
    assert_eq!(counter.table(other).of_secret(other).1, Some(Timestamp(2)));
    assert_eq!(lock(&counter.history).lost_until(), Some(Timestamp(6)));
    assert_eq!(reads(&counter)[0].name, None);

    counter.count(&Read { key, ..Read::sample(0, 3, &Subject::named("web"), 1) });
    let row = reads(&counter).remove(0);
    assert_eq!((row.name.unwrap().path(), row.readers[0].reads, row.controls.known), ("db", 6, 1));
}
