//! Secrets with several keys: their ages, and edits during a rotation.

use keyward_rotation::schedules;
use serde_json::{Value, json};

use super::{Caller, DAY_S, URI, with_secret};
use crate::testing::records;

impl Caller<'_> {
    async fn set_level(self, level: i64) {
        let mut data = self.read("").await;
        data["level"] = json!(level);
        self.write("app", data).await;
    }

    async fn keys(self) -> Value {
        self.get("secret/subkeys/app?details=true").await["data"]["keys"].take()
    }
}

#[test]
fn a_key_keeps_its_age_when_its_versions_are_erased() {
    with_secret(async |root, clock| {
        let first = root.keys().await[0].take();
        for level in 0..25 {
            clock.advance(10 * DAY_S);
            root.set_level(level).await;
        }
        root.ok("POST", "secret/destroy/app", json!({ "versions": Vec::from_iter(1..26) })).await;
        let keys = root.keys().await;
        assert_eq!(keys[0], first);
        assert_ne!(keys[1]["changed"], first["changed"]);
        let row = root.get("sys/reports/stale").await["data"]["rows"][0].take();
        assert_eq!(row["age_days"], 250);
        assert_eq!(row["error"], "`key` has kept its value while other keys changed");
        schedules::step(root.0).await.unwrap();
        assert_eq!(schedules::census(&root.0.app).overdue, [0, 0, 1, 0, 0]);
    });
}

#[test]
fn a_schedule_ignores_edits_of_other_keys() {
    with_secret(async |root, clock| {
        root.ok("PUT", "rotations/schedule", json!({ "uri": URI, "interval": "3d", "keys": ["key"] })).await;
        for level in 1..=3 {
            clock.advance(DAY_S);
            root.set_level(level).await;
            schedules::step(root.0).await.unwrap();
            assert_eq!(root.read("").await["key"] == "old-value", level < 3);
        }
    });
}

#[test]
fn only_a_different_value_renews_an_age_whoever_writes_it() {
    for (sent, days) in [("old-value", 25), ("other", 24)] {
        with_secret(async |root, clock| {
            let token = root.token("writer", &[("data/app", "update")]).await;
            for _ in 0..25 {
                clock.advance(DAY_S);
                Caller(root.0, &token).write("app", json!({ "key": sent })).await;
            }
            assert_eq!(root.get("sys/reports/rotations?by=secret").await["data"]["rows"][0]["age_days"], days);
        });
    }
}

#[test]
fn ages_are_hidden_only_from_a_caller_who_may_write_but_not_read() {
    for (guess, status) in [("old-value", "overdue"), ("wrong", "ok")] {
        with_secret(async |root, clock| {
            clock.advance(200 * DAY_S);
            let rights = [("data/app", "update"), ("subkeys/app", "read"), ("metadata/app", "read")];
            let token = root.token("writer", &rights).await;
            let writer = Caller(root.0, &token);
            writer.write("app", json!({ "key": guess, "level": 0 })).await;

            let keys = writer.keys().await;
            assert_eq!(keys[0]["changed"], keys[1]["changed"]);
            assert_eq!(keys[0]["exact"], false);
            let schedule = "rotations/schedule?uri=keyward%2Bkv2://secret/app";
            let secret = writer.get(schedule).await["secret"].take();
            assert_eq!(secret["rotation_status"], "ok");
            assert!(secret["error"].to_string().contains("hidden"), "{secret}");

            let auditor = root.token("auditor", &[("metadata/app", "read")]).await;
            assert_eq!(Caller(root.0, &auditor).get(schedule).await["secret"]["rotation_status"], status);
        });
    }
}

#[test]
fn edits_survive_the_promotion_the_rollback_and_pruning() {
    for max_versions in [1, 10] {
        with_secret(async |root, clock| {
            root.ok("POST", "secret/metadata/app", json!({ "max_versions": max_versions })).await;
            let first = root.keys().await[0].take();
            clock.advance(60);
            root.start(json!({ "value": "new-value" })).await;
            root.set_level(1).await;
            assert_eq!(root.step("promote", json!({})).await["to_version"], 4);
            assert_eq!(root.read("").await, json!({ "key": "new-value", "level": 1 }));
            root.set_level(2).await;
            assert_eq!(root.read("?alias=previous").await["key"], "old-value");
            assert_eq!(root.step("rollback", json!({})).await["state"], "rolled_back");
            assert_eq!(root.read("").await, json!({ "key": "old-value", "level": 2 }));
            assert_eq!(root.keys().await[0], first);
            for version in [2, 4, 5] {
                assert!(root.read(&format!("?version={version}")).await.is_null(), "{version}");
            }
        });
    }
}

