//! Fault injection on a three-node cluster under load: no acknowledged write is lost, no read is stale, and the
//! remaining nodes keep serving.
//!
//! The short run is meant for every change. `KEYWARD_LONG=1` kills the leader 100 times. `chaos.rs` combines faults at
//! random.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyward_tests::cluster::{Cluster, MOUNT};
use keyward_tests::disk::Disk;
use keyward_tests::history::Operation;
use keyward_tests::load::{self, Load, LoadHandle, Run, Targets};
use keyward_tests::slow_disk;
use keyward_tests::suite::{self, SeededRng};
use serde_json::json;

const ALL: [usize; 3] = [0, 1, 2];
/// Operations that must succeed before and after each fault.
const OPERATIONS_MIN: u64 = 120;
/// Covers the 192 MiB reserve, a node's initial usage and the test load.
const DISK_MIB: u64 = 440;
/// Extra latency of each flush on a slow disk, and the period over which writes are counted.
const FLUSH: Duration = Duration::from_millis(100);
const SPAN: Duration = Duration::from_secs(4);
/// Time within which a leader with a slow disk must step down on a busy machine. It usually takes half as long.
const SLOW_MAX: Duration = Duration::from_secs(15);
/// Exceeds the 256 MiB at which a node compacts its log.
const SNAPSHOT_MIB: u64 = 288;
const WRITERS: u64 = 4;
/// Limits on the write outage after a leader is killed, on a busy machine with an unoptimised build: the maximum, and
/// the median, which is half of what an unresponsive leader would cause. The test prints the targets.
const GAP_MAX: Duration = Duration::from_secs(5);
const GAP_MEDIAN_MAX: Duration = Duration::from_millis(800);
/// Time within which a write must be rejected when there is no quorum.
const REFUSED_MAX: Duration = Duration::from_secs(8);

#[test]
fn a_follower_dies_and_no_request_fails() {
    let mut cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("cluster, follower");
    let load = Load::new("follower", &mut rng);
    let targets = Targets::new(&cluster, &ALL);
    let (mut run, ()) = load::run(&targets, &load, |watch| {
        watch.progress(OPERATIONS_MIN);
        let follower = cluster.others(&[leader(&cluster)])[0];
        // Requests sent directly to the killed node would fail, so stop sending to it.
        targets.set(&cluster, &cluster.others(&[follower]));
        watch.progress(OPERATIONS_MIN);
        cluster.kill(follower);
        watch.progress(2 * OPERATIONS_MIN);
        cluster.restart(follower);
        cluster.settle();
        targets.set(&cluster, &ALL);
        watch.progress(OPERATIONS_MIN);
    });
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    check_history(&cluster, &mut run, "follower");
}

#[test]
fn the_leader_dies_and_another_takes_over() {
    let kills = if suite::long() { 100 } else { 3 };
    let mut cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("cluster, leader");
    let (mut elections, mut gaps) = (Vec::new(), Vec::new());
    for round in 0..kills {
        let load = Load::new(&format!("leader{round}"), &mut rng);
        let targets = Targets::new(&cluster, &ALL);
        let (mut run, (from, to)) = load::run(&targets, &load, |watch| {
            watch.progress(OPERATIONS_MIN);
            let leader = leader(&cluster);
            let from = watch.now();
            cluster.kill(leader);
            let (_, election) = cluster.await_leader(&cluster.others(&[leader]));
            elections.push(election);
            watch.progress(OPERATIONS_MIN);
            let to = watch.now();
            cluster.restart(leader);
            cluster.settle();
            watch.progress(OPERATIONS_MIN);
            (from, to)
        });
        gaps.push(run.longest_gap(from, to));
        check_history(&cluster, &mut run, &format!("leader{round}"));
    }
    print_percentiles("kill -9 of the leader: new leader elected", &mut elections);
    print_percentiles("kill -9 of the leader: writes resumed", &mut gaps);
    suite::assert_speed(gaps.iter().all(|gap| *gap < GAP_MAX) && gaps[gaps.len() / 2] < GAP_MEDIAN_MAX, gaps);
}

