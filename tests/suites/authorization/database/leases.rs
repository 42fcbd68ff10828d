//! The conditions of leases from the native API: holder, binding, purpose, grants, and the errors.

use std::sync::Arc;
use std::time::Duration;

use keyward_api::error::Code;
use keyward_api::leases::{Account, IssueRequest, IssuedLease, RenewRequest};
use keyward_api::routes::leases::RENEW_LEASE;
use keyward_model::Secret;
use keyward_sdk::{DpopSigner, Error, Setting, Target, Trust};
use keyward_tests::client::{Client, Response};
use keyward_tests::database::Database;
use keyward_tests::server::{ROOT, Server};
use keyward_tests::suite;
use serde_json::{Value, json};

use super::{ALL, CREDS, Issue, LIST, Mount, RENEW, REVOKE, Read, activate, rule, token};

pub(super) fn check(server: &Server, database: &Database, mount: &Mount) {
    let mut root = server.client().with_token(ROOT);
    only_the_holder_renews(server, &mut root, database, mount);
    revoking_for_others_needs_the_rights_of_vaults_route(&mut root, mount);
    a_weaker_token_of_the_entity_has_no_access(&mut root, mount);
    purposes_and_obligations_hold(&mut root, mount);
    grants_are_counted_and_cascade(&mut root, database, mount);
}

fn only_the_holder_renews(server: &Server, root: &mut Client, database: &Database, mount: &Mount) {
    let (mut holder, mut other) = (token(root, "holder", &[CREDS, RENEW]), token(root, "other", &[CREDS, RENEW]));
    let plain = sdk(server, holder.token());
    let bound = sdk(server, holder.token()).with_dpop(Some(Arc::new(DpopSigner::generate().unwrap())));
    let uri = mount.uri(Issue);
    let IssuedLease { lease, data, .. } = bound
        .issue_lease(&IssueRequest { uri: uri.clone(), ttl_seconds: Some(90), ..IssueRequest::default() })
        .unwrap();
    let id = &lease.lease_id;
    let account: Account = keyward_api::parse(&json!(data)).unwrap();
    database.login(&account.username, account.password.as_ref().unwrap().expose()).unwrap();
    assert!(lease.cnf.as_ref().unwrap().jkt.is_some() && lease.ttl_seconds == 90, "{lease:?}");

    let shown = holder.get(&format!("leases/{id}")).expect(200).json();
    assert_eq!((shown.get("data"), &shown["uri"]), (None, &json!(uri)));
    assert_eq!(plain.leases().unwrap().iter().map(|lease| &lease.lease_id).collect::<Vec<_>>(), [id]);
    assert_eq!(other.get("leases").expect(200).json()["leases"], json!([]));
    assert!(sdk(server, other.token()).lease(id).unwrap().is_none());
    for step in ["renew", "revoke"] {
        assert_eq!(code(&other.post(&format!("leases/{id}/{step}"), &json!({}))), "LEASE_NOT_FOUND");
    }
    for client in [&mut other, &mut holder] {
        client.put("sys/leases/renew", &json!({ "lease_id": shown["vault_lease_id"] })).expect(403);
    }
    assert!(is(plain.renew_lease(id, None), Code::BINDING_DRIFT));
    let renewal = RENEW_LEASE.at([id], &RenewRequest { ttl_seconds: Some(300) });
    let keyward_sdk::Reply { message: renewed, response } = bound.call_for_reply(&renewal).unwrap();
    assert!(response.body.get("data").is_none() && (298..=300).contains(&renewed.ttl_seconds), "{renewed:?}");
    assert!(bound.renew_lease(id, Some(7200)).unwrap().ttl_seconds <= 3600);
    assert!(is(bound.renew_lease(id, Some(7200)), Code::LEASE_MAX_TTL));

    // Without the right to the role, the holder can only give the lease back.
    token(root, "holder", &[RENEW]);
    assert!(is(bound.renew_lease(id, Some(60)), Code::ACCESS_DENIED));
    assert!(plain.revoke_lease(id).unwrap());
    assert!(!database.accounts().contains(&account.username));
    assert!(is(plain.revoke_lease(id), Code::LEASE_NOT_FOUND));
}

