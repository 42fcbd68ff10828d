//! The login decides who is a person.

use std::rc::Rc;

use keyward_core::identity::token::{LoginOrigin, Session, Token, TokenKind};
use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use super::access_tokens::{Key, trust};
use crate::testing::people::{as_root, log_in, person, policy};
use crate::testing::{activate_rules, on_a_node, send_request};

async fn look_up(worker: &Rc<Worker>, token: &str) -> (u16, Value) {
    send_request(worker, token, "GET", "auth/token/lookup-self", "").await
}

/// Trusts an issuer whose subjects are the users of `auth/userpass`.
async fn trust_for_users(worker: &Rc<Worker>) -> Key {
    let (key, mounts) = (trust(worker).await, as_root(worker, "GET", "sys/auth", json!({})).await);
    let settings = json!({ "entity_mount_accessor": mounts["data"]["userpass/"]["accessor"], "mfa_amr": "otp" });
    as_root(worker, "POST", "sys/oauth/issuers/sso", settings).await;
    key
}

/// Logs in at an `oidc` mount with a JWT, for the policy `ci`.
async fn log_in_job(worker: &Rc<Worker>) -> Value {
    let key = trust(worker).await;
    let issuer = as_root(worker, "GET", "sys/oauth/issuers/sso", json!({})).await;
    policy(worker, "ci", r#"path "auth/token/create" { capabilities = ["update"] }"#).await;
    as_root(worker, "POST", "sys/auth/ci", json!({ "type": "oidc" })).await;
    as_root(worker, "POST", "auth/ci/config", json!({ "jwt_validation_pubkeys": issuer["data"]["public_keys"] })).await;
    let role = json!({ "role_type": "jwt", "user_claim": "sub", "bound_audiences": "keyward.secrets", "token_policies": "ci" });
    as_root(worker, "POST", "auth/ci/role/job", role).await;
    let login = json!({ "role": "job", "jwt": key.token(worker, &json!({ "iss": "https://ci.invalid" })) });
    as_root(worker, "POST", "auth/ci/login", login).await
}

/// The token of such a job, whose entity is named `nightly`.
async fn named_job(worker: &Rc<Worker>) -> String {
    let login = log_in_job(worker).await;
    let entity = format!("identity/entity/id/{}", login["auth"]["entity_id"].as_str().unwrap());
    as_root(worker, "POST", &entity, json!({ "name": "nightly" })).await;
    login["auth"]["client_token"].as_str().unwrap().to_owned()
}

async fn activate_rule(worker: &Rc<Worker>, effect: &str, principals: &[&str]) {
    let rule = json!({ "id": "it", "effect": effect, "principals": principals, "actions": ["secrets:read"], "resources": ["db"] });
    activate_rules(worker, &rule.to_string()).await;
}

#[test]
fn denial_matches_its_entity_under_either_kind() {
    on_a_node(async |worker, _| {
        let job = named_job(worker).await;
        let ann = person(worker, "ann", &["app"], &[], false).await;
        let client = trust(worker).await.token(worker, &json!({ "sub": "job@clients" }));
        as_root(worker, "POST", "secret/data/db", json!({ "data": { "a": "b" } })).await;
        for name in ["ci", "app"] {
            policy(worker, name, r#"path "secret/data/db" { capabilities = ["read"] }"#).await;
        }
        let read = r#"{"uri":"keyward+kv2://secret/db"}"#;
        for (token, principal) in
            [(&job, "user:nightly"), (&client, "user:sso:job@clients"), (&ann.token, "workload:ann")]
        {
            assert_eq!(send_request(worker, token, "GET", "secret/data/db", "").await.0, 200, "{principal}");
            activate_rule(worker, "deny", &[principal]).await;
            assert_eq!(send_request(worker, token, "GET", "secret/data/db", "").await.0, 403, "{principal}");
            assert_eq!(send_request(worker, token, "POST", "secrets/read", read).await.0, 403, "{principal}");
        }
        let question = json!({ "action": "read", "uri": "keyward+kv2://secret/db" });
        let readers = as_root(worker, "POST", "policies/who-can", question).await.to_string();
        assert!(readers.contains("ci role job") && !readers.contains("user ann"), "{readers}");
    });
}

#[test]
fn permit_for_the_other_kind_grants_nothing_and_is_reported() {
    on_a_node(async |worker, _| {
        let job = named_job(worker).await;
        person(worker, "ann", &[], &[], false).await;
        let unmatched = async |token: &str| {
            send_request(worker, token, "GET", "sys/engines", "").await.1["data"]["unmatched_permits"].take()
        };
        activate_rule(worker, "allow", &["user:nightly", "workload:nightly", "user:ann", "user:unknown"]).await;
        assert_eq!(unmatched("root").await, json!([]));

        activate_rule(worker, "allow", &["user:nightly", "workload:ann"]).await;
        assert_eq!(send_request(worker, &job, "GET", "secret/data/db", "").await.0, 403);
        let expected = json!([
            { "document": "test", "rule": "it", "principal": "user:nightly", "logs_in_as": "workload:nightly" },
            { "document": "test", "rule": "it", "principal": "workload:ann", "logs_in_as": "user:ann" },
        ]);
        assert_eq!(unmatched("root").await, expected);
        assert_eq!(unmatched(&job).await, json!([]));
        policy(worker, "ci", r#"path "sys/metrics" { capabilities = ["read"] }"#).await;
        assert_eq!(unmatched(&job).await, json!([{ "document": "", "rule": "", "principal": "", "logs_in_as": "" }]));
    });
}

#[test]
fn token_of_an_earlier_release_is_classified_by_its_login() {
    on_a_node(async |worker, _| {
        for (index, (kind, login, expected)) in [
            ("jwt", "oidc/callback", true),
            ("jwt", "login", false),
            ("oidc", "oidc/callback", true),
            ("oidc", "login", false),
            ("userpass", "login/login", true),
            ("approle", "login", false),
        ]
        .into_iter()
        .enumerate()
        {
            as_root(worker, "POST", &format!("sys/auth/m{index}"), json!({ "type": kind })).await;
            let mount = worker.tables().unwrap().mounts.get(&format!("auth/m{index}/")).unwrap().id;
            let (barrier, path) = (&worker.app.barrier, format!("auth/former-name/{login}"));
            let token = Token {
                login: Some(LoginOrigin { mount, alias: "ann".into() }),
                ..Token::new(TokenKind::Service, &path, Vec::new(), barrier.now(), barrier.entropy())
            };
            assert_eq!(worker.is_person(&Session::new([0; 32], token, Vec::new())), Ok(expected), "{kind} {login}");
        }
    });
}

#[test]
fn job_at_an_oidc_mount_and_its_children_are_no_persons() {
    on_a_node(async |worker, _| {
        let login = log_in_job(worker).await;
        let job = login["auth"]["client_token"].as_str().unwrap();
        assert_eq!(send_request(worker, job, "POST", "sys/mfa/enrol", "{}").await.0, 403);
        for body in ["{}", r#"{"type":"batch"}"#] {
            let (_, made) = send_request(worker, job, "POST", "auth/token/create", body).await;
            let child = worker.session(made["auth"]["client_token"].as_str().unwrap()).unwrap().unwrap();
            assert_eq!(child.token.is_person, Some(false));
            let older = Session::new(child.key, Token { is_person: None, ..child.token.clone() }, child.parent.clone());
            assert_eq!(worker.is_person(&older), Ok(false));
        }
    });
}

#[test]
fn client_credentials_are_a_workload_with_the_name_of_the_client() {
    on_a_node(async |worker, _| {
        let key = trust(worker).await;
        for (claims, name) in [
            (json!({ "sub": "job@clients" }), "sso:job"),
            (json!({ "sub": "u1", "jti": "trrtcc:1" }), "sso:job"),
            (json!({ "sub": "u1", "preferred_username": "service-account-job", "clientHost": "::1" }), "sso:job"),
            (json!({ "sub": "u1", "preferred_username": "service-account-job", "jti": "onrtac:1" }), "sso:u1"),
            (json!({ "sub": "ann@clients" }), "sso:ann@clients"),
        ] {
            let session = worker.session(&key.token(worker, &claims)).unwrap().unwrap();
            assert_eq!(worker.principal(&session).unwrap().name, name);
            assert_eq!(worker.is_person(&session), Ok(name != "sso:job"), "{claims}");
        }
    });
}

#[test]
fn access_token_stays_refused_when_its_disabled_entity_loses_the_alias() {
    on_a_node(async |worker, clock| {
        as_root(worker, "POST", "sys/auth/userpass", json!({ "type": "userpass" })).await;
        let key = trust_for_users(worker).await;
        for (name, method, is_alias) in [("ann", "DELETE", false), ("bob", "DELETE", true), ("cy", "POST", true)] {
            person(worker, name, &[], &[], false).await;
            let (sign, entity) =
                (|| key.token(worker, &json!({ "sub": name })), format!("identity/entity/name/{name}"));
            let token = sign();
            assert_eq!(look_up(worker, &token).await.0, 200);
            as_root(worker, "POST", &entity, json!({ "disabled": true })).await;
            let (_, problem) =
                send_request(worker, &token, "POST", "secrets/read", r#"{"uri":"keyward+kv2://secret/a"}"#).await;
            assert_eq!(problem["hint"], keyward_api::conditions::ENTITY_DISABLED, "{problem}");

            let alias = as_root(worker, "GET", &entity, json!({})).await["data"]["aliases"][0].take();
            let path =
                if is_alias { format!("identity/entity-alias/id/{}", alias["id"].as_str().unwrap()) } else { entity };
            as_root(worker, method, &path, json!({ "name": "other", "mount_accessor": alias["mount_accessor"] })).await;
            clock.advance(5);
            assert_eq!([look_up(worker, &token).await.0, look_up(worker, &sign()).await.0], [403, 403], "{name}");
            log_in(worker, "userpass", name).await;
            assert_eq!([look_up(worker, &token).await.0, look_up(worker, &sign()).await.0], [403, 200], "{name}");
        }
    });
}

#[test]
fn login_enforcements_apply_to_access_tokens() {
    on_a_node(async |worker, _| {
        let ann = person(worker, "ann", &[], &["staff"], false).await;
        let (key, now) = (trust_for_users(worker).await, worker.app.barrier.now().seconds());
        let group = as_root(worker, "GET", "identity/group/name/staff", json!({})).await["data"]["id"].take();
        let method = as_root(worker, "POST", "identity/mfa/method/totp", json!({ "issuer": "Example" })).await;
        let [plain, proved, stranger, machine] = [
            json!({ "sub": "ann" }),
            json!({ "sub": "ann", "amr": ["otp"], "auth_time": now }),
            json!({ "sub": "new" }),
            json!({}),
        ]
        .map(|claims| key.token(worker, &claims));
        for (list, item, of_stranger) in [
            ("identity_entity_ids", json!(ann.entity), 200),
            ("identity_group_ids", group, 200),
            ("auth_method_types", json!("userpass"), 403),
        ] {
            let path = "identity/mfa/login-enforcement/all";
            assert_eq!(look_up(worker, &plain).await.0, 200);
            as_root(worker, "POST", path, json!({ "mfa_method_ids": [method["data"]["method_id"]], list: [item] }))
                .await;
            assert!(look_up(worker, &plain).await.1.to_string().contains("second factor"), "{list}");
            for (token, status) in [(&plain, 403), (&proved, 200), (&stranger, of_stranger), (&machine, 200)] {
                assert_eq!(look_up(worker, token).await.0, status, "{list}");
            }
            as_root(worker, "DELETE", path, json!({})).await;
        }
    });
}

#[test]
fn approver_is_judged_by_the_present_alias_and_by_a_role_of_either_type() {
    on_a_node(async |worker, _| {
        let login = |path: &str| {
            let mount = worker.tables().unwrap().mounts.get(path).unwrap().id;
            LoginOrigin { mount, alias: "ann".into() }
        };
        person(worker, "ann", &[], &[], false).await;
        let entity = || worker.repeated_login(&login("auth/userpass/"), None).unwrap().unwrap().token.entity;
        assert!(entity().is_some());
        let ann = as_root(worker, "GET", "identity/entity/name/ann", json!({})).await;
        let alias = format!("identity/entity-alias/id/{}", ann["data"]["aliases"][0]["id"].as_str().unwrap());
        as_root(worker, "DELETE", &alias, json!({})).await;
        assert!(entity().is_none());

        as_root(worker, "POST", "sys/auth/sso", json!({ "type": "oidc" })).await;
        let role = json!({
            "role_type": "jwt", "user_claim": "sub", "bound_audiences": "keyward",
            "allowed_redirect_uris": "http://localhost:8250/oidc/callback",
        });
        as_root(worker, "POST", "auth/sso/role/both", role).await;
        assert!(worker.repeated_login(&login("auth/sso/"), Some("both")).unwrap().is_some());
    });
}
