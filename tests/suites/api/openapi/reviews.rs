//! Calls the operations that need a second person: changes of rules, emergency access, and the inbox.

use keyward_tests::server::ROOT;
use serde_json::{Value, json};

use super::client::{Api, URI, with};

const ADMIN: &str = r#"
path "sys/authz/policies" { capabilities = ["read", "update", "sudo"] }
path "sys/approvals/*" { capabilities = ["update"] }
"#;

#[test]
fn policies() {
    let mut api = Api::start();
    let [alice, bob] = people(&api);
    let rule = json!({ "id": "readers", "effect": "allow", "principal": "policy:admin", "actions": ["secrets:read"],
        "resources": ["prod/*"], "conditions": { "purpose": ["test"] } });
    let tests =
        json!([{ "subject": "policy:admin", "uri": URI, "action": "read", "purpose": "test", "expect": "allow" }]);
    let change =
        json!({ "changes": [{ "name": "readers", "language": "json", "text": rule.to_string() }], "tests": tests });
    api.post("validatePolicies", &change);
    let invalid = json!([{ "name": "absent", "remove": true }, { "name": "broken", "text": "permit" }]);
    assert_eq!(api.post("validatePolicies", &json!({ "changes": invalid }))["valid"], false);
    let first = json!({ "draftId": api.post("createDraft", &with(&change, &json!({ "base_version": "pv_0" })))["id"] });
    api.call("editDraft", &with(&first, &json!({ "body": change })));
    api.call("activateDraft", &with(&first, &json!({ "If-Match": "\"pv_0\"", "body": { "force": true } })));
    api.call("getActivePolicies", &json!({}));
    api.call("getPolicyDocument", &json!({ "documentName": "readers" }));
    api.call("listPolicyVersions", &json!({ "before": "pv_2" }));
    api.call("getPolicyVersion", &json!({ "policyVersion": "pv_1" }));
    api.post("whoCan", &json!({ "uri": URI, "action": "read" }));
    let explained =
        api.post("explainDecision", &json!({ "subject": "policy:admin", "uri": URI, "context": { "mfa": true } }));
    assert!(explained["near_misses"][0]["failed"][0].is_object(), "{explained}");
    let unmatched = r#"path "secret/*/db" { capabilities = ["read"] }"#;
    let lint = api.call("lintAclPolicy", &json!({ "name": "app", "body": { "policy": unmatched } }));
    assert!(lint["data"]["warnings"][0].is_string(), "{lint}");
    api.server.client().retire_root();
    api.set_up("sys/approvals/config", &json!({ "approvals": 1, "require_mfa": false, "force": true }));

    api.token.clone_from(&alice);
    api.post("readSecret", &json!({ "uri": URI, "purpose": "test" }));
    let denial = api.refused("readSecret", &json!({ "body": { "uri": URI } }));
    api.post("explainDecision", &json!({ "decision_id": denial["decision_id"] }));
    let removal = json!({ "changes": [{ "name": "readers", "remove": true }] });
    let [approved, rejected, withdrawn] = [(); 3].map(|()| {
        let id = json!({ "draftId": api.post("createDraft", &removal)["id"] });
        api.call("submitDraft", &with(&id, &json!({ "body": { "reason": "unused" } })));
        id
    });
    let replay = api.call("simulateDraft", &with(&approved, &json!({ "body": { "days": 1 } })));
    assert!(replay["changes"][0].is_object(), "{replay}");
    api.call("startShadow", &withdrawn);
    api.call("endShadow", &withdrawn);
    api.call("withdrawDraft", &withdrawn);

    api.token = bob;
    let sha256 = api.call("getDraft", &approved)["content_sha256"].take();
    api.call("approveDraft", &with(&approved, &json!({ "body": { "sha256": sha256, "reason": "agreed" } })));
    api.call("rejectDraft", &with(&rejected, &json!({ "body": { "reason": "a duplicate" } })));
    api.call("listDrafts", &json!({}));
    let rollback = api.post("rollBackPolicies", &json!({ "to": "pv_0", "reason": "a mistake", "force": true }));
    assert_eq!(rollback["version"], "pv_2");
    api.assert_all_called("policies");
}