#[test]
fn paused_leader_serves_no_stale_reads() {
    let mut cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("cluster, pause");
    let load = Load::new("pause", &mut rng);
    let targets = Targets::new(&cluster, &ALL);
    let (mut run, probes) = load::run(&targets, &load, |watch| {
        watch.progress(OPERATIONS_MIN);
        let old = leader(&cluster);
        let (first, _) = load::write_quiet(&cluster, old, &load, watch);
        targets.set(&cluster, &cluster.others(&[old]));
        cluster.pause(old);
        let (new, election) = cluster.await_leader(&cluster.others(&[old]));
        eprintln!("cluster: new leader elected {election:?} after the leader was paused");
        let (second, quiet) = load::write_quiet(&cluster, new, &load, watch);
        watch.progress(OPERATIONS_MIN);
        // Requests queue in its sockets. It resumes still acting as leader, unaware of its successor.
        let server = cluster.server(old);
        let mut probes = load::probe(&cluster, old, &load, watch, quiet, || server.signal("CONT"));
        probes.extend([first, second]);
        cluster.resume(old);
        cluster.settle();
        targets.set(&cluster, &ALL);
        watch.progress(OPERATIONS_MIN);
        probes
    });
    run.history.extend(probes);
    check_history(&cluster, &mut run, "pause");
}

#[test]
fn partitioned_leader_serves_no_stale_reads() {
    let Some(cluster) = Cluster::in_namespaces(3) else { return };
    let mut rng = SeededRng::from_env("cluster, cut");
    type Cut = fn(&Cluster, usize, usize);
    let cuts: [(&str, Cut); 3] = [
        ("both", |cluster, old, other| cluster.network().cut(old, other)),
        ("unheard", |cluster, old, other| cluster.network().drop_incoming(other, old)),
        ("deaf", |cluster, old, other| cluster.network().drop_incoming(old, other)),
    ];
    for (name, cut) in cuts {
        let load = Load::new(&format!("cut-{name}"), &mut rng);
        let targets = Targets::new(&cluster, &ALL);
        let (mut run, probes) = load::run(&targets, &load, |watch| {
            watch.progress(OPERATIONS_MIN);
            let old = leader(&cluster);
            let others = cluster.others(&[old]);
            let (first, quiet) = load::write_quiet(&cluster, old, &load, watch);
            targets.set(&cluster, &others);
            others.iter().for_each(|other| cut(&cluster, old, *other));
            let mut probes = while_cut_off(&cluster, old, &load, watch, quiet);
            probes.push(first);
            let dropped = cluster.network().heal();
            assert!(dropped > 0, "{name}: no packet was dropped");
            cluster.settle();
            targets.set(&cluster, &ALL);
            watch.progress(OPERATIONS_MIN);
            probes
        });
        run.history.extend(probes);
        check_history(&cluster, &mut run, &format!("cut-{name}"));
    }
}

/// Probes the old leader immediately, and again after a new leader has committed a write.
fn while_cut_off(cluster: &Cluster, old: usize, load: &Load, watch: &LoadHandle, quiet: u64) -> Vec<Operation> {
    let mut probes = load::probe(cluster, old, load, watch, quiet, || {});
    let (new, election) = cluster.await_leader(&cluster.others(&[old]));
    eprintln!("cluster: new leader elected {election:?} after probing the partitioned leader");
    let (second, quiet) = load::write_quiet(cluster, new, load, watch);
    watch.progress(OPERATIONS_MIN);
    probes.extend(load::probe(cluster, old, load, watch, quiet, || {}));
    let answered = probes.iter().filter(|probe| probe.answer().is_some()).count();
    eprintln!("cluster: {answered} of {} probes got a response from the partitioned leader", probes.len());
    probes.push(second);
    probes
}

