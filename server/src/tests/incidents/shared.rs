//! Blocks without loss, shared items, and the callers who may decide.

use serde_json::{Value, json};

use super::{Client, PATH, add_authority, fates, open_kinds, open_rows, pairs, with_alice};
use crate::testing::people::{PASSWORD, as_root, log_in, person};
use crate::testing::{on_a_node, send_request};
use crate::tests::changes::Team;
use crate::tests::egress_rules::{rules, verdict};

const LOGIN: &str = "auth/approle/login";
const ORPHAN: &str = "auth/token/create-orphan";

/// The id of the first shared item of a kind.
fn id_of(incident: &Value, kind: &str) -> Value {
    let mut items = incident["items"].as_array().unwrap().iter();
    items.find(|it| it["kind"] == kind && it["id"].is_string()).unwrap_or_else(|| panic!("{incident}"))["id"].clone()
}

#[test]
fn a_block_alone_is_lifted_without_loss_except_of_the_items_that_were_ended() {
    with_alice(async |root, alice, clock| {
        let login = alice.secret_id().await;
        let machine = root.token(LOGIN, login.clone()).await;
        let doubtful = alice.token(ORPHAN, json!({})).await;
        let batch = doubtful.token(ORPHAN, json!({ "type": "batch" })).await;
        alice.schedule("a").await;
        let path = root.open(json!({ "principal": "alice", "block_only": true })).await;
        clock.advance(10);
        let incident = root.status(&path).await;
        assert_eq!(pairs(&incident["items"], "kind", "state"), "schedule pending, secret id pending, token pending");
        assert!(!alice.works().await && !machine.works().await);
        root.fails(LOGIN, login.clone(), "permission denied").await;
        root.post(&format!("{path}/end"), json!({ "items": [id_of(&incident, "token")] })).await;
        root.post(&format!("{path}/lift"), json!({})).await;
        assert!(alice.works().await && machine.works().await && root.token(LOGIN, login).await.works().await);
        assert!(!doubtful.works().await && !batch.works().await);
        let schedule = root.post("rotations/schedule?uri=keyward%2Bkv2://secret/prod/a", Value::Null).await;
        assert!(schedule["secret"]["next_rotation"].is_string(), "{schedule}");
        assert!(root.status(&path).await["summary"]["closed_by"].is_string());
    });
}

#[test]
fn each_item_of_a_block_is_kept_handed_over_or_ended() {
    with_alice(async |root, alice, _| {
        person(root.worker, "bob", &["all"], &[], false).await;
        let login = alice.secret_id().await;
        let service = alice.token(ORPHAN, json!({})).await;
        alice.schedule("a").await;
        let path = root.open(json!({ "principal": "alice", "block_only": true })).await;
        let incident = root.status(&path).await;
        let rows = incident["rows"].as_array().unwrap();
        let row = rows.iter().find(|row| row["id"] == id_of(&incident, "secret id")).unwrap();
        let title = row["title"].as_str().unwrap();
        assert!(title.starts_with("secret id of ") && title.contains(" (accessor "), "{title}");

        let keep = format!("{path}/keep");
        let handed = [id_of(&incident, "token"), id_of(&incident, "schedule")];
        root.fails(&keep, json!({ "items": ["it_0"] }), "nothing was changed").await;
        root.fails(&keep, json!({ "items": handed }), "needs a `successor`").await;
        root.post(&keep, json!({ "items": handed, "successor": "bob" })).await;
        root.post(&keep, json!({ "items": [id_of(&incident, "secret id")] })).await;
        root.post(&format!("{path}/contain"), json!({})).await;
        assert_eq!(
            pairs(&root.status(&path).await["items"], "kind", "state"),
            "schedule handed_over, secret id handed_over, token ended, token handed_over"
        );
        assert!(service.works().await);
        root.open(json!({ "principal": "bob" })).await;
        assert!(!service.works().await && root.token(LOGIN, login).await.works().await);
    });
}

#[test]
fn an_earlier_credential_is_kept_and_ending_it_counts_its_reads() {
    with_alice(async |root, alice, clock| {
        let earlier = alice.secret_id().await;
        clock.advance(7200);
        let later = alice.secret_id().await;
        let path = root.open(json!({ "principal": "alice", "since": "1h" })).await;
        root.fails(LOGIN, later, "invalid").await;
        clock.advance(60);
        let machine = root.token(LOGIN, earlier.clone()).await;
        machine.read("a").await;
        // Its tokens outlast it.
        root.post("auth/approle/role/web/secret-id/destroy", earlier).await;
        let incident = root.status(&path).await;
        let id = &open_rows(&incident, "login")[0]["id"];
        root.post(&format!("{path}/end"), json!({ "items": [id] })).await;
        assert!(!machine.works().await);
        assert_eq!(fates(&root.status(&path).await), "a served");
        clock.advance(10);
        root.write("a", "second").await;
        assert_eq!(open_kinds(&root.status(&path).await), "credential");
        root.finish(&path).await;
    });
}

