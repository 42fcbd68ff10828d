use keyward_audit::{AuditKey, Durability, Journal, Options, SignedHead};
use keyward_cluster::audit_heads::*;
use keyward_core::audit::record::AuditContext;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Secret, SeededEntropy, Timestamp};
use tempfile::TempDir;

use crate::testing::on_a_node;

/// Creates an audit stream of `node` with `records` records. Returns its directory and signed head.
fn stream(node: Id, incarnation: u64, key: u8, records: usize) -> (TempDir, SignedHead) {
    let dir = tempfile::tempdir().unwrap();
    let key = AuditKey::from_seed(&Secret::new([key; 32])).unwrap();
    let options = Options { segment_bytes: 1 << 20, durability: Durability::Kernel, key };
    let journal = Journal::open(dir.path(), node, incarnation, options).unwrap();
    let mut batch = journal.batch();
    let entropy = SeededEntropy::new(3);
    for _ in 0..records {
        let audit = AuditContext::new(Id::random(&entropy), Timestamp(1), None, "system");
        let text = audit.request.to_uuid();
        let outcome = keyward_model::event::EventOutcome::Success;
        batch.push(&audit.event(&text, &entropy, Timestamp(1), outcome, None));
        journal.append(&mut batch).unwrap();
    }
    let head = journal.signed_head().unwrap().unwrap();
    (dir, head)
}

async fn store_head(worker: &Worker, node: Id, head: &SignedHead) -> Result<(), HeadError> {
    store(worker, node, head).await
}

#[test]
fn heads_only_advance_and_only_by_their_own_node() {
    let (one, two) = (Id([1; 16]), Id([2; 16]));
    on_a_node(async |worker, _| {
        let (_, third) = stream(one, 1, 1, 3);
        let (_, fifth) = stream(one, 1, 1, 5);
        let other_fifth = SignedHead { hash: [9; 32], ..fifth.clone() };
        let (_, next) = stream(one, 2, 1, 1);
        let (_, forged) = stream(one, 1, 9, 8);
        let records = worker.app.journal().head();

        assert_eq!(store_head(worker, two, &third).await, Err(HeadError::Foreign), "another node's stream");
        assert_eq!(store_head(worker, one, &fifth).await, Ok(()));
        assert_eq!(store_head(worker, one, &fifth).await, Ok(()), "resubmitting is a no-op");
        assert_eq!(store_head(worker, one, &third).await, Err(HeadError::Older), "superseded or truncated");
        assert_eq!(
            store_head(worker, one, &other_fifth).await,
            Err(HeadError::Contradicts),
            "a different record at the same position"
        );
        assert_eq!(store_head(worker, one, &forged).await, Err(HeadError::Foreign), "signed with another key");
        assert_eq!(store_head(worker, one, &next).await, Ok(()), "the next incarnation");
        let (_, forged) = stream(one, 3, 9, 1);
        assert_eq!(
            store_head(worker, one, &forged).await,
            Err(HeadError::Foreign),
            "signed with a different key than the previous incarnation"
        );

        let stored: Vec<_> =
            all(worker.reader()).unwrap().into_iter().map(|(head, _)| (head.stream, head.seq)).collect();
        assert_eq!(stored, [(fifth.stream, 5), (next.stream, 1)]);
        assert_eq!(worker.app.journal().head(), records, "accepting a head writes no audit record");
    });
}

#[test]
fn node_checks_its_stream_before_submitting_head() {
    on_a_node(async |worker, _| {
        let node = worker.app.cluster.node();
        let (_, stored_head) = stream(node, 1, 1, 1000);
        assert_eq!(stored_head.stream, worker.app.journal().stream());
        assert_eq!(store_head(worker, node, &stored_head).await, Ok(()));
        assert_eq!(submit(worker, &mut Progress::default()).await, Ok(None));
        assert!(worker.app.has_failed());
    });
}

#[test]
fn detects_truncation_after_stream_has_regrown() {
    on_a_node(async |worker, _| {
        let (node, journal) = (worker.app.cluster.node(), worker.app.journal());
        let (_, stored_head) = stream(node, 1, 1, 1);
        assert!(journal.opened_at() < stored_head.seq && stored_head.seq <= journal.head().0);
        assert_eq!(store_head(worker, node, &stored_head).await, Ok(()));
        let error = check_own(journal, worker.reader()).unwrap_err();
        assert!(error.contains("its end was cut off"), "{error}");
    });
}

#[test]
fn heads_are_bounded() {
    on_a_node(async |worker, clock| {
        for number in 0..HEADS_MAX + 3 {
            let mut node = [1; 16];
            node[8..].copy_from_slice(&(number as u64).to_be_bytes());
            let node = Id(node);
            assert_eq!(store_head(worker, node, &stream(node, 1, 1, 1).1).await, Ok(()));
            clock.advance(1);
        }
        let stored = all(worker.reader()).unwrap();
        assert_eq!(stored.len(), HEADS_MAX);
        let oldest = Id([1, 1, 1, 1, 1, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 3]).to_string();
        assert!(stored.iter().all(|(head, _)| *head.stream > *oldest), "the oldest heads are evicted");
    });
}

