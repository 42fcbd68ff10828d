//! Many edits of one variable leave the previous values of the others.

use std::rc::Rc;

use keyward_api::error::GUARD_HEADER;
use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use super::variables::{BLIND_WRITER, edit, put, run};
use super::{token, uri, value};
use crate::testing::people::as_root;
use crate::testing::{execute_request, on_a_node, request_with};

/// More than the versions that an edited secret keeps.
const DEPLOYMENTS: usize = 70;

async fn set(worker: &Rc<Worker>, token: &str, path: &str, name: &str, value: Value) {
    let result = run(worker, token, edit(&uri(path), json!({ name: { "value": value } }))).await;
    assert_eq!(result["status"], "done", "{result}");
}

async fn kept(worker: &Rc<Worker>, path: &str) -> Vec<u64> {
    let metadata = as_root(worker, "GET", &format!("secret/metadata/{path}"), json!({})).await;
    let mut numbers: Vec<u64> =
        metadata["data"]["versions"].as_object().unwrap().keys().map(|it| it.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
fn a_mistake_can_be_undone_after_many_deployments_and_a_move() {
    on_a_node(async |worker, _| {
        put(worker, "app", json!({ "PASSWORD": "right", "GONE": "needed" })).await;
        set(worker, "root", "app", "PASSWORD", json!("mistake")).await;
        run(worker, "root", edit("secret/app", json!({ "GONE": { "remove": true } }))).await;
        for release in 0..DEPLOYMENTS {
            set(worker, "root", "app", "RELEASE", json!(release)).await;
        }
        let versions: Vec<_> = [1, 2].into_iter().chain(12..=73).collect();
        assert_eq!(kept(worker, "app").await, versions);

        let moved = run(worker, "root", json!({ "op": "move", "from": uri("app"), "to": uri("moved") })).await;
        assert_eq!(kept(worker, "moved").await, versions, "{moved}");
        let undone = run(
            worker,
            "root",
            edit("secret/moved", json!({ "PASSWORD": { "undo": true }, "GONE": { "undo": true } })),
        )
        .await;
        assert_eq!(
            value(worker, "moved").await,
            json!({ "PASSWORD": "right", "GONE": "needed", "RELEASE": 69 }),
            "{undone}"
        );
    });
}

#[test]
fn the_kept_versions_confirm_no_guess() {
    on_a_node(async |worker, _| {
        let blind = token(worker, "blind", BLIND_WRITER).await;
        for guess in ["right", "wrong"] {
            put(worker, guess, json!({ "PASSWORD": "former" })).await;
            set(worker, "root", guess, "PASSWORD", json!("right")).await;
            set(worker, &blind, guess, "PASSWORD", json!(guess)).await;
            for release in 0..DEPLOYMENTS {
                set(worker, &blind, guess, "RELEASE", json!(release)).await;
            }
        }
        assert_eq!(kept(worker, "right").await, kept(worker, "wrong").await);
        assert_eq!(kept(worker, "right").await[0], 2);
    });
}

#[test]
fn only_the_patches_of_keywards_clients_count_as_edits() {
    on_a_node(async |worker, _| {
        let headers =
            [("x-vault-token", "root"), ("content-type", "application/merge-patch+json"), (GUARD_HEADER, "true")];
        for (path, headers, oldest) in [("vault", &headers[..2], 4), ("keyward", &headers[..], 1)] {
            put(worker, path, json!({ "PASSWORD": "right" })).await;
            for release in 0..12 {
                let body = json!({ "data": { "RELEASE": release } }).to_string();
                let patch = request_with(worker, headers, "PATCH", &format!("secret/data/{path}"), &body);
                assert_eq!(execute_request(worker, patch).await.0, 200);
            }
            assert_eq!(kept(worker, path).await, (oldest..=13).collect::<Vec<_>>(), "{path}");
        }
    });
}
