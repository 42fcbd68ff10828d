//! Concurrent clients on a single node and a few secrets produce a linearizable history.

use std::time::Duration;

use keyward_tests::load::{self, Load, Targets};
use keyward_tests::server::Server;
use keyward_tests::suite::SeededRng;
use serde_json::json;

/// Operations that must succeed.
const OPERATIONS_MIN: u64 = 2000;

#[test]
fn single_node_is_linearizable() {
    let mut rng = SeededRng::from_env("linearizable");
    let dir = tempfile::tempdir().unwrap();
    let server = Server::durable(&dir.path().join("data"));
    let root = server.initialise();
    let mut client = server.client().with_token(&root);
    client.put("sys/mounts/secret", &json!({"type": "kv", "options": {"version": "2"}})).expect(204);
    client.put("secret/config", &json!({"max_versions": 1_000_000})).expect(204);
    // No pauses and few secrets, so that commands on the same secret overlap.
    let load = Load { clients: 8, keys: 2, pause: Duration::ZERO, ..Load::new("one", &mut rng) };
    let targets = Targets::at(&root, vec![server.address.clone()]);
    let (run, ()) = load::run(&targets, &load, |watch| watch.progress(OPERATIONS_MIN));
    assert_eq!(run.failure_count(), 0, "{:?}", run.failures);
    run.check_history("one", OPERATIONS_MIN as usize);
}
