//! A cluster that an HSM unseals.

use keyward_tests::cluster::{Cluster, MOUNT};
use keyward_tests::softhsm::{PIN, SoftHsm};
use serde_json::json;

const NODES: [usize; 3] = [0, 1, 2];

#[test]
fn three_nodes_unseal_through_an_hsm_and_its_faults() {
    let Some(mut hsm) = SoftHsm::start() else { return };
    hsm.library = hsm.faulty_library();
    let mut cluster =
        Cluster::start_with(3, &format!("[seal]\nkind = \"pkcs11\"\nprobe_interval_s = 1\n{}", hsm.section()));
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
