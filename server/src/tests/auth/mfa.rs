use std::cell::RefCell;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_api::mfa::{ENROLMENT_METADATA, LOCKED, NOT_ENROLLED, WRONG_CODE};
use keyward_core::identity::credentials;
use keyward_core::identity::subjects::rows::factors_key;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table};
use rcgen::{KeyPair, SigningKey as _};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::testing::people::step_up;
use crate::testing::{execute_request, on_a_node, records, request_with, send_request};

/// Posts `body`, expects success, and returns the response.
async fn post(worker: &Rc<Worker>, token: &str, path: &str, body: Value) -> Value {
    let (status, response) = send_request(worker, token, "POST", path, &body.to_string()).await;
    assert!(matches!(status, 200 | 204), "{path}: {status} {response}");
    response
}

/// Posts `body`, and expects an error that contains `text`.
async fn refused(worker: &Rc<Worker>, token: &str, path: &str, body: Value, text: &str) -> u16 {
    let (status, response) = send_request(worker, token, "POST", path, &body.to_string()).await;
    assert!(status >= 400 && response["errors"].to_string().contains(text), "{path}: {status} {response}");
    status
}

async fn get(worker: &Rc<Worker>, token: &str, path: &str) -> Value {
    let (status, mut response) = send_request(worker, token, "GET", path, "").await;
    assert_eq!(status, 200, "{path}: {response}");
    response["data"].take()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a text: {value}")).to_owned()
}

/// Enables userpass, and creates `ann` with `settings` and the right to create tokens.
async fn create_ann(worker: &Rc<Worker>, mut settings: Value) {
    post(worker, "root", "sys/auth/userpass", json!({ "type": "userpass" })).await;
    let policy = r#"path "auth/token/create" { capabilities = ["update"] }
                    path "identity/mfa/method/totp/generate" { capabilities = ["update"] }"#;
    post(worker, "root", "sys/policies/acl/staff", json!({ "policy": policy })).await;
    (settings["password"], settings["token_policies"]) = (json!("pw"), json!("staff"));
    post(worker, "root", "auth/userpass/users/ann", settings).await;
}

async fn login(worker: &Rc<Worker>) -> Value {
    post(worker, "", "auth/userpass/login/ann", json!({ "password": "pw" })).await
}

