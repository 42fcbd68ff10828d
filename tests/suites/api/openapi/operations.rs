//! Calls the operations on the cluster and on backups. They need durable nodes.

use std::path::Path;
use std::time::Duration;

use keyward_tests::server::Server;
use keyward_tests::suite;
use serde_json::json;

use super::client::Api;

const JOIN_MAX: Duration = Duration::from_secs(60);

/// Starts and initialises a node in `data`. Also returns the key of its key file.
fn durable(data: &Path) -> (Api, String) {
    let mut api = Api::start();
    api.server = Server::durable(data);
    api.token = api.server.initialise();
    (api, suite::read(data.join("seal/key")).trim().to_owned())
}

#[test]
fn cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (mut api, key) = durable(&dir.path().join("one"));
    let none = json!({});
    assert_eq!(api.call("listSeals", &none)["data"]["seals"][0]["name"], "keyfile");
    api.call("planFormatUpgrade", &none);
    api.post("upgradeFormat", &json!({ "force": false }));
    api.call("endClusterDuties", &none);

    api.call("startRootRotation", &none);
    api.call("cancelRootRotation", &none);
    assert_eq!(api.call("getRootRotation", &none)["data"]["started"], false);
    api.post("startRootRotation", &json!({ "with": "keyfile" }));
    let nonce = api.call("getRootRotation", &none)["data"]["nonce"].take();
    assert_eq!(api.post("enterRootRotationKey", &json!({ "key": key, "nonce": nonce }))["data"]["complete"], true);

    let token = api.post("createJoinToken", &json!({ "ttl": "5m", "name": "two" }))["data"].take();
    assert_eq!(token["ttl"], 300);
    let data = dir.path().join("two");
    let place = ["--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0", "--plain"];
    let _two =
        Server::start(&[&place[..], &["--name", "two", "--join", token["join_token"].as_str().unwrap()]].concat());
    suite::wait_for("the new node has caught up", JOIN_MAX, || {
        let members = api.call("listClusterMembers", &none)["data"]["members"].take();
        members.as_array()?.iter().any(|member| member["name"] == "two" && member["lag"] == 0).then_some(())
    });

    api.call("promoteClusterMember", &json!({ "node": "two", "body": { "force": true } }));
    api.call("removeClusterMember", &json!({ "node": "two", "force": true }));
    api.call("rotateNodeCa", &none);
    api.assert_all_called("cluster");
}

/// The shares would be returned in clear to somebody who asked for encrypted ones.
#[test]
fn a_rotation_of_the_root_key_refuses_pgp_keys() {
    let server = Server::dev();
    let mut client = server.client();
    for name in ["pgp_keys", "recovery_pgp_keys", "PGP_Keys"] {
        let refusal = client.put("sys/root-rotation/init", &json!({ name: ["keybase:ann"] })).expect(400).text();
        assert!(refusal.contains("this endpoint takes"), "{refusal}");
    }
    assert_eq!(client.get("sys/root-rotation/init").expect(200).json()["data"]["started"], false);
}

#[test]
fn backups() {
    let dir = tempfile::tempdir().unwrap();
    let (mut api, key) = durable(&dir.path().join("old"));
    let mut root = api.server.client().with_token(&api.token);
    root.post("sys/mounts/secret", &json!({ "type": "kv-v2" })).expect(204);
    for value in ["1", "2"] {
        root.post("secret/data/db", &json!({ "data": { "v": value } })).expect(200);
    }
    let backup = root.get("sys/storage/raft/snapshot").expect(200).body;
    let manifest = json!(keyward_backup::format::manifest(backup.as_slice()).unwrap());
    root.post("secret/destroy/db", &json!({ "versions": [2] })).expect(204);

    api.send("downloadDestructions", &json!({}), None).expect(200);
    let erasure = api.call("getErasure", &json!({ "secret": "secret/db", "version": 2 }));
    assert_eq!(erasure["data"]["versions"][0]["recoverable"], true);
    let restored = api.send("restoreSecrets", &json!({ "path": "secret/db" }), Some(&backup)).expect(200).json();
    assert!(restored["data"]["secrets"][0]["destroyed"].is_string(), "{restored}");

    let report = json!({ "cluster_id": manifest["cluster"], "location": "a.snap", "entries": 1, "duration_ms": 5 });
    api.post("reportRehearsal", &report);
    assert_eq!(api.call("getBackupStatus", &json!({ "verify": true }))["data"]["last_rehearsal"]["ok"], true);

    api.server = Server::durable(&dir.path().join("new"));
    assert_eq!(api.post("checkRestore", &manifest)["key_file_opens"], false);
    for dry_run in [true, false] {
        let arguments = json!({ "keyward-backup-key": key, "dry_run": dry_run });
        let restored = api.send("restoreCluster", &arguments, Some(&backup)).expect(200).json();
        assert_eq!(restored["cluster_id"].is_null(), dry_run);
    }
    assert_eq!(api.post("resumeCluster", &json!({ "check_original": false }))["data"]["was_paused"], true);
    api.assert_all_called("backups");
}
