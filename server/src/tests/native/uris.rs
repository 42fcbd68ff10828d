//! Tests of addressing secrets by URI.

use super::*;

/// A request body with only `uri`.
fn uri_body(uri: &str) -> Value {
    json!({ "uri": uri })
}

#[test]
fn a_uri_names_secret_key_and_version() {
    let server = Server::dev();
    let secret = server.secret("app/db");
    server.version(&secret, "one", "CURRENT");
    let two = json!({ "value": { "user": "u", "a b": 2.50 }, "status": "PENDING", "expected_version": 1 });
    server.expect_status(201, "POST", &format!("{secret}/versions"), &two);
    let blue = json!({ "version": 2, "expectedPreviousVersion": null });
    server.expect_status(200, "POST", &format!("{secret}/aliases/blue"), &blue);

    let base = "keyward+kv2://secret/prod/app/db";
    for (asked, uri, version, alias, data) in [
        ("", "", 1, json!("current"), json!({ "value": "one" })),
        ("?alias=current", "", 1, json!("current"), json!({ "value": "one" })),
        ("#value?version=1", "#value?version=1", 1, Value::Null, json!({ "value": "one" })),
        ("#user?alias=blue", "#user?alias=blue", 2, json!("blue"), json!({ "user": "u" })),
        ("#a%20b?version=2", "#a%20b?version=2", 2, Value::Null, json!({ "a b": 2.50 })),
    ] {
        let got = server.expect_status(200, "POST", "secrets/read", &uri_body(&format!("{base}{asked}")));
        assert_eq!(got["uri"], format!("{base}{uri}"), "{asked}");
        assert_eq!((&got["version"], &got["alias"], &got["data"]), (&json!(version), &alias, &data), "{asked}");
        assert_eq!(secret, format!("secrets/{}", got["secretId"].as_str().unwrap()));
        assert!(got["decision_id"].as_str().is_some_and(|id| id.starts_with("ev_") && id.len() == 29), "{got}");
        assert!(got["created"].is_string() && got["status"].is_string() && got.get("value").is_none(), "{got}");
    }
    server.expect_problem("SECRET_KEY_NOT_FOUND", "POST", "secrets/read", &uri_body(&format!("{base}#user")));
    server.expect_problem("SECRET_VERSION_NOT_FOUND", "POST", "secrets/read", &uri_body(&format!("{base}?version=9")));
    server.expect_problem("SECRET_NOT_FOUND", "POST", "secrets/read", &uri_body("keyward+kv2://secret/prod/none"));

    // Reads by path have their own response members, and also accept a purpose.
    let by_path = json!({ "environment": "prod", "path": "app/db", "key": "value", "purpose": "charge" });
    let got = server.expect_status(200, "POST", "secrets/read", &by_path);
    let members: Vec<&String> = got.as_object().unwrap().keys().collect();
    assert_eq!(members, ["secretId", "uri", "version", "status", "created", "expiresAt", "cache", "path", "value"]);
}