#[test]
fn a_period_keeps_nothing_that_the_principal_holds_and_a_longer_one_keeps_less() {
    with_alice(async |root, _, clock| {
        let machine = root.token(LOGIN, root.secret_id().await).await;
        let made = machine.token(ORPHAN, json!({})).await;
        clock.advance(7200);
        let path = root.open(json!({ "principal": "web", "since": "1h" })).await;
        assert!(!machine.works().await && made.works().await);
        assert_eq!(root.open(json!({ "principal": "web", "since": "3h" })).await, path);
        assert!(!made.works().await);
    });
}

#[test]
fn the_choices_of_a_plan_replace_its_defaults() {
    with_alice(async |root, alice, clock| {
        let earlier = root.token(LOGIN, alice.secret_id().await).await;
        clock.advance(7200);
        let later = alice.token(ORPHAN, json!({})).await;
        let mut body = json!({ "principal": "alice", "since": "1h" });
        let plan = root.post("sys/incidents/plan", body.clone()).await["data"].take();
        body["keep"] = json!(["it_0"]);
        root.fails(PATH, body.clone(), "nothing was changed").await;
        body["keep"] = json!([id_of(&plan, "token")]);
        body["end"] = json!([id_of(&plan, "secret id")]);
        root.open(body).await;
        assert!(later.works().await && !earlier.works().await);
    });
}

#[test]
fn a_certificate_is_revoked_according_to_the_holder_of_its_key() {
    for (body, expected) in [
        (json!({ "principal": "alice", "offboard": true, "successor": "bob" }), [false, false, false, true]),
        (json!({ "principal": "alice", "since": "1h" }), [false, true, true, true]),
    ] {
        with_alice(async |root, alice, _| {
            Box::pin(add_authority(&root, false)).await;
            person(root.worker, "bob", &["all"], &[], false).await;
            root.post("sys/mounts/int", json!({ "type": "pki" })).await;
            let name = json!({ "common_name": "a.test", "key_type": "ec" });
            let mut issued = Vec::new();
            for source in ["internal", "exported"] {
                let made = alice.post(&format!("int/intermediate/generate/{source}"), name.clone()).await;
                let request = json!({ "csr": made["data"]["csr"], "ttl": "1h" });
                issued.push(alice.post("pki/root/sign-intermediate", request).await);
            }
            for serves in [true, false] {
                let role = json!({
                    "allow_any_name": true, "key_type": "ec", "ttl": "1h", "server_flag": serves, "not_before_duration": "9h",
                });
                root.post("pki/roles/web", role).await;
                issued.push(alice.post("pki/issue/web", json!({ "common_name": "a.test" })).await);
            }
            let incident = root.status(&root.open(body).await).await;
            for (certificate, is_revoked) in issued.iter().zip(expected) {
                let path = format!("pki/cert/{}", certificate["data"]["serial_number"].as_str().unwrap());
                let stored = root.post(&path, Value::Null).await;
                assert_eq!(stored["data"]["revocation_time"] != 0, is_revoked, "{path}: {incident}");
            }
        });
    }
}

#[test]
fn a_plan_does_not_promise_to_keep_a_certificate_that_ends_with_its_lease() {
    with_alice(async |root, alice, _| {
        Box::pin(add_authority(&root, false)).await;
        person(root.worker, "bob", &["all"], &[], false).await;
        root.post(
            "pki/roles/web",
            json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h", "generate_lease": true }),
        )
        .await;
        alice.post("pki/issue/web", json!({ "common_name": "a.test" })).await;
        let plan = root
            .post("sys/incidents/plan", json!({ "principal": "alice", "offboard": true, "successor": "bob" }))
            .await;
        assert_eq!(pairs(&plan["data"]["items"], "kind", "state"), "certificate pending, lease pending, token pending");
    });
}