fn revoking_for_others_needs_the_rights_of_vaults_route(root: &mut Client, mount: &Mount) {
    let lease = root.post("leases", &json!({ "uri": mount.uri(Issue) })).expect(201).json();
    let path = format!("leases/{}/revoke", lease["lease_id"].as_str().unwrap());
    let mut client = token(root, "revoker", &[REVOKE]);
    client.post(&path, &json!({})).expect(404);
    let mut limited =
        token(root, "limited", &[LIST, ("sys/leases/revoke/*", "update"), ("sys/leases/revoke/db/*", "deny")]);
    limited.put(&format!("sys/leases/revoke/{}", lease["lease_id"].as_str().unwrap()), &json!({})).expect(403);
    for (role, status) in [("other", 404), ("app", 200)] {
        let policy = json!({ "path": {
            (LIST.0): { "capabilities": ["list", "sudo"] },
            (REVOKE.0): {
                "capabilities": ["update"],
                "allowed_parameters": { "lease_id": [format!("{}/creds/{role}/*", mount.name)] },
            },
        } });
        root.put("sys/policies/acl/revoker", &json!({ "policy": policy.to_string() })).expect(204);
        client.post(&path, &json!({})).expect(status);
    }
}

fn a_weaker_token_of_the_entity_has_no_access(root: &mut Client, mount: &Mount) {
    token(root, "parent", &[CREDS, RENEW, ("auth/token/create", "update")]);
    root.post("sys/auth/people", &json!({ "type": "userpass" })).expect(204);
    let password = "a-password-for-this-test";
    root.post("auth/people/users/ann", &json!({ "password": password, "token_policies": "parent" })).expect(204);
    let login = root.post("auth/people/login/ann", &json!({ "password": password })).expect(200).json();
    let mut parent = root.with_token(login["auth"]["client_token"].as_str().unwrap());
    let [mut weaker, mut equal] = ["default", "parent"].map(|policy| {
        let made = parent.post("auth/token/create", &json!({ "policies": [policy] })).expect(200).json();
        assert_eq!(made["auth"]["entity_id"], login["auth"]["entity_id"]);
        root.with_token(made["auth"]["client_token"].as_str().unwrap())
    });
    let body = json!({ "uri": mount.uri(Issue) });
    let grant = parent.post("grants", &body).expect(201).json();
    let headers = [("keyward-grant", grant["handle"].as_str().unwrap())];
    let lease = parent.call_with("POST", "leases", &headers, Some(&body)).expect(201).json();
    let path = format!("leases/{}", lease["lease_id"].as_str().unwrap());

    assert_eq!(weaker.get("leases").expect(200).json()["leases"], json!([]));
    weaker.get(&path).expect(404);
    weaker.post(&format!("{path}/revoke"), &json!({})).expect(404);
    weaker.put("sys/leases/lookup", &json!({ "lease_id": lease["lease_id"] })).expect(403);
    weaker.post("grants/revoke", &json!({ "selector": { "subject": "self" } })).expect(403);
    assert_eq!(equal.get(&path).expect(200).json()["state"], "active");
    equal.post(&format!("{path}/revoke"), &json!({})).expect(200);
}

fn purposes_and_obligations_hold(root: &mut Client, mount: &Mount) {
    let (mut client, uri) = (token(root, "job", &[]), mount.uri(Issue));
    let mut allow = rule("job", "allow", "lease");
    allow["conditions"] = json!({ "purpose": ["report"] });
    activate(root, std::slice::from_ref(&allow));
    client.get(&format!("{}/creds/app", mount.name)).expect(403);
    let denied = client.post("leases", &json!({ "uri": uri, "purpose": "other" })).expect(403).json();
    let why = root.post("policies/explain", &json!({ "decision_id": denied["decision_id"] })).expect(200).json();
    assert_eq!((&why["uri"], &why["action"]), (&json!(uri), &json!("issue_lease")), "{why}");
    let body = json!({ "uri": uri, "purpose": "report" });
    let lease = client.post("leases", &body).expect(201).json();
    client.post(&format!("leases/{}/renew", lease["lease_id"].as_str().unwrap()), &json!({})).expect(200);
    client.put("sys/leases/renew", &json!({ "lease_id": lease["vault_lease_id"] })).expect(200);

    allow["obligations"] =
        json!([{ "type": "custom", "properties": { "vendor": "keyward", "name": "keys", "keys": ["username"] } }]);
    activate(root, &[allow]);
    assert_eq!(code(&client.post("leases", &body)), "OBLIGATION_UNSUPPORTED");
}

