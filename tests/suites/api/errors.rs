//! The codes of errors, and the parts of messages that the command line and the libraries of 0.22 search for.
//!
//! These literals are compiled into programs that are in use. If a test fails, restore the server's text.
//! A quotation mark in a literal is that of the JSON body: a client expects the start or the end of the message there.

use keyward_api::error::{CAUSE_HEADER, CODE_HEADER, Code, Codes, Warning, approval_id};
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::{conditions, mfa};
use keyward_core::error::{Detail, Problem, Refusal};
use keyward_core::pipeline::tenancy;
use keyward_core::request::error_response::vault_error;
use keyward_model::{Id, Ulid};
use keyward_providers::Fault;
use keyward_tests::client::Response;
use keyward_tests::server::Server;
use keyward_tests::suite;
use reqwest::header::HeaderMap;
use serde_json::json;

#[test]
fn errors_of_engines_keep_their_texts_and_codes() {
    let server = Server::dev();
    let mut root = server.client();
    for kind in ["transit", "pki", "ssh", "database"] {
        root.put(&format!("sys/mounts/{kind}"), &json!({ "type": kind })).expect(204);
    }

    root.put("secret/data/app", &json!({ "data": { "a": "b" } })).expect(200);
    root.put("secret/metadata/strict", &json!({ "cas_required": true })).expect(204);
    let late_write = json!({ "data": {}, "options": { "cas": 7 } });
    let late_move = json!({ "alias": "stable", "version": 1, "expected_previous_version": 7 });
    assert_has(
        &root.put("secret/data/app", &late_write),
        400,
        "check-and-set parameter did not match",
        Code::CAS_MISMATCH,
    );
    assert_has(
        &root.put("secret/data/strict", &json!({ "data": {} })),
        400,
        "check-and-set parameter required",
        Code::CAS_REQUIRED,
    );
    assert_has(
        &root.put("secret/aliases/app", &late_move),
        400,
        "alias does not point to the expected version",
        Code::ALIAS_CAS_MISMATCH,
    );

    root.put("transit/keys/plain", &json!({})).expect(200);
    root.put("transit/keys/derived", &json!({ "derived": true })).expect(200);
    let ciphertext = json!({ "ciphertext": format!("vault:v1:{}", "A".repeat(40)) });
    for (path, body, text, code) in [
        ("transit/decrypt/none", ciphertext.clone(), "key not found", Code::TRANSIT_KEY_NOT_FOUND),
        ("transit/sign/none", json!({ "input": "aGk=" }), "key not found", Code::TRANSIT_KEY_NOT_FOUND),
        (
            "transit/verify/none",
            json!({ "input": "aGk=", "signature": "vault:v1:AAAA" }),
            "key not found",
            Code::TRANSIT_KEY_NOT_FOUND,
        ),
        (
            "transit/encrypt/none",
            json!({ "plaintext": "aGk=", "type": "none" }),
            "unknown key type",
            Code::UNKNOWN_KEY_TYPE,
        ),
        ("transit/encrypt/derived", json!({ "plaintext": "aGk=" }), "missing 'context'", Code::MISSING_CONTEXT),
        ("transit/decrypt/plain", ciphertext, "message authentication failed", Code::NOT_AUTHENTIC),
    ] {
        assert_has(&root.put(path, &body), 400, text, code);
    }

    let role = json!({ "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*", "max_ttl": 60 });
    let too_long = json!({ "key_type": "ed25519", "valid_principals": "a", "ttl": 61 });
    root.put("ssh/config/ca", &json!({ "key_type": "ed25519" })).expect(200);
    root.put("ssh/roles/short", &role).expect(204);
    assert_has(&root.put("ssh/issue/short", &too_long), 400, "ttl is larger", Code::TTL_TOO_LONG);

    assert_has(&root.put("pki/issue/none", &json!({})), 400, "unknown role", Code::UNKNOWN_ROLE);
    assert_has(&root.get("database/creds/none"), 400, r#""unknown role: none""#, Code::UNKNOWN_ROLE);
    assert_has(&root.get("database/static-creds/none"), 400, r#""unknown role: none""#, Code::UNKNOWN_ROLE);
}

#[test]
fn errors_of_tokens_and_logins_keep_their_texts_and_codes() {
    let server = Server::dev();
    let mut root = server.client();

    let key = [("Idempotency-Key", "0123456789abcdef0123456789abcdef")];
    root.call_with("PUT", "auth/token/create", &key, Some(&json!({}))).expect(200);
    assert_has(
        &root.call_with("PUT", "auth/token/create", &key, Some(&json!({}))),
        409,
        "taken before",
        Code::ALREADY_DONE,
    );

    root.put("sys/policies/acl/app", &json!({ "policy": r#"path "secret/*" { capabilities = ["read"] }"# }))
        .expect(204);
    let created = root.put("auth/token/create", &json!({ "policies": ["app"] })).expect(200).json();
    let mut reader = root.with_token(created["auth"]["client_token"].as_str().unwrap());
    let denied = reader.put("secret/data/app", &json!({}));
    assert_has(&denied, 403, r"1 error occurred:\n\t* permission denied", Code::NEEDS_CAPABILITY);
    assert!(denied.header("keyward-hint").unwrap().ends_with("in an ACL policy"));
    assert_has(
        &root.with_token("none").get("secret/data/app"),
        403,
        r"* permission denied\n\t* invalid token",
        Code::INVALID_TOKEN,
    );

    for kind in ["userpass", "approle"] {
        root.put(&format!("sys/auth/{kind}"), &json!({ "type": kind })).expect(204);
    }
    root.put("auth/approle/role/app", &json!({ "role_id": "app" })).expect(204);
    for (path, body, status, text, code) in [
        ("auth/token/lookup", json!({ "token": "none" }), 403, r#""bad token""#, Code::TOKEN_NOT_FOUND),
        ("auth/token/renew-self", json!({}), 400, "lease is not renewable", Code::LEASE_NOT_RENEWABLE),
        (
            "auth/userpass/login/ann",
            json!({ "password": "wrong" }),
            400,
            "invalid username or password",
            Code::WRONG_PASSWORD,
        ),
        (
            "auth/approle/login",
            json!({ "role_id": "app", "secret_id": "wrong" }),
            400,
            "invalid role or secret ID",
            Code::WRONG_SECRET_ID,
        ),
        ("auth/approle/login", json!({ "role_id": "app" }), 400, "missing secret_id", Code::MISSING_SECRET_ID),
    ] {
        assert_has(&root.put(path, &body), status, text, code);
    }
}

#[test]
fn errors_of_system_paths_keep_their_texts_and_codes() {
    let server = Server::dev();
    let mut root = server.client();
    root.put("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);

    assert_has(&root.get("nothing/here"), 404, "no handler for route", Code::NO_ROUTE);
    assert_has(&root.get("transit/nothing"), 404, r"* unsupported path\n", Code::UNSUPPORTED_PATH);
    assert_has(&root.get("sys/internal/ui/mounts/nothing"), 403, "preflight", Code::MOUNT_NOT_VISIBLE);

    let namespace = [("X-Vault-Namespace", "none")];
    assert_has(
        &root.call_with("GET", "secret/data/app", &namespace, None),
        403,
        "namespace not found",
        Code::TENANT_HEADER_MISMATCH,
    );
    assert_has(
        &root.call_with("GET", "sys/health", &namespace, None),
        400,
        "unavailable in namespaces",
        Code::CLUSTER_ONLY,
    );

    for (path, body, status, text, code) in [
        (
            "sys/mounts/other",
            json!({ "type": "other" }),
            400,
            "plugin not found in the catalog: other",
            Code::UNKNOWN_MOUNT_TYPE,
        ),
        ("sys/mounts/secret", json!({ "type": "pki" }), 400, "already in use", Code::PATH_IN_USE),
        (
            "sys/init",
            json!({ "secret_shares": 1, "secret_threshold": 1 }),
            400,
            "already initialized",
            Code::ALREADY_INITIALIZED,
        ),
        (
            "sys/leases/lookup",
            json!({ "lease_id": "database/creds/a/b" }),
            400,
            r#"["invalid lease"]"#,
            Code::LEASE_NOT_FOUND,
        ),
        (
            "sys/wrapping/unwrap",
            json!({ "token": "none" }),
            400,
            "wrapping token is not valid or does not exist",
            Code::INVALID_WRAPPING_TOKEN,
        ),
        ("sys/approvals/config", json!({ "other": 1 }), 400, "unknown parameter", Code::INVALID_FIELD),
    ] {
        assert_has(&root.put(path, &body), status, text, code);
    }

    root.put("sys/seal", &json!({})).expect(204);
    assert_has(&root.get("secret/data/app"), 503, r#"["Vault is sealed"]"#, Code::SEALED);
    assert_has(
        &root.put("sys/unseal", &json!({ "key": "11".repeat(32) })),
        400,
        "failed to decrypt keys from storage",
        Code::WRONG_UNSEAL_KEYS,
    );
}

/// A single healthy server does not return these.
#[test]
fn rendered_errors_keep_their_texts_and_codes() {
    for (refusal, status, text, code) in [
        (Refusal::OutcomeUnknown, 503, r#""it is not known whether this was done"#, Code::OUTCOME_UNKNOWN),
        (
            Refusal::idempotency_limit(),
            503,
            r#""too many writes with an Idempotency-Key are remembered"#,
            Code::IDEMPOTENCY_LIMIT,
        ),
        (Refusal::idempotency_limit(), 503, "nothing was changed", Code::IDEMPOTENCY_LIMIT),
        (Refusal::NotLeader, 503, "there is no leader", Code::NO_LEADER),
        (Refusal::NotLeader, 503, "nothing was changed", Code::NO_LEADER),
        (Refusal::AuditUnavailable, 503, "audit record could not be written", Code::AUDIT_UNAVAILABLE),
        (Refusal::AuditUnavailable, 503, "nothing was done", Code::AUDIT_UNAVAILABLE),
        (
            Refusal::harm(Finding::new(HarmKind::Erases, "it is lost")),
            409,
            "; nothing was changed, and only `force` overrides this\"",
            Code::NEEDS_FORCE,
        ),
        (Refusal::OVERTAKEN, 400, "somebody else has changed this at the same time: read it again", Code::OVERTAKEN),
        (tenancy::cluster_only(), 400, "only available in root namespace", Code::CLUSTER_ONLY),
        (Refusal::internal("a bug"), 500, r"* internal error\n", Code::INTERNAL),
        (Refusal::MalformedAs500("a mistake".into()), 500, "error occurred", Code::INVALID_FIELD),
        (
            Refusal::explained(Problem::STEP_UP_REQUIRED, "advice"),
            403,
            "permission denied: a recent second factor is required",
            Code::STEP_UP_REQUIRED,
        ),
        (
            Refusal::explained(Problem::TICKET_UNVERIFIED, "advice"),
            403,
            "permission denied: a verified ticket is required",
            Code::TICKET_UNVERIFIED,
        ),
        (Refusal::TooMany(1), 429, "rate limit", Code::RATE_LIMITED),
        (Fault::Unconfirmed("it is slow").into(), 503, "the store did not confirm the change", Code::STORE_UNCONFIRMED),
        (Fault::Unavailable("it is slow").into(), 503, "the store ", Code::PROVIDER_UNAVAILABLE),
        (Fault::Unsupported("it is a file").into(), 405, "the store cannot", Code::PROVIDER_NOT_SUPPORTED),
        (Refusal::Problem(Problem::TENANT_SUSPENDED), 403, "tenant is suspended", Code::TENANT_SUSPENDED),
        (Refusal::Problem(Problem::USE_DPOP_NONCE), 401, "DPoP proof needs the nonce", Code::USE_DPOP_NONCE),
        (Refusal::Problem(Problem::INVALID_DPOP_PROOF), 401, "DPoP proof is not valid", Code::INVALID_DPOP_PROOF),
    ] {
        assert_has(&rendered(&refusal), status, text, code);
    }
}

#[test]
fn warnings_keep_their_texts() {
    let server = Server::dev();
    let mut root = server.client();
    root.put("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);

    for (path, body, text, warning) in [
        ("auth/token/revoke-accessor", json!({ "accessor": "none" }), r#""No token found"#, Warning::NoTokenFound),
        ("auth/token/create", json!({ "other": 1 }), "unrecognized", Warning::ParametersIgnored),
        (
            "sys/remount",
            json!({ "from": "transit", "to": "moved" }),
            r#""Mount move has been queued"#,
            Warning::MoveQueued,
        ),
    ] {
        let response = root.put(path, &body).expect(200);
        let warnings: Vec<String> = serde_json::from_value(response.json()["warnings"].clone()).unwrap();
        assert!(response.text().contains(text) && warnings.iter().any(|it| warning.matches(it)), "{warnings:?}");
    }
}

#[test]
fn every_api_and_an_early_refusal_send_the_code() {
    let server = Server::dev();
    let mut root = server.client();

    for response in [
        root.put("secrets/read", &json!({ "uri": "keyward+kv2://secret/none" })),
        root.with_token("none").get("grants"),
    ] {
        assert!(response.status >= 400, "{}", response.text());
        assert_eq!(response.header("keyward-code"), response.json()["code"].as_str(), "{}", response.text());
        assert!(response.header("keyward-code").is_some(), "{}", response.text());
    }
    assert_eq!(root.get("secret/data/none").expect(404).header("keyward-code"), Some("SECRET_NOT_FOUND"));
    let unknown_verb = root.call_with("TRACE", "secret/data/none", &[], None);
    assert_eq!(unknown_verb.expect(405).header("keyward-code"), Some("METHOD_NOT_ALLOWED"));

    let strings: Vec<_> = (0..70_000).map(|_| "a").collect();
    let complex = root.put("secret/data/app", &json!({ "data": { "a": strings } }));
    assert_has(&complex, 400, "high complexity", Code::BODY_TOO_COMPLEX);
}

#[test]
fn codes_tell_no_more_than_messages() {
    let server = Server::dev();
    let mut root = server.client();
    root.put("sys/auth/userpass", &json!({ "type": "userpass" })).expect(204);
    root.put("auth/userpass/users/ann", &json!({ "password": "correct horse battery staple" })).expect(204);
    root.put("secret/data/app", &json!({ "data": { "a": "b" } })).expect(200);
    let created = root.put("auth/token/create", &json!({ "policies": ["default"] })).expect(200).json();
    let mut stranger = root.with_token(created["auth"]["client_token"].as_str().unwrap());

    let wrong = json!({ "password": "wrong" });
    for (present, absent) in [
        (root.put("auth/userpass/login/ann", &wrong), root.put("auth/userpass/login/nobody", &wrong)),
        (stranger.get("secret/data/app"), stranger.get("secret/data/none")),
        (stranger.get("secret/data/app"), stranger.get("none/data/app")),
        (stranger.get("sys/internal/ui/mounts/secret"), stranger.get("sys/internal/ui/mounts/none")),
    ] {
        assert!(present.status >= 400 && present.header("keyward-code").is_some(), "{}", present.text());
        for name in ["keyward-code", "keyward-cause"] {
            assert_eq!(present.header(name), absent.header(name), "{} {}", present.text(), absent.text());
        }
    }
}

#[test]
fn a_held_change_names_its_approval_in_a_header() {
    let response = rendered(&Refusal::Explained(Problem::APPROVAL_REQUIRED, Detail::Approval(Ulid(7))));
    let id = response.header("keyward-approval").unwrap();
    assert_has(&response, 403, id, Code::APPROVAL_REQUIRED);
    for headers in [headers(&response), HeaderMap::new()] {
        assert_eq!(approval_id(403, &headers, &response.json()).as_deref(), Some(id));
    }
}

/// These need a cluster, a directory or a long preparation, so the test reads the file that makes each.
#[test]
fn other_errors_keep_their_texts_and_codes() {
    for (text, code, file) in [
        ("this replica is cut off", Code::REPLICA_CUT_OFF, "server/core/src/request/staleness.rs"),
        ("this replica is cut off", Code::REPLICA_CUT_OFF, "server/http/src/forward/replica.rs"),
        ("limited to other regions", Code::REGION_NOT_ALLOWED, "server/core/src/authorization/regions.rs"),
        ("an audit sink is down", Code::AUDIT_UNAVAILABLE, "server/core/src/pipeline/pep/audit_stop.rs"),
        ("already initialized", Code::CLUSTER_EXISTS, "server/operations/cluster/src/founding.rs"),
        ("root generation aborted", Code::WRONG_CEREMONY_KEYS, "server/operations/cluster/src/generate_root.rs"),
        ("failed to read root key", Code::WRONG_CEREMONY_KEYS, "server/operations/cluster/src/rekey/steps.rs"),
        ("permission denied: this needs", Code::ACCESS_DENIED, "server/services/approvals/src/approver.rs"),
        ("a rule forbids it", Code::RULE_FORBIDS, "server/core/src/authorization/decision/explain.rs"),
        ("sudo privileges required", Code::NEEDS_SUDO, "server/auth/src/token/create.rs"),
        ("does not exist during renewal", Code::ROLE_DELETED, "server/auth/src/entries.rs"),
        ("invalid credentials", Code::WRONG_PASSWORD, "server/auth/src/ldap/lookup.rs"),
        ("outage", Code::LOGIN_OUTAGE, "server/auth/src/ldap/login.rs"),
        ("outage", Code::LOGIN_OUTAGE, "server/auth/src/jwt/browser.rs"),
        ("outage", Code::LOGIN_OUTAGE, "server/auth/src/remote.rs"),
        ("insufficient scope", Code::INSUFFICIENT_SCOPE, "server/core/src/authorization/scopes.rs"),
        ("needs a token that is bound", Code::BINDING_REQUIRED, "server/core/src/authorization/scopes.rs"),
        ("the token is bound to a key", Code::BOUND_TO_KEY, "server/core/src/identity/sender/binding.rs"),
        (
            "the token is bound to a certificate",
            Code::BOUND_TO_CERTIFICATE,
            "server/core/src/identity/sender/binding.rs",
        ),
        ("failed to satisfy enforcement", Code::MFA_ENFORCEMENT_UNMET, "server/auth/src/mfa/login.rs"),
        ("invalid request ID", Code::LOGIN_EXPIRED, "server/auth/src/mfa/login.rs"),
        ("{WRONG_CODE}", Code::MFA_CODE_WRONG, "server/auth/src/mfa/attempt.rs"),
        ("{LOCKED}", Code::MFA_LOCKED, "server/auth/src/mfa/attempt.rs"),
        ("{NOT_ENROLLED}", Code::MFA_NOT_ENROLLED, "server/auth/src/mfa/own.rs"),
    ] {
        assert_source_has(file, text);
        assert_source_has(file, code.as_str());
    }
    assert_source_has("server/core/src/formats.rs", "needs format");
    assert_source_has("server/engines/leases/src/endpoints/queue.rs", "`limit=none` lists all");

    assert_eq!(mfa::NOT_ENROLLED, "no second factor is set up");
    assert_eq!(mfa::WRONG_CODE, "the code is wrong or was already used");
    assert_eq!(mfa::LOCKED, "too many wrong codes");
    assert_eq!(conditions::ENTITY_DISABLED, "the token's entity is disabled or deleted");
}

/// Checks the status, the text and the code, and that the words alone give the same code, as from a node of 0.22.
#[track_caller]
fn assert_has(response: &Response, status: u16, text: &str, code: Code) {
    let body = response.text();
    assert!(response.status == status && body.contains(text), "expected {status} {text}: {} {body}", response.status);

    let mut headers = headers(response);
    let sent = [CODE_HEADER, CAUSE_HEADER].map(|name| headers.remove(name));
    assert!(sent[0].is_some() && sent.iter().flatten().any(|value| value == code.as_str()), "{sent:?}: {body}");

    // Most mistakes have no words that a client knows.
    if (status, code) != (400, Code::INVALID_FIELD) {
        let implied = Codes::read(status, &headers, &response.json());
        assert!(implied.is(code), "the words give {implied:?}, not {code}: {body}");
    }
}

#[track_caller]
fn assert_source_has(file: &str, text: &str) {
    assert!(suite::read(suite::root().join(file)).contains(text), "{file} lacks {text}");
}

fn headers(response: &Response) -> HeaderMap {
    response.headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

/// The response of Vault's paths to a request without a token.
fn rendered(refusal: &Refusal) -> Response {
    let response = vault_error(false, refusal);
    let headers = response.headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
    Response { status: response.status, headers: headers.collect(), body: response.body(Id::ZERO) }
}
