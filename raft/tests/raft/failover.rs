//! The replacement of a silent leader, and silences that must cause no election.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use keyward_raft::Timing;

use crate::common::net::{Cluster, TIMING, eventually};

/// The usual timer takes nine seconds and the early one 0.8, so that even a busy machine tells them apart.
const SLOW_TIMING: Timing =
    Timing { heartbeat_ms: 200, election_min_ms: 4000, election_max_ms: 5000, leader_timeout_ms: None };

/// Blocks the raft thread of `id`, as in a stopped process, until the result is dropped.
fn pause(cluster: &Cluster, id: u64) -> mpsc::Sender<()> {
    let (resume, resumed) = mpsc::channel();
    cluster.node(id).spawn(async move { assert!(resumed.recv().is_err()) });
    resume
}

/// Returns a cluster led by node 1, whose followers would give it up early.
async fn calm_cluster(voters: u64) -> Cluster {
    let cluster = Cluster::with_timing(voters, SLOW_TIMING).await;
    cluster.assert_converged(cluster.write().await).await;
    eventually("the followers have an early timeout", || {
        (2..=voters).all(|id| cluster.node(id).early_timeout().is_some()).then_some(())
    })
    .await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_leader_is_replaced_early_in_one_election() {
    let replace = async |voters, is_stopped: bool| {
        let cluster = calm_cluster(voters).await;
        let (term, lost) = (cluster.node(1).status().term, tokio::spawn(cluster.node(2).wait_lost(1)));
        let began = Instant::now();
        let _paused = is_stopped.then(|| pause(&cluster, 1));
        if !is_stopped {
            cluster.isolate(1);
        }
        let next = eventually("another node leads", || cluster.current_leader().filter(|id| *id != 1)).await;
        cluster.write().await;
        let usual = Duration::from_millis(SLOW_TIMING.election_max_ms + SLOW_TIMING.election_min_ms - 500);
        assert!(began.elapsed() < usual, "{voters} voters: {:?}", began.elapsed());
        assert_eq!(cluster.node(next).status().term, term + 1);
        eventually("a follower stops waiting for the old leader", || lost.is_finished().then_some(())).await;
    };
    tokio::join!(replace(3, true), replace(5, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_is_not_lost_if_one_follower_misses_it_or_it_hands_over() {
    let cluster = calm_cluster(3).await;
    let before = *cluster.node(1).leadership().borrow();
    let early = cluster.node(3).early_timeout().unwrap_or_default();
    cluster.net.cut(1, 3);
    // Denied pre-votes change nothing that could be awaited.
    tokio::time::sleep(early + Duration::from_secs(1)).await;
    assert_eq!(*cluster.node(1).leadership().borrow(), before, "{}", cluster.show());

    cluster.node(1).hand_over(Some(2)).await.unwrap();
    assert_eq!(cluster.leader().await, 2);
    assert_eq!(cluster.node(2).wait_lost(1).now_or_never(), None, "it still answers the requests that it has");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_a_majority_releases_the_follower_that_the_others_need() {
    let cluster = Cluster::of(5).await;
    cluster.assert_converged(cluster.write().await).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=5).filter(|id| *id != old).collect();
    // The leader keeps one follower, which is a majority together with the two that have lost the leader.
    cluster.isolate(others[0]);
    others[2..].iter().for_each(|id| cluster.net.cut(old, *id));
    eventually("another node leads", || cluster.current_leader().filter(|id| *id != old)).await;
    cluster.write().await;
    cluster.rejoin(others[0]);
    cluster.rejoin(old);
    cluster.assert_converged(cluster.write().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pause_of_all_nodes_causes_no_election() {
    let cluster = Cluster::of(3).await;
    cluster.assert_converged(cluster.write().await).await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).status().term;
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let (paused_followers, paused_leader) = (followers.map(|id| pause(&cluster, id)), pause(&cluster, leader));
    tokio::time::sleep(Duration::from_millis(3 * TIMING.election_max_ms)).await;
    drop(paused_followers);
    // Long enough for an election, if the followers counted their own pause.
    tokio::time::sleep(Duration::from_millis(2 * TIMING.heartbeat_ms)).await;
    drop(paused_leader);
    cluster.assert_converged(cluster.write().await).await;
    assert_eq!((cluster.leader().await, cluster.node(leader).status().term), (leader, term));
}