fn grants_are_counted_and_cascade(root: &mut Client, database: &Database, mount: &Mount) {
    let (mut client, body) = (token(root, "granted", ALL), json!({ "uri": mount.uri(Issue) }));
    let grant = |client: &mut Client, uses: u32| {
        client.post("grants", &json!({ "uri": mount.uri(Issue), "max_uses": uses })).expect(201).json()
    };
    let present = |client: &mut Client, grant: &Value, path: &str, key: &str| {
        let headers = [("keyward-grant", grant["handle"].as_str().unwrap()), ("idempotency-key", key)];
        client.call_with("POST", path, &headers, Some(&body))
    };
    let exists = |lease: &Value| database.accounts().iter().any(|name| lease["data"]["username"] == **name);
    let removed = |lease: &Value| {
        suite::wait_for("the account is removed", Duration::from_secs(30), || (!exists(lease)).then_some(()));
    };
    let (first, second) = (grant(&mut client, 1), grant(&mut client, 2));
    assert_eq!(code(&present(&mut client, &first, "secrets/read", "key-number-1")), "GRANT_MISMATCH");
    let one = present(&mut client, &first, "leases", "key-number-2").expect(201).json();
    assert_eq!(one["grant"]["uses_remaining"], 0);
    assert_eq!(code(&present(&mut client, &first, "leases", "key-number-2")), "USE_ALREADY_CONSUMED");
    assert_eq!(code(&present(&mut client, &first, "leases", "key-number-3")), "GRANT_EXHAUSTED");
    let two = present(&mut client, &second, "leases", "key-number-4").expect(201).json();
    let keyed =
        |client: &mut Client| client.call_with("POST", "leases", &[("idempotency-key", "key-number-5")], Some(&body));
    let ungranted = keyed(&mut client).expect(201).json();
    assert_eq!(code(&keyed(&mut client)), "ALREADY_DONE");

    let page = client.get("leases?limit=2").expect(200).json();
    let rest = client.get(&format!("leases?after={}", page["next"].as_str().unwrap())).expect(200).json();
    assert_eq!([&page, &rest].map(|page| page["leases"].as_array().unwrap().len()), [2, 1]);

    let path = format!("grants/{}", first["grant_id"].as_str().unwrap());
    client.delete(&path).expect(204);
    client.post(&format!("leases/{}/renew", one["lease_id"].as_str().unwrap()), &json!({})).expect(200);
    token(root, "other", ALL).delete(&format!("{path}?cascade=true")).expect(401);
    assert!(exists(&one));
    client.delete(&format!("{path}?cascade=true")).expect(204);
    removed(&one);
    let revoked = client.post("grants/revoke", &json!({ "selector": { "subject": "self" } })).expect(200).json();
    assert_eq!(revoked, json!({ "revoked": 1, "leases": 1 }));
    removed(&two);
    assert!(exists(&ungranted));
}

pub(super) fn an_approval_gives_an_account_for_its_time(root: &mut Client, database: &Database, mounts: &[Mount]) {
    token(root, "approves", &[("sys/approvals/access", "update")]);
    token(root, "roles", ALL);
    root.post("sys/auth/approvers", &json!({ "type": "userpass" })).expect(204);
    let [mut approver, mut without_role] = [("bea", "approves,roles"), ("cy", "approves")].map(|(name, policies)| {
        let user = json!({ "password": "a-password-for-this-test", "token_policies": policies });
        root.post(&format!("auth/approvers/users/{name}"), &user).expect(204);
        let login = root.post(&format!("auth/approvers/login/{name}"), &user).expect(200).json();
        root.with_token(login["auth"]["client_token"].as_str().unwrap())
    });
    let mut requester = token(root, "requester", &[RENEW]);
    for mount in mounts {
        for (action, name, route, status) in
            [(Read, "read", "secrets/read", 200), (Issue, "issue_lease", "leases", 201)]
        {
            let (uri, body) = (mount.uri(action), json!({ "uri": mount.uri(action) }));
            requester.post(route, &body).expect(403);
            let terms = json!({ "uri": uri, "action": name, "minutes": 1 });
            let asked = requester.post("sys/access-requests", &terms).expect(200).json()["data"].take();
            let (id, answer) = (asked["id"].as_str().unwrap(), json!({ "sha256": asked["sha256"], "reason": "why" }));
            without_role.post(&format!("sys/approvals/{id}/approve"), &answer).expect(403);
            approver.post(&format!("sys/approvals/{id}/approve"), &answer).expect(200);
            let grant = requester.post(&format!("sys/access-requests/{id}/collect"), &json!({})).expect(200).json();
            let headers = [("keyward-grant", grant["data"]["handle"].as_str().unwrap())];
            let got = requester.call_with("POST", route, &headers, Some(&body)).expect(status).json();
            let [user, password] = ["username", "password"].map(|key| got["data"][key].as_str().unwrap().to_owned());
            database.login(&user, &password).unwrap();
            if action == Issue {
                assert!(got["ttl_seconds"].as_u64().unwrap() <= 60 && got["renewable"] == false);
                approver.post(&format!("sys/approvals/{id}/reject"), &answer).expect(200);
                let is_removed = || (!database.accounts().contains(&user)).then_some(());
                suite::wait_for("the account is removed", Duration::from_secs(30), is_removed);
            }
        }
    }
}