#[test]
fn a_busy_machine_does_not_depose_the_leader() {
    let duration = Duration::from_secs(if suite::long() { 120 } else { 10 });
    let cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("cluster, busy");
    let load = Load::new("busy", &mut rng);
    let targets = Targets::new(&cluster, &ALL);
    let (mut run, elections) = load::run(&targets, &load, |watch| {
        watch.progress(OPERATIONS_MIN);
        let term = || cluster.wait("a term", || cluster.query(0, "sys/cluster/members")?["data"]["term"].as_u64()).0;
        let before = term();
        let (done, ballast) = (AtomicBool::new(false), cluster.folder().join("ballast"));
        std::thread::scope(|scope| {
            // Oversubscribe the CPUs and keep the disk busy.
            for _ in 0..2 * std::thread::available_parallelism().map_or(2, usize::from) {
                scope.spawn(|| {
                    while !done.load(Ordering::Relaxed) {
                        std::hint::spin_loop()
                    }
                });
            }
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    std::fs::write(&ballast, vec![1; 32 << 20]).unwrap();
                    std::fs::File::open(&ballast).unwrap().sync_all().unwrap();
                }
            });
            suite::rest(duration);
            done.store(true, Ordering::Relaxed);
        });
        watch.progress(OPERATIONS_MIN);
        term() - before
    });
    let (troubled, all) = (run.failure_count(), run.history.len());
    eprintln!(
        "cluster: {duration:?} on a busy machine: {elections} elections, {troubled} of {all} operations got no response"
    );
    assert!(elections * 30 <= duration.as_secs(), "a slow leader must not be treated as failed");
    check_history(&cluster, &mut run, "busy");
}

#[test]
fn partitioned_follower_rejoins_without_an_election() {
    let Some(cluster) = Cluster::in_namespaces(3) else { return };
    let mut rng = SeededRng::from_env("cluster, cut follower");
    let load = Load::new("cut-follower", &mut rng);
    let targets = Targets::new(&cluster, &ALL);
    let (mut run, ()) = load::run(&targets, &load, |watch| {
        watch.progress(OPERATIONS_MIN);
        let leader = leader(&cluster);
        let follower = cluster.others(&[leader])[0];
        targets.set(&cluster, &cluster.others(&[follower]));
        watch.progress(OPERATIONS_MIN);
        cluster.network().isolate(follower);
        // Long enough for several election timeouts on the follower.
        suite::rest(Duration::from_secs(3));
        watch.progress(OPERATIONS_MIN);
        assert!(cluster.network().heal() > 0, "no packet was dropped");
        cluster.settle();
        targets.set(&cluster, &ALL);
        watch.progress(OPERATIONS_MIN);
        assert_eq!(cluster.leader_among(&ALL), Some(leader), "a returning follower must not depose the leader");
    });
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    check_history(&cluster, &mut run, "cut-follower");
}

#[test]
fn rolling_restart_fails_no_request() {
    let mut cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("cluster, rolling");
    let load = Load::new("rolling", &mut rng);
    let targets = Targets::new(&cluster, &ALL);
    let mut gaps = Vec::new();
    let (mut run, spans) = load::run(&targets, &load, |watch| {
        let leader = leader(&cluster);
        let mut spans = Vec::new();
        for node in cluster.others(&[leader]).into_iter().chain([leader]) {
            targets.set(&cluster, &cluster.others(&[node]));
            watch.progress(OPERATIONS_MIN);
            let from = watch.now();
            cluster.stop(node);
            watch.progress(OPERATIONS_MIN);
            spans.push((from, watch.now()));
            cluster.restart(node);
            cluster.settle();
            targets.set(&cluster, &ALL);
            watch.progress(OPERATIONS_MIN);
        }
        spans
    });
    gaps.extend(spans.into_iter().map(|(from, to)| run.longest_gap(from, to)));
    eprintln!("cluster: write outages while stopping each follower and then the leader: {gaps:?}");
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    check_history(&cluster, &mut run, "rolling");
}