#[test]
fn nothing_that_stems_from_the_principal_settles_its_incident() {
    with_alice(async |root, alice, clock| {
        person(root.worker, "bob", &["all"], &[], false).await;
        let service = alice.token(ORPHAN, json!({})).await;
        let machine = root.token(LOGIN, alice.secret_id().await).await;
        alice.post("auth/userpass/users/eve", json!({ "password": PASSWORD, "token_policies": "all" })).await;
        let eve = Client { token: log_in(root.worker, "userpass", "eve").await.token, ..root };
        let path = root.open(json!({ "principal": "alice", "offboard": true, "successor": "bob" })).await;
        assert_eq!(open_rows(&root.status(&path).await, "change").len(), 1);
        for (caller, cause) in [(&service, "stems from"), (&machine, "stems from"), (&eve, "changed your user")] {
            for step in ["lift", "confirm", "keep", "close"] {
                caller.fails(&format!("{path}/{step}"), json!({}), cause).await;
            }
        }
        root.accept(&path, &["login", "change"]).await;
        clock.advance(10);
        eve.post(&format!("{path}/lift"), json!({})).await;
        root.post("auth/userpass/users/alice/password", json!({ "password": PASSWORD })).await;
        let again = Client { token: log_in(root.worker, "userpass", "alice").await.token, ..root };
        again.fails(&format!("{path}/close"), json!({}), "stems from").await;
        root.post(&format!("{path}/close"), json!({})).await;
    });
}

#[test]
fn unblocking_needs_an_approval_and_a_plan_counts_the_approvers() {
    on_a_node(async |worker, _| {
        let team = Team::new(worker).await;
        let carol = Client { worker, token: person(worker, "carol", &["admin"], &[], false).await.token };
        carol.token(ORPHAN, json!({})).await;
        team.require(1).await;
        let body = json!({ "principal": "carol", "block_only": true });
        let incident = team.passes("POST", PATH, &body).await["data"].take();
        assert!(incident["warnings"].is_null(), "{incident}");
        let plan = as_root(worker, "POST", "sys/incidents/plan", json!({ "principal": "bob" })).await;
        assert!(plan["data"]["warnings"].to_string().contains("too few approvers"), "{plan}");

        let id = incident["summary"]["id"].as_str().unwrap();
        let target = &incident["summary"]["target"];
        let items = json!({ "items": [id_of(&incident, "token")] });
        let summary = format!("lift the block of {id} for items that {target} made");
        team.needs_approval("POST", &format!("{PATH}/{id}/keep"), &items, &summary).await;
        let summary = format!("lift the block of {target} ({id}), so that its earlier tokens work again");
        team.needs_approval("POST", &format!("{PATH}/{id}/lift"), &json!({}), &summary).await;
        assert!(carol.works().await);
    });
}

#[test]
fn a_successor_gets_egress_rules_only_with_an_approval() {
    const HOST: &str = "api.example.com";

    on_a_node(async |worker, _| {
        let team = Team::new(worker).await;
        let carol = Client { worker, token: person(worker, "carol", &["admin"], &[], false).await.token };
        let list = rules(&[HOST]).to_string();
        assert_eq!(send_request(worker, &carol.token, "PUT", "sys/egress/secret/prod/", &list).await.0, 200);
        team.require(1).await;

        let body = json!({ "principal": "carol", "offboard": true, "successor": "bob" });
        let incident = team.passes("POST", PATH, &body).await["data"].take();
        assert!(!carol.works().await);
        assert_eq!(verdict(worker, "secret/prod/a", HOST), "author");
        assert!(incident["rows"].to_string().contains("could not be handed over"), "{incident}");

        let keep = format!("{PATH}/{}/keep", incident["summary"]["id"].as_str().unwrap());
        let items = json!({ "items": [id_of(&incident, "egress rule list")], "successor": "bob" });
        team.needs_approval("POST", &keep, &items, "take over the egress rules of secret/prod/").await;
        assert_eq!(verdict(worker, "secret/prod/a", HOST), "allowed");
    });
}

#[test]
fn too_many_earlier_credentials_do_not_prevent_the_block() {
    with_alice(async |root, alice, clock| {
        for _ in 0..1001 {
            alice.secret_id().await;
            clock.advance(1);
        }
        clock.advance(7200);
        let incident = root.post(PATH, json!({ "principal": "alice", "since": "1h" })).await["data"].take();
        assert!(!alice.works().await && incident["warnings"].to_string().contains("only 1000"));
        assert_eq!(
            pairs(&incident["items"], "kind", "state"),
            "secret id handed_over, secret id pending, token pending"
        );
    });
}
