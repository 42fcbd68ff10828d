//! A cluster that an HSM unseals.

use keyward_tests::cluster::{Cluster, MOUNT};
use keyward_tests::softhsm::{PIN, SoftHsm};
use serde_json::json;

const NODES: [usize; 3] = [0, 1, 2];

#[test]
fn three_nodes_unseal_through_an_hsm_and_its_faults() {
    let Some(mut hsm) = SoftHsm::start() else { return };
    hsm.library = hsm.faulty_library();
    let mut cluster = start(&hsm);
    let path = format!("{MOUNT}/data/app");
    cluster.client(0).put(&path, &json!({"data": {"password": "s3cr3t"}})).expect(200);
    let await_serving = |cluster: &Cluster| {
        let serves = |node: &usize| {
            cluster.query(*node, "sys/seal-status").is_some_and(|status| status["sealed"] == false)
                && cluster.query(*node, &path).is_some_and(|read| read["data"]["data"]["password"] == "s3cr3t")
        };
        cluster.wait("all nodes are unsealed and serve the secret", || NODES.iter().all(serves).then_some(()));
    };
    let await_logged = |cluster: &Cluster, text: &str| {
        cluster.wait(text, || NODES.iter().all(|node| cluster.server(*node).stderr().contains(text)).then_some(()));
    };
    let restart_sealed = |cluster: &mut Cluster, cause: &str, logged: &str| {
        NODES.iter().for_each(|node| cluster.kill(*node));
        NODES.iter().for_each(|node| cluster.restart(*node));
        await_logged(cluster, logged);
        for node in NODES {
            let status = cluster.server(node).seal_status();
            assert!(status["sealed"] == true && status.to_string().contains(cause), "{status}");
            assert!(!cluster.server(node).stderr().contains(PIN));
        }
    };
    await_serving(&cluster);

    // Running nodes notice a library that crashes, and keep serving.
    hsm.set_fault("crash");
    await_logged(&cluster, "crashed while logging in");
    await_serving(&cluster);

    hsm.set_connected(false);
    hsm.set_fault("");
    restart_sealed(&mut cluster, "pkcs11 is unreachable", "cannot initialize");
    hsm.set_connected(true);
    await_serving(&cluster);

    std::fs::write(hsm.file("pin"), "wrong").unwrap();
    restart_sealed(&mut cluster, "pkcs11 has no valid credentials", "rejected the PIN");
    let attempts = hsm.logins().len();
    keyward_tests::suite::rest(std::time::Duration::from_secs(2));
    assert_eq!(hsm.logins().len(), attempts, "the unseal loop tried the wrong PIN again");
    std::fs::write(hsm.file("pin"), PIN).unwrap();
    await_serving(&cluster);
}

fn start(hsm: &SoftHsm) -> Cluster {
    let settings = format!("[seal]\nkind = \"pkcs11\"\nprobe_interval_s = 1\n{}", hsm.section());
    let settings: toml::Table = settings.parse().unwrap();
    let mut cluster = Cluster::without_nodes();
    for node in NODES {
        cluster.add();
        cluster.nodes[node].configure(|table| table.extend(settings.clone()));
    }
    cluster.restart(0);
    let recovery = json!({"recovery_shares": 3, "recovery_threshold": 2});
    let created = cluster.client(0).put("sys/init", &recovery).expect(200).json();
    cluster.root = created["root_token"].as_str().unwrap().to_owned();
    let mount = json!({"type": "kv", "options": {"version": "2"}});
    cluster.client(0).put(&format!("sys/mounts/{MOUNT}"), &mount).expect(204);
    for node in [1, 2] {
        let token = cluster.join_token(0, &json!({}));
        cluster.join(node, &token).unwrap();
    }
    cluster.settle();
    cluster
}
