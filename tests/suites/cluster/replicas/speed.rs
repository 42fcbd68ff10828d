//! Measurements of a replica: its reads, the delay of changes, and its effect on writes.

use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::suite;
use keyward_tests::uses::{self, PATH};
use serde_json::json;

use super::{ROUND_TRIP, await_fresh};

const READS: usize = 5000;
const CHANGES: u64 = 100;
const WRITERS: u64 = 16;
const WRITE_TIME: Duration = Duration::from_secs(4);

/// Prints the measurements.
pub(super) fn measure() {
    let single = Cluster::start(1);
    uses::write_secret(&mut single.client(0));
    eprintln!("replica: a read at a single node takes {}", reads(single.client(0)));
    drop(single);

    let mut cluster = Cluster::start(3);
    let (leader, _) = cluster.await_leader(&[0, 1, 2]);
    uses::write_secret(&mut cluster.client(leader));
    let report = |cluster: &Cluster, case: &str| {
        eprintln!("replica: {:.0} writes/s {case}", rate(cluster, leader, &case.replace([' ', '/'], "-")));
    };
    report(&cluster, "without a replica");
    let replica = cluster.add_distant(ROUND_TRIP);
    cluster.join_as_replica(replica, "far");
    await_fresh(&cluster, replica);
    eprintln!("replica: a read at the replica takes {}", reads(cluster.client(replica)));
    eprintln!("replica: a change is visible there after {}", delays(cluster.client(leader), cluster.client(replica)));
    report(&cluster, "with a healthy one");
    await_fresh(&cluster, replica);
    cluster.link(replica).set_round_trip(Duration::from_millis(300));
    cluster.link(replica).set_rate(Some(125_000));
    report(&cluster, "with one at 1 Mbit/s and 300 ms");
    cluster.link(replica).cut();
    report(&cluster, "with one that is cut off");
    cluster.kill(replica);
    cluster.link(replica).restore();
    report(&cluster, "with a dead one");
}

fn reads(mut client: Client) -> String {
    let read = |_| {
        let began = Instant::now();
        client.get(PATH).expect(200);
        began.elapsed()
    };
    describe((0..READS).map(read).collect())
}

/// Times changes from their acknowledgement by the leader to the first read at the replica that has them.
fn delays(mut near: Client, mut far: Client) -> String {
    let change = |number: u64| {
        near.post(PATH, &json!({"data": {"number": number}})).expect(200);
        let began = Instant::now();
        while far.get(PATH).expect(200).json()["data"]["data"]["number"] != number {
            assert!(began.elapsed() < Duration::from_secs(10), "the change does not arrive");
            suite::rest(Duration::from_millis(1));
        }
        began.elapsed()
    };
    describe((0..CHANGES).map(change).collect())
}

/// Returns the new secrets per second that the leader takes in `folder`.
fn rate(cluster: &Cluster, leader: usize, folder: &str) -> f64 {
    let began = Instant::now();
    let write = |writer: u64, mut client: Client| {
        let numbers = (0..).take_while(|_| began.elapsed() < WRITE_TIME);
        numbers.fold(0, |written: u32, number: u32| {
            client.post(&format!("secret/data/{folder}/{writer}/{number}"), &json!({"data": {"a": "b"}})).expect(200);
            written + 1
        })
    };
    let written: u32 = std::thread::scope(|scope| {
        let clients = (0..WRITERS).map(|writer| (writer, cluster.client(leader)));
        let writers: Vec<_> = clients.map(|(writer, client)| scope.spawn(move || write(writer, client))).collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).sum()
    });
    f64::from(written) / began.elapsed().as_secs_f64()
}

fn describe(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    format!("{:.2?} (median), {:.2?} (99th percentile)", times[times.len() / 2], times[times.len() * 99 / 100])
}
