//! Read counts on three nodes: any node merges them, and a result without all of them says so.

use keyward_tests::cluster::Cluster;
use serde_json::{Value, json};

/// The readers as `node` reports them, once it can.
fn readers(cluster: &Cluster, node: usize) -> Value {
    let ask = || Some(cluster.client(node).get("sys/readers/secret/db")).filter(|response| response.status == 200);
    cluster.wait("the readers", ask).0.json()["data"].take()
}

fn summary(found: &Value) -> Value {
    json!([found["readers"][0]["reads"], found["incomplete"], found["missing_nodes"], found["lost_until"].is_string()])
}

#[test]
fn counts_are_merged_and_survive_a_restart_and_losses_are_reported() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    let (asking, other) = (cluster.others(&[leader])[0], cluster.others(&[leader])[1]);
    let missing = json!([format!("node{other}")]);
    let read = |cluster: &Cluster, node: usize| {
        let stale = [("X-Keyward-Consistency", "stale")];
        // A stale read is never forwarded, so it is counted by this node.
        cluster.client(node).call_with("GET", "secret/data/db", &stale, None).expect(200);
    };
    cluster.client(leader).post("secret/data/db", &json!({ "data": { "a": "b" } })).expect(200);
    cluster.await_applied(&[0, 1, 2]);
    (0..3).for_each(|node| read(&cluster, node));
    for node in 0..3 {
        assert_eq!(summary(&readers(&cluster, node)), json!([3, false, [], false]), "node {node}");
    }

    cluster.stop(other);
    assert_eq!(summary(&readers(&cluster, asking)), json!([2, true, missing, false]));
    let restart = |cluster: &mut Cluster| {
        cluster.restart(other);
        let answered = || Some(readers(cluster, asking)).filter(|found| found["missing_nodes"] == json!([]));
        cluster.wait("the node answers", answered).0
    };
    assert_eq!(summary(&restart(&mut cluster)), json!([3, false, [], false]));

    cluster.pause(other);
    assert_eq!(summary(&readers(&cluster, asking)), json!([2, true, missing, false]));
    cluster.resume(other);

    cluster.kill(other);
    assert_eq!(summary(&restart(&mut cluster)), json!([3, true, [], true]));
}
