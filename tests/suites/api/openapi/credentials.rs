//! Calls the operations on grants and leases, and makes calls with a secret.

use keyward_api::relay::Frame;
use keyward_tests::database::{Database, Product};
use keyward_tests::target::Target;
use serde_json::{Value, json};

use super::client::{Api, FOLDER, URI, with};
use super::schema;

#[test]
fn grants() {
    let mut api = Api::start();
    let terms = json!({ "purpose": "test", "ttl_seconds": 60, "max_uses": 2, "aud": "keyward.secrets", "jti": "first",
        "workflow_run_id": "run", "node_id": "step" });
    let grant = api.post("issueGrant", &with(&terms, &json!({ "uri": URI, "action": "read" })));
    let read = json!({ "Keyward-Grant": grant["handle"], "Keyward-Workflow-Run": "run", "Keyward-Workflow-Node": "step",
        "body": { "uri": URI } });
    assert_eq!(api.call("readSecret", &read)["grant"]["uses_remaining"], 1);
    let id = json!({ "grantId": grant["grant_id"] });
    api.call("getGrant", &id);
    api.call("revokeGrant", &with(&id, &json!({ "cascade": true })));

    let rule = json!({ "id": "renew", "effect": "allow", "principal": "policy:app", "actions": ["secrets:read", "secrets:use"],
        "resources": ["secret/prod/*"], "grant": { "renewable": true } });
    api.set_up("sys/policies/acl/app", &json!({ "policy": "path \"unused\" { capabilities = [\"read\"] }" }));
    let draft = api.post("createDraft", &json!({ "changes": [{ "name": "renew", "text": rule.to_string() }] }));
    api.call("activateDraft", &json!({ "draftId": draft["id"] }));
    let token = api.set_up("auth/token/create", &json!({ "policies": ["app"] }))["auth"]["client_token"].take();
    token.as_str().unwrap().clone_into(&mut api.token);
    let destination = json!({ "connector": "http", "host": "api.example.com", "port": 443 });
    let denied = json!({ "uri": "keyward+kv2://secret/other/db" });
    let items =
        json!([{ "uri": URI, "required": true }, { "uri": URI, "action": "use", "destination": destination }, denied]);
    let batch = api.post("issueGrants", &json!({ "items": items, "max_uses": null }));
    assert_eq!(batch["denied"][0]["index"], 2);
    api.refused("issueGrants", &json!({ "body": { "items": [denied] } }));
    assert!(api.refused("issueGrant", &json!({ "body": denied }))["decision_id"].is_string());
    api.call("renewGrant", &json!({ "grantId": batch["grants"][0]["grant_id"] }));
    api.call("listGrants", &json!({ "prefix": FOLDER, "limit": 10, "all": false }));
    let selector = json!({ "subject": "self", "resource_prefix": FOLDER });
    api.post("revokeGrants", &json!({ "selector": selector, "reason": "test", "cascade": true }));
    api.assert_all_called("grants");
}

#[test]
fn leases() {
    const ROLE: &str = "keyward+db://db/app";
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut api = Api::start();
    database.sql("CREATE ROLE fixed LOGIN");
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
    api.set_up("sys/mounts/db", &json!({ "type": "database" }));
    api.set_up("db/config/main", &database.config());
    api.set_up("db/roles/app", &json!({ "db_name": "main", "creation_statements": create }));
    api.set_up("db/static-roles/web", &json!({ "db_name": "main", "username": "fixed", "rotation_period": "24h" }));

    api.post("readSecret", &json!({ "uri": "keyward+db://db/web" }));
    let lease = api.post("issueLease", &json!({ "uri": ROLE, "purpose": "test", "ttl_seconds": 60 }));
    let handle = api.post("issueGrant", &json!({ "uri": ROLE }))["handle"].take();
    api.call("issueLease", &json!({ "Keyward-Grant": handle, "body": { "uri": ROLE } }));
    let id = json!({ "leaseId": lease["lease_id"] });
    api.call("getLease", &id);
    api.call("renewLease", &with(&id, &json!({ "body": { "ttl_seconds": 120 } })));
    api.call("listLeases", &json!({ "prefix": ROLE, "limit": 10 }));
    api.call("revokeLease", &id);
    assert_eq!(api.post("revokeGrants", &json!({ "selector": { "tenant_all": true } }))["leases"], 1);
    api.assert_all_called("leases");
}

