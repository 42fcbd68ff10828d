//! Clusters on slow links, with the default timing.

use std::time::{Duration, Instant};

use keyward_model::{Outcome, Table};
use keyward_raft::{ReadError, Timing};

use crate::common::latency::Latency;
use crate::common::net::{Cluster, eventually};

const ALL: [u64; 3] = [1, 2, 3];
const SPIKE: Duration = Duration::from_secs(1);

/// Writes once, and then reads the write on every node. Each must succeed at the first attempt.
async fn assert_serves(cluster: &Cluster) {
    let (leader, mut decider) = cluster.decider().await;
    assert_eq!(leader.submit(decider.add()).await, Ok(Outcome::Done), "{}", cluster.show());
    let reads: Vec<_> = cluster.running.values().map(|running| (running, running.node.read_point())).collect();
    for (running, read) in reads {
        assert_eq!(read.await, Ok(()), "{}", cluster.show());
        assert_eq!(running.store.reader().unwrap().count(Table::Secrets).unwrap(), decider.made());
    }
}

/// Waits until `node` has measured about `round_trip_ms` to every other node.
async fn await_measured(cluster: &Cluster, node: u64, round_trip_ms: u128) {
    let expected = round_trip_ms * 3 / 4..round_trip_ms * 3 / 2 + 30;
    eventually("the round trips are measured", || {
        let round_trips = cluster.node(node).members().into_iter().filter_map(|member| member.link.round_trip);
        (round_trips.filter(|time| expected.contains(&time.as_millis())).count() == ALL.len() - 1).then_some(())
    })
    .await;
}

/// Asserts that the cluster serves during a spike, and that no node's view of the leader changes.
async fn assert_survives_spike(cluster: &Cluster, latency: &Latency) {
    assert_serves(cluster).await;
    let views = ALL.map(|id| {
        let mut view = cluster.node(id).leadership();
        view.mark_unchanged();
        view
    });
    latency.spike(SPIKE);
    assert_serves(cluster).await;
    assert!(views.iter().all(|view| !view.has_changed().unwrap()), "{}", cluster.show());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_forms_hands_over_and_fails_over_at_300_ms() {
    let latency = Latency::new(&ALL, 300);
    let mut cluster = Cluster::with_latency(&latency, Timing::default()).await;
    let term = cluster.node(1).status().term;
    assert_survives_spike(&cluster, &latency).await;
    assert_eq!((cluster.leader().await, cluster.node(1).status().term), (1, term));

    assert_eq!(cluster.node(1).hand_over(None).await, Ok(()));
    let second = cluster.leader().await;
    assert_eq!(cluster.node(second).status().term, term + 1);
    cluster.write().await;

    cluster.isolate(second);
    let stale_read = cluster.node(second).read_point();
    eventually("another node leads", || cluster.current_leader().filter(|id| *id != second)).await;
    assert_eq!(stale_read.await, Err(ReadError::NoLeader), "a longer timeout is no lease");
    cluster.kill(second);
    cluster.write().await;
    assert_serves(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delay_that_sets_in_costs_no_election() {
    for round_trip_ms in [80, 300] {
        let latency = Latency::new(&ALL, 0);
        let cluster = Cluster::with_latency(&latency, Timing::default()).await;
        assert_serves(&cluster).await;
        let before = *cluster.node(1).leadership().borrow();
        latency.set(&ALL, round_trip_ms);
        assert_serves(&cluster).await;
        for id in ALL {
            await_measured(&cluster, id, round_trip_ms.into()).await;
        }
        assert_survives_spike(&cluster, &latency).await;
        assert_eq!(*cluster.node(1).leadership().borrow(), before, "at {round_trip_ms} ms");

        latency.set(&ALL, 0);
        eventually("the timeouts are short again", || cluster.node(2).margin().is_zero().then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn far_node_does_not_slow_the_near_ones_and_can_lead() {
    let latency = Latency::new(&[3], 300);
    let cluster = Cluster::with_latency(&latency, Timing::default()).await;
    // The near nodes have formed the cluster without waiting for the far one.
    await_measured(&cluster, 3, 300).await;
    assert_serves(&cluster).await;
    eventually("only the far link has a margin", || {
        let margins = cluster.node(2).members().into_iter().map(|member| member.link.margin);
        margins.map(|margin| margin > SPIKE).eq([false, false, true]).then_some(())
    })
    .await;
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        let began = Instant::now();
        cluster.write().await;
        fastest = fastest.min(began.elapsed());
    }
    assert!(fastest < Duration::from_millis(200), "{fastest:?}");

    assert_eq!(cluster.node(1).hand_over(Some(3)).await, Ok(()));
    cluster.write().await;
    assert_survives_spike(&cluster, &latency).await;
    assert_eq!(cluster.leader().await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configured_leader_timeout_covers_a_spike_on_a_fast_network() {
    let latency = Latency::new(&ALL, 0);
    let timing = Timing { leader_timeout_ms: Some(2000), ..Timing::default() };
    assert_survives_spike(&Cluster::with_latency(&latency, timing).await, &latency).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_hear_the_leader_while_their_responses_wait_for_the_disk() {
    let cluster = Cluster::of(3).await;
    cluster.write().await;
    let (leader, term) = (cluster.leader().await, cluster.node(1).status().term);
    // The new leader's first heartbeats wait until its vote is durable, which takes longer than an election timeout.
    let (successor, slow) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.running[&slow].disk.hold();
    assert_eq!(cluster.node(leader).hand_over(Some(successor)).await, Ok(()));
    tokio::time::sleep(Duration::from_millis(1500)).await;
    cluster.running[&slow].disk.release();
    let last = cluster.write().await;
    cluster.assert_converged(last).await;
    assert_eq!((cluster.leader().await, cluster.node(slow).status().term), (successor, term + 1));
}
