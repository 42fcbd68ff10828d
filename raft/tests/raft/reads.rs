//! The round trips of linearizable reads, and the majorities that they need.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keyward_raft::{Node, ReadError, Timing};

use crate::common::assert_speed;
use crate::common::latency::Latency;
use crate::common::net::{Cluster, eventually};

const ROUND_TRIP_MS: u64 = 300;
const READS: u32 = 40;

/// Starts reads all through one round trip. Returns the round trips of the fastest, and of the slowest but a quarter.
async fn round_trips(node: Arc<Node>) -> (f64, f64) {
    let round_trip = Duration::from_millis(ROUND_TRIP_MS);
    let mut reads = Vec::new();
    for _ in 0..READS {
        let (began, read) = (Instant::now(), node.read_point());
        reads.push(tokio::spawn(async move { read.await.map(|()| began.elapsed()) }));
        tokio::time::sleep(round_trip / READS).await;
    }
    let mut trips = Vec::new();
    for read in reads {
        trips.push(read.await.unwrap().unwrap().div_duration_f64(round_trip));
    }
    trips.sort_by(f64::total_cmp);
    (trips[0], trips[trips.len() * 3 / 4])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_reads_do_not_wait_for_each_other() {
    let latency = Latency::new(&[], 0);
    let timing = Timing { leader_timeout_ms: Some(5000), ..Timing::default() };
    let mut cluster = Cluster::with_latency(&latency, timing).await;
    cluster.join(4).await;
    cluster.assert_converged(cluster.write().await).await;
    for id in 1..=4 {
        cluster.node(id).read_point().await.unwrap(); // opens the links
    }
    latency.set(&[1, 2, 3, 4], ROUND_TRIP_MS);
    // The leader, a follower that is a majority with it, and a learner. Each trip varies by 20 %.
    for (id, expected) in [(1, 1.0), (2, 1.0), (4, 2.0)] {
        let (fastest, slow) = round_trips(cluster.node(id)).await;
        assert!(fastest >= expected * 0.8, "node {id} skipped a trip: {fastest}");
        assert_speed(slow < expected + 0.5, (id, slow));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_and_a_minority_or_a_learner_confirm_no_read() {
    for voters in [3, 5] {
        let mut cluster = Cluster::of(voters).await;
        let learner = voters + 1;
        cluster.join(learner).await;
        cluster.assert_converged(cluster.write().await).await;
        let leader = cluster.leader().await;
        let mut minority = vec![leader, learner];
        minority.extend((voters == 5).then_some(leader % voters + 1));
        for other in (1..=voters).filter(|id| !minority.contains(id)) {
            minority.iter().for_each(|id| cluster.net.cut(*id, other));
        }
        let reads: Vec<_> = minority.iter().map(|id| (*id, cluster.node(*id).read_point())).collect();
        for (id, read) in reads {
            assert_eq!(read.await, Err(ReadError::NoLeader), "node {id} of {voters} voters");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn far_voter_confirms_reads_once_the_near_one_is_gone() {
    let latency = Latency::new(&[], 0);
    let timing = Timing { leader_timeout_ms: Some(5000), ..Timing::default() };
    let mut cluster = Cluster::with_latency(&latency, timing).await;
    cluster.assert_converged(cluster.write().await).await;
    latency.set(&[3], ROUND_TRIP_MS);
    // Far more rounds than the far link may have probes.
    for _ in 0..300 {
        assert_eq!(cluster.node(1).read_point().await, Ok(()));
    }
    cluster.kill(2);
    assert_eq!(cluster.node(1).read_point().await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_reads_while_either_follower_is_cut_off() {
    let timing = Timing { leader_timeout_ms: Some(5000), ..Timing::default() };
    let cluster = Cluster::with_timing(3, timing).await;
    cluster.assert_converged(cluster.write().await).await;
    let leader = cluster.leader().await;

    // From the second cut on, the follower that is lost has confirmed the last read.
    for follower in (1..=3).filter(|id| *id != leader).cycle().take(6) {
        cluster.net.cut(leader, follower);
        for _ in 0..3 {
            assert_eq!(cluster.node(leader).read_point().await, Ok(()));
        }
        cluster.net.heal(leader, follower);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applied_index_includes_an_acknowledged_command() {
    let cluster = Cluster::of(3).await;
    cluster.write().await;
    let (leader, mut decider) = cluster.decider().await;
    let follower = cluster.node(leader.id() % 3 + 1);
    for _ in 0..20 {
        let before = leader.applied_index();
        let waiting = tokio::spawn(follower.wait_applied(before + 1));
        leader.submit(decider.add()).await.unwrap();
        assert!(leader.applied_index() > before);
        eventually("the follower applies it", || waiting.is_finished().then_some(())).await;
        assert!(follower.applied_index() > before);
    }
}
