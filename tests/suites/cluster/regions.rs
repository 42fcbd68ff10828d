//! A mount that is limited to regions, at a read replica.

use std::fs;
use std::process::Command;

use keyward_tests::client::Response;
use keyward_tests::cluster::Cluster;
use keyward_tests::relay::{self, Exchange};
use keyward_tests::server::binary;
use keyward_tests::target::Target;
use serde_json::{Value, json};

const VOTER: usize = 0;
const VALUE: &str = "sk-live-Zq9x7Lm2Vt4Rb8Nc";
const KEY: &str = "pay/data/key";
const CODE: &str = "REGION_NOT_ALLOWED";
const CAUSE: &str = "limited to other regions";

/// Runs a command line as root at a node. Returns all that it prints, also if it fails.
fn keyward(cluster: &Cluster, node: usize, line: &str) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.env_clear().env("HOME", cluster.folder()).current_dir(cluster.folder());
    command.env("KEYWARD_ADDR", &cluster.nodes[node].address).env("KEYWARD_TOKEN", &cluster.root);
    let output = command.args(line.split_whitespace()).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
fn assert_refused(response: Response) {
    let text = response.expect(403).text();
    assert!(text.contains(CAUSE) && text.contains("region ap") && !text.contains(VALUE), "{text}");
}

fn has_record(cluster: &Cluster, node: usize) -> bool {
    let files = fs::read_dir(cluster.nodes[node].data.join("audit")).unwrap();
    files.filter_map(|file| fs::read(file.unwrap().path()).ok()).any(|it| String::from_utf8_lossy(&it).contains(CODE))
}

#[test]
fn a_replica_elsewhere_neither_serves_nor_forwards_the_mount() {
    let (mut cluster, target) = (Cluster::start_with(1, "egress.private_networks = ['127.0.0.1']"), Target::plain());
    let replica = cluster.add();
    cluster.join_as_replica(replica, "ap");
    keyward(&cluster, replica, "secrets enable -path=pay -regions=eu,ap kv-v2").unwrap();
    let (mut here, mut there) = (cluster.client(VOTER), cluster.client(replica));
    let uri = relay::allow(&mut there, ("pay", "key"), VALUE, &target, &Value::Null);
    assert_eq!(there.get(KEY).expect(200).json()["data"]["data"]["value"], VALUE);

    // A call that the replica relays ends with the limit.
    let open =
        || Exchange::open(&cluster.nodes[replica].address, &cluster.root, &relay::post(&uri, &target.url("/mirror")));
    let mut running = open();
    assert_eq!(running.status(), 200);
    keyward(&cluster, replica, "secrets tune -regions=eu pay").unwrap();
    assert_eq!(running.finish().code(), CODE);
    assert_eq!(open().permitted().unwrap_err()["code"], CODE);

    assert_refused(there.get(KEY));
    assert_refused(there.post("secrets/read", &json!({"uri": uri})));
    assert_eq!((has_record(&cluster, replica), has_record(&cluster, VOTER)), (true, false));
    let error = keyward(&cluster, replica, "kv get pay/key").unwrap_err();
    assert!(error.contains(CAUSE) && error.contains("-address"), "{error}");
    let mounts = keyward(&cluster, replica, "secrets list").unwrap();
    assert!(
        mounts.contains("Regions") && mounts.lines().any(|it| it.starts_with("pay/") && it.contains(" eu")),
        "{mounts}"
    );

    // The leader decides these.
    let counted = here.post("auth/token/create", &json!({"num_uses": 9})).expect(200).json();
    assert_refused(there.put(KEY, &json!({"data": {}})));
    assert_refused(there.with_token(counted["auth"]["client_token"].as_str().unwrap()).get(KEY));
    let wrap = [("X-Vault-Wrap-TTL", "60")];
    assert_refused(there.call_with("GET", KEY, &wrap, None));
    let wrapped = json!({"token": here.call_with("GET", KEY, &wrap, None).expect(200).json()["wrap_info"]["token"]});
    assert_refused(there.post("sys/wrapping/unwrap", &wrapped));
    assert!(here.post("sys/wrapping/unwrap", &wrapped).expect(200).text().contains(VALUE));
    assert!(has_record(&cluster, VOTER));

    // A backup is ciphertext, and keeps the limit.
    keyward(&cluster, replica, "operator raft snapshot save all.snap").unwrap();
    let error = keyward(&cluster, replica, "operator restore -path=pay/key all.snap").unwrap_err();
    assert!(error.contains(CAUSE), "{error}");
    fs::copy(cluster.nodes[VOTER].data.join("seal/key"), cluster.folder().join("safe.key")).unwrap();
    let restored = cluster.add();
    cluster.restart(restored);
    keyward(&cluster, restored, "operator restore -key-file=safe.key all.snap").unwrap();
    assert_eq!(cluster.client(restored).get("sys/mounts/pay").expect(200).json()["data"]["regions"], json!(["eu"]));
}