#[test]
fn acknowledged_writes_survive_killing_all_nodes() {
    let mut cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("cluster, all");
    let load = Load::new("all", &mut rng);
    let targets = Targets::new(&cluster, &ALL);
    let (mut run, ()) = load::run(&targets, &load, |watch| {
        watch.progress(2 * OPERATIONS_MIN);
        ALL.into_iter().for_each(|node| cluster.kill(node));
        ALL.into_iter().for_each(|node| cluster.restart(node));
        cluster.settle();
        watch.progress(OPERATIONS_MIN);
    });
    check_history(&cluster, &mut run, "all");
}

#[test]
fn leader_rejects_writes_until_quorum_returns() {
    let mut cluster = Cluster::start(3);
    let leader = leader(&cluster);
    let others = cluster.others(&[leader]);
    let write = |cluster: &Cluster, number: u64| {
        let mut client = cluster.client(leader).with_timeout(REFUSED_MAX);
        client.put(&format!("{MOUNT}/data/alone"), &json!({"data": {"number": number}}))
    };
    write(&cluster, 0).expect(200);
    others.iter().for_each(|node| cluster.kill(*node));
    let start = std::time::Instant::now();
    // The first write reaches the leader's log but gets no acknowledgements. The second arrives after the node has
    // detected the loss of quorum.
    for number in [1, 2] {
        write(&cluster, number).expect(503);
    }
    eprintln!("cluster: a leader without quorum rejected two writes within {:?}", start.elapsed());
    cluster.restart(others[0]);
    cluster.wait("writes are accepted again", || (write(&cluster, 3).status == 200).then_some(()));
    let read = cluster.client(others[0]).get(&format!("{MOUNT}/data/alone")).expect(200).json();
    assert_eq!(read["data"]["data"]["number"], json!(3));
}

#[test]
fn nodes_rejoin_after_an_address_change() {
    let mut cluster = Cluster::start(3);
    let first = leader(&cluster);
    for node in [cluster.others(&[first])[0], first] {
        cluster.stop(node);
        let moved = cluster.nodes[node].node_address.replace(":8201", ":8211");
        cluster.nodes[node].configure(|table| {
            table["cluster"].as_table_mut().unwrap().insert("listen".to_owned(), moved.clone().into());
        });
        cluster.nodes[node].node_address = moved;
        cluster.restart(node);
        // New entries reach the node over connections that the leader opens.
        cluster.client(node).put(&format!("{MOUNT}/data/moved"), &json!({"data": {"node": node}})).expect(200);
        cluster.settle();
        let members = cluster.members(node).unwrap();
        assert!(members.iter().any(|member| member["node_address"] == cluster.nodes[node].node_address.as_str()));
    }
}

#[test]
fn full_disk_on_one_node_does_not_stop_the_others() {
    let Some(disk) = Disk::of_mib(DISK_MIB) else { return };
    let mut cluster = Cluster::start(2);
    let full = cluster.add_on(disk);
    let token = cluster.join_token(0, &json!({}));
    cluster.join(full, &token).unwrap();
    cluster.settle();
    let mut rng = SeededRng::from_env("cluster, full disk");
    for is_leader in [false, true] {
        let name = format!("full-disk-of-{}", if is_leader { "leader" } else { "follower" });
        let load = Load::new(&name, &mut rng);
        step_down_until(&cluster, |leader| (leader == full) == is_leader);
        let targets = Targets::new(&cluster, &cluster.others(&[full]));
        let (mut run, ()) = load::run(&targets, &load, |watch| {
            watch.progress(OPERATIONS_MIN);
            cluster.disk(full).fill();
            // The node gives up leadership, and is not elected until it has space again.
            let (_, took) = cluster.await_leader(&cluster.others(&[full]));
            if is_leader {
                eprintln!("cluster: new leader elected {took:?} after the leader's disk filled up");
            }
            watch.progress(2 * OPERATIONS_MIN);
            suite::rest(Duration::from_secs(1));
            assert_ne!(leader(&cluster), full);
            cluster.disk(full).clear(DISK_MIB);
            cluster.settle();
            targets.set(&cluster, &ALL);
            watch.progress(OPERATIONS_MIN);
        });
        assert!(is_leader || run.failure_count() == 0, "{:?}", run.failures);
        check_history(&cluster, &mut run, &name);
    }
}