#[test]
fn execute() {
    let (mut api, target) = (Api::start(), Target::plain());
    let id = json!({ "secretId": api.post("readSecret", &json!({ "uri": URI }))["secretId"] });
    let http = json!({ "id": "web", "scheme": "http", "host": "127.0.0.1", "host_ip": true, "port": target.port(),
        "methods": ["GET", "POST"], "path_prefix": "/", "placements": ["header:authorization", "sign:hmac"],
        "sign": { "type": "hmac", "header": "X-Signature" }, "max_response_bytes": 65536, "rate_per_minute": 100 });
    // These are stored and shown, but never called.
    let sql = json!({ "connector": "sql", "driver": "postgres", "host": "db.example.com", "port": 5432, "database": "shop",
        "tls": { "min": "1.3" }, "statements": [{ "id": "one", "text": "SELECT $1", "params": ["integer"], "max_rows": 1 }] });
    let ldap = json!({ "connector": "ldap", "host": "ldap.example.com", "port": 636, "bind_dn": "cn=app",
        "search_base": "dc=example" });
    let ssh = json!({ "connector": "ssh", "host": "ssh.example.com", "port": 22, "user": "deploy",
        "host_keys": [format!("SHA256:{}", "A".repeat(43))],
        "commands": [{ "id": "stop", "template": "stop {{arg:unit}}", "args": [{ "name": "unit", "values": ["web"] }] }] });
    api.call("setEgressRules", &with(&id, &json!({ "body": { "rules": [http, sql, ldap, ssh], "cas": 0 } })));
    api.post("listDestinations", &json!({ "uri": URI, "purpose": "test" }));

    let slots = json!({ "key": { "uri": format!("{URI}#password"), "required": true } });
    let call = |path: &str| {
        let headers = json!([{ "name": "Authorization", "template": "Bearer {{slot:key}}" }]);
        let request =
            json!({ "method": "POST", "url": target.url(path), "headers": headers, "body": { "value": "a" } });
        json!({ "connector": "http", "slots": slots, "request": request, "timeout_ms": 30000 })
    };
    let response = json!({ "mode": "redacted", "headers": ["content-type"], "max_bytes": 10000 });
    api.post("execute", &with(&call("/echo"), &json!({ "response": response, "purpose": "test" })));
    let capture = json!({ "pointer": "/method", "to": format!("{FOLDER}captured#value") });
    assert_eq!(api.post("execute", &with(&call("/echo"), &json!({ "capture": capture })))["captured"]["version"], 1);
    let batch = api
        .post("executeBatch", &json!({ "steps": [call("/ok"), call("/break"), call("/ok")], "stop_on_error": true }));
    assert_eq!(batch["results"][2]["skipped"], true, "{batch}");
    relay(&mut api, &target);

    api.call("removeEgressRules", &id);
    let search =
        json!({ "base": "dc=example", "scope": "one", "filter": "(cn=a)", "attributes": ["cn"], "size_limit": 1 });
    for (connector, request) in [
        ("sql", json!({ "dsn_ref": "shop", "statement_id": "one", "params": [1] })),
        ("ldap", json!({ "host": "localhost", "port": 636, "bind_dn": "cn=app", "op": "search", "search": search })),
        (
            "ssh",
            json!({ "host": "localhost", "port": 22, "user": "deploy", "command_id": "stop", "args": { "unit": "web" } }),
        ),
    ] {
        let body = json!({ "connector": connector, "slots": slots, "request": request });
        let dry_run = api.call("execute", &json!({ "dry_run": true, "body": body }));
        assert_eq!(dry_run["errors"][0]["code"], "EGRESS_NOT_ALLOWED");
    }

    let path = json!({ "path": "secret/prod/db" });
    let set = api.call("setEgressRulesAtPath", &with(&path, &json!({ "body": { "rules": [http] } })));
    assert_eq!(api.call("getEgressRulesAtPath", &path)["data"]["own"], set["data"]["own"]);
    assert_eq!(api.call("listEgressRules", &json!({ "limit": 5 }))["data"]["lists"][0], set["data"]["own"]);
    let tested = api.call("testEgressRules", &with(&path, &json!({ "body": { "url": target.url("/ok") } })));
    assert_eq!(tested["data"]["rule"], "web");
    api.call("removeEgressRulesAtPath", &with(&path, &json!({ "cas": set["data"]["own"]["version"] })));
    api.assert_all_called("execute");
}

fn relay(api: &mut Api, target: &Target) {
    let head = json!({ "slots": { "key": { "uri": URI, "placeholder": "kwph_0123456789ab" } }, "method": "GET",
        "url": target.url("/ok"), "headers": [["authorization", "Bearer kwph_0123456789ab"]], "body_bytes": 0 });
    schema::check_named("RelayRequestHead", &head);
    let frames = [Frame::head(&head).encode(), Frame::End.encode()].concat();
    let body = api.send("executeStream", &json!({}), Some(&frames)).expect(200).body;
    assert_eq!(body[0], b'H');
    let length = u32::from_be_bytes(body[1..5].try_into().unwrap()) as usize;
    schema::check_named("RelayResponseHead", &serde_json::from_slice::<Value>(&body[5..5 + length]).unwrap());
}
