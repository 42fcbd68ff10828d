//! Where values need a bound token, an unbound one sets no password, and with a further setting widens no access.

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_node::config::Config;
use keyward_node::tls::client::ClientCertificate;
use serde_json::{Value, json};

use crate::testing::people::{self, PASSWORD, as_root};
use crate::testing::{execute_request, on_a_node_with, request, request_with, send_request};

const ADMIN: &str = r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#;

/// The highest class, since a password can lead to a secret of any class.
fn require_binding(config: &mut Config) {
    config.enforcement.require_bound_tokens_class = Some(3);
}

fn certificate() -> Rc<ClientCertificate> {
    let generated = rcgen::generate_simple_self_signed(["ann.invalid".to_owned()]).unwrap();
    Rc::new(ClientCertificate::new(std::slice::from_ref(generated.cert.der())).unwrap())
}

async fn bound_login(worker: &Rc<Worker>, name: &str, certificate: &Rc<ClientCertificate>) -> String {
    let headers = [("keyward-bound-x5t", certificate.thumbprint())];
    let body = json!({ "password": PASSWORD }).to_string();
    let mut login = request_with(worker, &headers, "POST", &format!("auth/userpass/login/{name}"), &body);
    login.certificate = Some(Rc::clone(certificate));

    let (_, answer) = execute_request(worker, login).await;
    answer["auth"]["client_token"].as_str().unwrap().to_owned()
}

#[test]
fn only_a_bound_token_sets_a_password_or_invites() {
    on_a_node_with(require_binding, async |worker, _| {
        people::policy(worker, "admin", ADMIN).await;
        let ann = people::person(worker, "ann", &["admin"], &[], false).await;
        people::person(worker, "bob", &[], &[], false).await;
        let certificate = certificate();
        let bound = bound_login(worker, "ann", &certificate).await;

        as_root(worker, "POST", "sys/people", json!({ "name": "cid" })).await;

        let password = json!({ "password": "another long password" });
        for (path, body) in [
            ("auth/userpass/users/bob/password", password.clone()),
            ("auth/userpass/users/bob", password.clone()),
            ("auth/userpass/users/eve", password.clone()),
            ("sys/people", json!({ "name": "dan" })),
            ("sys/people/cid/invite", json!({})),
            ("sys/people/bob/invite", json!({ "reset": true })),
            ("auth/userpass/users/ann/password", password.clone()),
        ] {
            let body = body.to_string();
            let (status, refusal) = send_request(worker, &ann.token, "POST", path, &body).await;
            assert!(
                status == 401 && refusal.to_string().contains("needs a token that is bound"),
                "{path}: {status} {refusal}"
            );

            let mut proved = request(worker, &bound, "POST", path, &body);
            proved.certificate = Some(Rc::clone(&certificate));
            let (status, answer) = execute_request(worker, proved).await;
            assert!(status < 300, "{path}: {status} {answer}");
        }
    });
}

#[test]
fn unbound_token_still_accepts_an_invitation_and_changes_other_settings() {
    on_a_node_with(require_binding, async |worker, _| {
        people::policy(worker, "admin", ADMIN).await;
        let ann = people::person(worker, "ann", &["admin"], &[], false).await;
        as_root(worker, "POST", "sys/auth/approle", json!({ "type": "approle" })).await;
        let added = as_root(worker, "POST", "sys/people", json!({ "name": "cid" })).await;
        let invitation = added["data"]["invitation"].as_str().unwrap();

        for (token, path, body) in [
            (invitation, "sys/invitation", json!({ "password": "her own long password" })),
            (ann.token.as_str(), "auth/userpass/users/cid", json!({ "token_ttl": "1h" })),
            (ann.token.as_str(), "auth/approle/role/web", json!({ "token_ttl": "1h" })),
            (ann.token.as_str(), "auth/token/create", json!({})),
        ] {
            let (status, answer) = send_request(worker, token, "POST", path, &body.to_string()).await;
            assert!(status < 300, "{path}: {status} {answer}");
        }
    });
}