#[test]
fn uri_must_be_canonical_and_excludes_other_members() {
    let server = Server::dev();
    let base = "keyward+kv2://secret/prod/a";
    for (uri, code) in [
        ("", "MALFORMED_URI"),
        ("secret/prod/a", "MALFORMED_URI"),
        ("db:credentials:x", "LEGACY_POINTER_DISABLED"),
        ("Keyward+kv2://secret/prod/a", "SCHEME_NOT_LOWERCASE"),
        ("keyward://secret/prod/a", "UNSUPPORTED_ENGINE"),
        ("keyward+kv2://secret/prod/a/", "PROVIDER_TRAILING_SLASH_MISMATCH"),
        ("keyward+kv2://secret/prod/%61", "ILLEGAL_ENCODING"),
        ("keyward+kv2://secret/prod/a?version=1#k", "AMBIGUOUS_QUERY"),
        ("keyward+kv2://secret/prod/a?mount=b", "DOUBLE_MOUNT_SOURCE"),
        ("keyward+kv2://secret/prod/a?v=1", "UNKNOWN_QUERY_KEY"),
        ("keyward+kv2://secret/prod/a?version=0", "INVALID_VERSION"),
        ("openbao+kv2://secret/prod/a?alias=blue", "VERSION_NOT_SUPPORTED"),
        ("keyward+kv2://sys/prod/a", "RESERVED_MOUNT"),
    ] {
        server.expect_problem(code, "POST", "secrets/read", &uri_body(uri));
    }
    for (member, value, code) in [
        ("mount", json!("secret"), "DOUBLE_MOUNT_SOURCE"),
        ("version", json!(1), "VERSION_ALIAS_CONFLICT"),
        ("alias", json!("current"), "VERSION_ALIAS_CONFLICT"),
        ("key", json!("k"), "INVALID_FIELD"),
        ("secretId", json!("00000000-0000-4000-8000-000000000000"), "INVALID_FIELD"),
        ("path", json!("a"), "INVALID_FIELD"),
        ("purpose", json!("Charge it"), "INVALID_FIELD"),
        ("purpose", json!(1), "INVALID_FIELD"),
        ("grant", json!("x"), "UNKNOWN_FIELD"),
    ] {
        let mut body = uri_body(base);
        body[member] = value;
        server.expect_problem(code, "POST", "secrets/read", &body);
    }
    server.expect_problem(
        "UNKNOWN_FIELD",
        "POST",
        "secrets/read",
        &json!({ "environment": "prod", "path": "a", "mount": "secret" }),
    );
    server.expect_problem(
        "DOUBLE_MOUNT_SOURCE",
        "GET",
        "secrets?prefix=keyward+kv2://secret/&mount=secret",
        &Value::Null,
    );
    server.expect_problem(
        "AMBIGUOUS_QUERY",
        "GET",
        "secrets?prefix=keyward+kv2://a/&prefix=keyward+kv2://a/",
        &Value::Null,
    );
}

#[test]
fn mount_mismatch_reveals_no_details() {
    let server = Server::dev();
    server.version(&server.secret("held"), "x", "CURRENT");
    server.expect_status(204, "POST", "sys/mounts/old", &json!({ "type": "kv" }));
    let nobody = server.token("nobody", "path \"secret/data/other\" { capabilities = [\"read\"] }");
    for uri in [
        "keyward+kv2://none/prod/held",
        "keyward+kv2://old/prod/held",
        "keyward+db://secret/prod/held",
        "openbao+kv2://secret/prod/held",
    ] {
        let problem = server.expect_problem("TENANT_MOUNT_MISMATCH", "POST", "secrets/read", &uri_body(uri));
        assert_eq!((&problem["status"], problem.get("detail")), (&json!(403), None));
        assert_eq!(server.call(&nobody, "POST", "secrets/read", &uri_body(uri)).body["code"], "TENANT_MOUNT_MISMATCH");
    }
    // Callers without read access cannot tell whether a secret exists.
    for path in ["held", "none", "held?version=7", "held#none"] {
        let denied =
            server.call(&nobody, "POST", "secrets/read", &uri_body(&format!("keyward+kv2://secret/prod/{path}")));
        assert_eq!(
            (denied.status, &denied.body["code"], denied.body.get("detail")),
            (403, &json!("ACCESS_DENIED"), None)
        );
    }
    let reader = server.token("reader", "path \"secret/data/prod/held\" { capabilities = [\"read\"] }");
    let read = uri_body("keyward+kv2://secret/prod/held#value");
    assert_eq!(server.call(&reader, "POST", "secrets/read", &read).body["data"], json!({ "value": "x" }));

    let audit = server.stop();
    let violation = audit.lines().find(|line| line.contains("\"TENANT_VIOLATION\"")).unwrap();
    assert!(violation.contains("\"outcome\":\"deny\"") && violation.contains("\"resource_ref\":\"rr1."), "{violation}");
    assert!(!audit.contains("prod/held"));
}
