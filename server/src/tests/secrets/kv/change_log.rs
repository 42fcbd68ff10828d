//! Each command that changes what readers get adds to the secret's log, and names the variables in its audit record.

use keyward_core::audit::references;

use super::*;
use crate::testing::{on_a_node, records};

const DATA: &str = "secret/data/env";
const BLIND_WRITER: &str = r#"path "secret/data/env" { capabilities = ["update", "patch"] }
    path "secret/metadata/env" { capabilities = ["read"] }
    path "secret/subkeys/env" { capabilities = ["read"] }"#;

async fn put(worker: &Rc<Worker>, token: &str, data: Value) {
    assert_eq!(call(worker, token, "POST", DATA, &json!({ "data": data })).await.0, 200);
}

async fn edit(worker: &Rc<Worker>, name: &str, change: Value) -> u16 {
    bulk(worker, "root", json!({ "op": "edit", "uri": uri("env"), "variables": { name: change } })).await
}

async fn value(worker: &Rc<Worker>, name: &str) -> Value {
    get(worker, "root", DATA).await.1["data"]["data"][name].take()
}

async fn move_current(worker: &Rc<Worker>, from: u64, to: u64) {
    let body = json!({ "alias": "current", "version": to, "expected_previous_version": from });
    root(worker, "POST", "secret/aliases/env", &body).await;
}

/// The versions with which readers got each value of `A`, the newest first.
async fn history(worker: &Rc<Worker>, token: &str) -> Vec<u64> {
    let body = json!({ "operations": [{ "op": "history", "uri": uri("env"), "key": "A" }] });
    let response = call(worker, token, "POST", "bulk", &body).await.1;
    let changes = response["results"][0]["history"].as_array().unwrap_or_else(|| panic!("{response}"));
    changes.iter().map(|change| change["version"].as_u64().unwrap()).collect()
}

/// The variables that the last record of `event` names.
async fn audited(worker: &Rc<Worker>, event: &str) -> Vec<&'static str> {
    // After a read, the records of earlier writes are in the file.
    get(worker, "root", "sys/mounts").await;
    let record = records(worker).into_iter().rfind(|record| record["event"] == event).unwrap();
    let listed = record["variable_refs"].as_array().unwrap();

    let keys = worker.app.barrier.keyring().unwrap();
    let is_listed = |name: &&str| listed.contains(&references::of_variable(&keys, &uri("env"), name).into());
    ["A", "B"].into_iter().filter(is_listed).collect()
}

#[test]
fn writes_moves_and_rotations_are_logged_and_audited() {
    on_a_node(async |worker, _| {
        put(worker, "root", json!({ "A": "good", "B": "1" })).await;
        assert_eq!(audited(worker, "VERSION_CREATED").await, ["A", "B"]);
        put(worker, "root", json!({ "A": "bad", "B": "1" })).await;
        assert_eq!(audited(worker, "VERSION_CREATED").await, ["A"]);
        move_current(worker, 2, 1).await;
        assert_eq!(audited(worker, "ALIAS_MOVED").await, ["A"]);
        edit(worker, "B", json!({ "value": "2" })).await;
        assert_eq!(audited(worker, "VERSION_CREATED").await, ["B"]);

        let rotation = json!({ "path": "secret/env", "value": { "A": "rotated" }, "auto_promote": true });
        root(worker, "POST", "rotations", &rotation).await;
        assert_eq!(audited(worker, "ALIAS_MOVED").await, ["A"]);
        root(worker, "POST", "rotations/latest/rollback", &json!({ "path": "secret/env" })).await;
        assert_eq!(history(worker, "root").await, [3, 4, 1, 2, 1]);
    });
}

/// Stages a version of `env`, and returns the path of the secret in the native API.
async fn stage(worker: &Rc<Worker>, value: Value) -> String {
    let aliases = get(worker, "root", "secret/aliases/env").await.1;
    let secret = format!("secrets/{}", aliases["data"]["secret_id"].as_str().unwrap());
    let staged = json!({ "status": "PENDING", "value": value });
    assert_eq!(call(worker, "root", "POST", &format!("{secret}/versions"), &staged).await.0, 201);
    secret
}

