//! The topic gets every record of every node, though the broker and the nodes are killed under load.

use std::collections::BTreeSet;
use std::process::Command;

use keyward_tests::cluster::Cluster;
use keyward_tests::kafka::{self, Kafka, Listener};
use keyward_tests::load::{self, Load, Targets};
use keyward_tests::server::binary;
use keyward_tests::suite::SeededRng;
use serde_json::Value;

const ALL: [usize; 3] = [0, 1, 2];
const TOPIC: &str = "audit";

#[test]
fn no_record_is_lost_when_the_broker_and_nodes_are_killed() {
    let Some(mut kafka) = Kafka::start() else { return };
    kafka.create_topic(TOPIC);
    let sink = format!("brokers = [{:?}]\ntopic = {TOPIC:?}", kafka.address(Listener::Plain));
    let settings = format!("[audit]\ncompress = false\nsegment_bytes = 1048576\n[audit.kafka]\n{sink}");
    let mut cluster = Cluster::start_with(3, &settings);
    let mut rng = SeededRng::from_env("kafka");
    let kill_and_restart = |cluster: &mut Cluster, node: usize| {
        cluster.kill(node);
        cluster.restart(node);
        cluster.settle();
    };
    let targets = Targets::new(&cluster, &ALL);

    load::run(&targets, &Load::new("before", &mut rng), |watch| {
        watch.progress(200);
        let leader = cluster.await_leader(&ALL).0;
        kill_and_restart(&mut cluster, leader);
        watch.progress(200);
        kafka.kill();
        // Requests go on, and a node starts, without the broker.
        watch.progress(400);
        kill_and_restart(&mut cluster, rng.below(3) as usize);
        watch.progress(200);
    });
    for node in ALL {
        let is_down = |status: &Value| status["healthy"] == false && status["lag_records"].as_u64() > Some(0);
        kafka::await_sink(&mut cluster.client(node), "the outage is reported", is_down);
    }

    kafka.restart();
    load::run(&targets, &Load::new("after", &mut rng), |watch| {
        for node in ALL {
            watch.progress(100);
            kill_and_restart(&mut cluster, node);
        }
    });
    for node in ALL {
        kafka::await_delivery(&mut cluster.client(node));
    }
    ALL.into_iter().for_each(|node| cluster.stop(node));

    let messages = kafka.read(TOPIC);
    kafka::assert_ordered(&messages);
    let read: BTreeSet<_> = messages.iter().map(|message| message.payload.clone()).collect();
    let written: BTreeSet<_> =
        cluster.nodes.iter().flat_map(|node| kafka::lines_on_disk(&node.data.join("audit"))).collect();
    eprintln!("{} records, {} messages", written.len(), messages.len());
    assert_eq!(written.difference(&read).next(), None, "missing in the topic");
    assert_eq!(read.difference(&written).next(), None, "missing in the files");

    let dump = cluster.folder().join("dump");
    std::fs::write(&dump, kafka.kcat(&["-C", "-e", "-K", "\t", "-t", TOPIC], "")).unwrap();
    let output = Command::new(binary()).args(["audit", "verify"]).arg(&dump).env_clear().output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let verified: u64 =
        report["streams"].as_array().unwrap().iter().map(|stream| stream["events"].as_u64().unwrap()).sum();
    assert!(verified == written.len() as u64 && verified > 1000, "{report}");
}
