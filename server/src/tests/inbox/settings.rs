//! Turning approvals on and off.

use super::*;

const CONFIG: &str = "sys/approvals/config";

#[test]
fn turning_approvals_on_needs_enough_approvers_or_force() {
    on_a_node(async |worker, _| {
        let unchanged = done(worker, "root", CONFIG, json!({"approvals": 0})).await;
        assert_eq!((&unchanged["data"]["approvals"], &unchanged["data"]["require_mfa"]), (&json!(0), &json!(true)));
        assert!(!worker.reader().has_child(keyward_model::Table::Works, b"ap/").unwrap());
        policy(worker, "approver", r#"path "sys/approvals/changes" { capabilities = ["update"] }"#).await;
        let alice = person(worker, "alice", &["approver"], &[], false).await;
        let bob = person(worker, "bob", &[], &["team"], false).await;
        assert_eq!(post(worker, &alice.token, CONFIG, json!({"approvals": 1})).await.0, 403);
        assert_eq!(get(worker, &bob.token, CONFIG).await.0, 403);
        assert_refused(post(worker, "root", CONFIG, json!({"approvals": 1})).await, 409, "the server knows 1");
        for (body, text) in [
            (json!({"approvals": 1, "force": ["lockout"]}), "`force` must be true, false or a list of drops"),
            (json!({"approvals": 6, "force": true}), "from 0 to 5"),
            (json!({"approvals": -1}), "`approvals` must be a whole number from 0"),
            (json!({"aprovals": 1}), "unknown parameter"),
            (json!({"break_glass_approvers": "nobody"}), "names no group"),
        ] {
            assert_refused(post(worker, "root", CONFIG, body).await, 400, text);
        }
        as_root(worker, "POST", "identity/group/name/team", json!({"policies": "approver"})).await;
        retire_root(worker).await;
        let on = json!({"approvals": 1, "memberships": false, "break_glass_approvers": "team "});
        let enabled = done(worker, "root", CONFIG, on).await;
        assert!(enabled["warnings"].is_null() && enabled["data"]["enabled_at"].is_string(), "{enabled}");
        let refused = post(worker, "root", CONFIG, json!({"approvals": 2, "force": ["drops"]})).await;
        let finding = refused.1["findings"][0].clone();
        assert_refused(refused, 409, "needs 3 persons");
        assert_eq!(finding["kind"], "locks-out");
        let forced = done(worker, "root", CONFIG, json!({"approvals": 2, "force": [finding["id"]]})).await;
        assert!(forced["warnings"][0].as_str().unwrap().contains("needs 3 persons"), "{forced}");
        assert_eq!(get(worker, "root", CONFIG).await.1["data"], forced["data"]);
        assert_eq!(forced["data"]["break_glass_approvers"], "team");
    });
}

#[test]
fn loosening_needs_a_second_person() {
    on_a_node(async |worker, clock| {
        let [alice, bob, _] = administrators(worker).await;
        as_root(worker, "POST", "identity/group/name/friends", json!({})).await;
        turn_on_approvals(worker, json!({"approvals": 1})).await;
        clock.advance(1);
        let new_root = done(worker, "root", "auth/token/create-orphan", json!({"policies": ["root"]})).await;
        let off = json!({"approvals": 0});
        for token in ["root", new_root["auth"]["client_token"].as_str().unwrap(), &alice.token] {
            for body in [off.clone(), json!({"require_mfa": false}), json!({"break_glass_approvers": "friends"})] {
                assert_refused(post(worker, token, CONFIG, body).await, 403, "needs an approval");
            }
        }
        let is_wanted = |request: &Value| {
            request["summary"] == "turn approvals off" && request["requester"]["entity_id"] == alice.entity
        };
        let request = listed(worker, &bob.token, "kind=change").await.into_iter().find(is_wanted).unwrap();
        let (_, shown) = get(worker, &bob.token, &format!("sys/approvals/{}", request["id"].as_str().unwrap())).await;
        assert!(shown["data"]["diff"].as_str().unwrap().contains("-approvals = 1\n+approvals = 0\n"), "{shown}");
        clock.advance(60);
        let backlog = inbox::backlog(worker).unwrap();
        assert!(backlog.pending.contains(&("change", 9)) && backlog.oldest_s == 60, "{backlog:?}");
        assert_eq!(approve(worker, &alice.token, &request).await.0, 403);
        assert_eq!(approve(worker, "root", &request).await.0, 403);
        assert_eq!(approve(worker, &bob.token, &request).await.0, 200);
        let disabled = done(worker, &alice.token, CONFIG, off).await;
        assert_eq!((&disabled["data"]["approvals"], &disabled["data"]["enabled_at"]), (&json!(0), &Value::Null));
    });
}

#[test]
fn an_administrator_who_created_everybody_is_told_before_approvals_are_on() {
    on_a_node(async |worker, _| {
        policy(worker, "all", ADMIN).await;
        let alice = person(worker, "alice", &["all"], &[], true).await;
        let bob = create_user(worker, &alice.token, "bob").await;
        let on = json!({"approvals": 1, "memberships": false});
        assert_refused(post(worker, &alice.token, CONFIG, on.clone()).await, 409, "created the user `bob`");
        let note = listed(worker, "root", "all=true&kind=identity").await.remove(0);
        assert_refused(approve(worker, &bob.token, &note).await, 403, "otherwise this ends at");
        assert_eq!(approve(worker, "root", &note).await.0, 200);
        retire_root(worker).await;
        assert!(done(worker, &alice.token, CONFIG, on).await["warnings"].is_null());
    });
}

#[test]
fn approvals_are_not_turned_on_while_any_root_token_works() {
    on_a_node(async |worker, clock| {
        let [alice, ..] = administrators(worker).await;
        let mut others = Vec::new();
        for body in [json!({"policies": ["root"]}), json!({"policies": ["root"], "ttl": "1h"})] {
            others.push(done(worker, "root", "auth/token/create-orphan", body).await["auth"]["accessor"].take());
        }
        retire_root(worker).await;

        let on = json!({"approvals": 1, "force": true});
        assert_refused(post(worker, &alice.token, CONFIG, on.clone()).await, 400, others[0].as_str().unwrap());
        done(worker, &alice.token, "auth/token/revoke-accessor", json!({"accessor": others[0]})).await;
        assert_refused(post(worker, &alice.token, CONFIG, on.clone()).await, 400, others[1].as_str().unwrap());

        clock.advance(3601);
        assert_eq!(done(worker, &alice.token, CONFIG, on).await["data"]["memberships"], true);
        assert!(get(worker, &alice.token, "sys/engines").await.1["data"]["root_tokens"].is_null());
    });
}

#[test]
fn a_root_token_beside_approvals_is_reported_to_doctor() {
    on_a_node(async |worker, _| {
        let [alice, ..] = administrators(worker).await;
        policy(worker, "monitor", r#"path "sys/metrics" { capabilities = ["read"] }"#).await;
        let monitor = person(worker, "monitor", &["monitor"], &[], false).await;
        let reported = async |token: &str| get(worker, token, "sys/engines").await.1["data"]["root_tokens"].take();
        assert!(reported(&alice.token).await.is_null());

        turn_on_approvals(worker, json!({"approvals": 1})).await;
        let accessor = get(worker, "root", "auth/token/lookup-self").await.1["data"]["accessor"].take();
        assert_eq!(reported(&alice.token).await, json!([accessor]));
        assert_eq!(reported(&monitor.token).await, json!([""]));
    });
}

#[test]
fn memberships_are_guarded_where_nobody_has_chosen() {
    let stored = json!({"approvals": 1, "require_mfa": true, "break_glass_approvers": null, "enabled_at": null});
    let settings: keyward_approvals::Settings = serde_json::from_value(stored).unwrap();
    assert!(settings.guards_memberships());
}
