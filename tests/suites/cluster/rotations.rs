//! A rotation continues on the next leader.

use keyward_tests::cluster::Cluster;
use serde_json::json;

#[test]
fn a_rotation_continues_after_its_leader_is_killed() {
    let mut cluster = Cluster::start(3);
    let (leader, _) = cluster.await_leader(&[0, 1, 2]);
    let survivors = cluster.others(&[leader]);
    let mut client = cluster.client(survivors[0]);
    client.post("secret/data/app", &json!({ "data": { "key": "old" } })).expect(200);
    let rotate = json!({ "uri": "keyward+kv2://secret/app", "value": "second" });
    let token = client.token().to_owned();
    let headers = [("X-Vault-Token", token.as_str()), ("Content-Type", "application/json")];
    let rotated = client.send("POST", "/api/secrets/rotate", &headers, Some(rotate.to_string().as_bytes())).unwrap();
    assert_eq!(rotated.expect(200).json()["version"], 2);
    client.post("rotations/latest/rollback", &json!({ "path": "secret/app" })).expect(200);

    let start = json!({
        "path": "secret/app", "value": "new", "canary": { "min_seconds": 2 }, "overlap_seconds": 1, "auto_promote": true,
    });
    let path = format!("rotations/{}", client.post("rotations", &start).expect(201).json()["id"].as_str().unwrap());
    cluster.kill(leader);
    cluster.await_leader(&survivors);
    let (status, _) = cluster.wait("the end of the overlap", || {
        Some(client.get(&path).json()).filter(|status| status["state"] == "overlap_done")
    });
    assert_eq!(client.get("secret/data/app").expect(200).json()["data"]["data"]["key"], "new");
    client.post("secret/data/app", &json!({ "data": { "key": "direct" } })).expect(409);

    // The killed node may know of readers of the old version.
    assert!(status["usage"]["incomplete"].to_string().contains("did not answer"), "{status}");
    client.post(&format!("{path}/complete"), &json!({})).expect(409);
    let forced = client.post(&format!("{path}/complete"), &json!({ "force": true, "reason": "the node is lost" }));
    assert_eq!(forced.expect(200).json()["state"], "completed");
    assert_ne!(client.get("secret/data/app?version=1").status, 200);
}
