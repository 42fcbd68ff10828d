//! Learners that stay learners: they cost the voters nothing, and learn of commits at once.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use keyward_model::Outcome;
use keyward_raft::{ReadError, Timing};

use crate::common::latency::Latency;
use crate::common::net::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn far_learners_lengthen_only_their_own_timeouts() {
    let latency = Latency::new(&[4, 5], 300);
    let mut cluster = Cluster::with_latency(&latency, Timing::default()).await;
    cluster.join(4).await;
    cluster.join(5).await;
    cluster.assert_converged(cluster.write().await).await;
    let is_long = |margin: Duration| margin > Duration::from_secs(1);
    eventually("only the links to learners have a margin", || {
        let voters = (1..=3).all(|id| cluster.node(id).margin().is_zero() && is_long(cluster.node(id).margin_to(4)));
        (voters && is_long(cluster.node(4).margin())).then_some(())
    })
    .await;
    assert_eq!(cluster.node(4).candidacies().await.into_keys().collect::<Vec<_>>(), [1, 2, 3, 4]);
    let dialled = cluster.net.dialled.lock().unwrap().clone();
    assert!(dialled.contains(&(4, 1)) && !dialled.contains(&(4, 5)) && !dialled.contains(&(5, 4)), "{dialled:?}");

    cluster.isolate(4);
    let cut_off = cluster.node(4).read_point();
    cluster.node(cluster.leader().await).hand_over(None).await.unwrap();
    let last = cluster.write().await;
    assert_eq!(cut_off.await, Err(ReadError::NoLeader));
    cluster.rejoin(4);
    cluster.assert_converged(last).await;
    assert_eq!(cluster.node(4).read_point().await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_reaches_followers_and_learners_without_a_heartbeat() {
    let timing = Timing { heartbeat_ms: 2000, election_min_ms: 4000, election_max_ms: 8000, leader_timeout_ms: None };
    let mut cluster = Cluster::with_latency(&Latency::new(&[4], 80), timing).await;
    cluster.join(4).await;
    cluster.assert_converged(cluster.write().await).await;
    let (leader, mut decider) = cluster.decider().await;
    let mut waited = Duration::ZERO;
    for _ in 0..5 {
        // More batches than a link may have appends in flight.
        for _ in 0..80 {
            assert_eq!(leader.submit(decider.add()).await, Ok(Outcome::Done));
        }
        let (index, began) = (leader.applied_index(), Instant::now());
        for id in 2..=4 {
            cluster.node(id).wait_applied(index).await;
        }
        waited += began.elapsed();
    }
    assert!(waited < Duration::from_millis(timing.heartbeat_ms), "{waited:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_voter_reads_at_once_and_is_never_behind_its_learner() {
    let mut cluster = Cluster::alone(u64::MAX);
    cluster.join(2).await;
    cluster.assert_converged(cluster.write().await).await;
    let ((leader, mut decider), learner) = (cluster.decider().await, cluster.node(2));
    assert!(leader.is_alone() && !learner.is_alone());
    // Longer than a heartbeat interval.
    cluster.running[&1].observer.slow_ms.store(200, Ordering::SeqCst);
    let before = leader.applied_index();
    let writing = tokio::spawn(leader.submit(decider.add()));
    learner.wait_applied(before + 1).await;
    assert!(leader.applied_index() > before, "a read at the leader would miss what a read at the learner saw");
    assert_eq!(writing.await.unwrap(), Ok(Outcome::Done));
    assert_eq!(learner.read_point().await, Ok(()));

    cluster.isolate(2);
    assert_eq!(leader.read_point().now_or_never(), Some(Ok(())));
}
