//! The ends of the credentials and entries that programs use, over weeks.

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::{on_a_node, send_request};

const DAY_S: i64 = 86_400;
const NOTHING: [&str; 0] = [];

async fn post(worker: &Rc<Worker>, token: &str, path: &str, body: Value) -> Value {
    let (status, response) = send_request(worker, token, "POST", path, &body.to_string()).await;
    assert!(status < 300, "{path}: {response}");
    response
}

async fn due(worker: &Rc<Worker>) -> Vec<String> {
    let (_, response) = send_request(worker, "root", "GET", "sys/deadlines", "").await;
    let items = response["data"]["due"].as_array().unwrap();
    items.iter().map(|item| item["subject"].as_str().unwrap().to_owned()).collect()
}

async fn add_machine(worker: &Rc<Worker>, until: Option<&str>) -> Value {
    let machine = json!({ "name": "billing", "address": "unused", "groups": ["apps"], "until": until });
    post(worker, "root", "sys/machines", machine).await
}

async fn logs_in(worker: &Rc<Worker>, issued: &Value) -> bool {
    let body = json!({ "role_id": issued["data"]["role_id"], "secret_id": issued["data"]["secret_id"] });
    send_request(worker, "", "POST", "auth/approle/login", &body.to_string()).await.0 == 200
}

async fn create_token(worker: &Rc<Worker>, mut settings: Value) -> String {
    settings["policies"] = json!(["default"]);
    let created = post(worker, "root", "auth/token/create", settings).await;
    created["auth"]["client_token"].as_str().unwrap().to_owned()
}

#[test]
fn a_new_machine_has_no_end() {
    on_a_node(async |worker, clock| {
        let machine = add_machine(worker, None).await;
        clock.advance(400 * DAY_S);
        assert!(logs_in(worker, &machine).await);
        assert_eq!(due(worker).await, NOTHING);
    });
}

#[test]
fn a_secret_id_in_use_is_announced_and_ends_on_its_day() {
    on_a_node(async |worker, clock| {
        let machine = add_machine(worker, Some("90d")).await;
        assert!(logs_in(worker, &machine).await);
        clock.advance(75 * DAY_S);
        assert_eq!(due(worker).await, NOTHING);

        clock.advance(2 * DAY_S);
        assert_eq!(due(worker).await, ["the secret id of billing"]);

        clock.advance(13 * DAY_S);
        assert!(!logs_in(worker, &machine).await);
        let (_, shown) = send_request(worker, "root", "GET", "sys/machines/billing", "").await;
        assert_eq!(shown["data"]["login_ended"], true);
    });
}

#[test]
fn a_machine_that_has_stopped_stays_due_until_it_logs_in_again() {
    on_a_node(async |worker, clock| {
        let machine = add_machine(worker, Some("90d")).await;
        assert!(logs_in(worker, &machine).await);
        clock.advance(200 * DAY_S);
        assert_eq!(due(worker).await, ["the secret id of billing"]);

        let (status, refusal) = send_request(worker, "root", "POST", "sys/machines/billing/rotate", "{}").await;
        assert!(status == 400 && refusal.to_string().contains("has passed"), "{refusal}");
        let new = post(worker, "root", "sys/machines/billing/rotate", json!({ "until": "90d" })).await;
        assert_eq!(due(worker).await, ["the old secret id of billing"]);

        assert!(logs_in(worker, &new).await);
        assert_eq!(due(worker).await, NOTHING);
    });
}

#[test]
fn a_replaced_secret_id_is_due_while_a_program_uses_it() {
    on_a_node(async |worker, clock| {
        let old = add_machine(worker, None).await;
        assert!(logs_in(worker, &old).await);
        let new = post(worker, "root", "sys/machines/billing/rotate", json!({})).await;
        assert_eq!(due(worker).await, ["the old secret id of billing"]);

        clock.advance(60);
        assert!(logs_in(worker, &new).await);
        assert_eq!(due(worker).await, NOTHING);

        clock.advance(60);
        assert!(logs_in(worker, &old).await);
        assert_eq!(due(worker).await, ["the old secret id of billing"]);

        clock.advance(7 * DAY_S);
        assert!(!logs_in(worker, &old).await && logs_in(worker, &new).await);
    });
}

#[test]
fn an_ended_secret_id_stays_due_until_its_replacement_logs_in() {
    on_a_node(async |worker, clock| {
        let old = add_machine(worker, None).await;
        assert!(logs_in(worker, &old).await);
        let new = post(worker, "root", "sys/machines/billing/rotate", json!({})).await;

        clock.advance(9 * DAY_S);
        assert_eq!(due(worker).await, ["the old secret id of billing"]);

        assert!(logs_in(worker, &new).await);
        assert_eq!(due(worker).await, NOTHING);
    });
}

#[test]
fn a_token_is_due_only_if_it_is_used() {
    on_a_node(async |worker, clock| {
        let token = create_token(worker, json!({ "display_name": "app" })).await;
        clock.advance(25 * DAY_S);
        assert_eq!(due(worker).await, NOTHING);

        assert_eq!(send_request(worker, &token, "GET", "auth/token/lookup-self", "").await.0, 200);
        assert_eq!(due(worker).await, ["the token `token-app` with the policies default"]);
    });
}

#[test]
fn a_renewed_token_is_due_before_its_maximum_unless_it_is_periodic() {
    on_a_node(async |worker, clock| {
        let limited = create_token(worker, json!({ "display_name": "limited", "ttl": "72h" })).await;
        let periodic = create_token(worker, json!({ "period": "72h" })).await;
        for day in 1..=25 {
            clock.advance(DAY_S);
            for token in [&limited, &periodic] {
                post(worker, token, "auth/token/renew-self", json!({})).await;
            }
            assert!(day > 18 || due(worker).await.is_empty(), "day {day}");
        }
        assert_eq!(due(worker).await, ["the token `token-limited` with the policies default"]);
    });
}

#[test]
fn an_expired_token_that_was_in_use_stays_due_until_it_is_revoked() {
    on_a_node(async |worker, clock| {
        create_token(worker, json!({ "display_name": "unused" })).await;
        let token = create_token(worker, json!({ "display_name": "app" })).await;
        let renewed = post(worker, &token, "auth/token/renew-self", json!({})).await;

        clock.advance(60 * DAY_S);
        post(worker, "root", "auth/token/tidy", json!({})).await;
        assert_eq!(due(worker).await, ["the token `token-app` with the policies default"]);

        post(worker, "root", "auth/token/revoke-accessor", json!({ "accessor": renewed["auth"]["accessor"] })).await;
        assert_eq!(due(worker).await, NOTHING);
    });
}

#[test]
fn an_undeployed_secret_id_that_was_made_by_hand_hides_no_end() {
    on_a_node(async |worker, clock| {
        let old = add_machine(worker, Some("20d")).await;
        assert!(logs_in(worker, &old).await);
        let mut new = post(worker, "root", "auth/approle/role/billing/secret-id", json!({ "ttl": "768h" })).await;
        new["data"]["role_id"] = old["data"]["role_id"].clone();

        clock.advance(21 * DAY_S);
        assert_eq!(due(worker).await, ["the old secret id of billing"]);

        assert!(logs_in(worker, &new).await);
        assert_eq!(due(worker).await, ["the secret id of billing"]);
    });
}