#[test]
fn member_cannot_evict_own_or_other_heads() {
    let (one, two) = (Id([1; 16]), Id([2; 16]));
    let limit = HEADS_MAX_OF_ONE as u64;
    on_a_node(async |worker, clock| {
        let (_, other_head) = stream(two, 1, 2, 3);
        let (_, own_head) = stream(one, 1, 1, 3);
        assert_eq!(store_head(worker, two, &other_head).await, Ok(()));
        assert_eq!(store_head(worker, one, &own_head).await, Ok(()));
        for incarnation in 2..limit + 80 {
            clock.advance(1);
            let expected = if incarnation <= limit { Ok(()) } else { Err(HeadError::Full) };
            assert_eq!(store_head(worker, one, &stream(one, incarnation, 1, 1).1).await, expected, "{incarnation}");
        }
        let rewritten = SignedHead { hash: [9; 32], ..own_head.clone() };
        assert_eq!(store_head(worker, one, &rewritten).await, Err(HeadError::Contradicts));
        let (_, longer) = stream(one, 1, 1, 9);
        assert_eq!(store_head(worker, one, &longer).await, Err(HeadError::Foreign), "a stream that has ended");
        let (_, far) = stream(one, 5000, 1, 1);
        assert_eq!(store_head(worker, one, &far).await, Err(HeadError::Foreign), "an incarnation too far ahead");
        for name in ["-1", "-01", "-00017", "-+17", "-"] {
            let other = SignedHead { stream: format!("{one}{name}"), ..far.clone() };
            assert_eq!(
                store_head(worker, one, &other).await,
                Err(HeadError::Foreign),
                "non-canonical stream name: {name}"
            );
        }
        let stored: Vec<_> = all(worker.reader()).unwrap().into_iter().map(|(head, _)| head.stream).collect();
        let own = (1..=limit).map(|incarnation| keyward_audit::stream_name(one, incarnation));
        assert_eq!(stored, own.chain([other_head.stream]).collect::<Vec<_>>());
    });
}

#[test]
fn rejects_head_of_skipped_incarnation() {
    let node = Id([1; 16]);
    on_a_node(async |worker, _| {
        assert_eq!(store_head(worker, node, &stream(node, 3, 1, 1).1).await, Ok(()));
        assert_eq!(store_head(worker, node, &stream(node, 2, 1, 8).1).await, Err(HeadError::Foreign));
        assert_eq!(store_head(worker, node, &stream(node, 3, 1, 2).1).await, Ok(()));
    });
}

#[test]
fn stream_must_contain_stored_head_after_key_change() {
    let node = Id([1; 16]);
    let key = |n: u8| AuditKey::from_seed(&Secret::new([n; 32])).unwrap();
    let open = |dir: &TempDir, n: u8| {
        let options = Options { segment_bytes: 1 << 20, durability: Durability::Kernel, key: key(n) };
        Journal::open(dir.path(), node, 1, options).unwrap()
    };
    on_a_node(async |worker, _| {
        let (dir, head) = stream(node, 1, 1, 6);
        assert_eq!(store_head(worker, node, &head).await, Ok(()));
        assert_eq!(check_own(&open(&dir, 9), worker.reader()), Ok(6), "logged, but not an error");
        let (other, _) = stream(node, 1, 9, 3);
        let error = check_own(&open(&other, 9), worker.reader()).unwrap_err();
        assert!(error.contains("ends at record 3"), "{error}");
        let file = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let file = file.into_iter().find(|path| path.extension().is_some_and(|end| end == "jsonl")).unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        let shorter: String = text.split_inclusive('\n').take(4).collect();
        std::fs::write(&file, shorter).unwrap();
        let error = check_own(&open(&dir, 9), worker.reader()).unwrap_err();
        assert!(error.contains("ends at record 4"), "{error}");
    });
}

#[test]
fn detects_stream_that_differs_from_stored_head() {
    let node = Id([1; 16]);
    let key = |n: u8| AuditKey::from_seed(&Secret::new([n; 32])).unwrap();
    let open = |dir: &TempDir| {
        let options = Options { segment_bytes: 1 << 20, durability: Durability::Kernel, key: key(1) };
        Journal::open(dir.path(), node, 1, options).unwrap()
    };
    on_a_node(async |worker, _| {
        let (dir, head) = stream(node, 1, 1, 6);
        assert_eq!(check_own(&open(&dir), worker.reader()), Ok(0), "no head is stored");
        assert_eq!(store_head(worker, node, &head).await, Ok(()));
        assert_eq!(check_own(&open(&dir), worker.reader()), Ok(6));

        let file = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let file = file.into_iter().find(|path| path.extension().is_some_and(|end| end == "jsonl")).unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        let shorter: String = text.split_inclusive('\n').take(4).collect();
        std::fs::write(&file, shorter).unwrap();
        let error = check_own(&open(&dir), worker.reader()).unwrap_err();
        assert!(error.contains("ends at record 4") && error.contains("stored head is record 6"), "{error}");

        std::fs::remove_file(&file).unwrap();
        let error = check_own(&open(&dir), worker.reader()).unwrap_err();
        assert!(error.contains("ends at record 0"), "{error}");
        assert!(error.contains("incarnation"), "{error}");
    });
}
