//! Replacing a node with one command, without reducing the cluster's availability in the meantime.

use keyward_tests::cluster::Cluster;
use keyward_tests::load::{self, Load, Targets};
use keyward_tests::suite::SeededRng;
use serde_json::{Value, json};

const ALL: [usize; 3] = [0, 1, 2];

/// Returns the member id of `node`, as listed by the node `at`.
fn id_of(cluster: &Cluster, at: usize, node: usize) -> String {
    let members = cluster.members(at).unwrap();
    let is_it = |member: &&Value| member["api_address"] == cluster.nodes[node].address;
    members.iter().find(is_it).unwrap()["id"].as_str().unwrap().to_owned()
}

#[test]
fn replaces_a_lost_node_at_the_same_address() {
    let mut cluster = Cluster::start(3);
    let lost = cluster.others(&[cluster.await_leader(&ALL).0])[0];
    let rest = cluster.others(&[lost]);
    let old = id_of(&cluster, rest[0], lost);
    cluster.kill(lost);
    std::fs::remove_dir_all(&cluster.nodes[lost].data).unwrap();
    let refused = cluster.client(rest[0]).post("sys/cluster/join-token", &json!({"replace": "nobody"}));
    assert_eq!(refused.status, 400, "{}", refused.text());
    // By its name, as an operator would.
    let token = cluster.join_token(rest[0], &json!({"replace": format!("node{lost}")}));
    let mut rng = SeededRng::from_env("replace, lost");
    let load = Load::new("replace", &mut rng);
    let targets = Targets::new(&cluster, &rest);
    let (mut run, ()) = load::run(&targets, &load, |watch| {
        watch.progress(50);
        cluster.join(lost, &token).unwrap();
        cluster.wait("the new node has replaced the old one", || {
            let members = cluster.members(cluster.leader_among(&rest)?)?;
            let voters: Vec<_> = members.iter().filter(|member| member["role"] == "voter").collect();
            (members.len() == 3 && voters.iter().all(|voter| voter["id"] != old.as_str())).then_some(())
        });
        cluster.settle();
        watch.progress(50);
    });
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    run.read_final_state(&cluster, &ALL);
    run.check_history("replace", 100);
    // The cluster tolerates the loss of a node again.
    let leader = cluster.await_leader(&ALL).0;
    let other = cluster.others(&[leader, lost])[0];
    cluster.kill(other);
    cluster.client(lost).put("secret/data/after", &json!({"data": {"x": 1}})).expect(200);
}

#[test]
fn replacement_of_a_running_node_survives_leader_failure() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.await_leader(&ALL).0;
    let old = cluster.others(&[leader])[0];
    let id = id_of(&cluster, leader, old);
    let token = cluster.join_token(leader, &json!({"replace": id}));
    let second = cluster.client(leader).post("sys/cluster/join-token", &json!({"replace": id})).expect(200).json();
    let new = cluster.add();
    cluster.join(new, &token).unwrap();
    let again = cluster.add();
    let output = cluster.join(again, second["data"]["join_token"].as_str().unwrap()).expect_err("a second successor");
    assert!(output.contains("is already replacing this member"), "{output}");
    cluster.nodes.pop();
    cluster.kill(leader);
    let (_, election) = cluster.await_leader(&cluster.others(&[leader]));
    eprintln!("replace: new leader elected {election:?} after the leader died");
    cluster.wait("the next leader completes the replacement", || {
        let members = cluster.members(cluster.leader_among(&cluster.awake())?)?;
        let known = |id: &str| members.iter().any(|member| member["id"] == id);
        (members.len() == 3 && !known(&id)).then_some(())
    });
    let output = cluster.await_exit(old);
    assert!(output.contains("removed"), "{output}");
    cluster.restart(leader);
    cluster.settle();
    cluster.client(new).put("secret/data/after", &json!({"data": {"x": 1}})).expect(200);
    let read = cluster.client(new).get("secret/data/after").expect(200).json();
    assert_eq!(read["data"]["data"]["x"], json!(1));
}
