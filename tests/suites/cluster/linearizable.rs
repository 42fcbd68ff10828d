//! Concurrent clients on a single node and a few secrets produce a linearizable history.

use std::time::Duration;

use keyward_tests::load::{self, Load, Targets};
use keyward_tests::server::Server;
use keyward_tests::suite::Chance;
use serde_json::json;

/// Operations that must succeed.
const ENOUGH: u64 = 2000;

#[test]
fn single_node_is_linearizable() {
    let mut chance = Chance::announced("linearizable");
    let folder = tempfile::tempdir().unwrap();
    let server = Server::durable(&folder.path().join("data"));
    let root = server.initialise();
    let mut client = server.client().with_token(&root);
    client.put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).expect(204);
    client.put("secret/config", &json!({"max_versions": 1_000_000})).expect(204);
    // No pauses and few secrets, so that commands on the same secret overlap.
    let load = Load { clients: 8, keys: 2, pause: Duration::ZERO, ..Load::new("one", &mut chance) };
    let targets = Targets::at(&root, vec![server.address.clone()]);
    let (run, ()) = load::run(&targets, &load, |watch| watch.progress(ENOUGH));
    assert_eq!(run.troubled(), 0, "{:?}", run.troubles);
    run.judge("one", ENOUGH as usize);
}