#[test]
fn only_a_bound_token_widens_access_where_that_is_required() {
    let set = |config: &mut Config| config.enforcement.require_bound_administration = true;
    on_a_node_with(set, async |worker, _| {
        people::policy(worker, "admin", ADMIN).await;
        let ann = people::person(worker, "ann", &["admin"], &[], false).await;
        let certificate = certificate();
        let bound = bound_login(worker, "ann", &certificate).await;
        let accessor = as_root(worker, "GET", "sys/auth/userpass", json!({})).await["data"]["accessor"].take();
        let entity = as_root(worker, "POST", "identity/entity", json!({})).await["data"]["id"].take();

        for (path, body) in [
            ("sys/auth/jwt", json!({ "type": "jwt" })),
            ("auth/jwt/role/job", json!({ "role_type": "jwt", "user_claim": "sub", "bound_subject": "eve" })),
            ("identity/entity-alias", json!({ "name": "eve", "mount_accessor": accessor, "canonical_id": entity })),
            ("sys/machines", json!({ "name": "worker", "address": "https://keyward.example" })),
            ("sys/policies/acl/default", json!({ "policy": ADMIN })),
            ("auth/token/create", json!({ "bound_x5t": certificate.thumbprint() })),
            ("sys/mfa/enrol", json!({})),
        ] {
            let body = body.to_string();
            let (status, refusal) = send_request(worker, &ann.token, "POST", path, &body).await;
            assert!(
                status == 401 && refusal.to_string().contains("needs a token that is bound"),
                "{path}: {status} {refusal}"
            );

            let mut proved = request(worker, &bound, "POST", path, &body);
            proved.certificate = Some(Rc::clone(&certificate));
            let (status, answer) = execute_request(worker, proved).await;
            assert!(status < 300, "{path}: {status} {answer}");
        }

        for (path, body) in [("auth/token/create", json!({})), ("secret/data/app", json!({ "data": { "A": 1 } }))] {
            let (status, answer) = send_request(worker, &ann.token, "POST", path, &body.to_string()).await;
            assert!(status < 300, "{path}: {status} {answer}");
        }
    });
}

#[test]
fn an_unbound_token_takes_access_away_but_gives_none() {
    let set = |config: &mut Config| config.enforcement.require_bound_administration = true;
    on_a_node_with(set, async |worker, _| {
        people::policy(worker, "admin", ADMIN).await;
        let ann = people::person(worker, "ann", &["admin"], &[], true).await;
        let ben = people::person(worker, "ben", &[], &[], true).await;
        let entry = |path: &str| json!({ "who": "ann", "level": "read", "path": path });
        as_root(worker, "POST", "sys/access/allow", entry("secret/old")).await;
        let rule = |effect: &str| {
            json!({ "effect": effect, "principal": "user:ben", "actions": ["secrets:read"], "resources": ["secret/a"] })
                .to_string()
        };
        crate::testing::activate_rules(worker, &rule("deny")).await;

        let post = async |token: &str, path: &str, body: Value| {
            send_request(worker, token, "POST", path, &body.to_string()).await
        };
        let changes = json!({ "changes": [{ "name": "own", "text": rule("allow") }] });
        let draft = post(&ann.token, "policies/drafts", changes).await.1["id"].take();
        let borrow = json!({ "level": "read", "path": "secret/b", "until": "4h", "reason": "a test" });
        let borrowed = post(&ben.token, "sys/access/borrow", borrow).await.1["data"].take();

        let approval = json!({ "sha256": borrowed["sha256"] });
        for (path, body) in [
            ("sys/access/allow".to_owned(), entry("secret/new")),
            (format!("policies/drafts/{}/activate", draft.as_str().unwrap()), json!({})),
            ("policies/rollback".to_owned(), json!({})),
            (format!("sys/approvals/{}/approve", borrowed["id"].as_str().unwrap()), approval),
            ("auth/token/create".to_owned(), json!({ "policies": ["reader"] })),
        ] {
            let (status, refusal) = post(&ann.token, &path, body).await;
            assert!(
                status == 401 && refusal.to_string().contains("needs a token that is bound"),
                "{path}: {status} {refusal}"
            );
        }
        assert_eq!(post(&ann.token, "sys/access/remove", entry("secret/old")).await.0, 200);
    });
}