#[test]
fn a_follower_with_a_slow_disk_does_not_slow_writes() {
    if !slow_disk::available() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let mut rng = SeededRng::from_env("cluster, slow disk");
    let load = Load::new("slow-disk", &mut rng);
    let follower = cluster.others(&[leader(&cluster)])[0];
    // Requests to the slow node wait for its audit log, so it is checked separately.
    let targets = Targets::new(&cluster, &cluster.others(&[follower]));
    let (mut run, spans) = load::run(&targets, &load, |watch| {
        let span = || {
            watch.progress(OPERATIONS_MIN);
            let from = watch.now();
            suite::rest(SPAN);
            (from, watch.now())
        };
        let before = span();
        cluster.stop(follower);
        cluster.nodes[follower].flush = Some(FLUSH);
        cluster.restart(follower);
        cluster.settle();
        let after = span();
        let start = std::time::Instant::now();
        cluster.client(follower).get(&format!("{MOUNT}/config")).expect(200);
        let took = start.elapsed();
        assert!(took >= FLUSH, "its disk is not slow: it answered in {took:?}");
        cluster.await_applied(&ALL);
        assert_ne!(leader(&cluster), follower);
        [before, after]
    });
    let [before, after] = spans.map(|(from, to)| run.writes(from, to));
    eprintln!(
        "cluster: {before} writes in {SPAN:?} with three disks alike, {after} with one whose flushes take {FLUSH:?} more"
    );
    suite::assert_speed(2 * after >= before, (after, before));
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    check_history(&cluster, &mut run, "slow-disk");
}

#[test]
fn a_leader_with_a_slow_disk_steps_down() {
    if !slow_disk::available() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let others = cluster.others(&[leader(&cluster)]);
    let (slow, third) = (others[0], others[1]);
    cluster.stop(slow);
    cluster.nodes[slow].flush = Some(FLUSH);
    cluster.restart(slow);
    cluster.settle();
    // With the third node stopped, only the slow node can take over.
    cluster.stop(third);
    step_down_until(&cluster, |leader| leader == slow);
    cluster.restart(third);
    let mut rng = SeededRng::from_env("cluster, slow leader");
    let load = Load::new("slow-leader", &mut rng);
    let others = cluster.others(&[slow]);
    let (mut run, ()) = load::run(&Targets::new(&cluster, &others), &load, |watch| {
        let (_, took) = cluster.await_leader(&others);
        eprintln!(
            "cluster: new leader elected after {took:?} of writes with a leader whose flushes take {FLUSH:?} more"
        );
        suite::assert_speed(took < SLOW_MAX, took);
        watch.progress(2 * OPERATIONS_MIN);
        assert_ne!(leader(&cluster), slow, "the slow node must not regain leadership");
    });
    let stderr = cluster.server(slow).stderr();
    assert!(stderr.contains("the disk of this node is slower than those of the others"), "{stderr}");
    check_history(&cluster, &mut run, "slow-leader");
}

