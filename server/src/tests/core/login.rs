//! Login caching. No cached lookup may outlive a change, even one that is still in flight.

use std::cell::RefCell;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_core::audit::record::AuditContext;
use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use keyward_state::Columns;
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};

use crate::testing::{execute_request, on_a_node, records, request, send_request};

/// A client that has logged in often enough to fill the login caches.
struct Caller<'a> {
    worker: &'a Rc<Worker>,
    mount: String,
    credentials: Value,
    entity: String,
}

impl<'a> Caller<'a> {
    /// Enables a new auth mount with a role `web` that issues batch tokens, and logs in repeatedly.
    async fn new(worker: &'a Rc<Worker>, method: &str, number: usize) -> Self {
        let mount = format!("auth/{method}{number}");
        send_ok(worker, "POST", &format!("sys/{mount}"), &json!({"type": method})).await;
        let credentials = if method == "jwt" {
            let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
            let config = json!({"jwt_validation_pubkeys": [key.public_key_pem()]});
            send_ok(worker, "POST", &format!("{mount}/config"), &config).await;
            let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "ann", "token_type": "batch"});
            send_ok(worker, "POST", &format!("{mount}/role/web"), &role).await;
            let claims = json!({"sub": "ann", "iat": worker.app.barrier.now().seconds()});
            let signed =
                [json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
            let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).unwrap());
            json!({"role": "web", "jwt": format!("{signed}.{signature}")})
        } else {
            send_ok(worker, "POST", &format!("{mount}/role/web"), &json!({"role_id": "id", "token_type": "batch"}))
                .await;
            send_ok(worker, "POST", &format!("{mount}/role/web/custom-secret-id"), &json!({"secret_id": "secret"}))
                .await;
            json!({"role_id": "id", "secret_id": "secret"})
        };
        let mut caller = Self { worker, mount, credentials, entity: String::new() };
        for _ in 0..3 {
            caller.entity = caller.login().await.1["auth"]["entity_id"].as_str().unwrap().to_owned();
        }
        caller
    }

    async fn login(&self) -> (u16, Value) {
        send_request(self.worker, "", "POST", &format!("{}/login", self.mount), &self.credentials.to_string()).await
    }

    /// Makes a change and returns the responses to two logins: one while the change is in flight, one after it.
    async fn log_in_around(&self, verb: &str, path: &str, body: &Value) -> [(u16, Value); 2] {
        let path = path.replace("MOUNT", &self.mount).replace("ENTITY", &format!("identity/entity/id/{}", self.entity));
        let change = send_ok(self.worker, verb, &path, body);
        let (after, during) = tokio::join!(
            biased;
            async {
                change.await;
                self.login().await
            },
            self.login()
        );
        [during, after]
    }
}

async fn send_ok(worker: &Rc<Worker>, verb: &str, path: &str, body: &Value) {
    let (status, response) = send_request(worker, "root", verb, path, &body.to_string()).await;
    assert!(status < 300, "{path}: {response}");
}

#[test]
fn revoking_access_takes_effect_immediately() {
    let other_key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().public_key_pem();
    let changes = [
        ("jwt", "POST", "MOUNT/config", json!({"jwt_validation_pubkeys": [other_key]})),
        ("jwt", "POST", "MOUNT/role/web", json!({"role_type": "jwt", "bound_subject": "bob"})),
        ("jwt", "DELETE", "MOUNT/role/web", json!({})),
        ("jwt", "POST", "ENTITY", json!({"disabled": true})),
        ("jwt", "DELETE", "sys/MOUNT", json!({})),
        ("approle", "POST", "MOUNT/role/web/secret-id/destroy", json!({"secret_id": "secret"})),
        ("approle", "POST", "MOUNT/role/web/role-id", json!({"role_id": "other"})),
        ("approle", "DELETE", "MOUNT/role/web", json!({})),
        ("approle", "POST", "ENTITY", json!({"disabled": true})),
    ];
    on_a_node(async |worker, _| {
        for (number, (method, verb, path, body)) in changes.iter().enumerate() {
            for (status, response) in Caller::new(worker, method, number).await.log_in_around(verb, path, body).await {
                assert!(status >= 400, "{method}, {verb} {path}: {response}");
            }
        }
    });
}