#[test]
fn break_glass() {
    let mut api = Api::start();
    let [alice, bob] = people(&api);
    let rule = json!({ "id": "oncall", "effect": "allow", "principal": "policy:admin",
        "actions": ["secrets:read-break-glass"], "resources": ["prod/*"] });
    let draft = api.post("createDraft", &json!({ "changes": [{ "name": "oncall", "text": rule.to_string() }] }));
    api.call("activateDraft", &json!({ "draftId": draft["id"] }));
    let step = |access: &Value, body: Value| json!({ "accessId": access["id"], "body": body });

    api.token.clone_from(&alice);
    let withdrawn =
        api.post("requestEmergencyAccess", &json!({ "uri": URI, "reason": "a false alarm", "ticket": "INC-1" }));
    api.call("rejectEmergencyAccess", &step(&withdrawn, json!({ "comment": "not needed" })));
    let request = json!({ "uris": [URI], "reason": "the database is down", "duration_minutes": 10, "max_uses_per_secret": 2,
        "ticket": { "id": "INC-2", "url": "https://tickets.example.com/INC-2" } });
    let access = api.post("requestEmergencyAccess", &request);
    api.token = bob;
    api.call("approveEmergencyAccess", &step(&access, json!({ "sha256": access["sha256"], "comment": "agreed" })));
    api.token = alice;
    for id in ["readSecret", "readInEmergency"] {
        api.call(id, &json!({ "Keyward-Break-Glass": access["id"], "body": { "uri": URI } }));
    }
    api.call("getEmergencyAccess", &json!({ "accessId": access["id"] }));
    api.call("closeEmergencyAccess", &step(&access, json!({ "comment": "repaired" })));
    api.token = ROOT.to_owned();
    api.call("reviewEmergencyAccess", &step(&access, json!({ "outcome": "justified", "notes": "checked" })));
    api.call("listEmergencyAccesses", &json!({ "open": false, "own": false }));
    api.assert_all_called("break-glass");
}

#[test]
fn approvals() {
    let mut api = Api::start();
    let [alice, bob] = people(&api);
    let approver = format!(r#"{ADMIN} path "secret/data/prod/*" {{ capabilities = ["read"] }}"#);
    api.set_up("sys/policies/acl/admin", &json!({ "policy": approver }));
    api.post("setApprovalSettings", &json!({ "require_mfa": false, "memberships": true }));
    assert_eq!(api.call("getApprovalSettings", &json!({}))["data"]["require_mfa"], false);

    api.token.clone_from(&alice);
    let [approved, rejected, withdrawn] = [1, 2, 3].map(|uses| {
        let request = json!({ "uri": URI, "purpose": "test", "uses": uses, "minutes": 5, "reason": "a migration" });
        json!({ "requestId": api.post("requestGrant", &request)["data"]["id"] })
    });
    api.call("withdrawRequest", &withdrawn);

    api.token = bob;
    let sha256 = api.call("getInboxRequest", &approved)["data"]["sha256"].take();
    api.call("approveRequest", &with(&approved, &json!({ "body": { "sha256": sha256 } })));
    api.call("rejectRequest", &with(&rejected, &json!({ "body": { "reason": "a duplicate" } })));
    let page = api.call("listInbox", &json!({ "all": true, "kind": "access", "limit": 2 }));
    assert!(page["data"]["next"].is_string(), "{page}");

    api.token = alice;
    assert_eq!(api.call("collectGrant", &approved)["data"]["max_uses"], 1);
    api.assert_all_called("approvals");
}

#[test]
fn authzen_store() {
    let mut api = Api::start();
    for (document, member, content) in [
        ("policies/all", "policy", json!("permit (principal, action, resource);")),
        ("entities/people", "entities", json!([{ "type": "user", "id": "ann" }])),
    ] {
        let name = json!({ "document": document });
        api.call("writeAuthzenDocument", &with(&name, &json!({ "body": { member: content } })));
        assert_eq!(api.call("getAuthzenDocument", &name)["data"][member], content);
    }
    api.post("setAuthzenProfile", &json!({ "profile": "generic" }));
    api.call("deleteAuthzenDocument", &json!({ "document": "policies/all" }));
    let store = json!({ "profile": "generic", "policy_version": "pv_4", "policies": [], "entities": ["people"] });
    assert_eq!(api.call("getAuthzenStore", &json!({}))["data"], store);
    api.assert_all_called("authzen");
}

/// The tokens of two persons with the policy [`ADMIN`].
fn people(api: &Api) -> [String; 2] {
    api.set_up("sys/auth/userpass", &json!({ "type": "userpass" }));
    api.set_up("sys/policies/acl/admin", &json!({ "policy": ADMIN }));
    ["alice", "bob"].map(|name| {
        let password = json!({ "password": "correct horse" });
        api.set_up(&format!("auth/userpass/users/{name}"), &with(&password, &json!({ "token_policies": ["admin"] })));
        let login = api.set_up(&format!("auth/userpass/login/{name}"), &password);
        login["auth"]["client_token"].as_str().unwrap().to_owned()
    })
}
