//! Edits of variables in an external store.

use serde_json::{Value, json};

use super::{post, with_external_store};
use crate::testing::send_request;

#[test]
fn every_verb_works_in_an_external_store() {
    with_external_store(async |worker, store| {
        store.post("secret/data/app", r#"{"data":{"KEY":"first","OLD":"renamed","OUT":"moved"}}"#);
        let run = async |operation: Value| {
            let (_, mut body) = post(worker, "bulk", &json!({ "operations": [operation] })).await;
            assert_eq!(body["results"][0]["status"], "done", "{body}");
            body["results"][0].take()
        };
        let edit =
            async |uri: &str, variables: Value| run(json!({ "op": "edit", "uri": uri, "variables": variables })).await;
        let data = async |path: &str| send_request(worker, "root", "GET", path, "").await.1["data"]["data"].take();

        edit("legacy/app", json!({ "KEY": { "value": "second" }, "NEW": { "move": { "key": "OLD" } } })).await;
        edit("secret/app", json!({ "OUT": { "move": { "uri": "legacy/app" } } })).await;
        let undone = edit("openbao+kv2://legacy/app", json!({ "KEY": { "undo": true } })).await;
        assert_eq!((&undone["version"], &undone["restored"]), (&json!(4), &json!({ "KEY": 1 })));
        assert_eq!(data("legacy/data/app").await, json!({ "KEY": "first", "NEW": "renamed" }));
        assert_eq!(data("secret/data/app").await, json!({ "OUT": "moved" }));

        let history = run(json!({ "op": "history", "uri": "legacy/app", "key": "KEY" })).await["history"].take();
        let versions: Vec<_> = history.as_array().unwrap().iter().map(|change| &change["version"]).collect();
        assert_eq!(json!(versions), json!([4, 2, 1]));

        store.mount("flat", r#"{"type":"kv"}"#);
        assert_eq!(post(worker, "sys/mounts/flat", &store.mount_body("flat")).await.0, 204);
        edit("flat/app", json!({ "OUT": { "copy": { "uri": "secret/app" } } })).await;
        edit("flat/app", json!({ "MORE": { "value": "x" } })).await;
        let (_, flat) = send_request(worker, "root", "GET", "flat/app", "").await;
        assert_eq!(flat["data"], json!({ "MORE": "x", "OUT": "moved" }));
    });
}

#[test]
fn a_change_in_an_external_store_is_judged_like_a_local_one() {
    with_external_store(async |worker, store| {
        store.post("secret/data/app", r#"{"data":{"API_KEY":"first-key","PORT":"80"}}"#);
        let send = async |value: Value, force: Value| {
            let set =
                json!({ "op": "set", "uri": "openbao+kv2://legacy/app", "value": value, "expected_version": null });
            post(worker, "bulk", &json!({ "operations": [set], "force": force })).await.1
        };

        let same = send(json!({ "API_KEY": "first-key", "PORT": "80" }), json!(false)).await["results"][0].take();
        assert_eq!((&same["unchanged"], &same["version"]), (&json!(true), &json!(1)), "{same}");
        let refusal = send(json!({ "PORT": "81" }), json!(false)).await;
        assert_eq!(refusal["findings"][0]["variable"], "API_KEY", "{refusal}");

        let done = send(json!({ "PORT": "81" }), json!(["drops"])).await["results"][0].take();
        assert_eq!((&done["version"], &done["keys"]["findings"]), (&json!(2), &refusal["findings"]), "{done}");
    });
}

#[test]
fn edits_leave_the_number_of_versions_to_the_owner_of_the_store() {
    with_external_store(async |worker, store| {
        store.post("secret/metadata/chosen", r#"{"max_versions":20}"#);

        for (name, max_versions, is_kept) in [("default", 0, false), ("chosen", 20, true)] {
            let edit = async |variables: Value| {
                let operation = json!({ "op": "edit", "uri": format!("legacy/{name}"), "variables": variables });
                post(worker, "bulk", &json!({ "operations": [operation] })).await.1["results"][0].take()
            };
            for value in ["good", "wrong"] {
                edit(json!({ "KEY": { "value": value } })).await;
            }
            for port in 0..12 {
                let edited = edit(json!({ "PORT": { "value": port } })).await;
                assert!(edited["status"] == "done" && edited["warnings"].is_null(), "{edited}");
            }

            let (_, metadata) = send_request(worker, "root", "GET", &format!("legacy/metadata/{name}"), "").await;
            assert_eq!(metadata["data"]["max_versions"], max_versions);

            let undone = edit(json!({ "KEY": { "undo": true } })).await;
            assert_eq!(undone["restored"]["KEY"] == 1, is_kept, "{undone}");
        }
    });
}

#[test]
fn whole_environments_are_compared_copied_undone_and_erased_in_an_external_store() {
    with_external_store(async |worker, store| {
        let run = async |operation: Value| {
            let (_, mut body) = post(worker, "bulk", &json!({ "operations": [operation], "force": true })).await;
            assert_eq!(body["results"][0]["status"], "done", "{body}");
            body["results"][0].take()
        };
        let data = async |path: &str| send_request(worker, "root", "GET", path, "").await.1["data"]["data"].take();

        for key in ["good", "first mistake", "second mistake"] {
            store.post("secret/data/dev", &json!({ "data": { "KEY": key, "PORT": "80" } }).to_string());
        }
        for expected in ["first mistake", "good"] {
            run(json!({ "op": "edit", "uri": "legacy/dev", "undo": true })).await;
            assert_eq!(data("legacy/data/dev").await["KEY"], expected);
        }
        let names = run(json!({ "op": "names", "uri": "legacy/dev" })).await["names"].take();
        assert_eq!((&names[0]["changed"]["undo"], &names[1]["changed"]["version"]), (&json!(true), &json!(1)));

        let erased = run(json!({ "op": "erase", "uri": "legacy/dev", "key": "KEY", "version": 2 })).await;
        assert_eq!(erased["erasure"]["versions"], json!([2, 4]));
        assert_eq!(data("legacy/data/dev?version=4").await, Value::Null);

        store.post("secret/data/prod", r#"{"data":{"OLD":"x"}}"#);
        store.post("secret/delete/prod", r#"{"versions":[1]}"#);
        run(json!({ "op": "edit", "uri": "legacy/prod", "from": "legacy/dev", "recreate": true })).await;
        let diff = run(json!({ "op": "diff", "uri": "legacy/dev", "other": "legacy/prod" })).await;
        let equal = json!({ "missing": [], "extra": [], "different": [], "equal": ["KEY", "PORT"], "compared": true });
        assert_eq!(diff["differences"], equal);
    });
}

#[test]
fn an_erasure_in_an_external_store_changes_nothing_until_it_is_approved() {
    with_external_store(async |worker, store| {
        store.post("secret/data/app", r#"{"data":{"API_KEY":"pasted-key","PORT":"80"}}"#);
        let team = crate::tests::changes::Team::new(worker).await;
        team.require(1).await;
        let erase = json!({ "op": "erase", "uri": "legacy/app", "key": "API_KEY" });
        // The reads of this test count as use.
        let request = json!({ "operations": [erase], "force": ["erases", "in-use"] });
        let data = async |path: &str| send_request(worker, "root", "GET", path, "").await.1["data"]["data"].take();

        let held = team.passes("POST", "bulk", &request).await;
        assert_eq!(data("legacy/data/app").await, json!({ "API_KEY": "pasted-key", "PORT": "80" }));

        team.approve(held["results"][0]["approval_id"].as_str().unwrap()).await;
        let erased = team.passes("POST", "bulk", &request).await;
        assert_eq!(erased["results"][0]["status"], "done", "{erased}");
        assert_eq!(data("legacy/data/app").await, json!({ "PORT": "80" }));
        assert_eq!(data("legacy/data/app?version=1").await, Value::Null);
    });
}

#[test]
fn a_write_needs_force_while_the_store_of_another_mapped_secret_is_down() {
    with_external_store(async |worker, store| {
        store.post("secret/data/mail", r#"{"data":{"HOST":"mail"}}"#);
        let mappings = json!([{ "name": "", "secret": "secret/shop" }, { "name": "", "secret": "legacy/mail" }]);
        let set = async |path: &str, port: &str, force: Value| {
            let edit = json!({ "op": "edit", "uri": path, "variables": { "PORT": { "value": port } } });
            let request = json!({ "operations": [edit], "projects": [{ "mappings": mappings }], "force": force });
            post(worker, "bulk", &request).await
        };
        assert_eq!(set("secret/shop", "80", json!(false)).await.1["results"][0]["version"], 1);

        store.stop();
        let (status, refusal) = set("secret/shop", "81", json!(false)).await;
        let finding = &refusal["findings"][0];
        assert_eq!(
            (status, &finding["kind"], &finding["remedy"]),
            (409, &json!("breaks"), &json!("try again")),
            "{refusal}"
        );

        assert_eq!(set("secret/unmapped", "81", json!(false)).await.1["results"][0]["version"], 1);
        assert_eq!(set("secret/shop", "82", json!(["breaks"])).await.1["results"][0]["version"], 2);
    });
}