#[test]
fn a_snapshot_that_was_cut_off_completes_and_leaves_no_files() {
    let Some(mut cluster) = Cluster::in_namespaces_with_spare(1, 1) else { return };
    let text = "x".repeat(1 << 20);
    let body = json!({"data": {"text": text}});
    // Write more than the log retains, so that the next node needs a snapshot.
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (mut client, body) = (cluster.client(0), &body);
            scope.spawn(move || {
                for number in (writer..SNAPSHOT_MIB).step_by(WRITERS as usize) {
                    client.put(&format!("{MOUNT}/data/large{number}"), body).expect(200);
                }
            });
        }
    });
    cluster.wait("the log is purged", || {
        let metrics = cluster.client(0).get("sys/metrics").expect(200).json();
        let log = metrics["Gauges"].as_array()?.iter().find(|gauge| gauge["Name"] == "keyward_log_bytes")?;
        (log["Value"].as_f64()? < f64::from(128 << 20)).then_some(())
    });
    let joiner = cluster.add();
    // Set beforehand: on a busy machine the whole snapshot arrives before this test could cut the link.
    cluster.network().drop_incoming_after(joiner, 0, 64 << 20);
    cluster.join(joiner, &cluster.join_token(0, &json!({}))).unwrap();
    let state = |node: usize| cluster.nodes[node].data.join("state");
    let arrived = || {
        let mut files = std::fs::read_dir(state(joiner)).unwrap().flatten();
        let incoming = files.find(|file| file.file_name().to_string_lossy().starts_with("incoming"));
        incoming.and_then(|file| file.metadata().ok()).map_or(0, |file| file.len())
    };
    cluster.wait("a part of the snapshot", || (arrived() > 16 << 20).then_some(()));
    cluster.network().cut(0, joiner);
    // Longer than the timeout on either side.
    suite::rest(Duration::from_secs(12));
    assert!(cluster.network().heal() > 0, "no packet was dropped");
    cluster.settle();
    assert_eq!(cluster.leader_among(&[0, joiner]), Some(0));
    for number in [0, SNAPSHOT_MIB - 1] {
        let response = cluster.client(joiner).get(&format!("{MOUNT}/data/large{number}")).expect(200).json();
        assert_eq!(response["data"]["data"]["text"], json!(text));
    }
    // The leader keeps its snapshot file for 30 seconds, in case another node needs it.
    for node in [0, joiner] {
        let left = || {
            let names = std::fs::read_dir(state(node)).unwrap().map(|entry| entry.unwrap().file_name());
            names.map(|name| name.into_string().unwrap()).filter(|name| name.ends_with(".snapshot")).collect::<Vec<_>>()
        };
        cluster.wait(&format!("no snapshot is left on node {node}"), || left().is_empty().then_some(()));
    }
}

/// Steps down leaders until `is_wanted` accepts the current one.
fn step_down_until(cluster: &Cluster, is_wanted: impl Fn(usize) -> bool) {
    cluster.wait("the wanted leader", || {
        let leader = leader(cluster);
        if is_wanted(leader) {
            return Some(());
        }
        // A voter that lags is chosen last.
        cluster.await_applied(&cluster.awake());
        cluster.client(leader).call("PUT", "sys/step-down", None).expect(204);
        None
    });
}

fn leader(cluster: &Cluster) -> usize {
    cluster.await_leader(&cluster.awake()).0
}

/// Reads back all written secrets from every node, then checks the history for linearizability.
fn check_history(cluster: &Cluster, run: &mut Run, name: &str) {
    cluster.settle();
    run.read_final_state(cluster, &ALL);
    run.check_history(name, 2 * OPERATIONS_MIN as usize);
}

/// Prints the median, 99th percentile, minimum and maximum of `times`.
fn print_percentiles(what: &str, times: &mut [Duration]) {
    times.sort_unstable();
    let at = |percentile: usize| times[(times.len() * percentile / 100).min(times.len() - 1)];
    eprintln!(
        "cluster: {what} after {:?} (median), {:?} (99 %), {:?} to {:?}, {} samples; targets: 0.4 s, 1 s, below 2 s",
        at(50),
        at(99),
        at(0),
        at(100),
        times.len()
    );
}
