//! Clusters whose nodes reach each other through proxies with delay, jitter and spikes.

use std::time::{Duration, Instant};

use keyward_tests::cluster::Cluster;
use keyward_tests::history::Operation;
use keyward_tests::load::{self, Load, LoadHandle, Run, Targets};
use keyward_tests::suite::{self, SeededRng};
use serde_json::Value;

const ALL: [usize; 3] = [0, 1, 2];
const SPIKE: Duration = Duration::from_secs(1);
/// Operations that must succeed in each phase.
const OPERATIONS_MIN: u64 = 30;

#[test]
fn cluster_forms_and_serves_at_300_ms() {
    let mut cluster = Cluster::behind_proxies(3, Duration::from_millis(300));
    let before = term(&cluster);
    let load = Load { keys: 3, ..Load::new("far", &mut SeededRng::from_env("cluster, far")) };
    let (run, ()) = load::run(&Targets::new(&cluster, &ALL), &load, |watch| {
        watch.progress(OPERATIONS_MIN);
        cluster.proxies().spike(SPIKE);
        watch.progress(OPERATIONS_MIN);
    });
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    run.check_history("far", OPERATIONS_MIN as usize);
    assert_eq!(term(&cluster), before, "a slow link must not cause an election");

    let report = members(&cluster);
    assert!(report["leader_timeout_ms"].as_u64().unwrap() > 2000, "{report}");
    for member in report["members"].as_array().unwrap().iter().filter(|member| member["leader"] == false) {
        assert!(member["round_trip_ms"].as_f64().unwrap() >= 240.0, "{report}");
    }
    let metrics = cluster.client(0).get("sys/metrics?format=prometheus").expect(200).text();
    assert!(metrics.contains("keyward_member_round_trip_seconds{"), "{metrics}");
    assert!(cluster.server(0).stderr().contains("the link to a node is slow"));

    cluster.kill(0);
    cluster.kill(1);
    cluster.wait("the last node logs why it gets no votes", || {
        let log = cluster.server(2).stderr();
        (log.contains("gets no majority of the votes") && log.contains("is unreachable")).then_some(())
    });
}

#[test]
fn delay_that_sets_in_fails_no_request() {
    let cluster = Cluster::behind_proxies(3, Duration::ZERO);
    let load = Load::new("onset", &mut SeededRng::from_env("cluster, onset"));
    let (mut run, before) = load::run(&Targets::new(&cluster, &ALL), &load, |watch| {
        watch.progress(OPERATIONS_MIN);
        let before = term(&cluster);
        cluster.proxies().set_round_trip(Duration::from_millis(80));
        watch.progress(3 * OPERATIONS_MIN);
        cluster.wait("every node has noticed", || {
            ALL.iter().all(|node| cluster.server(*node).stderr().contains("the link to a node is slow")).then_some(())
        });
        watch.progress(OPERATIONS_MIN);
        cluster.proxies().spike(SPIKE);
        watch.progress(OPERATIONS_MIN);
        before
    });
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    assert_eq!(term(&cluster), before, "a slow link must not cause an election");
    cluster.proxies().set_round_trip(Duration::ZERO);
    run.read_final_state(&cluster, &ALL);
    run.check_history("onset", OPERATIONS_MIN as usize);
}

/// Prints elections, reads, writes and the failover at each round trip. Slow links get a spike in each period.
#[test]
fn slow_links_cause_no_election_and_a_silent_leader_is_replaced() {
    let (round_trips_ms, periods, period): (&[u64], u32, _) =
        if suite::long() { (&[0, 80, 300], 3, Duration::from_secs(10)) } else { (&[80], 1, Duration::from_secs(3)) };
    let measured = period * periods;
    for &round_trip_ms in round_trips_ms {
        let mut cluster = Cluster::behind_proxies(3, Duration::from_millis(round_trip_ms));
        let before = term(&cluster);
        let load = Load { clients: 16, ..Load::new("measure", &mut SeededRng::from_env("cluster, measure")) };
        let (run, spikes) = load::run(&Targets::new(&cluster, &ALL), &load, |watch| {
            (0..periods).filter(|_| run_for(period, &cluster, watch, round_trip_ms > 0)).count()
        });
        let elections = term(&cluster) - before;
        let (leader, _) = cluster.await_leader(&ALL);
        cluster.pause(leader);
        let (_, failover) = cluster.await_leader(&cluster.others(&[leader]));
        eprintln!(
            "cluster: {round_trip_ms} ms for {measured:?}, {spikes} spikes: {elections} elections, {} failures; \
             reads: {}; writes: {}; a silent leader is replaced after {failover:.2?}",
            run.failure_count(),
            describe(&run, |operation| !operation.is_write()),
            describe(&run, Operation::is_write),
        );
        run.check_history("measure", OPERATIONS_MIN as usize);
        assert_eq!((elections, run.failure_count()), (0, 0), "{:?}", run.failures);
    }
}

/// Lets the load run for `period`, after a spike if `spikes`. Returns `spikes`.
fn run_for(period: Duration, cluster: &Cluster, watch: &LoadHandle, spikes: bool) -> bool {
    let began = Instant::now();
    if spikes {
        cluster.proxies().spike(SPIKE);
    }
    while began.elapsed() < period {
        watch.progress(1);
    }
    spikes
}

/// Describes the count and the latency of the answered operations of one kind.
fn describe(run: &Run, is_kind: impl Fn(&Operation) -> bool) -> String {
    let answered = run.history.iter().filter(|operation| is_kind(operation) && operation.answer().is_some());
    let mut times_ms: Vec<u64> =
        answered.map(|operation| (operation.returned - operation.called) / 1_000_000).collect();
    times_ms.sort_unstable();
    format!("{} (median {} ms, longest {} ms)", times_ms.len(), times_ms[times_ms.len() / 2], times_ms.last().unwrap())
}

/// Returns the leader's report of the members.
fn members(cluster: &Cluster) -> Value {
    let (leader, _) = cluster.await_leader(&cluster.awake());
    cluster.client(leader).get("sys/cluster/members").expect(200).json()["data"].take()
}

fn term(cluster: &Cluster) -> u64 {
    members(cluster)["term"].as_u64().unwrap()
}
