//! A role must bind more than its audience if it gives policies, or is for a public CI service.

use std::rc::Rc;

use http::HeaderValue;
use keyward_api::error::GUARD_HEADER;
use keyward_api::outcome::FORCE_HEADER;
use keyward_core::pipeline::pep;
use serde_json::{Value, json};

use super::access_tokens::trust;
use crate::testing::people::as_root;
use crate::testing::{execute_request, on_a_node, request, request_with, send_request};

#[test]
fn a_role_that_admits_anybodys_job_is_refused_or_warned_of() {
    on_a_node(async |worker, _| {
        let key = trust(worker).await;
        let keys = as_root(worker, "GET", "sys/oauth/issuers/sso", Value::Null).await["data"]["public_keys"].take();
        as_root(worker, "POST", "sys/auth/ci", json!({ "type": "jwt" })).await;
        let write = async |path: &str, body: &Value, is_guarded: bool| {
            let mut request = request(worker, "root", "PUT", &format!("auth/ci/{path}"), &body.to_string());
            if is_guarded {
                request.headers.insert(GUARD_HEADER, HeaderValue::from_static("true"));
            }
            let response = pep::enforce(worker, &Rc::new(request)).await.unwrap();
            let body = String::from_utf8(response.body(keyward_model::Id::ZERO)).unwrap();
            (response.status, (body + &response.header_warnings().concat()).contains("`job` admits anybody"))
        };
        let log_in = async |issuer: &str| {
            let body = json!({ "role": "job", "jwt": key.token(worker, &json!({ "iss": issuer, "aud": "a", "project_id": "7" })) });
            let (status, answer) = send_request(worker, "", "POST", "auth/ci/login", &body.to_string()).await;
            (status, answer.to_string().contains("to its `bound_claims`"))
        };
        let [unbound, bound] = [json!({}), json!({ "project_id": "7" })].map(
            |claims| json!({ "role_type": "jwt", "user_claim": "sub", "bound_audiences": "a", "bound_claims": claims }),
        );

        for (issuer, is_open) in [
            ("https://token.actions.githubusercontent.com", true),
            ("https://gitlab.com", true),
            ("https://token.actions.githubusercontent.com/one-enterprise", false),
            ("https://gitlab.example", false),
        ] {
            let config = json!({ "jwt_validation_pubkeys": keys, "bound_issuer": issuer });
            let guarded = if is_open { (409, true) } else { (204, false) };
            assert_eq!(write("config", &config, true).await, (204, false), "{issuer}");

            assert_eq!(write("role/job", &unbound, true).await, guarded, "{issuer}");
            assert_eq!(write("role/job", &unbound, false).await, (204, is_open), "{issuer}");
            assert_eq!(write("config", &config, true).await, guarded, "{issuer}");
            assert_eq!(write("config", &config, false).await, (204, is_open), "{issuer}");

            let services = as_root(worker, "GET", "sys/services", Value::Null).await;
            assert_eq!(services["data"]["failing"]["auth/ci/role/job"].is_string(), is_open, "{services}");
            for config in [json!({ "jwt_validation_pubkeys": keys }), config] {
                assert_eq!(write("config", &config, false).await.0, 204);
                assert_eq!(log_in(issuer).await, if is_open { (400, true) } else { (200, false) }, "{config}");
            }

            assert_eq!(write("role/job", &bound, true).await, (204, false), "{issuer}");
            assert_eq!(log_in(issuer).await, (200, false), "{issuer}");

            let jwt = key.token(worker, &json!({ "iss": issuer, "aud": "a", "project_id": "7" }));
            let login = as_root(worker, "POST", "auth/ci/login", json!({ "role": "job", "jwt": jwt })).await;
            let token = json!({ "token": login["auth"]["client_token"] }).to_string();
            write("role/job", &unbound, false).await;
            let (status, answer) = send_request(worker, "root", "POST", "auth/token/renew", &token).await;
            assert_eq!(status, if is_open { 400 } else { 200 }, "{answer}");
            write("role/job", &bound, true).await;
        }
    });
}

#[test]
fn policies_for_every_caller_of_any_issuer_need_force() {
    on_a_node(async |worker, _| {
        let key = trust(worker).await;
        let keys = as_root(worker, "GET", "sys/oauth/issuers/sso", Value::Null).await["data"]["public_keys"].take();
        as_root(worker, "POST", "sys/auth/ci", json!({ "type": "jwt" })).await;
        as_root(worker, "POST", "auth/ci/config", json!({ "jwt_validation_pubkeys": keys })).await;
        let role = |policies: &str, subject: &str| {
            json!({
                "role_type": "jwt", "user_claim": "sub", "bound_audiences": "a", "bound_subject": subject,
                "token_policies": policies,
            })
        };

        // Each case: the role, its settings, the accepted kind, and the policies that the refusal names.
        for (name, settings, force, exposed) in [
            ("job", role("shop", ""), "drops", Some("shop")),
            ("job", role("shop", "deploy"), "drops", None),
            ("job", role("shop", ""), "drops", Some("shop")),
            ("job", role("shop", ""), "exposes", None),
            ("job", role("shop", ""), "drops", None),
            ("job", role("bank,shop", ""), "drops", Some("bank")),
            ("plain", role("default", ""), "drops", None),
        ] {
            let fields = [("x-vault-token", "root"), (GUARD_HEADER, "true"), (FORCE_HEADER, force)];
            let write = request_with(worker, &fields, "PUT", &format!("auth/ci/role/{name}"), &settings.to_string());
            let (status, answer) = execute_request(worker, write).await;
            assert_eq!(status, if exposed.is_some() { 409 } else { 204 }, "{settings}: {answer}");
            if let Some(policy) = exposed {
                let finding = &answer["findings"][0];
                assert_eq!(finding["kind"], "exposes");
                assert!(finding["text"].as_str().unwrap().ends_with(&format!("would get `{policy}`")), "{finding}");
            }
        }

        // Vault's clients are not asked, and the roles of both admit their callers.
        as_root(worker, "POST", "auth/ci/role/other", role("shop", "")).await;
        for name in ["job", "other"] {
            let login = json!({ "role": name, "jwt": key.token(worker, &json!({ "aud": "a" })) });
            let (status, answer) = send_request(worker, "", "POST", "auth/ci/login", &login.to_string()).await;
            assert_eq!(status, 200, "{answer}");
            assert_eq!(answer["auth"]["token_policies"], json!(["default", "shop"]));
        }
    });
}