async fn login_with(worker: &Rc<Worker>, header: &str) -> (u16, Value) {
    let (headers, body) = ([("x-vault-mfa", header)], r#"{"password":"pw"}"#);
    execute_request(worker, request_with(worker, &headers, "POST", "auth/userpass/login/ann", body)).await
}

async fn create_method(worker: &Rc<Worker>, name: &str) -> String {
    let body = json!({ "issuer": "Example", "method_name": name });
    text(&post(worker, "root", "identity/mfa/method/totp", body).await["data"]["method_id"])
}

async fn enforce(worker: &Rc<Worker>, name: &str, method: &str, list: &str, item: &str) {
    let path = format!("identity/mfa/login-enforcement/{name}");
    post(worker, "root", &path, json!({ "mfa_method_ids": [method], list: [item] })).await;
}

/// Returns the URL of a new key.
async fn generate(worker: &Rc<Worker>, method: &str, entity: &str) -> String {
    let body = json!({ "method_id": method, "entity_id": entity });
    text(&post(worker, "root", "identity/mfa/method/totp/admin-generate", body).await["data"]["url"])
}

/// The present code of the key in `url`.
fn code(worker: &Worker, url: &str) -> String {
    let secret = totp_rs::Secret::try_from_base32(url.split_once("secret=").unwrap().1).unwrap();
    let totp = totp_rs::Builder::new().with_secret(secret).build().unwrap();
    totp.generate(worker.app.barrier.now().seconds().unsigned_abs()).to_string()
}

/// Enrols, and returns the key's URL and the response to the confirmation.
async fn enrol(worker: &Rc<Worker>, token: &str) -> (String, Value) {
    let url = text(&post(worker, token, "sys/mfa/enrol", json!({})).await["data"]["url"]);
    let confirmed = post(worker, token, "sys/mfa/confirm", json!({ "code": code(worker, &url) })).await;
    (url, confirmed)
}

/// The body that validates `login` with a code of the method `app`.
fn validation(login: &Value, code: &str) -> Value {
    json!({ "mfa_request_id": login["auth"]["mfa_requirement"]["mfa_request_id"], "mfa_payload": { "app": [code] } })
}

/// Gives `ann` a key of the method `app`, which userpass then requires. Returns her first login and the key's URL.
async fn require_code_of_ann(worker: &Rc<Worker>) -> (Value, String) {
    create_ann(worker, json!({})).await;
    let (first, method) = (login(worker).await["auth"].take(), create_method(worker, "app").await);
    let url = generate(worker, &method, &text(&first["entity_id"])).await;
    enforce(worker, "people", &method, "auth_method_types", "userpass").await;
    (first, url)
}

const VALIDATE: &str = "sys/mfa/validate";
const VERIFY: &str = "sys/mfa/verify";
const LOOKUP: &str = "auth/token/lookup-self";
const NEEDS_STEP_UP: &str = "second factor";

#[test]
fn a_login_that_waited_for_its_code_is_a_persons() {
    on_a_node(async |worker, _| {
        let (_, url) = require_code_of_ann(worker).await;
        let validated = post(worker, "", VALIDATE, validation(&login(worker).await, &code(worker, &url))).await;
        let session = worker.session(&text(&validated["auth"]["client_token"])).unwrap().unwrap();
        assert!(worker.is_person(&session).unwrap());
    });
}

#[test]
fn codes_work_once_a_clock_that_was_ahead_is_corrected() {
    on_a_node(async |worker, clock| {
        let (_, url) = require_code_of_ann(worker).await;
        let right = code(worker, &url);
        clock.advance(86_400);
        let waiting = login(worker).await;
        for error in [WRONG_CODE, WRONG_CODE, WRONG_CODE, WRONG_CODE, LOCKED] {
            refused(worker, "", VALIDATE, validation(&waiting, "0"), error).await;
        }
        clock.advance(-86_400);
        let validated = post(worker, "", VALIDATE, validation(&login(worker).await, &right)).await;
        enrol(worker, &text(&validated["auth"]["client_token"])).await;
    });
}

#[test]
fn login_waits_for_a_code_that_works_once() {
    on_a_node(async |worker, clock| {
        let (first, url) = require_code_of_ann(worker).await;
        let tokens = worker.reader().count(Table::Tokens).unwrap();
        let waiting = login(worker).await;
        assert_eq!(
            (&waiting["auth"]["client_token"], worker.reader().count(Table::Tokens).unwrap()),
            (&json!(""), tokens)
        );
        let method = &waiting["auth"]["mfa_requirement"]["mfa_constraints"]["people"]["any"][0];
        assert_eq!(
            (&method["type"], &method["name"], &method["uses_passcode"]),
            (&json!("totp"), &json!("app"), &json!(true))
        );
        let id = text(&waiting["auth"]["mfa_requirement"]["mfa_request_id"]);
        assert_eq!(send_request(worker, &id, "GET", LOOKUP, "").await.0, 403);

        assert_eq!(refused(worker, "", VALIDATE, validation(&waiting, "000000"), WRONG_CODE).await, 403);
        refused(worker, "", VALIDATE, validation(&waiting, ""), "there is no code").await;
        let two = json!({ "mfa_request_id": id, "mfa_payload": { "app": ["000000", code(worker, &url)] } });
        refused(worker, "", VALIDATE, two, "multiple passcodes").await;
        let right = validation(&waiting, &code(worker, &url));
        let token = text(&post(worker, "", VALIDATE, right.clone()).await["auth"]["client_token"]);
        let found = get(worker, &token, LOOKUP).await;
        assert_eq!(found["mfa_at"], json!(worker.app.barrier.now().rfc3339()));
        assert_eq!((&found["path"], &found["entity_id"]), (&json!("auth/userpass/login/ann"), &first["entity_id"]));
        assert_eq!(found["policies"], json!(["default", "staff"]));
        assert_eq!(refused(worker, "", VALIDATE, right, "invalid request ID").await, 400);

        let (status, replayed) = login_with(worker, &format!("app:{}", code(worker, &url))).await;
        assert!(status == 403 && replayed.to_string().contains(WRONG_CODE), "{replayed}");
        assert_eq!(login_with(worker, "other:123456").await.0, 403);
        clock.advance(30);
        let (status, direct) =
            login_with(worker, &format!("{}:passcode={}", text(&method["id"]), code(worker, &url))).await;
        assert_eq!(status, 200, "{direct}");
        assert!(get(worker, &text(&direct["auth"]["client_token"]), LOOKUP).await["mfa_at"].is_string());

        let child = text(&post(worker, &token, "auth/token/create", json!({})).await["auth"]["client_token"]);
        assert_eq!(get(worker, &child, LOOKUP).await["mfa_at"], Value::Null);

        let audit = serde_json::to_string(&records(worker)).unwrap();
        for kind in ["MFA_ENROLLED", "MFA_REQUIRED", "MFA_VERIFIED", "AUTH_FAILURE"] {
            assert!(audit.contains(kind), "{kind}");
        }
        assert!(!audit.contains(url.split_once("secret=").unwrap().1) && !audit.contains(&id));
        let counts: Vec<_> = keyward_auth::mfa::counts(&worker.app).collect();
        assert_eq!(counts, [("success", 2), ("failure", 2), ("locked", 0), ("recovery_code", 0)]);
    });
}

#[test]
fn waiting_login_is_bounded_expires_and_is_checked_again() {
    on_a_node(async |worker, clock| {
        let (first, url) = require_code_of_ann(worker).await;
        let mut waiting = Vec::new();
        for _ in 0..5 {
            waiting.push(login(worker).await);
            clock.advance(1);
        }
        let refuse = async |index: usize, text| {
            refused(worker, "", VALIDATE, validation(&waiting[index], &code(worker, &url)), text).await
        };
        assert_eq!(worker.reader().count(Table::Credentials).unwrap(), 4);
        refuse(0, "invalid request ID").await;
        clock.advance(296);
        refuse(1, "invalid request ID").await;

        let entity = format!("identity/entity/id/{}", text(&first["entity_id"]));
        post(worker, "root", &entity, json!({ "disabled": true })).await;
        refuse(4, "permission denied").await;
        post(worker, "root", &entity, json!({ "disabled": false })).await;
        post(worker, "root", "auth/userpass/users/ann", json!({ "token_policies": "other" })).await;
        refuse(4, "has changed").await;

        clock.advance(300);
        assert_eq!(credentials::reap(worker, 100).await.unwrap(), 4);

        let last = login(worker).await;
        assert_eq!(send_request(worker, "root", "DELETE", "auth/userpass/users/ann", "").await.0, 204);
        refused(worker, "", VALIDATE, validation(&last, &code(worker, &url)), "invalid request ID").await;
    });
}

#[test]
fn parallel_guesses_count_across_routes_and_the_lock_ends() {
    on_a_node(async |worker, clock| {
        let (first, url) = require_code_of_ann(worker).await;
        let (token, waiting) = (text(&first["client_token"]), login(worker).await);
        let guesses: Vec<_> = (0..20)
            .map(|number| {
                let (worker, token, guess) = (Rc::clone(worker), token.clone(), format!("{number:06}"));
                let (path, body) = if number % 2 == 0 {
                    (VERIFY, json!({ "code": guess }))
                } else {
                    (VALIDATE, validation(&waiting, &guess))
                };
                tokio::task::spawn_local(async move {
                    send_request(&worker, &token, "POST", path, &body.to_string()).await.0
                })
            })
            .collect();
        for guess in guesses {
            assert_eq!(guess.await.unwrap(), 403);
        }
        let counts: Vec<_> = keyward_auth::mfa::counts(&worker.app).collect();
        assert_eq!(counts[1..3], [("failure", 5), ("locked", 15)]);
        refused(worker, "", VALIDATE, validation(&waiting, &code(worker, &url)), LOCKED).await;
        assert!(get(worker, &token, "sys/mfa/status").await["locked_until"].is_string());
        clock.advance(60);
        post(worker, "", VALIDATE, validation(&waiting, &code(worker, &url))).await;
    });
}

#[test]
fn person_enrols_steps_up_and_recovers_without_configuration() {
    on_a_node(async |worker, clock| {
        create_ann(worker, json!({})).await;
        let (token, other) = (login(worker).await, login(worker).await);
        let (token, other) = (text(&token["auth"]["client_token"]), text(&other["auth"]["client_token"]));
        refused(worker, &token, VERIFY, json!({ "code": "123456" }), NOT_ENROLLED).await;
        refused(worker, "root", "sys/mfa/enrol", json!({}), "no entity").await;
        refused(worker, "", "sys/mfa/enrol", json!({}), "permission denied").await;
        let child = text(&post(worker, &token, "auth/token/create", json!({})).await["auth"]["client_token"]);
        refused(worker, &child, "sys/mfa/enrol", json!({}), "only the token of a login").await;
        assert_eq!(get(worker, &token, "sys/mfa/status").await["factors"], json!([]));
        assert_eq!(send_request(worker, "root", "LIST", "identity/mfa/method", "").await.0, 404);

        // A key counts only once its own token has confirmed it in time.
        let early = text(&post(worker, &other, "sys/mfa/enrol", json!({})).await["data"]["url"]);
        assert!(early.starts_with("otpauth://totp/Keyward:ann?"), "{early}");
        refused(worker, &other, VERIFY, json!({ "code": code(worker, &early) }), NOT_ENROLLED).await;
        refused(worker, &other, "sys/mfa/confirm", json!({ "code": "000000" }), WRONG_CODE).await;
        refused(worker, &token, "sys/mfa/confirm", json!({ "code": code(worker, &early) }), "no enrolment").await;
        clock.advance(900);
        refused(worker, &other, "sys/mfa/confirm", json!({ "code": code(worker, &early) }), "no enrolment").await;

        let (url, confirmed) = enrol(worker, &token).await;
        let recovery = confirmed["data"]["recovery_codes"].as_array().unwrap();
        assert_eq!((recovery.len(), &confirmed["auth"]), (10, &Value::Null));
        assert!(get(worker, &token, LOOKUP).await["mfa_at"].is_string());
        refused(worker, &other, VERIFY, json!({ "code": code(worker, &url) }), WRONG_CODE).await;

        // Neither the first factor nor an old second one can change it.
        clock.advance(301);
        let method = create_method(worker, "app").await;
        for token in [&token, &other] {
            for (path, body) in [
                ("sys/mfa/enrol", json!({})),
                ("sys/mfa/remove", json!({})),
                ("sys/mfa/recovery-codes", json!({})),
                ("identity/mfa/method/totp/generate", json!({ "method_id": method })),
            ] {
                refused(worker, token, path, body, NEEDS_STEP_UP).await;
            }
        }
        post(worker, &child, VERIFY, json!({ "code": code(worker, &url) })).await;
        refused(worker, &child, "sys/mfa/remove", json!({}), "only the token of a login").await;

        // The phone is lost.
        let verified = post(worker, &other, VERIFY, json!({ "code": recovery[0] })).await;
        assert_eq!(
            (&verified["data"]["used_recovery_code"], &verified["data"]["recovery_codes_left"]),
            (&json!(true), &json!(9))
        );
        let (new_url, _) = enrol(worker, &other).await;
        clock.advance(30);
        for old in [code(worker, &url), text(&recovery[1])] {
            refused(worker, &token, VERIFY, json!({ "code": old }), WRONG_CODE).await;
        }
        let (status, chosen) = login_with(worker, &format!("totp:{}", code(worker, &new_url))).await;
        assert_eq!(status, 200, "{chosen}");
        let token = text(&chosen["auth"]["client_token"]);
        let replaced = post(worker, &token, "sys/mfa/recovery-codes", json!({})).await;
        post(worker, &token, VERIFY, json!({ "code": replaced["data"]["recovery_codes"][9] })).await;
        post(worker, &token, "sys/mfa/remove", json!({})).await;
        let status = get(worker, &token, "sys/mfa/status").await;
        assert_eq!((&status["factors"], &status["recovery_codes_left"]), (&json!([]), &json!(0)));

        post(
            worker,
            "root",
            "sys/policies/acl/staff",
            json!({ "policy": r#"path "sys/mfa/*" { capabilities = ["deny"] }"# }),
        )
        .await;
        refused(worker, &token, "sys/mfa/enrol", json!({}), "permission denied").await;
    });
}

#[test]
fn person_who_must_enrol_gets_a_token_for_that_alone() {
    on_a_node(async |worker, clock| {
        create_ann(worker, json!({})).await;
        let entity = text(&login(worker).await["auth"]["entity_id"]);
        let group = json!({ "name": "staff", "member_entity_ids": [entity], "policies": ["staff"] });
        let inner = post(worker, "root", "identity/group", group).await;
        let outer = post(worker, "root", "identity/group", json!({ "member_group_ids": [inner["data"]["id"]] })).await;
        let method = create_method(worker, "app").await;
        enforce(worker, "people", &method, "identity_group_ids", &text(&outer["data"]["id"])).await;

        let limited = login(worker).await;
        assert!(limited["warnings"].to_string().contains("keyward mfa enrol"), "{limited}");
        assert_eq!(limited["auth"]["metadata"][ENROLMENT_METADATA], json!(method));
        assert_eq!(
            (&limited["auth"]["policies"], &limited["auth"]["lease_duration"]),
            (&json!(["default"]), &json!(900))
        );
        let limited = text(&limited["auth"]["client_token"]);
        for path in ["auth/token/create", "auth/token/renew-self", "cubbyhole/a", "sys/mfa/remove", "sys/wrapping/wrap"]
        {
            assert_eq!(refused(worker, &limited, path, json!({ "a": "b" }), "can only set up").await, 403);
        }
        assert_eq!(get(worker, &limited, "sys/mfa/status").await["enrolment_required"], json!(true));
        assert!(login_with(worker, "app:123456").await.1.to_string().contains(NOT_ENROLLED));
        let rival = text(&login(worker).await["auth"]["client_token"]);

        let (_, confirmed) = enrol(worker, &limited).await;
        let found = get(worker, &text(&confirmed["auth"]["client_token"]), LOOKUP).await;
        assert!(found["mfa_at"].is_string() && found["policies"] == json!(["default", "staff"]), "{found}");
        assert_eq!(send_request(worker, &limited, "GET", LOOKUP, "").await.0, 403);
        refused(worker, &rival, "sys/mfa/enrol", json!({}), NEEDS_STEP_UP).await;
        let recovery = &confirmed["data"]["recovery_codes"];
        post(worker, "", VALIDATE, validation(&login(worker).await, &text(&recovery[0]))).await;

        // A further method needs a code of the first, and a login then needs both.
        let second = create_method(worker, "token").await;
        enforce(worker, "ann", &second, "identity_entity_ids", &entity).await;
        let limited = text(&login(worker).await["auth"]["client_token"]);
        refused(worker, &limited, "sys/mfa/enrol", json!({}), NEEDS_STEP_UP).await;
        post(worker, &limited, VERIFY, json!({ "code": recovery[1] })).await;
        let (url, confirmed) = enrol(worker, &limited).await;
        assert_eq!(confirmed["auth"], Value::Null);
        clock.advance(30);
        let (status, half) = login_with(worker, &format!("token:{}", code(worker, &url))).await;
        assert!(status == 403 && half.to_string().contains("enforcement people"), "{half}");

        // Phone and recovery codes are lost.
        for method in [&method, &second] {
            let body = json!({ "method_id": method, "entity_id": entity });
            post(worker, "root", "identity/mfa/method/totp/admin-destroy", body).await;
        }
        let limited = text(&login(worker).await["auth"]["client_token"]);
        post(worker, &limited, "sys/mfa/enrol", json!({})).await;
    });
}

#[test]
fn deny_of_the_login_holds_for_the_token_that_can_only_enrol() {
    on_a_node(async |worker, _| {
        create_ann(worker, json!({})).await;
        let entity = format!("identity/entity/id/{}", text(&login(worker).await["auth"]["entity_id"]));
        enforce(worker, "people", &create_method(worker, "app").await, "auth_method_types", "userpass").await;
        let policy = json!({ "policy": r#"path "sys/mfa/enrol" { capabilities = ["deny"] }"# });
        post(worker, "root", "sys/policies/acl/given-keys", policy).await;
        for (path, field) in [("auth/userpass/users/ann", "token_policies"), (entity.as_str(), "policies")] {
            post(worker, "root", path, json!({ field: ["given-keys"] })).await;
            let limited = text(&login(worker).await["auth"]["client_token"]);
            refused(worker, &limited, "sys/mfa/enrol", json!({}), "permission denied").await;
            post(worker, "root", path, json!({ field: ["staff"] })).await;
        }
        enrol(worker, &text(&login(worker).await["auth"]["client_token"])).await;
    });
}

/// Starts an OpenID provider, and returns its URL and the document with which it responds to every request.
pub(super) async fn start_provider(key: &KeyPair) -> (String, Rc<RefCell<Value>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let endpoint = format!("{url}/any");
    let document = Rc::new(RefCell::new(json!({
        "issuer": url, "authorization_endpoint": endpoint, "token_endpoint": endpoint, "jwks_uri": endpoint,
        "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key.public_key_raw()) }],
        "access_token": "unused", "token_type": "Bearer",
    })));
    let served = Rc::clone(&document);
    tokio::task::spawn_local(async move {
        // Closing a connection with unread bytes would reset it.
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            let body = served.borrow().to_string();
            let head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: application/json";
            let response = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).await.unwrap();
            open.push(stream);
        }
    });
    (url, document)
}

#[test]
fn password_alone_cannot_enrol_a_person_whose_provider_has_a_second_factor() {
    on_a_node(async |worker, clock| {
        const NEEDS_PROVIDER: &str = "second factor of your identity provider";
        const REDIRECT: &str = "http://localhost:8250/oidc/callback";
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let (issuer, document) = start_provider(&key).await;
        post(worker, "root", "sys/auth/sso", json!({ "type": "oidc" })).await;
        let config = json!({ "oidc_discovery_url": issuer, "oidc_client_id": "app", "oidc_client_secret": "s" });
        post(worker, "root", "auth/sso/config", config).await;
        let role = json!({ "user_claim": "sub", "allowed_redirect_uris": REDIRECT, "mfa_amr": "mfa" });
        post(worker, "root", "auth/sso/role/staff", role).await;
        let sign_in = async |amr: &str| {
            let request = json!({ "role": "staff", "redirect_uri": REDIRECT });
            let url = text(&post(worker, "", "auth/sso/oidc/auth_url", request).await["data"]["auth_url"]);
            let [state, nonce] = ["state=", "nonce="]
                .map(|name| url.split(['?', '&']).find_map(|pair| pair.strip_prefix(name)).unwrap());
            let now = worker.app.barrier.now().seconds();
            let claims = json!({
                "iss": issuer, "aud": "app", "sub": "ann", "nonce": nonce,
                "iat": now, "exp": now + 60, "auth_time": now, "amr": [amr],
            });
            let signed =
                [json!({ "alg": "EdDSA" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
            let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).unwrap());
            document.borrow_mut()["id_token"] = json!(format!("{signed}.{signature}"));
            send_request(worker, "", "GET", &format!("auth/sso/oidc/callback?code=c&state={state}"), "").await
        };
        let token = async |amr: &str| text(&sign_in(amr).await.1["auth"]["client_token"]);

        // Only a person's login can enrol, so her entity also has a password.
        create_ann(worker, json!({})).await;
        let first = login(worker).await["auth"].take();
        let accessor = get(worker, "root", "sys/auth").await["sso/"]["accessor"].take();
        let alias = json!({ "name": "ann", "canonical_id": first["entity_id"], "mount_accessor": accessor });
        post(worker, "root", "identity/entity-alias", alias).await;
        let weak = text(&first["client_token"]);
        let early = text(&post(worker, &weak, "sys/mfa/enrol", json!({})).await["data"]["url"]);
        token("mfa").await;
        let strong = text(&login(worker).await["auth"]["client_token"]);
        step_up(worker, &strong).await;
        refused(worker, &weak, "sys/mfa/confirm", json!({ "code": code(worker, &early) }), "no enrolment").await;
        refused(worker, &weak, "sys/mfa/enrol", json!({}), NEEDS_PROVIDER).await;
        post(worker, &strong, "sys/mfa/enrol", json!({})).await;
        clock.advance(301);
        refused(worker, &strong, "sys/mfa/enrol", json!({}), NEEDS_PROVIDER).await;

        let from = text(&get(worker, &weak, LOOKUP).await["entity_id"]);
        let to = text(&post(worker, "root", "identity/entity", json!({})).await["data"]["id"]);
        post(worker, "root", "identity/entity/merge", json!({ "from_entity_ids": [from], "to_entity_id": to })).await;
        enforce(worker, "people", "totp", "auth_method_types", "oidc").await;
        let (status, refusal) = sign_in("pwd").await;
        assert!(status == 403 && refusal.to_string().contains(NEEDS_PROVIDER), "{refusal}");

        // The provider's factor is lost.
        let reset = json!({ "method_id": "totp", "entity_id": to });
        post(worker, "root", "identity/mfa/method/totp/admin-destroy", reset).await;
        assert_eq!(send_request(worker, &weak, "GET", LOOKUP, "").await.0, 403);
        enrol(worker, &text(&login(worker).await["auth"]["client_token"])).await;
    });
}

#[test]
fn unchecked_code_and_earlier_key_are_warned_of() {
    on_a_node(async |worker, _| {
        create_ann(worker, json!({})).await;
        let first = login(worker).await["auth"].take();
        generate(worker, &create_method(worker, "totp").await, &text(&first["entity_id"])).await;
        let (status, misspelt) = login_with(worker, "topt:123456").await;
        assert!(status == 200 && misspelt["warnings"].to_string().contains("was not checked"), "{misspelt}");
        let body = json!({ "method_id": create_method(worker, "app").await, "entity_id": first["entity_id"] });
        let generated = post(worker, "root", "identity/mfa/method/totp/admin-generate", body).await;
        assert!(generated["warnings"].to_string().contains("a key of the method totp"), "{generated}");
    });
}

#[test]
fn batch_token_is_stepped_up_by_a_successor_with_the_same_end() {
    on_a_node(async |worker, clock| {
        create_ann(worker, json!({ "token_type": "batch", "token_ttl": "1h" })).await;
        let token = text(&login(worker).await["auth"]["client_token"]);
        let (url, _) = enrol(worker, &token).await;
        clock.advance(60);
        let successor = post(worker, &token, VERIFY, json!({ "code": code(worker, &url) })).await["auth"].take();
        assert_eq!(successor["lease_duration"], json!(3540));
        let (before, after) =
            (get(worker, &token, LOOKUP).await, get(worker, &text(&successor["client_token"]), LOOKUP).await);
        assert_eq!((&before["mfa_at"], &after["mfa_at"]), (&Value::Null, &json!(worker.app.barrier.now().rfc3339())));
        assert_eq!((&before["expire_time"], &before["entity_id"]), (&after["expire_time"], &after["entity_id"]));
    });
}

#[test]
fn workload_cannot_enrol_and_its_factors_follow_its_entity() {
    on_a_node(async |worker, _| {
        post(worker, "root", "sys/auth/approle", json!({ "type": "approle" })).await;
        post(worker, "root", "auth/approle/role/job", json!({ "role_id": "job" })).await;
        let secret = post(worker, "root", "auth/approle/role/job/secret-id", json!({})).await;
        let credentials = json!({ "role_id": "job", "secret_id": secret["data"]["secret_id"] });
        let login = async || post(worker, "", "auth/approle/login", credentials.clone()).await;
        let first = login().await["auth"].take();
        refused(worker, &text(&first["client_token"]), "sys/mfa/enrol", json!({}), "only a person's login").await;
        let (method, from) = (create_method(worker, "app").await, text(&first["entity_id"]));
        enforce(worker, "job", &method, "identity_entity_ids", &from).await;
        refused(worker, "", VALIDATE, validation(&login().await, "123456"), NOT_ENROLLED).await;

        let to = text(&post(worker, "root", "identity/entity", json!({})).await["data"]["id"]);
        let (dropped, kept) = (generate(worker, &method, &from).await, generate(worker, &method, &to).await);
        let mut merge = json!({ "from_entity_ids": [from], "to_entity_id": to });
        refused(worker, "root", "identity/entity/merge", merge.clone(), "conflicting MFA").await;
        merge["force"] = json!(true);
        post(worker, "root", "identity/entity/merge", merge).await;
        let last = text(&post(worker, "root", "identity/entity", json!({})).await["data"]["id"]);
        post(worker, "root", "identity/entity/merge", json!({ "from_entity_ids": [to], "to_entity_id": last })).await;
        let waiting = login().await;
        refused(worker, "", VALIDATE, validation(&waiting, &code(worker, &dropped)), WRONG_CODE).await;
        let issued = post(worker, "", VALIDATE, validation(&waiting, &code(worker, &kept))).await;
        assert_eq!(issued["auth"]["entity_id"], json!(last));

        assert_eq!(send_request(worker, "root", "DELETE", &format!("identity/entity/id/{last}"), "").await.0, 204);
        for entity in [from, to, last] {
            let key = factors_key(Id::from_uuid(&entity).unwrap());
            assert!(worker.reader().row(Table::Works, &key).unwrap().is_none());
        }
    });
}

#[test]
fn methods_and_enforcements_have_vaults_shapes() {
    on_a_node(async |worker, _| {
        const TOTP: &str = "identity/mfa/method/totp";
        const ENFORCEMENT: &str = "identity/mfa/login-enforcement/all";
        for (field, value, error) in [
            ("issuer", json!(""), "issuer must be set"),
            ("digits", json!(7), "6 or 8"),
            ("algorithm", json!("MD5"), "unrecognized algorithm"),
            ("period", json!(0), "period must be"),
            ("skew", json!(2), "skew must be"),
            ("key_size", json!(1), "key_size must be"),
            ("qr_size", json!(100_000), "qr_size must be"),
            ("max_validation_attempts", json!(-1), "max_validation_attempts must be"),
            ("method_name", json!("a:b"), "method_name"),
        ] {
            let mut body = json!({ "issuer": "Example" });
            body[field] = value;
            assert_eq!(refused(worker, "root", TOTP, body, error).await, 400);
        }
        refused(worker, "root", "identity/mfa/method/duo", json!({}), "`duo` is not supported").await;
        assert_eq!(send_request(worker, "root", "LIST", TOTP, "").await.0, 404);
        assert_eq!(send_request(worker, "root", "DELETE", ENFORCEMENT, "").await.0, 204);
        assert!(worker.reader().row(Table::Tenants, b"~mfa").unwrap().is_none());

        let method = create_method(worker, "app").await;
        assert_eq!(create_method(worker, "app").await, method);
        let path = format!("{TOTP}/{method}");
        post(worker, "root", &path, json!({ "issuer": "Other", "digits": 8, "period": "1m" })).await;
        let expected = json!({
            "algorithm": "SHA1", "digits": 8, "id": method, "issuer": "Other", "key_size": 20, "max_validation_attempts": 5,
            "name": "app", "namespace_id": "root", "namespace_path": "", "period": 60, "qr_size": 200, "skew": 1, "type": "totp",
        });
        assert_eq!(get(worker, "root", &path).await, expected);
        assert_eq!(get(worker, "root", &format!("identity/mfa/method/{method}")).await, expected);
        assert_eq!(
            get(worker, "root", "identity/mfa/method?list=true").await,
            json!({ "keys": [method], "key_info": { &method: expected } })
        );

        let entity = text(&post(worker, "root", "identity/entity", json!({})).await["data"]["id"]);
        let (path_of_keys, body) =
            (format!("{TOTP}/admin-generate"), json!({ "method_id": method, "entity_id": entity }));
        let key = post(worker, "root", &path_of_keys, body.clone()).await;
        assert!(
            text(&key["data"]["barcode"]).starts_with("iVBORw0KGgo") && text(&key["data"]["url"]).contains("digits=8")
        );
        let again = post(worker, "root", &path_of_keys, body).await;
        assert!(again["data"].is_null() && again["warnings"].to_string().contains("already has a secret"), "{again}");

        for (list, error) in [
            ("auth_method_types", "no enabled auth method"),
            ("auth_method_accessors", "no auth method accessor"),
            ("identity_group_ids", "no group"),
            ("identity_entity_ids", "no entity"),
            ("misspelt", "must be specified"),
        ] {
            refused(worker, "root", ENFORCEMENT, json!({ "mfa_method_ids": [method], list: ["x"] }), error).await;
        }
        refused(worker, "root", ENFORCEMENT, json!({ "identity_entity_ids": [entity] }), "missing method ids").await;
        enforce(worker, "all", &method, "identity_entity_ids", &entity).await;
        post(worker, "root", ENFORCEMENT, json!({ "mfa_method_ids": [method] })).await;
        let stored = get(worker, "root", ENFORCEMENT).await;
        assert_eq!((&stored["identity_entity_ids"], &stored["auth_method_types"]), (&json!([entity]), &json!([])));
        assert_eq!(get(worker, "root", "identity/mfa/login-enforcement?list=true").await["keys"], json!(["all"]));
        for (path, status) in [(path.as_str(), 400), (ENFORCEMENT, 204), (path.as_str(), 204)] {
            assert_eq!(send_request(worker, "root", "DELETE", path, "").await.0, status, "{path}");
        }
        assert_eq!(send_request(worker, "root", "GET", &path, "").await.0, 404);
    });
}

#[test]
fn new_password_ends_waiting_logins_and_enrolment_tokens() {
    on_a_node(async |worker, _| {
        let (_, url) = require_code_of_ann(worker).await;
        let waiting = login(worker).await;
        post(worker, "root", "auth/userpass/users/ann/password", json!({ "password": "pw" })).await;
        refused(worker, "", VALIDATE, validation(&waiting, &code(worker, &url)), "invalid request ID").await;

        enforce(worker, "people", &create_method(worker, "other").await, "auth_method_types", "userpass").await;
        for method in ["POST", "DELETE"] {
            let token = text(&login(worker).await["auth"]["client_token"]);
            post(worker, "root", "auth/userpass/users/bob", json!({ "password": "pw" })).await;
            assert_eq!(get(worker, &token, "sys/mfa/status").await["enrolment_required"], true);
            send_request(worker, "root", method, "auth/userpass/users/ann", r#"{"password":"pw"}"#).await;
            assert_eq!(send_request(worker, &token, "GET", LOOKUP, "").await.0, 403, "{method}");
        }
    });
}

#[test]
fn an_administrator_resets_her_own_factor_only_after_proving_it() {
    on_a_node(async |worker, _| {
        create_ann(worker, json!({})).await;
        let policy = r#"path "identity/mfa/*" { capabilities = ["update"] }"#;
        post(worker, "root", "sys/policies/acl/staff", json!({ "policy": policy })).await;
        let (stolen, own) = (login(worker).await["auth"].take(), login(worker).await["auth"].take());
        let method = create_method(worker, "app").await;
        enrol(worker, &text(&own["client_token"])).await;

        let other = create_method(worker, "other").await;
        let key = |method: &str| json!({ "method_id": method, "entity_id": own["entity_id"] });
        for (route, method) in [("admin-destroy", &method), ("admin-generate", &other)] {
            let path = format!("identity/mfa/method/totp/{route}");
            refused(worker, &text(&stolen["client_token"]), &path, key(method), NEEDS_STEP_UP).await;
        }
        post(worker, &text(&own["client_token"]), "identity/mfa/method/totp/admin-destroy", key(&method)).await;
    });
}
