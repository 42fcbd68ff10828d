use std::rc::Rc;

use http::HeaderValue;
use keyward_core::pipeline::pep;

use crate::testing::{execute_request, on_a_node, request, send_request};

#[test]
fn last_root_token_is_protected_on_request() {
    on_a_node(async |worker, _| {
        let revoke = async |path: &str, body: &str, protect: bool| {
            let mut req = request(worker, "root", "PUT", path, body);
            if protect {
                req.headers.insert(keyward_api::error::GUARD_HEADER, HeaderValue::from_static("true"));
            }
            let response = pep::enforce(worker, &Rc::new(req)).await.unwrap();
            (response.status, String::from_utf8(response.body(keyward_model::Id::ZERO)).unwrap())
        };
        let create = async |path: &str| send_request(worker, "root", "POST", path, r#"{"id":"other"}"#).await;
        let other = r#"{"token":"other"}"#;

        let (status, text) = revoke("auth/token/revoke-self", "{}", true).await;
        assert!(status == 409 && text.contains("the last token with the policy root"), "{status} {text}");
        // The child is also a root token, but is revoked with its parent.
        assert_eq!(create("auth/token/create").await.0, 200);
        let (status, text) = revoke("auth/token/revoke-self", "{}", true).await;
        assert!(status == 409 && text.contains("its child token would also be revoked"), "{status} {text}");
        assert_eq!(revoke("auth/token/revoke", other, true).await.0, 204, "the parent remains");

        assert_eq!(create("auth/token/create-orphan").await.0, 200);
        assert_eq!(revoke("auth/token/revoke-self", "{}", true).await.0, 204, "the orphan remains");
        assert_eq!(
            send_request(worker, "other", "PUT", "auth/token/revoke-self", "{}").await.0,
            204,
            "no protection without the header"
        );
    });
}

#[test]
fn a_refusal_lists_all_harm_and_a_kind_accepts_only_its_own() {
    on_a_node(async |worker, _| {
        let lasting = r#"{"policies":["default"],"period":"24h"}"#;
        assert_eq!(send_request(worker, "root", "POST", "auth/token/create", lasting).await.0, 200);
        let revoke = async |force: &'static str| {
            let mut req = request(worker, "root", "PUT", "auth/token/revoke-self", "{}");
            req.headers.insert(keyward_api::error::GUARD_HEADER, HeaderValue::from_static("true"));
            req.headers.insert(keyward_api::outcome::FORCE_HEADER, HeaderValue::from_static(force));
            let (status, body) = execute_request(worker, req).await;
            let findings = body["findings"].as_array().into_iter().flatten();
            (status, findings.map(|finding| finding["kind"].as_str().unwrap()).collect::<Vec<_>>().join(","))
        };

        assert_eq!(revoke("drops").await, (409, "locks-out,in-use".to_owned()));
        assert_eq!(revoke("locks-out").await, (409, "in-use".to_owned()));
        assert_eq!(revoke("locks-out, in-use").await, (204, String::new()));
    });
}
