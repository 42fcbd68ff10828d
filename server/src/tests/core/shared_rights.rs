//! Equal tokens share one compiled ACL, until one of its inputs changes.

use std::rc::Rc;

use keyward_core::authorization::rights::Rights;
use keyward_core::runtime::worker::Worker;
use keyward_policy::Operation;
use serde_json::json;

use crate::testing::on_a_node;
use crate::testing::people::{as_root, policy};

const READ: &str = r#"path "secret/*" { capabilities = ["read"] }"#;
const DENY: &str = r#"path "secret/*" { capabilities = ["deny"] }"#;

/// Creates the tokens `one` and `two`, with the policy `app` and the missing policy `later`.
async fn equal_tokens(worker: &Rc<Worker>) {
    policy(worker, "app", READ).await;
    for id in ["one", "two"] {
        as_root(worker, "POST", "auth/token/create", json!({ "id": id, "policies": ["app", "later"] })).await;
    }
}

fn rights<'a>(worker: &'a Worker, token: &str) -> Rights<'a> {
    worker.rights(&worker.session(token).unwrap().unwrap()).unwrap()
}

#[test]
fn equal_tokens_share_an_acl() {
    on_a_node(async |worker, _| {
        equal_tokens(worker).await;
        assert!(std::ptr::eq(rights(worker, "one").policies(), rights(worker, "two").policies()));
    });
}

#[test]
fn an_acl_outlasts_the_write_of_another_policy() {
    on_a_node(async |worker, _| {
        equal_tokens(worker).await;
        let before = rights(worker, "one");
        policy(worker, "other", DENY).await;
        assert!(std::ptr::eq(before.policies(), rights(worker, "one").policies()));
    });
}

#[test]
fn a_policy_that_is_added_or_replaced_applies_to_the_next_request() {
    for name in ["app", "later"] {
        on_a_node(async |worker, _| {
            equal_tokens(worker).await;
            let may_read = |token| rights(worker, token).allows(Operation::Read, "secret/data/a");
            assert!(may_read("one"));

            policy(worker, name, DENY).await;
            assert!(!may_read("two") && !may_read("one"), "{name}");
        });
    }
}
