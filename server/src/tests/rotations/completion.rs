//! A caller ends the overlap without force, if the server knows that nobody has the old value.

use super::*;

const CONFLICT: &str = "ROTATION_STATE_CONFLICT";

impl Caller<'_> {
    /// Promotes a new version, and waits until no earlier read counts as recent. The overlap lasts a day.
    async fn begin_overlap(self, clock: &ManualClock) {
        self.start(json!({ "auto_promote": true })).await;
        self.wait(clock, 601).await;
        assert_eq!(self.status().await["state"], "promoted");
    }
}

#[test]
fn an_unused_value_is_retired_during_the_overlap_without_a_warning() {
    with_secret(async |root, clock| {
        root.read("").await;
        root.begin_overlap(clock).await;
        let completed = root.step("complete", json!({})).await;
        assert_eq!((&completed["state"], &completed["warnings"]), (&json!("completed"), &json!([])), "{completed}");
        assert_eq!(root.read("?version=1").await, Value::Null);
    });
}

#[test]
fn a_program_keeps_the_overlap_until_it_has_fetched_the_new_value() {
    for is_machine in [true, false] {
        with_secret(async |root, clock| {
            let token =
                if is_machine { root.machine(false).await } else { root.token("web", &[("data/app", "read")]).await };
            let web = Caller(root.0, &token);
            web.read("").await;
            root.begin_overlap(clock).await;

            let refused = root.step("complete", json!({})).await;
            assert_eq!(refused["code"], CONFLICT);
            assert!(refused.to_string().contains("has not fetched version 2"), "{refused}");

            web.read("").await;
            assert_eq!(root.step("complete", json!({})).await["state"], "completed");
        });
    }
}

#[test]
fn the_refusal_after_a_recent_read_says_how_long_to_wait() {
    with_secret(async |root, clock| {
        let token = root.token("web", &[("data/app", "read")]).await;
        let web = Caller(root.0, &token);
        web.read("").await;
        root.start(json!({ "auto_promote": true })).await;
        root.wait(clock, 30).await;
        let refused = root.step("complete", json!({})).await;
        assert!(refused.to_string().contains("a read counts as a use for 10 minutes"), "{refused}");

        root.wait(clock, 601).await;
        web.read("").await;
        assert_eq!(root.step("complete", json!({})).await["state"], "completed");
    });
}

#[test]
fn a_reader_that_has_fetched_the_new_value_is_not_waited_for() {
    for overlap_s in [DAY_S, 5] {
        with_secret(async |root, clock| {
            let machine = root.machine(false).await;
            let token = root.token("job", &[("data/app", "read")]).await;
            let readers = [root, Caller(root.0, &machine), Caller(root.0, &token)];
            for reader in readers {
                reader.read("").await;
            }
            root.start(json!({ "auto_promote": true, "overlap_seconds": overlap_s })).await;
            root.wait(clock, 10).await;

            for reader in readers {
                assert_eq!(root.step("complete", json!({})).await["code"], CONFLICT);
                reader.read("").await;
            }
            let completed = root.step("complete", json!({})).await;
            assert_eq!((&completed["state"], &completed["warnings"]), (&json!("completed"), &json!([])), "{completed}");
        });
    }
}

#[test]
fn each_login_of_a_machine_must_fetch_the_new_value() {
    with_secret(async |root, clock| {
        let first = root.machine(false).await;
        let role = root.ok("GET", "auth/approle/role/web/role-id", Value::Null).await;
        let secret = root.ok("POST", "auth/approle/role/web/secret-id", json!({})).await;
        let login = json!({ "role_id": role["data"]["role_id"], "secret_id": secret["data"]["secret_id"] });
        let second = root.ok("POST", "auth/approle/login", login).await["auth"]["client_token"].take();
        let instances = [Caller(root.0, &first), Caller(root.0, second.as_str().unwrap())];
        for instance in instances {
            instance.read("").await;
        }
        root.start(json!({ "auto_promote": true })).await;
        root.wait(clock, 10).await;

        for _ in 0..2 {
            instances[0].read("").await;
            assert_eq!(root.step("complete", json!({})).await["code"], CONFLICT);
        }
        instances[1].read("").await;
        assert_eq!(root.step("complete", json!({})).await["state"], "completed");
    });
}

#[test]
fn instances_that_share_a_token_keep_the_ten_minutes() {
    for is_machine in [true, false] {
        with_secret(async |root, clock| {
            let token =
                if is_machine { root.machine(false).await } else { root.token("web", &[("data/app", "read")]).await };
            let web = Caller(root.0, &token);
            for _ in 0..2 {
                web.read("").await;
            }
            root.start(json!({ "auto_promote": true })).await;
            root.wait(clock, 10).await;

            // All of these reads may be those of one instance.
            for _ in 0..3 {
                web.read("").await;
                assert_eq!(root.step("complete", json!({})).await["code"], CONFLICT);
            }
            root.wait(clock, 601).await;
            assert_eq!(root.step("complete", json!({})).await["state"], "completed");
        });
    }
}

#[test]
fn a_verifier_keeps_the_whole_overlap_and_no_more() {
    with_secret(async |root, clock| {
        let token = root.machine(false).await;
        let web = Caller(root.0, &token);
        root.start(json!({ "auto_promote": true, "auto_complete": false })).await;
        web.read("").await;
        assert_eq!(web.read("?alias=previous-or-current").await["key"], "old-value");

        root.wait(clock, 601).await;
        assert_eq!(root.step("complete", json!({})).await["code"], CONFLICT);
        let status = root.status().await;
        assert!(status["usage"]["incomplete"].to_string().contains("web reads `previous-or-current`"), "{status}");

        root.wait(clock, DAY_S).await;
        assert_eq!(root.step("complete", json!({})).await["state"], "completed");
    });
}

#[test]
fn a_value_that_is_passed_on_keeps_its_whole_overlap() {
    with_secret(async |root, clock| {
        let token = root.machine(true).await;
        Caller(root.0, &token).read("").await;
        root.begin_overlap(clock).await;
        Caller(root.0, &token).read("").await;
        assert_eq!(root.step("complete", json!({})).await["code"], CONFLICT);

        root.wait(clock, DAY_S).await;
        assert_eq!(root.step("complete", json!({})).await["state"], "completed");
    });
}

#[test]
fn a_copy_in_another_variable_keeps_the_overlap() {
    with_secret(async |root, clock| {
        for path in ["app", "mailer"] {
            root.write(path, json!({ "key": "Qm4x81LwZp07aTc2" })).await;
        }
        root.begin_overlap(clock).await;
        let refused = root.step("complete", json!({})).await;
        assert!(refused["code"] == CONFLICT && refused.to_string().contains("secret/mailer#key"), "{refused}");
    });
}