#[test]
fn a_writer_cannot_test_a_guess_of_the_rotated_key() {
    with_secret(async |root, _| {
        let token = root.token("writer", &[("data/app", "update")]).await;
        root.start(json!({})).await;
        for guess in ["old-value", "wrong"] {
            let body = json!({ "data": { "key": guess, "level": 1 } });
            assert_eq!(Caller(root.0, &token).send("POST", "secret/data/app", body).await.0, 409);
        }
    });
}

#[test]
fn edits_with_the_old_value_are_awaited_and_destroyed_after_the_retention() {
    with_secret(async |root, clock| {
        let token = root.token("writer", &[("data/app", "update")]).await;
        let request = json!({ "auto_complete": false, "destroy_after_seconds": 40 * DAY_S });
        assert_eq!(Caller(root.0, &token).start(request.clone()).await["code"], "ACCESS_DENIED");
        root.start(request).await;
        root.set_level(1).await;
        root.step("promote", json!({})).await;
        root.wait(clock, DAY_S).await;
        root.read("?version=3").await;
        assert_eq!(root.step("complete", json!({})).await["code"], "ROTATION_STATE_CONFLICT");
        clock.advance(601);
        assert_eq!(root.step("complete", json!({})).await["state"], "completed");
        for (days, expected) in [(39, [false; 4]), (1, [true, false, true, false])] {
            root.wait(clock, days * DAY_S).await;
            let versions = root.get("secret/metadata/app").await["data"]["versions"].take();
            assert_eq!(["1", "2", "3", "4"].map(|number| versions[number]["destroyed"] == true), expected);
        }
    });
}

#[test]
fn a_search_by_key_needs_the_right_to_names() {
    with_secret(async |root, _| {
        root.write("other", json!({ "level": 1 })).await;
        for (family, count) in [("subkeys/*", 1), ("data/*", 1), ("metadata/app", 0)] {
            let token = root.token("finder", &[("metadata/*", "list"), (family, "read")]).await;
            let page = Caller(root.0, &token).ok("POST", "secrets/search", json!({ "key": "KE" })).await;
            assert_eq!(page["secrets"].as_array().unwrap().len(), count, "{family}");
        }
        assert_eq!(root.get("sys/readers/secret/app").await["data"]["readers"], json!([]));
    });
}

#[test]
fn a_canary_has_the_edits_until_it_is_aborted() {
    with_secret(async |root, _| {
        root.start(json!({ "value": "new-value", "canary": { "min_seconds": 600 } })).await;
        root.set_level(1).await;
        assert_eq!(root.read("?alias=next").await, json!({ "key": "new-value", "level": 1 }));
        assert!(root.step("report", json!({ "ok": 1, "errors": 0 })).await["code"].is_null());
        assert_eq!(root.step("abort", json!({})).await["current_version"], 3);
        assert_eq!(root.read("").await, json!({ "key": "old-value", "level": 1 }));
        assert!(root.read("?version=4").await.is_null());
        assert!(records(root.0).iter().any(|it| it["event"] == "VERSION_CREATED" && it["kv_version"] == 4));
    });
}

#[test]
fn a_dropped_key_gets_its_age_back_wherever_the_drop_falls_between_erasures() {
    with_secret(async |root, clock| {
        let token = root.token("writer", &[("data/app", "update")]).await;
        let first = root.keys().await[0].take();
        for dropper in [root, Caller(root.0, &token)] {
            for edits in 0..14 {
                clock.advance(60);
                dropper.write("app", json!({ "level": 0 })).await;
                for level in 0..=edits {
                    root.write("app", json!({ "key": "old-value", "level": level })).await;
                    assert_eq!(root.keys().await[0], first, "{edits} {level}");
                }
            }
        }
    });
}