#[test]
fn a_promotion_that_undoes_a_later_change_needs_force_on_both_routes() {
    for is_native in [false, true] {
        on_a_node(async |worker, _| {
            put(worker, "root", json!({ "A": "old", "B": "old" })).await;
            let secret = stage(worker, json!({ "A": "staged", "B": "old" })).await;
            edit(worker, "B", json!({ "value": "later" })).await;

            let (path, mut body) = if is_native {
                (format!("{secret}/aliases/current"), json!({ "version": 2, "expectedPreviousVersion": 3 }))
            } else {
                (
                    "secret/aliases/env".into(),
                    json!({ "alias": "current", "version": 2, "expected_previous_version": 3 }),
                )
            };
            let (status, refusal) = call(worker, "root", "POST", &path, &body).await;
            assert!(status == 409 && refusal.to_string().contains("the later change of `B`:"), "{refusal}");
            assert_eq!(value(worker, "B").await, "later");

            body["force"] = true.into();
            call(worker, "root", "POST", &path, &body).await;
            assert_eq!([value(worker, "A").await, value(worker, "B").await], ["staged", "old"]);
        });
    }
}

#[test]
fn a_promotion_that_loses_nothing_needs_no_force() {
    on_a_node(async |worker, clock| {
        put(worker, "root", json!({ "A": "good", "B": "1" })).await;
        put(worker, "root", json!({ "A": "bad", "B": "1" })).await;
        stage(worker, json!({ "A": "mended", "B": "1" })).await;
        clock.advance(1);
        move_current(worker, 2, 1).await;
        move_current(worker, 1, 3).await;

        stage(worker, json!({ "A": "mended", "B": "2" })).await;
        edit(worker, "B", json!({ "value": "mistake" })).await;
        edit(worker, "B", json!({ "undo": true })).await;
        move_current(worker, 6, 4).await;
        assert_eq!([value(worker, "A").await, value(worker, "B").await], ["mended", "2"]);
    });
}

#[test]
fn a_promotion_undoes_no_change_before_a_deletion() {
    on_a_node(async |worker, _| {
        put(worker, "root", json!({ "A": "old", "B": "old" })).await;
        stage(worker, json!({ "A": "staged", "B": "old" })).await;
        edit(worker, "B", json!({ "value": "later" })).await;
        root(worker, "POST", "secret/delete/env", &json!({ "versions": [3] })).await;

        let body = json!({ "alias": "current", "version": 2, "expected_previous_version": 3 });
        let (status, refusal) = call(worker, "root", "POST", "secret/aliases/env", &body).await;
        assert!(status == 409 && refusal.to_string().contains("undoes any later change"), "{refusal}");
    });
}

#[test]
fn the_refusal_of_a_promotion_confirms_no_guess() {
    for guess in ["right", "wrong"] {
        on_a_node(async |worker, _| {
            let policy = format!(
                r#"{BLIND_WRITER}
                path "secret/aliases/env" {{ capabilities = ["update"] }}"#
            );
            token(worker, "blind", &policy).await;
            put(worker, "root", json!({ "A": "right" })).await;
            stage(worker, json!({ "A": "staged" })).await;
            put(worker, "blind", json!({ "A": guess })).await;

            let body = json!({ "alias": "current", "version": 2, "expected_previous_version": 3 });
            let (status, refusal) = call(worker, "blind", "POST", "secret/aliases/env", &body).await;
            assert!(status == 409 && refusal.to_string().contains("undoes any later change"), "{refusal}");
        });
    }
}

#[test]
fn the_refusal_of_a_promotion_confirms_no_guess_of_a_deleted_value() {
    for guess in ["right", "wrong"] {
        on_a_node(async |worker, _| {
            put(worker, "root", json!({ "A": "right" })).await;
            stage(worker, json!({ "A": "staged" })).await;
            put(worker, "root", json!({ "A": guess })).await;
            root(worker, "POST", "secret/delete/env", &json!({ "versions": [1] })).await;

            let body = json!({ "alias": "current", "version": 2, "expected_previous_version": 3 });
            let (status, refusal) = call(worker, "root", "POST", "secret/aliases/env", &body).await;
            assert!(status == 409 && refusal.to_string().contains("the later change of `A`:"), "{refusal}");
        });
    }
}