pub(super) fn bad_requests_are_refused(root: &mut Client, mount: &Mount) {
    root.call_with("HEAD", &format!("{}/creds/app", mount.name), &[], None).expect(405);
    let (uri, fixed, base) = (mount.uri(Issue), mount.uri(Read), format!("{}://{}", mount.scheme, mount.name));
    for (path, body, expected) in [
        ("leases", json!({}), "INVALID_FIELD"),
        ("leases", json!({ "uri": uri, "ttl_seconds": 0 }), "INVALID_FIELD"),
        ("leases", json!({ "uri": uri, "role": "app" }), "UNKNOWN_FIELD"),
        ("leases", json!({ "uri": format!("{uri}#password") }), "ILLEGAL_FRAGMENT"),
        ("leases", json!({ "uri": format!("{uri}?version=1") }), "VERSION_NOT_SUPPORTED"),
        ("leases", json!({ "uri": format!("{base}/creds/app") }), "ILLEGAL_SEGMENT"),
        ("leases", json!({ "uri": format!("{base}/none") }), "SECRET_NOT_FOUND"),
        ("leases", json!({ "uri": fixed }), "SECRET_NOT_FOUND"),
        ("leases", json!({ "uri": "keyward+kv2://secret/app" }), "UNSUPPORTED_ENGINE"),
        ("leases", json!({ "uri": format!("hashicorp+db://{}/app", mount.name) }), "TENANT_MOUNT_MISMATCH"),
        ("secrets/read", json!({ "uri": uri }), "SECRET_NOT_FOUND"),
        ("secrets/read", json!({ "uri": format!("{fixed}#none") }), "SECRET_KEY_NOT_FOUND"),
        ("secrets/read", json!({ "uri": format!("keyward+kv2://{}/fixed", mount.name) }), "TENANT_MOUNT_MISMATCH"),
        ("secrets/owner", json!({ "uri": fixed, "ownerTeam": "a" }), "UNSUPPORTED_ENGINE"),
        ("secrets/search", json!({ "prefix": format!("{base}/") }), "UNSUPPORTED_ENGINE"),
        ("grants", json!({ "uri": "keyward+kv2://secret/app", "action": "issue_lease" }), "UNSUPPORTED_ENGINE"),
        ("policies/explain", json!({ "uri": uri, "action": "destroy" }), "INVALID_FIELD"),
    ] {
        assert_eq!(code(&root.post(path, &body)), expected, "{path} {body}");
    }
}

fn code(response: &Response) -> String {
    response.json()["code"].as_str().map_or_else(|| response.text(), str::to_owned)
}

fn is<T>(result: Result<T, Error>, code: Code) -> bool {
    matches!(result, Err(Error::Refused(refusal)) if refusal.is(code))
}

fn sdk(server: &Server, token: &str) -> keyward_sdk::Client {
    let target = Target {
        address: Setting { value: server.address.clone(), origin: "the test".into() },
        trust: Trust::System,
        identity: None,
        token: Some(Secret::new(token.to_owned())),
        namespace: None,
        wrap_ttl: None,
        timeout: Duration::from_secs(30),
    };
    keyward_sdk::Client::new(target).unwrap()
}
