//! The controller's calls of hooks.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use super::*;

/// Responds with `statuses` in turn, and sends the idempotency key and the `data` of each call.
fn receive(listener: &TcpListener, statuses: &[u16], calls: &mpsc::Sender<(String, Value)>) {
    for status in statuses {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let head: Vec<_> = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let field = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap();
        let mut body = vec![0; field("content-length: ").parse().unwrap()];
        stream.read_exact(&mut body).unwrap();
        let data = serde_json::from_slice::<Value>(&body).unwrap()["data"].take();
        calls.send((field("idempotency-key: ").to_owned(), data)).unwrap();
        let response = format!("HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        stream.get_mut().write_all(response.as_bytes()).unwrap();
    }
}

#[test]
fn calls_are_retried_and_the_right_credential_is_revoked() {
    const STATUSES: [u16; 10] = [500, 200, 500, 200, 500, 500, 500, 500, 500, 200];
    let (listener, (sender, calls)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let address = listener.local_addr().unwrap();
    let receiver = std::thread::spawn(move || receive(&listener, &STATUSES, &sender));
    on_a_node_with(
        |config| config.rotation.hook_destinations = vec![address.to_string()],
        async |worker, clock| {
            let root = Caller(worker, "root");
            root.write("app", json!({ "key": "old-value", "host": "db" })).await;
            let hook = json!({ "url": format!("http://{address}"), "secrets": ["secret/app"] });
            root.ok("POST", "sys/hooks/app", hook).await;
            let request =
                |value: &str| json!({ "value": { "key": value }, "hooks": { "apply": "app", "revoke": "app" } });
            let expect_calls = |count: usize, rotation: &Value, step: &str, version: u64, value: &str| {
                for _ in 0..count {
                    let (key, data) = calls.try_recv().unwrap();
                    assert_eq!(key, format!("{}:{step}", rotation["id"].as_str().unwrap()));
                    assert_eq!((&data["version"], &data["value"]), (&json!(version), &json!({ "key": value })));
                }
            };

            let first = root.start(request("applied")).await;
            assert_eq!((&first["state"], &first["pending"]["failures"]), (&json!("preparing"), &json!(1)), "{first}");
            assert_eq!(root.step("promote", json!({})).await["code"], "ROTATION_STATE_CONFLICT");
            root.wait(clock, 5).await;
            expect_calls(2, &first, "apply", 2, "applied");
            assert_eq!(root.step("promote", json!({})).await["state"], "promoted");
            assert_eq!(root.step("complete", json!({ "force": true, "reason": "test" })).await["state"], "completing");
            assert_eq!(root.start(request("early")).await["code"], "ROTATION_ACTIVE");
            root.wait(clock, 5).await;
            expect_calls(2, &first, "revoke", 1, "old-value");
            assert_eq!(root.status().await["state"], "completed");

            let second = root.start(request("refused")).await;
            for delay_s in [5, 20, 80, 320] {
                root.wait(clock, delay_s).await;
            }
            expect_calls(5, &second, "apply", 3, "refused");
            expect_calls(1, &second, "revoke", 3, "refused");
            let status = root.status().await;
            assert!(status["state"] == "failed" && status["pending"].is_null(), "{status}");
            assert_eq!(root.read("").await["key"], "applied");
        },
    );
    receiver.join().unwrap();
}

#[test]
fn a_value_is_revoked_with_the_version_that_it_was_applied_with() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, calls) = mpsc::channel();
    let receiver = std::thread::spawn(move || receive(&listener, &[200; 6], &sender));
    on_a_node_with(
        |config| config.rotation.hook_destinations = vec![address.to_string()],
        async |worker, _| {
            let root = Caller(worker, "root");
            root.write("app", json!({ "key": "first", "level": 0 })).await;
            let hook = json!({ "url": format!("http://{address}"), "secrets": ["secret/app"] });
            root.ok("POST", "sys/hooks/app", hook).await;

            for (value, end) in [("second", "complete"), ("third", "rollback"), ("fourth", "complete")] {
                root.start(json!({ "value": { "key": value }, "hooks": { "apply": "app", "revoke": "app" } })).await;
                for (step, body) in [("promote", json!({})), (end, json!({ "force": true, "reason": "test" }))] {
                    let mut edited = root.read("").await;
                    edited["level"] = json!(step);
                    root.write("app", edited).await;
                    let answer = root.step(step, body).await;
                    assert!(answer["code"].is_null());
                    let is_warned = answer["warnings"].to_string().contains("without a wait for its users");
                    assert_eq!(is_warned, step == "rollback", "{answer}");
                }
            }
        },
    );
    receiver.join().unwrap();

    let calls: Vec<Value> = calls.iter().map(|(_, data)| data).collect();
    for (applied, revoked) in [(0, 5), (2, 3)] {
        assert_eq!(calls[applied]["value"], calls[revoked]["value"]);
        assert_eq!(calls[applied]["version"], calls[revoked]["version"]);
    }
    assert_eq!(calls[5]["version"], calls[5]["from_version"]);
}