#[test]
fn a_secret_of_one_variable_has_its_history_without_a_log() {
    on_a_node(async |worker, _| {
        for value in ["first", "second", "second", "third", "fourth"] {
            put(worker, "root", json!({ "A": value })).await;
        }
        assert_eq!(history(worker, "root").await, [5, 4, 2, 1]);

        root(worker, "POST", "secret/destroy/env", &json!({ "versions": [2, 3] })).await;
        assert_eq!(history(worker, "root").await, [5, 4, 2, 1]);
        assert_eq!(edit(worker, "A", json!({ "undo": true })).await, 200);
        assert_eq!(value(worker, "A").await, "third");
    });
}

#[test]
fn undo_gives_back_what_readers_had_after_a_rollback_and_fifty_edits() {
    on_a_node(async |worker, _| {
        put(worker, "root", json!({ "A": "good" })).await;
        put(worker, "root", json!({ "A": "rejected" })).await;
        move_current(worker, 2, 1).await;
        put(worker, "root", json!({ "A": "mistake" })).await;
        for number in 0..50 {
            edit(worker, "B", json!({ "value": number })).await;
        }

        assert_eq!(edit(worker, "A", json!({ "undo": true })).await, 200);
        assert_eq!(value(worker, "A").await, "good");
    });
}

#[test]
fn undo_passes_the_rotation_of_another_variable_but_not_its_own() {
    on_a_node(async |worker, _| {
        put(worker, "root", json!({ "A": "retired", "B": "info" })).await;
        edit(worker, "B", json!({ "value": "debug" })).await;
        let rotation = json!({ "path": "secret/env", "value": { "A": "rotated" }, "auto_promote": true });
        root(worker, "POST", "rotations", &rotation).await;
        let complete = json!({ "path": "secret/env", "force": true, "reason": "test" });
        root(worker, "POST", "rotations/latest/complete", &complete).await;

        assert_eq!(edit(worker, "A", json!({ "undo": true })).await, 409);
        assert_eq!(edit(worker, "B", json!({ "undo": true })).await, 200);
        assert_eq!([value(worker, "A").await, value(worker, "B").await], ["rotated", "info"]);
    });
}

#[test]
fn a_writer_who_may_not_read_confirms_no_guess() {
    for (guess, seen_by_readers) in [("right", &[1][..]), ("wrong", &[3, 1])] {
        on_a_node(async |worker, _| {
            token(worker, "blind", BLIND_WRITER).await;
            put(worker, "root", json!({ "A": "right", "B": "1" })).await;
            put(worker, "root", json!({ "A": "right", "B": "2" })).await;
            put(worker, "blind", json!({ "A": guess, "B": "2" })).await;

            assert_eq!(audited(worker, "VERSION_CREATED").await, ["A", "B"]);
            assert_eq!(history(worker, "blind").await, [3, 2, 1]);
            assert_eq!(history(worker, "root").await, seen_by_readers);
        });
    }
}

#[test]
fn a_moved_secret_keeps_its_previous_values_and_their_order() {
    on_a_node(async |worker, _| {
        put(worker, "root", json!({ "A": "good" })).await;
        put(worker, "root", json!({ "A": "rejected" })).await;
        move_current(worker, 2, 1).await;
        put(worker, "root", json!({ "A": "mistake" })).await;
        for number in 0..12 {
            edit(worker, "B", json!({ "value": number })).await;
        }
        let moved = copy("env", "moved", &json!({ "op": "move" }));
        assert_eq!(bulk(worker, "root", moved).await, 200);

        let undo = json!({ "op": "edit", "uri": uri("moved"), "variables": { "A": { "undo": true } } });
        assert_eq!(bulk(worker, "root", undo).await, 200);
        assert_eq!(get(worker, "root", "secret/data/moved").await.1["data"]["data"]["A"], "good");
    });
}
