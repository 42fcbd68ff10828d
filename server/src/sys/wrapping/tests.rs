use std::rc::Rc;

use keyward_core::pipeline::pep;
use serde_json::Value;

use super::*;
use crate::testing::{on_a_node, records, request, send_request};

/// A wrapping token whose content is `{"about": about}`.
async fn wrapped(worker: &Rc<Worker>, about: &str) -> String {
    let body = json!({ "about": about }).to_string();
    let mut req = request(worker, "root", "POST", "sys/wrapping/wrap", &body);
    req.wrap_ttl = Some(Duration::from_secs(60));
    let response = pep::enforce(worker, &Rc::new(req)).await.unwrap();
    let response: Value = serde_json::from_slice(&response.body(keyward_model::Id::ZERO)).unwrap();
    response["wrap_info"]["token"].as_str().unwrap().to_owned()
}

async fn unwrap(worker: &Rc<Worker>, caller: &str, token: &str) -> (u16, Value) {
    send_request(worker, caller, "POST", "sys/wrapping/unwrap", &json!({ "token": token }).to_string()).await
}

#[test]
fn unwrapping_another_token_consumes_callers_use() {
    on_a_node(async |worker, _| {
        let (own, other, third) =
            (wrapped(worker, "own").await, wrapped(worker, "other").await, wrapped(worker, "third").await);
        let (status, content) = unwrap(worker, &own, &other).await;
        assert_eq!((status, &content["data"]["about"]), (200, &json!("other")));
        assert_eq!(unwrap(worker, &own, &third).await.0, 403);
        assert_eq!(unwrap(worker, "root", &own).await.0, 400);
        assert_eq!(unwrap(worker, "root", &third).await.1["data"]["about"], json!("third"));
        // The same token in header and body unwraps its own content.
        let both = wrapped(worker, "both").await;
        assert_eq!(unwrap(worker, &both, &both).await.1["data"]["about"], json!("both"));
    });
}

#[test]
fn wrong_token_in_body_does_not_consume_callers_use() {
    on_a_node(async |worker, _| {
        let own = wrapped(worker, "own").await;
        assert_eq!(unwrap(worker, &own, "typo").await.0, 400);
        let body = json!({ "token": "typo" }).to_string();
        let mut req = request(worker, &own, "POST", "sys/wrapping/unwrap", &body);
        req.idempotency_key =
            Some(keyward_core::request::idempotency_key::IdempotencyKey::read(b"0123456789abcdef").unwrap());
        assert_eq!(pep::enforce(worker, &Rc::new(req)).await.unwrap().status, 400);
        assert_eq!(
            send_request(worker, &own, "POST", "sys/wrapping/unwrap", "").await.1["data"]["about"],
            json!("own")
        );
    });
}

#[test]
fn rejected_unwrap_is_audited_with_caller() {
    on_a_node(async |worker, _| {
        let weak = json!({ "id": "weak", "policies": ["none"], "no_default_policy": true }).to_string();
        assert_eq!(send_request(worker, "root", "POST", "auth/token/create", &weak).await.0, 200);
        let good = wrapped(worker, "good").await;
        assert_eq!(unwrap(worker, "weak", "guessed").await.0, 400);
        assert_eq!(unwrap(worker, "weak", &good).await.0, 403);
        assert_eq!(unwrap(worker, "nobody", &good).await.0, 403);
        assert_eq!(send_request(worker, "weak", "GET", "sys/wrapping/unwrap", "").await.0, 400);
        let events: Vec<_> = records(worker)
            .into_iter()
            .rev()
            .take(4)
            .map(|record| (record["event"].clone(), record["subject"]["id"].is_string()))
            .collect();
        let consumed = json!("WRAP_CONSUMED");
        assert_eq!(events[3], (consumed.clone(), true), "{events:?}");
        assert_eq!(events[2], (consumed, true), "{events:?}");
        assert_eq!(events[1], (json!("AUTH_FAILURE"), false), "{events:?}");
        assert!(events[0].0 != json!("WRAP_CONSUMED") && events[0].1, "{events:?}");
        assert_eq!(unwrap(worker, "root", &good).await.0, 200);
    });
}