/// Runs a test with the hook `app`, which must get `count` calls.
fn with_hook(count: usize, test: impl AsyncFnOnce(Caller<'_>, &ManualClock, &mpsc::Receiver<(String, Value)>)) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (sender, calls) = mpsc::channel();
    let address = listener.local_addr().unwrap();
    let receiver = std::thread::spawn(move || receive(&listener, &vec![200; count], &sender));
    on_a_node_with(
        |config| config.rotation.hook_destinations = vec![address.to_string()],
        async |worker, clock| {
            let root = Caller(worker, "root");
            root.write("app", json!({ "key": "old-value", "host": "db" })).await;
            root.ok("POST", "sys/hooks/app", json!({ "url": format!("http://{address}"), "secrets": ["secret/*"] }))
                .await;
            test(root, clock, &calls).await;
        },
    );
    receiver.join().unwrap();
}

#[test]
fn a_rotation_calls_the_usual_hook_of_its_key() {
    with_hook(2, async |root, _, calls| {
        let rotate = async |mut request: Value| {
            request["auto_promote"] = json!(true);
            let hook = root.start(request).await["hooks"]["apply"].take();
            assert_eq!(root.step("complete", json!({ "force": true, "reason": "test" })).await["state"], "completed");
            assert_eq!(calls.try_recv().is_ok(), hook.is_string());
            hook
        };
        let schedule = async |uri: &str| {
            root.ok("PUT", "rotations/schedule", json!({ "uri": uri, "interval": "30d", "hooks": { "apply": "app" } }))
                .await
        };

        // A folder's hook is for secrets with one key.
        schedule("keyward+kv2://secret/").await;
        assert_eq!(rotate(json!({ "keys": ["key"] })).await, Value::Null);

        schedule(&format!("{URI}#key")).await;
        assert_eq!(rotate(json!({ "keys": ["key"], "hooks": {} })).await, Value::Null);
        assert_eq!(rotate(json!({ "keys": ["host"] })).await, Value::Null);
        assert_eq!(rotate(json!({ "keys": ["key"] })).await, "app");

        root.ok("DELETE", "rotations/schedule?uri=keyward%2Bkv2://secret/app%23key", Value::Null).await;
        assert_eq!(rotate(json!({ "value": { "key": "given" } })).await, "app", "as in the last rotation");
        root.ok("DELETE", "sys/hooks/app", Value::Null).await;
        assert_eq!(rotate(json!({ "keys": ["key"] })).await, Value::Null);
    });
}

#[test]
fn a_withdrawn_value_is_revoked_once_it_is_unused() {
    with_hook(3, async |root, clock, calls| {
        let start = json!({ "keys": ["key"], "hooks": { "revoke": "app" }, "auto_promote": true });

        // Nobody has read it.
        root.start(start.clone()).await;
        assert_eq!(root.step("rollback", json!({})).await["state"], "rolled_back");
        calls.try_recv().unwrap();

        // It was read from a version that an edit of another key has added.
        root.start(start.clone()).await;
        let edit = json!({ "op": "edit", "uri": "secret/app", "variables": { "host": { "value": "other" } } });
        root.ok("POST", "bulk", json!({ "operations": [edit] })).await;
        assert_eq!(root.read("").await["host"], "other");
        let waiting = root.step("rollback", json!({})).await;
        assert!(waiting["pending"]["cause"].to_string().contains("in the last ten minutes"), "{waiting}");
        assert!(root.status().await["warnings"].to_string().contains("still on version"));
        assert_eq!(root.read("").await["key"], "old-value");
        root.wait(clock, 500).await;
        assert!(calls.try_recv().is_err());
        root.wait(clock, 200).await;
        assert_eq!(root.status().await["state"], "rolled_back");
        calls.try_recv().unwrap();

        // A program has it, however long ago it has read it.
        let version = root.start(start).await["to_version"].take();
        root.read("").await;
        clock.advance(700);
        let holds = json!([{ "uri": URI, "version": version }]);
        let report = json!({ "instance": "0".repeat(32), "sequence": 1, "client": "go/1", "holds": holds });
        root.ok("POST", "sdk/report", report).await;
        let waiting = root.step("rollback", json!({})).await;
        assert!(waiting["pending"]["cause"].to_string().contains("a program may have it"), "{waiting}");
        assert!(waiting["warnings"].to_string().contains(&format!("version {version} is cached by")), "{waiting}");
        assert_eq!(
            root.step("rollback", json!({ "force": ["in-use"], "reason": "test" })).await["state"],
            "rolled_back"
        );
        calls.try_recv().unwrap();
    });
}

#[test]
fn a_value_that_was_stored_by_hand_is_revoked_by_its_first_version_and_stays_out() {
    const OLD: &str = "Qm4x81LwZp07aTc2";
    with_hook(1, async |root, _, calls| {
        root.write("app", json!({ "key": OLD, "host": "db" })).await;
        root.write("app", json!({ "key": OLD, "host": "other" })).await;
        root.write("copy", json!({ "URL": format!("redis://app:{OLD}@cache") })).await;
        root.start(json!({ "keys": ["key"], "hooks": { "revoke": "app" }, "auto_promote": true })).await;
        let id = root.step("complete", json!({ "force": true, "reason": "leaked" })).await["id"].take();
        assert_eq!(calls.try_recv().unwrap().1["version"], 2);

        let undo = json!({ "op": "rollback", "uri": format!("{URI}#key"), "version": 3 });
        let result = root.ok("POST", "bulk", json!({ "operations": [undo], "continue_on_error": true })).await;
        assert!(result.to_string().contains("was revoked in rot_"), "{result}");
        let data = json!({ "data": { "DSN": format!("postgres://shop:{OLD}@db") } });
        for path in ["secret/data/app", "secret/data/new"] {
            let (status, refused) = root.send("POST", path, data.clone()).await;
            assert!(status == 400 && refused.to_string().contains("was revoked in rot_"), "{refused}");
        }

        // A secret that has it can still be edited, and the label accepts it.
        root.write("copy", json!({ "URL": format!("redis://app:{OLD}@cache"), "level": 1 })).await;
        root.ok("POST", "secret/metadata/new", json!({ "custom_metadata": { "accept_leak": id } })).await;
        root.ok("POST", "secret/data/new", data).await;
    });
}

#[test]
fn an_incident_does_not_count_a_revocation_that_was_undone() {
    const OLD: &str = "Qm4x81LwZp07aTc2";
    with_hook(1, async |root, _, _| {
        root.write("app", json!({ "key": OLD })).await;
        root.start(json!({ "keys": ["key"], "hooks": { "revoke": "app" }, "auto_promote": true })).await;
        let id = root.step("complete", json!({ "force": true, "reason": "test" })).await["id"].take();
        root.ok("POST", "secret/metadata/app", json!({ "custom_metadata": { "accept_leak": id } })).await;
        root.write("app", json!({ "key": OLD })).await;
        root.write("app", json!({ "key": "Jt3c64PfXu18wGa5" })).await;

        let opened = root.ok("POST", "sys/incidents", json!({ "secret": "secret/app#key", "version": 4 })).await;
        let rows = opened["data"]["rows"].as_array().unwrap();
        let row = rows.iter().find(|row| row["kind"] == "credential").unwrap();
        assert!(row["state"] == "open" && row["fate"] == "withdrawn", "{opened}");
    });
}

#[test]
fn a_weak_revoked_password_is_refused_only_in_its_own_secret() {
    with_hook(1, async |root, _, _| {
        root.start(json!({ "keys": ["key"], "hooks": { "revoke": "app" }, "auto_promote": true })).await;
        assert_eq!(root.step("complete", json!({ "force": true, "reason": "test" })).await["state"], "completed");

        let data = json!({ "data": { "key": "old-value" } });
        assert_eq!(root.send("POST", "secret/data/app", data.clone()).await.0, 400);
        root.ok("POST", "secret/data/other", data).await;
    });
}

#[test]
fn a_hook_revokes_nothing_that_a_machine_has_read_last() {
    with_hook(2, async |root, clock, calls| {
        let token = root.machine(false).await;
        let web = Caller(root.0, &token);
        let start =
            json!({ "keys": ["key"], "hooks": { "revoke": "app" }, "auto_promote": true, "overlap_seconds": 5 });

        web.read("").await;
        root.start(start.clone()).await;
        root.wait(clock, 700).await;
        let refused = root.step("complete", json!({})).await.to_string();
        assert!(refused.contains("still on version 1: web") && calls.try_recv().is_err(), "{refused}");
        web.read("").await;
        root.wait(clock, 1).await;
        assert_eq!(root.status().await["state"], "completed");

        root.start(start).await;
        clock.advance(1);
        web.read("").await;
        clock.advance(1);
        assert_eq!(root.step("rollback", json!({})).await["state"], "rolling_back");
        root.wait(clock, 700).await;
        let waiting = root.status().await;
        let line = format!("still on version {}: web", waiting["to_version"]);
        assert!(waiting["state"] == "rolling_back" && waiting["warnings"].to_string().contains(&line), "{waiting}");
        web.read("").await;
        assert!(!root.status().await["warnings"].to_string().contains(&line));
        root.wait(clock, 20).await;
        assert_eq!(root.status().await["state"], "rolled_back");
    });
}
