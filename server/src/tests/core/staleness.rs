//! The enforcement point on a state that may be out of date, as on a read replica.

use std::rc::Rc;

use keyward_core::pipeline::pep::{self, ForwardReason};
use keyward_core::request::staleness::Basis;
use keyward_core::runtime::worker::Worker;
use serde_json::json;

use crate::testing::people::as_root;
use crate::testing::{on_a_node, request};

const REPEATED: Result<u16, ForwardReason> = Err(ForwardReason::NotLeader);

async fn status(worker: &Rc<Worker>, basis: Basis, token: &str, path: &str) -> Result<u16, ForwardReason> {
    let asked = request(worker, token, "GET", path, "");
    asked.staleness.set(basis);
    pep::enforce(worker, &Rc::new(asked)).await.map(|response| response.status)
}

#[test]
fn values_of_class_3_and_4_need_the_current_state() {
    on_a_node(async |worker, _| {
        for class in 0..=4 {
            let name = format!("class{class}");
            let secret = json!({
                "environment": "prod", "path": name, "ownerTeam": "pay", "rotationStrategy": "x", "classification": class,
            });
            as_root(worker, "POST", "secrets", secret).await;
            as_root(worker, "POST", &format!("secret/data/prod/{name}"), json!({ "data": { "a": "b" } })).await;
            let expected = if class < 3 { Ok(200) } else { REPEATED };
            for basis in [Basis::Stale, Basis::StaleUnlessRejected] {
                for route in ["data", "subkeys"] {
                    let path = format!("secret/{route}/prod/{name}");
                    assert_eq!(status(worker, basis, "root", &path).await, expected, "{path}");
                }
                assert_eq!(status(worker, basis, "root", &format!("secret/metadata/prod/{name}")).await, Ok(200));
            }
            assert_eq!(status(worker, Basis::Current, "root", &format!("secret/data/prod/{name}")).await, Ok(200));
        }
    });
}

#[test]
fn rejection_on_a_stale_state_is_final_only_without_a_leader() {
    on_a_node(async |worker, _| {
        let created = as_root(worker, "POST", "auth/token/create", json!({ "policies": ["default"] })).await;
        let token = created["auth"]["client_token"].as_str().unwrap();
        for (token, path, rejected) in [
            ("root", "secret/data/missing", 404),
            ("root", "no-mount/a", 404),
            (token, "secret/data/missing", 403),
            ("s.unknown", "secret/data/missing", 403),
        ] {
            assert_eq!(status(worker, Basis::StaleUnlessRejected, token, path).await, REPEATED, "{path}");
            assert_eq!(status(worker, Basis::Stale, token, path).await, Ok(rejected), "{path}");
        }
    });
}

#[test]
fn expired_token_is_told_from_one_that_may_be_new() {
    on_a_node(async |worker, clock| {
        let mut tokens = Vec::new();
        for kind in ["service", "batch"] {
            let wanted = json!({ "policies": ["default"], "type": kind, "ttl": "60s" });
            let created = as_root(worker, "POST", "auth/token/create", wanted).await;
            tokens.push(created["auth"]["client_token"].as_str().unwrap().to_owned());
        }
        clock.advance(61);
        for token in &tokens {
            assert!(worker.session(token).unwrap().is_none() && worker.has_seen_token(token));
        }
        assert!(!worker.has_seen_token("s.unknown"));
    });
}
