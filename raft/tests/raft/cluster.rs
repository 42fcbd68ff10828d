//! Multi-node tests in one process: node failures, partitions, membership changes and linearizable reads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use keyward_model::{Outcome, Table};
use keyward_raft::{ChangeError, ReadError, Role, SubmitError};
use keyward_storage::Store;

use crate::common::net::{Cluster, TIMING, TestObserver, eventually};
use crate::common::{Leader, rows};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_are_readable_on_every_node() {
    let cluster = Cluster::of(3).await;
    for _ in 0..30 {
        let written = cluster.write().await;
        for (id, running) in &cluster.running {
            running.node.read_point().await.unwrap();
            assert!(running.store.reader().unwrap().count(Table::Secrets).unwrap() > written, "node {id}");
        }
    }
    let leader = cluster.leader().await;
    assert!(!cluster.node(leader).is_alone());
    let members = cluster.node(leader).members();
    assert_eq!(members.len(), 3);
    assert!(members.iter().all(|member| member.role == Role::Voter));
    eventually("the leader tracks the followers' progress", || {
        let members = cluster.node(leader).members();
        let known =
            |member: &keyward_raft::Member| member.matched.is_some() && member.heard_ms.is_some_and(|ms| ms < 500);
        members.iter().filter(|member| member.node != leader).all(known).then_some(())
    })
    .await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let refused = cluster.node(follower).enqueue(Leader::default().peek()).err();
    assert_eq!(refused, Some(SubmitError::NotLeader { leader: Some(leader) }));
    cluster.assert_converged(29).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_leader_is_replaced_and_rejoins_as_follower() {
    let mut cluster = Cluster::of(3).await;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        cluster.write().await;
        cluster.kill(leader);
        cluster.write().await;
        assert_ne!(cluster.leader().await, leader);
        cluster.start(leader);
        let last = cluster.write().await;
        cluster.assert_converged(last).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_replaced_before_election_timeout() {
    for nodes in [3, 5] {
        let mut cluster = Cluster::of(nodes).await;
        // Time needed to detect the failure from missed heartbeats alone, without the closed connections.
        let detection_timeout =
            Duration::from_millis(TIMING.election_max_ms + TIMING.election_min_ms - TIMING.heartbeat_ms);
        let mut gaps = Vec::new();
        // Timing is noisy on a busy machine; one short gap proves that the election did not wait for a timeout.
        while gaps.len() < 10 && gaps.iter().all(|gap| *gap > detection_timeout / 3) {
            cluster.write().await;
            let leader = cluster.leader().await;
            let began = Instant::now();
            cluster.kill(leader);
            cluster.leader().await;
            gaps.push(began.elapsed());
            cluster.start(leader);
            let last = cluster.write().await;
            cluster.assert_converged(last).await;
        }
        assert!(gaps.len() < 10, "{nodes} nodes: {gaps:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_losing_the_leader_causes_no_election() {
    let cluster = Cluster::of(3).await;
    cluster.write().await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).leadership().borrow().term;
    let wrong = (1..=3).find(|id| *id != leader).unwrap();
    let other = (1..=3).find(|id| *id != leader && *id != wrong).unwrap();
    for _ in 0..5 {
        cluster.net.refuse(leader, wrong);
        eventually("the follower loses its leader", || {
            cluster.node(wrong).leadership().borrow().leader.is_none().then_some(())
        })
        .await;
        cluster.write().await;
        cluster.net.heal(leader, wrong);
        let last = cluster.write().await;
        cluster.assert_converged(last).await;
        assert_eq!(cluster.leader().await, leader);
        assert_eq!(cluster.node(leader).leadership().borrow().term, term, "no election was held");
    }
    // If no follower can reach the leader, a new one is elected.
    cluster.net.refuse(leader, wrong);
    cluster.net.refuse(leader, other);
    eventually("another node is leader", || cluster.current_leader().filter(|id| *id != leader)).await;
    cluster.write().await;
    cluster.rejoin(leader);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoining_follower_causes_no_election() {
    let cluster = Cluster::of(3).await;
    cluster.write().await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).leadership().borrow().term;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    cluster.isolate(follower);
    // Wait long enough for several election attempts.
    eventually("the follower loses its leader", || {
        cluster.node(follower).leadership().borrow().leader.is_none().then_some(())
    })
    .await;
    assert_eq!(cluster.node(follower).read_point().await, Err(ReadError::NoLeader));
    for _ in 0..5 {
        cluster.write().await;
    }
    cluster.rejoin(follower);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    cluster.node(follower).read_point().await.unwrap();
    assert_eq!(cluster.leader().await, leader);
    assert_eq!(cluster.node(leader).leadership().borrow().term, term, "no election was held");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_leader_acknowledges_nothing_and_loses_nothing() {
    let cluster = Cluster::of(3).await;
    let written = cluster.write().await;
    let old = cluster.leader().await;
    cluster.isolate(old);
    let reader = cluster.store(old).reader().unwrap();
    let mut decider = Leader::default();
    decider.resume(rows(&reader), reader.meta().unwrap().sum);
    let isolated_write = cluster.node(old).enqueue(decider.add());
    let read = cluster.node(old).read_point();
    // The old leader detects the loss of quorum long before it learns of a new leader.
    let told = tokio::time::timeout(Duration::from_secs(60), isolated_write.unwrap()).await;
    assert!(matches!(told, Ok(Err(SubmitError::Unknown | SubmitError::NotLeader { .. }))), "{told:?}");
    assert!(!cluster.node(old).is_leader());
    eventually("the others have a leader", || cluster.current_leader().filter(|id| *id != old)).await;
    let last = cluster.write().await;
    assert_eq!(last, written + 1, "the isolated leader's write had no effect");
    assert!(read.await.is_err());
    cluster.rejoin(old);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_of_leader_without_quorum_becomes_stale() {
    let cluster = Cluster::of(5).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    let old = cluster.leader().await;
    let follower = (1..=5).find(|id| *id != old).unwrap();
    let age = || cluster.node(follower).staleness().unwrap();
    eventually("the follower is up to date", || (age() < Duration::from_millis(200)).then_some(())).await;
    for other in (1..=5).filter(|id| ![old, follower].contains(id)) {
        cluster.net.cut(old, other);
        cluster.net.cut(follower, other);
    }
    eventually("the follower is stale", || (age() > Duration::from_secs(3)).then_some(())).await;
    eventually("the follower gives the leader up", || {
        cluster.node(follower).leadership().borrow().leader.is_none().then_some(())
    })
    .await;
    let heard = || cluster.node(old).members().into_iter().find(|member| member.node == follower)?.heard_ms;
    eventually("the leader still hears the follower", || heard().filter(|ms| *ms < 500)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_serves_no_stale_reads() {
    let cluster = Cluster::of(3).await;
    cluster.write().await;
    let old = cluster.leader().await;
    // Block the Raft thread, as in a suspended process.
    let (resume, resumed) = mpsc::channel::<()>();
    cluster.node(old).spawn(async move { assert!(resumed.recv().is_err()) });
    eventually("the others have a leader", || {
        let others = cluster.running.iter().filter(|(id, _)| **id != old);
        others.map(|(_, running)| &running.node).any(|node| node.is_leader()).then_some(())
    })
    .await;
    let new = *cluster.running.iter().find(|(id, running)| **id != old && running.node.is_leader()).unwrap().0;
    let reader = cluster.store(new).reader().unwrap();
    cluster.node(new).read_point().await.unwrap();
    let mut decider = Leader::default();
    decider.resume(rows(&reader), reader.meta().unwrap().sum);
    let written = decider.made();
    assert_eq!(cluster.node(new).submit(decider.add()).await, Ok(Outcome::Done));
    assert!(cluster.node(old).is_leader(), "the paused node still considers itself leader");
    // Reads requested before and after it resumes must both include the write acknowledged meanwhile.
    let before = cluster.node(old).read_point();
    drop(resume);
    let after = cluster.node(old).read_point();
    for point in [before, after] {
        if point.await.is_ok() {
            assert!(cluster.store(old).reader().unwrap().count(Table::Secrets).unwrap() > written);
        }
    }
    cluster.assert_converged(written).await;
    cluster.node(old).read_point().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_succeed_during_leadership_transfers() {
    let cluster = Cluster::of(3).await;
    let over = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (1..=3)
        .flat_map(|id| [cluster.node(id), cluster.node(id)])
        .map(|node| {
            let over = Arc::clone(&over);
            tokio::spawn(async move {
                while !over.load(Ordering::Relaxed) {
                    node.read_point().await?;
                }
                Ok::<_, ReadError>(())
            })
        })
        .collect();
    for _ in 0..40 {
        cluster.write().await;
        let leader = cluster.leader().await;
        // Leadership may already have changed.
        drop(cluster.node(leader).hand_over(None).await);
    }
    over.store(true, Ordering::Relaxed);
    for reader in readers {
        assert_eq!(reader.await.unwrap(), Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_is_never_ahead_of_its_own_log() {
    let cluster = Cluster::of(3).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    let leader = cluster.leader().await;
    let slow = (1..=3).find(|id| *id != leader).unwrap();
    let reader = cluster.store(slow).reader().unwrap();
    let before = reader.meta().unwrap().applied;
    cluster.running[&slow].disk.hold();
    let last = cluster.write().await;
    let committed = Some(cluster.node(leader).applied_index());
    eventually("the slow node learns the commit index", || {
        (cluster.node(slow).status().committed >= committed).then_some(())
    })
    .await;
    // Far longer than applying the entry would take.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(reader.meta().unwrap().applied, before);
    cluster.running[&slow].disk.release();
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsynced_entries_are_not_acknowledged_to_new_leader() {
    let mut cluster = Cluster::of(3).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    let leader = cluster.leader().await;
    let (slow, next) = ((1..=3).find(|id| *id != leader).unwrap(), (1..=3).rfind(|id| *id != leader).unwrap());
    // The status may lag behind the state.
    let applied = cluster.store(slow).reader().unwrap().meta().unwrap().applied.map(|at| at.index);
    let durable = cluster.node(slow).status().last_log_index.max(applied);
    let disk = cluster.running[&slow].disk.clone();
    disk.hold_appends();
    // More than one batch, so the next leader's first batches contain no new entries.
    for _ in 0..10 {
        cluster.fill(1000).await;
    }
    // A busy machine may need several attempts, and leadership may already have changed.
    for _ in 0..20 {
        if cluster.leader().await != next {
            drop(cluster.node(cluster.leader().await).hand_over(Some(next)).await);
        }
    }
    assert_eq!(cluster.leader().await, next);
    for _ in 0..100 {
        cluster.write().await;
        let members = cluster.node(next).members();
        let matched = members.iter().find(|member| member.node == slow).unwrap().matched;
        assert!(matched <= durable, "{durable:?} is durable, but {matched:?} was acknowledged");
    }
    assert_eq!(cluster.leader().await, next);
    disk.release();
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    cluster.kill(slow);
    cluster.start(slow);
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_point_waits_for_the_observer() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let told = &cluster.running[&follower].observer;
    told.slow_ms.store(50, Ordering::SeqCst);
    for _ in 0..3 {
        cluster.write().await;
        let written = cluster.store(leader).reader().unwrap().meta().unwrap().applied.unwrap().index;
        cluster.node(follower).read_point().await.unwrap();
        assert!(told.applied.load(Ordering::SeqCst) >= written, "caches are stale");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_installs_snapshot_while_readers_are_open() {
    let mut cluster = Cluster::alone(64 << 10);
    while cluster.node(1).status().purged.is_none() {
        cluster.fill(100).await;
    }
    cluster.start(2);
    let reader = cluster.store(2).reader().unwrap();
    assert_eq!(rows(&reader), 0);
    reader.pin().unwrap();
    assert_eq!(reader.count(Table::Secrets).unwrap(), 0);
    cluster.node(1).add_learner(2, "node-2").await.unwrap();
    let replaced = || (cluster.running[&2].observer.replaced.load(Ordering::SeqCst) > 0).then_some(());
    eventually("the snapshot is installed", replaced).await;
    assert_eq!(reader.count(Table::Secrets).unwrap(), 0, "a pinned reader stays in its state");
    reader.unpin().unwrap();
    assert!(rows(&reader) > 0, "and then sees the new one");
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    cluster.node(2).read_point().await.unwrap();
    cluster.node(1).promote(2).await.unwrap();
    drop(reader);
    // After a crash the node restarts from the installed snapshot.
    cluster.kill(2);
    cluster.start(2);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_snapshot_transfer_completes() {
    let mut cluster = Cluster::alone(64 << 10);
    cluster.fill(6000).await;
    eventually("the log is purged", || cluster.node(1).status().purged).await;
    cluster.start(2);
    cluster.net.fuse(1, 2, 1_500_000);
    cluster.node(1).add_learner(2, "node-2").await.unwrap();
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    assert!(cluster.running[&2].observer.replaced.load(Ordering::SeqCst) > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_receiver_resumes_and_gets_nothing_twice() {
    let mut cluster = Cluster::alone(2 << 20);
    // The snapshot then holds much that is still in the log.
    while cluster.node(1).status().purged.is_none() || cluster.node(1).status().log_bytes < 1 << 20 {
        cluster.fill(100).await;
    }
    cluster.start(2);
    cluster.net.refuse_after(1, 2, 1_500_000);
    cluster.node(1).add_learner(2, "node-2").await.unwrap();
    eventually("the transfer is cut", || cluster.net.refuses(1, 2).then_some(())).await;
    let snapshot_bytes = cluster.folder(1).join("state/outgoing-0.snapshot").metadata().unwrap().len();
    cluster.kill(2);
    cluster.start(2);
    cluster.net.heal(1, 2);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    let sent = cluster.net.bytes.load(Ordering::Relaxed);
    assert!(sent < snapshot_bytes + 700_000, "{sent} bytes for a snapshot of {snapshot_bytes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_learner_does_not_hold_a_log_that_is_over_its_limit() {
    let log_bytes_max = 256 << 10;
    let mut cluster = Cluster::alone(log_bytes_max);
    cluster.join(2).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    cluster.running[&2].disk.hold_appends();
    // 6 MiB, of which one append is in flight.
    for _ in 0..12 {
        cluster.fill(1000).await;
    }
    cluster.running[&2].disk.release();
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    // If a transfer starts before the last write, the log can pass its limit again, and a second one follows.
    let snapshots = cluster.running[&2].observer.replaced.load(Ordering::SeqCst);
    assert!((1..=2).contains(&snapshots), "it installed {snapshots} snapshots");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_retained_during_snapshot_transfer() {
    let log_bytes_max = 256 << 10;
    let mut cluster = Cluster::alone(log_bytes_max);
    cluster.fill(6000).await;
    eventually("the log is purged", || cluster.node(1).status().purged).await;
    cluster.start(2);
    cluster.net.refuse_after(1, 2, 1_500_000);
    cluster.node(1).add_learner(2, "node-2").await.unwrap();
    eventually("the transfer is cut", || cluster.net.refuses(1, 2).then_some(())).await;
    let snapshot = Some(cluster.node(1).applied_index());
    let grown = |cluster: &Cluster| {
        let status = cluster.node(1).status();
        status.log_bytes >= 2 * log_bytes_max && status.applied > snapshot
    };
    while !grown(&cluster) {
        cluster.fill(100).await;
    }
    let status = cluster.node(1).status();
    assert!(
        status.purged <= snapshot && status.applied > snapshot,
        "the learner needs the entries after the snapshot: {status:?}"
    );
    cluster.net.heal(1, 2);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    assert_eq!(cluster.running[&2].observer.replaced.load(Ordering::SeqCst), 1);
    let files = |cluster: &mut Cluster, id| {
        let files = std::fs::read_dir(cluster.folder(id).join("state")).unwrap();
        files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
    };
    assert!(!files(&mut cluster, 1).contains(&"outgoing-1.snapshot".to_owned()), "the snapshot was built only once");
    let left = files(&mut cluster, 2);
    assert!(!left.iter().any(|name| name.starts_with("arrived-") || name.starts_with("incoming")), "{left:?}");
    // Once the snapshot is installed, purging resumes; a failed member does not block it forever.
    let purges = |cluster: &Cluster| cluster.node(1).status().purged > snapshot;
    while !purges(&cluster) {
        cluster.fill(100).await;
    }
    cluster.kill(2);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_leader_provides_snapshot_to_new_learner() {
    let mut cluster = Cluster::alone(256 << 10);
    cluster.leader().await;
    while cluster.node(1).status().purged.is_none() {
        cluster.fill(200).await;
    }
    cluster.kill(1);
    // Block purging, as the audit log does at startup until it has caught up.
    cluster.start_with_observer(1, TestObserver { blocks_purge: true.into(), ..TestObserver::default() });
    cluster.running[&1].observer.blocks_purge.store(false, Ordering::SeqCst);
    cluster.join(2).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_only_voter_promotes_successor_first() {
    let mut cluster = Cluster::alone(256 << 10);
    cluster.start(2);
    cluster.node(1).add_learner(2, "node-2").await.unwrap();
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    cluster.node(1).replace(1, 2).await.unwrap();
    assert!(cluster.node(1).members().iter().all(|member| member.role == Role::Voter));
    let mut leadership = cluster.node(2).leadership();
    while !leadership.borrow_and_update().is_leader {
        let again = cluster.node(1).replace(1, 2).await;
        assert!(matches!(again, Err(ChangeError::NotLeader { .. } | ChangeError::Timeout)), "{again:?}");
    }
    let began = Instant::now();
    while let Err(error) = cluster.node(2).replace(1, 2).await {
        assert!(began.elapsed() < Duration::from_secs(60), "the new leader is still not ready: {error}");
    }
    assert_eq!(cluster.node(2).members().iter().map(|member| member.node).collect::<Vec<_>>(), [2]);
    cluster.kill(1);
    cluster.write().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_changes_survive_leader_failures() {
    let mut cluster = Cluster::of(3).await;
    cluster.join(4).await;
    for (round, gone) in (0..2).zip([4, 4]) {
        let leader = cluster.leader().await;
        let node = cluster.node(leader);
        let change =
            tokio::spawn(async move { if round == 0 { node.promote(gone).await } else { node.remove(gone).await } });
        tokio::task::yield_now().await;
        if round == 0 || leader != gone {
            change.abort();
            cluster.kill(leader);
            cluster.write().await;
            cluster.start(leader);
        }
        // The current leader completes the change.
        let want = if round == 0 { 4 } else { 3 };
        let done = async {
            loop {
                let node = cluster.node(cluster.leader().await);
                let done = if round == 0 { node.promote(gone).await } else { node.remove(gone).await };
                let voters = node.status().voters.len();
                if done.is_ok() && voters == want {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), done).await.unwrap_or_else(|_| panic!("{}", cluster.show()));
    }
    let removed = cluster.node(4);
    let last = cluster.write().await;
    let term = cluster.node(cluster.leader().await).leadership().borrow().term;
    assert!(removed.read_point().await.is_err(), "a removed node gets no response");
    let failures = || cluster.running[&4].observer.failures.lock().unwrap().first().cloned();
    let message = eventually("the node detects its removal", failures).await;
    assert!(message.contains("was removed from the cluster"), "{message}");
    drop(removed);
    cluster.kill(4);
    cluster.assert_converged(last).await;
    let leader = cluster.leader().await;
    assert_eq!(cluster.node(leader).leadership().borrow().term, term);
    let voters: Vec<u64> = cluster.node(leader).status().voters;
    assert_eq!(voters, [1, 2, 3]);
    assert_eq!(cluster.node(leader).promote(9).await, Err(ChangeError::NotMember { node: 9 }));
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    assert_eq!(cluster.node(follower).remove(leader).await, Err(ChangeError::NotLeader { leader: Some(leader) }));
    let handed = cluster.node(leader).remove(leader).await;
    assert!(matches!(handed, Err(ChangeError::NotLeader { leader: Some(_) })), "{handed:?}");
    cluster.write().await; // a new leader accepts no change before a majority has answered it
    let next = cluster.leader().await;
    cluster.node(next).remove(leader).await.unwrap();
    cluster.kill(leader);
    let other = (1..=3).find(|id| *id != leader && *id != next).unwrap();
    cluster.node(next).remove(other).await.unwrap();
    eventually("one node remains", || cluster.node(next).is_alone().then_some(())).await;
    assert_eq!(cluster.node(next).remove(next).await, Err(ChangeError::LastVoter { node: next }));
    cluster.kill(other);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redials_to_dead_node_are_limited() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let dead = (1..=3).find(|id| *id != leader).unwrap();
    cluster.kill(dead);
    cluster.write().await;
    let dials = cluster.net.dials.load(Ordering::Relaxed);
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(1) {
        cluster.write().await;
    }
    let dialled = cluster.net.dials.load(Ordering::Relaxed) - dials;
    let elapsed = began.elapsed();
    assert!(dialled < usize::try_from(elapsed.as_millis() / 25).unwrap(), "{dialled} attempts in {elapsed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_node_stops_and_reports_it() {
    let mut cluster = Cluster::of(3).await;
    cluster.fill(10).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    let leader = cluster.leader().await;
    let bad = (1..=3).find(|id| *id != leader).unwrap();
    cluster.kill(bad);
    // Tamper with a row and the state sum together, which no check of the file alone can detect.
    let folder = cluster.folder(bad).join("state");
    crate::common::forge(&folder);
    cluster.start(bad);
    cluster.write().await;
    let failures = || cluster.running[&bad].observer.failures.lock().unwrap().first().cloned();
    let message = eventually("the node reports the divergence", failures).await;
    assert!(message.contains("differs from that of the leader"), "{message}");
    for (id, running) in cluster.running.iter().filter(|(id, _)| **id != bad) {
        assert_eq!(*running.observer.failures.lock().unwrap(), Vec::<String>::new(), "node {id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_moves_to_another_address() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let moved = (1..=3).find(|id| *id != leader).unwrap();
    cluster.kill(moved);
    cluster.net.rename(moved, "elsewhere");
    cluster.start(moved);
    let last = cluster.write().await;
    cluster.node(leader).set_address(moved, "elsewhere").await.unwrap();
    cluster.assert_converged(last).await;
    eventually("the node learns its address", || {
        cluster.node(moved).members().into_iter().find(|member| member.node == moved && member.address == "elsewhere")
    })
    .await;
    assert_eq!(cluster.node(leader).set_address(9, "x").await, Err(ChangeError::NotMember { node: 9 }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_unknown_and_misidentified_peers() {
    let cluster = Cluster::of(2).await;
    cluster.write().await;
    for (peer, from, to, since, welcome) in [(2, 2, 1, 0, 0), (9, 9, 1, 0, 3), (9, 2, 1, 0, 2), (2, 2, 7, 0, 2)] {
        let response = cluster.handshake(1, peer, (from, to, since)).await;
        assert_eq!(response, Some(welcome), "{peer} as {from}");
    }
    // A peer with a newer membership is accepted: this node may have been offline when the peer was added.
    assert_eq!(cluster.handshake(1, 9, (9, 1, u64::MAX)).await, Some(0));
}

/// Injects a seeded sequence of faults while one client writes and reads. No acknowledged write is lost and no read is
/// stale.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_faults_lose_no_acknowledged_write() {
    for seed in [1, 2] {
        let mut rng = 0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(seed);
        let mut draw = |below: u64| {
            rng ^= rng << 13;
            rng ^= rng >> 7;
            rng ^= rng << 17;
            rng % below
        };
        let mut cluster = Cluster::of(3).await;
        let mut last = cluster.write().await;
        for step in 0..12 {
            let victim = 1 + draw(3);
            let fault = draw(4);
            match fault {
                0 => cluster.isolate(victim),
                1 => cluster.kill(victim),
                2 => drop(cluster.node(victim).hand_over(None).await),
                _ => cluster.net.cut(victim, 1 + victim % 3),
            }
            for _ in 0..draw(4) {
                let written = cluster.write().await;
                assert!(written > last, "seed {seed}, step {step}: row {written} after {last}");
                last = written;
            }
            if fault == 1 {
                cluster.start(victim);
            }
            cluster.rejoin(victim);
            for (id, running) in &cluster.running {
                if running.node.read_point().await.is_ok() {
                    let count = running.store.reader().unwrap().count(Table::Secrets).unwrap();
                    assert!(count > last, "seed {seed}, step {step}: node {id} has {count} rows after row {last}");
                }
            }
        }
        let last = cluster.write().await;
        cluster.assert_converged(last).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_follower_rereads_uncached_entries() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let slow = (1..=3).find(|id| *id != leader).unwrap();
    cluster.running[&slow].observer.slow_ms.store(100, Ordering::SeqCst);
    for _ in 0..10 {
        cluster.fill(200).await;
    }
    // Keeps the lag until it has been seen.
    cluster.running[&slow].observer.full.store(true, Ordering::SeqCst);
    let last = cluster.write().await;
    eventually("the follower lags", || {
        let status = cluster.node(slow).status();
        (status.last_log_index > status.applied).then_some(())
    })
    .await;
    cluster.running[&slow].observer.full.store(false, Ordering::SeqCst);
    cluster.running[&slow].observer.slow_ms.store(0, Ordering::SeqCst);
    cluster.assert_converged(last).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_full_disk_stays_a_member_and_catches_up() {
    let mut cluster = Cluster::of(3).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    let leader = cluster.leader().await;
    let (full, third) = ((1..=3).find(|id| *id != leader).unwrap(), (1..=3).rfind(|id| *id != leader).unwrap());
    let has_room = |cluster: &Cluster, room: bool| cluster.running[&full].observer.full.store(!room, Ordering::SeqCst);
    has_room(&cluster, false);
    cluster.write_one_by_one(1100).await;
    // The full node still counts towards the quorum: nothing commits without it now.
    cluster.kill(third);
    let last = cluster.write().await;
    assert!(cluster.node(full).status().applied < cluster.node(leader).status().applied);
    has_room(&cluster, true);
    cluster.assert_converged(last).await;
    cluster.start(third);
    cluster.assert_converged(last).await;

    has_room(&cluster, false);
    cluster.write_one_by_one(1100).await;
    let stopped = tokio::time::timeout(Duration::from_secs(60), cluster.node(full).shutdown()).await;
    assert!(matches!(stopped, Ok(Ok(()))), "{stopped:?}");
    cluster.kill(full);
    cluster.start(full);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

/// In a healthy cluster, followers replicate from the log even though it is purged continuously.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_keeps_up_needs_no_snapshot() {
    let mut cluster = Cluster::alone(64 << 10);
    for id in [2, 3] {
        cluster.join(id).await;
        cluster.node(1).promote(id).await.unwrap();
    }
    for _ in 0..20 {
        cluster.fill(100).await;
    }
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    for (id, running) in &cluster.running {
        eventually(&format!("node {id} purges"), || running.node.status().purged).await;
        assert_eq!(running.observer.replaced.load(Ordering::SeqCst), 0, "node {id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_follower_does_not_block_purge_and_recovers_by_snapshot() {
    let mut cluster = Cluster::alone(64 << 10);
    for id in [2, 3] {
        cluster.join(id).await;
        cluster.node(1).promote(id).await.unwrap();
    }
    let leader = cluster.leader().await;
    let dead = if leader == 3 { 2 } else { 3 };
    let before = cluster.node(dead).status().last_log_index;
    cluster.kill(dead);
    eventually("the rest agrees on a leader", || cluster.current_leader()).await;
    while cluster.node(cluster.leader().await).status().purged <= before {
        cluster.fill(100).await;
    }
    cluster.start(dead);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    assert!(cluster.running[&dead].observer.replaced.load(Ordering::SeqCst) > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_entries_are_purged_in_idle_cluster() {
    let mut cluster = Cluster::of(3).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    let logs = [1, 2, 3].map(|id| cluster.folder(id).join("log"));
    let holds_a_row = |log: &std::path::PathBuf| {
        let files = std::fs::read_dir(log).unwrap().map(|file| std::fs::read(file.unwrap().path()));
        // A file may be deleted during the listing.
        files.flatten().any(|bytes| bytes.windows(300).any(|window| window == [5; 300]))
    };
    assert!(logs.iter().all(holds_a_row));
    eventually("all nodes purge the row", || {
        cluster.clock.advance(1);
        (!logs.iter().any(holds_a_row)).then_some(())
    })
    .await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}

/// Simulates a power failure after a snapshot is installed but before the log records it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_was_installed_may_be_ahead_of_the_log() {
    let mut cluster = Cluster::alone(u64::MAX);
    cluster.join(2).await;
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    cluster.kill(2);
    cluster.fill(50).await;
    let folder = cluster.folder(2).join("state");
    cluster.store(1).snapshot_into(&folder.join("arrived")).unwrap();
    let store = Store::open(&folder, &keyward_storage::Options::default()).unwrap();
    store.install(&folder.join("arrived")).unwrap();
    drop(store);
    cluster.start(2);
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
}