#[test]
fn cached_secret_id_matches_only_same_mount_role_and_source() {
    on_a_node(async |worker, _| {
        let caller = Caller::new(worker, "approle", 0).await;
        let bound =
            caller.log_in_around("POST", "MOUNT/role/web", &json!({"secret_id_bound_cidrs": "127.0.0.1/32"})).await;
        assert_eq!(bound.map(|(status, _)| status), [200; 2]);
        send_ok(worker, "POST", "sys/auth/other", &json!({"type": "approle"})).await;
        for (mount, role_id, secret_id, source, status) in [
            ("approle0", "id", "secret", [127, 0, 0, 1], 200),
            ("approle0", "id", "secret", [127, 0, 0, 2], 400),
            ("approle0", "id", "secre", [127, 0, 0, 1], 400),
            ("approle0", "ids", "ecret", [127, 0, 0, 1], 400),
            ("other", "id", "secret", [127, 0, 0, 1], 400),
        ] {
            let body = json!({"role_id": role_id, "secret_id": secret_id}).to_string();
            let mut req = request(worker, "", "POST", &format!("auth/{mount}/login"), &body);
            req.source = source.into();
            assert_eq!(execute_request(worker, req).await.0, status, "{mount} {body} {source:?}");
        }
    });
}

#[test]
fn login_uses_current_entity_and_policies() {
    on_a_node(async |worker, _| {
        for method in ["jwt", "approle"] {
            let caller = Caller::new(worker, method, 0).await;
            for (_, response) in caller.log_in_around("POST", "ENTITY", &json!({"policies": ["own"]})).await {
                assert_eq!(response["auth"]["identity_policies"], json!(["own"]), "{response}");
            }
            let group = json!({"policies": ["team"], "member_entity_ids": [caller.entity]});
            for (_, response) in caller.log_in_around("POST", "identity/group", &group).await {
                assert_eq!(response["auth"]["identity_policies"], json!(["own", "team"]), "{response}");
            }
            for (_, response) in caller.log_in_around("DELETE", "ENTITY", &json!({})).await {
                assert_ne!(response["auth"]["entity_id"].as_str().unwrap(), caller.entity);
                assert_eq!(response["auth"]["policies"], json!(["default"]));
            }
        }
    });
}

#[test]
fn batch_login_writes_audit_record_but_no_raft_command() {
    on_a_node(async |worker, _| {
        for method in ["jwt", "approle"] {
            let caller = Caller::new(worker, method, 0).await;
            let (applied, recorded) = (worker.reader().meta().unwrap().applied, records(worker).len());
            let (_, response) = caller.login().await;
            assert_eq!(worker.reader().meta().unwrap().applied, applied);
            let [record] = &records(worker)[recorded..] else { panic!("expected exactly one record") };
            assert_eq!(record["subject"]["id"], caller.entity, "{record}");
            let token = response["auth"]["client_token"].as_str().unwrap();
            let (_, lookup) = send_request(worker, token, "GET", "auth/token/lookup-self", "").await;
            assert_eq!(lookup["data"]["meta"], response["auth"]["metadata"]);
        }
    });
}

#[test]
fn put_new_does_not_overwrite_existing_row() {
    on_a_node(async |worker, _| {
        let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
        let mut keys = [b"a", b"a", b"b"].into_iter();
        for body in [b"first", b"other"] {
            let put = worker.write(&audit, |draft| {
                Ok(draft.put_new(Table::Accessors, keys.next().unwrap(), Columns::default(), body)?)
            });
            put.await.unwrap();
        }
        let body = |key| worker.app.barrier.read(worker.reader(), Table::Accessors, key).unwrap().unwrap().body;
        assert_eq!([body(b"a").expose(), body(b"b").expose()], [b"first", b"other"]);
    });
}
