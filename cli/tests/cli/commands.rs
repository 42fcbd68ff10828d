//! Runs the real binary against a mock server and checks its requests, output and exit code.
//!
//! The mock has no logic: each test registers a response per request. Any other request gets a 599, so a command that
//! sends an unexpected request fails its test.

use std::process::Stdio;

use serde_json::{Value, json};

use crate::responder::{Responder, Run, denied, envelope, preflight};

const MOUNTS: &str = "GET /v1/sys/internal/ui/mounts/secret/app/db";

pub(crate) fn kv() -> Responder {
    Responder::start().on(MOUNTS, 200, preflight("secret/", "2"))
}

/// The response of `sys/cluster/members` with these fields. The members have no faults.
fn cluster(mut data: Value) -> Value {
    for member in data["members"].as_array_mut().unwrap() {
        member["leader"] = json!(member["leader"] == true);
        for list in ["conditions", "lacking_settings", "looser_settings", "unmet_duties"] {
            member[list] = json!([]);
        }
    }
    data.as_object_mut().unwrap().entry("formats").or_insert(json!({"in_use": 1, "known_by_all": 1}));
    envelope(&data)
}

fn version(number: u64) -> Value {
    json!({"created_time": "2026-11-25T12:00:00Z", "custom_metadata": null, "deletion_time": "", "destroyed": false, "version": number})
}

#[test]
fn put_sends_what_was_piped_and_never_echoes_it() {
    let server = kv().on("PUT /v1/secret/data/app/db", 200, envelope(&version(1)));
    let run = server.run(&["kv", "put", "-cas=0", "secret/app/db", "password=-", "user=app"], "hunter2\n");
    run.expect(0);
    assert_eq!(
        server.body("PUT /v1/secret/data/app/db"),
        json!({
            "data": {"password": "hunter2\n", "user": "app"}, "options": {"cas": 0},
        })
    );
    assert!(run.out.contains("version            1"), "{}", run.out);
    assert!(!run.out.contains("hunter2") && !run.err.contains("hunter2"));
    assert_eq!(server.header("x-vault-token"), Some("test-token".into()));
    assert_eq!(server.header("x-vault-request"), Some("true".into()));
}

#[test]
fn get_supports_every_output_format() {
    let body = envelope(&json!({"data": {"password": "hunter2", "port": 1e2}, "metadata": version(3)}));
    let server = kv().on("GET /v1/secret/data/app/db", 200, body);
    let table = server.run(&["kv", "get", "secret/app/db"], "");
    table.expect(0);
    assert!(table.out.contains("password    hunter2\n"), "{}", table.out);
    assert!(table.out.contains("version 3 of secret/app/db"), "{}", table.out);
    assert_eq!(server.run(&["kv", "get", "-field=password", "secret/app/db"], "").expect(0).out, "hunter2");
    let json_out = server.run(&["kv", "get", "-format=json", "secret/app/db"], "").expect(0).out;
    assert_eq!(serde_json::from_str::<Value>(&json_out).unwrap()["data"]["data"]["password"], "hunter2");
    let yaml = server.run(&["kv", "get", "--format", "yaml", "secret/app/db"], "").expect(0).out;
    assert!(yaml.contains("\n    password: hunter2\n"), "{yaml}");
    server.run(&["kv", "get", "-field=absent", "secret/app/db"], "").expect(1);
    let field =
        |name: &str| server.run(&["kv", "get", "-format=json", "-field", name, "secret/app/db"], "").expect(0).out;
    assert_eq!(serde_json::from_str::<Value>(&field("data")).unwrap(), json!({"password": "hunter2", "port": 1e2}));
    assert_eq!(serde_json::from_str::<Value>(&field("metadata")).unwrap(), version(3));
}

#[test]
fn get_by_mount_version_and_alias() {
    let body = envelope(&json!({"data": {"a": "b"}, "metadata": version(2)}));
    let server = Responder::start()
        .on("GET /v1/sys/internal/ui/mounts/team/kv", 200, preflight("team/kv/", "2"))
        .on("GET /v1/team/kv/data/app/db?version=2", 200, body.clone())
        .on("GET /v1/team/kv/data/app/db?alias=previous", 200, body);
    server.run(&["kv", "get", "-mount=team/kv", "-version=2", "app/db"], "").expect(0);
    server.run(&["kv", "get", "-mount", "team/kv", "-alias", "previous", "app/db"], "").expect(0);
}

#[test]
fn error_names_the_missing_version() {
    let none = json!({"errors": []});
    let server = kv().on("GET /v1/secret/data/app/db?version=9", 404, none.clone()).on(
        "GET /v1/secret/data/app/db?alias=next",
        404,
        none,
    );
    for (flag, named) in [("-version=9", "version 9"), ("-alias=next", "alias `next`")] {
        let run = server.run(&["kv", "get", flag, "secret/app/db"], "").expect(2);
        assert!(run.err.contains(&format!("no value found at `secret/data/app/db` for {named}")), "{}", run.err);
    }
}

#[test]
fn not_found_exits_with_2() {
    let server = kv()
        .on("GET /v1/secret/data/app/db", 404, json!({"errors": []}))
        .on("GET /v1/secret/metadata/app/db?list=true", 404, json!({"errors": []}))
        .on("GET /v1/sys/policies/acl/none", 404, json!({"errors": []}));
    for arguments in
        [&["kv", "get", "secret/app/db"][..], &["kv", "list", "secret/app/db"], &["policy", "read", "none"]]
    {
        let run = server.run(arguments, "");
        run.expect(2);
        assert!(run.err.starts_with("error: "), "{}", run.err);
        assert!(run.out.is_empty());
    }
    for format in ["-format=json", "-format=yaml"] {
        let run = server.run(&["kv", "list", format, "secret/app/db"], "").expect(2);
        assert_eq!(run.out, "{}\n", "{}", run.err);
    }
}

#[test]
fn deleted_version_shows_its_metadata() {
    let mut metadata = version(3);
    metadata["deletion_time"] = "2026-11-25T13:00:00Z".into();
    let server = kv().on("GET /v1/secret/data/app/db", 404, envelope(&json!({"data": null, "metadata": metadata})));
    let run = server.run(&["kv", "get", "secret/app/db"], "");
    run.expect(0);
    assert!(run.out.contains("deleted as of 2026-11-25T13:00:00Z"), "{}", run.out);
    assert!(run.err.contains("keyward kv undelete -versions=3 secret/app/db"), "{}", run.err);
    for field in ["-field=password", "-field=data"] {
        let run = server.run(&["kv", "get", field, "secret/app/db"], "").expect(2);
        assert!(run.out.is_empty() && run.err.contains("the version is deleted"), "{}", run.err);
    }
    assert!(server.run(&["kv", "get", "-field=metadata", "secret/app/db"], "").expect(0).out.contains("13:00:00Z"));
}

#[test]
fn version_is_readable_until_its_deletion_time() {
    let mut metadata = version(1);
    metadata["deletion_time"] = "2999-01-01T00:00:00Z".into();
    let body = envelope(&json!({"data": {"a": "1"}, "metadata": metadata}));
    let server = kv()
        .on("GET /v1/secret/data/app/db", 200, body.clone())
        .on("GET /v1/secret/data/app/db?version=1", 200, body)
        .on("PUT /v1/secret/data/app/db", 200, envelope(&version(2)));
    let run = server.run(&["kv", "get", "secret/app/db"], "").expect(0);
    assert!(run.out.contains("to be deleted at 2999-01-01T00:00:00Z"), "{}", run.out);
    assert_eq!(run.err, "", "no undelete hint: it would clear the deletion time");
    server.run(&["kv", "rollback", "-version=1", "secret/app/db"], "").expect(0);
    assert_eq!(server.body("PUT /v1/secret/data/app/db")["data"], json!({"a": "1"}));
}

#[test]
fn metadata_shows_attribution_when_the_server_reports_it() {
    const METADATA_REQUEST: &str = "GET /v1/secret/metadata/app/db?destroyed_by=true";
    let by = |actor: &str| json!({"actor": actor, "client_id": "c1", "operation": "update"});
    let version = json!({"created_time": "2026-11-25T12:00:00Z", "deletion_time": "", "destroyed": true});
    let mut plain = envelope(&json!({"current_version": 1, "versions": {"1": version}}));
    plain["warnings"] = json!(["Endpoint ignored these unrecognized parameters: [destroyed_by]"]);
    let run = kv().on(METADATA_REQUEST, 200, plain).run(&["kv", "metadata", "get", "secret/app/db"], "").expect(0);
    assert!(run.out.contains("Version    Created                 Deletion    Destroyed\n"), "{}", run.out);
    assert_eq!(run.err, "", "the user gave no parameter");

    let mut named = version;
    (named["created_by"], named["destroyed_by"]) = (by("token-ci"), by("userpass-ann"));
    let server =
        kv().on(METADATA_REQUEST, 200, envelope(&json!({"last_updated_by": by("token-ci"), "versions": {"1": named}})));
    let run = server.run(&["kv", "metadata", "get", "secret/app/db"], "").expect(0);
    assert!(run.out.contains("last_updated_by    token-ci\n"), "{}", run.out);
    let row = run.out.lines().last().unwrap().split_whitespace().collect::<Vec<_>>();
    assert_eq!(row, ["1", "2026-11-25T12:00:00Z", "token-ci", "-", "yes", "ann"]);
    let args = ["kv", "metadata", "get", "-format=json", "-field=last_updated_by", "secret/app/db"];
    assert_eq!(serde_json::from_str::<Value>(&server.run(&args, "").expect(0).out).unwrap(), by("token-ci"));
}

#[test]
fn wrap_ttl_applies_only_to_the_main_request() {
    let wrapped = json!({"request_id": "", "data": null, "auth": null, "warnings": null,
        "wrap_info": {"token": "s.wrap", "accessor": "a", "ttl": 60, "creation_time": "t", "creation_path": "p"}});
    let value = |number| envelope(&json!({"data": {"a": "1"}, "metadata": version(number)}));
    let data = "/v1/secret/data/app/db";
    let server = kv()
        .on(&format!("GET {data}"), 200, value(2))
        .on(&format!("GET {data}?version=1"), 200, value(1))
        .on(&format!("PUT {data}"), 200, wrapped.clone())
        .on(&format!("PATCH {data}"), 200, wrapped.clone())
        .on("GET /v1/secret/metadata/app/db?destroyed_by=true", 200, wrapped.clone())
        .on("GET /v1/secret/metadata/app/db?list=true", 200, wrapped.clone())
        .on("GET /v1/secret/aliases/app/db", 200, json!({"data": {"aliases": {"current": 2}, "secret_id": "x"}}))
        .on("GET /v1/sys/mounts", 200, wrapped.clone())
        .on("GET /v1/sys/policies/acl?list=true", 200, wrapped.clone())
        .on("GET /v1/sys/policies/acl/app", 200, wrapped.clone())
        .on("POST /v1/sys/capabilities-self", 200, wrapped)
        .on("GET /v1/auth/token/lookup-self", 200, envelope(&json!({"policies": ["root"]})))
        .on("GET /v1/sys/seal-status", 200, json!({"sealed": false}))
        .on("GET /v1/sys/leader", 200, json!({"ha_enabled": false}))
        .on("GET /v1/sys/cluster/members", 200, cluster(json!({"members": []})))
        .on("GET /v1/sys/key-status", 200, envelope(&json!({"term": 1})))
        .on("GET /v1/sys/audit-heads", 200, envelope(&json!({"heads": [{"stream": "n-1", "seq": 1, "hash": "", "key": "", "taken": "", "checkpoint": "{}"}]})));
    let ttl = [("KEYWARD_TOKEN", "test-token"), ("KEYWARD_WRAP_TTL", "60s")];
    let home = tempfile::tempdir().unwrap();
    for (line, request) in [
        ("kv put secret/app/db a=1", format!("PUT {data}")),
        ("kv patch secret/app/db a=1", format!("PATCH {data}")),
        ("kv patch -method=rw secret/app/db a=1", format!("PUT {data}")),
        ("kv rollback -version=1 secret/app/db", format!("PUT {data}")),
        ("kv metadata get secret/app/db", "GET /v1/secret/metadata/app/db?destroyed_by=true".into()),
        ("kv list secret/app/db", "GET /v1/secret/metadata/app/db?list=true".into()),
        ("secrets list", "GET /v1/sys/mounts".into()),
        ("policy list", "GET /v1/sys/policies/acl?list=true".into()),
        ("policy read app", "GET /v1/sys/policies/acl/app".into()),
        ("token capabilities a/b", "POST /v1/sys/capabilities-self".into()),
    ] {
        let run = server.run_at(home.path(), &line.split(' ').collect::<Vec<_>>(), "", &ttl).expect(0);
        assert!(run.out.contains("wrapping_token                  s.wrap\n"), "{line}: {}", run.out);
        assert_eq!(server.header_of(&request, "x-vault-wrap-ttl"), "60s", "{line}");
    }
    for line in [
        "alias list secret/app/db",
        "alias get secret/app/db current",
        "status",
        "login -no-store test-token",
        "operator members",
        "operator key-status",
        "audit heads",
    ] {
        let run = server.run_at(home.path(), &line.split(' ').collect::<Vec<_>>(), "", &ttl).expect(0);
        assert!(!run.out.contains("wrap") && !run.out.is_empty(), "{line}: {}", run.out);
    }
    let lookups = ["GET /v1/secret/aliases/app/db", "GET /v1/sys/seal-status", "GET /v1/sys/audit-heads"];
    for lookup in [MOUNTS, &format!("GET {data}")].into_iter().chain(lookups) {
        let headers = server.headers_of(lookup, "x-vault-wrap-ttl");
        assert!(!headers.is_empty() && headers.iter().all(Option::is_none), "{lookup}: {headers:?}");
    }
}

#[test]
fn spaces_in_names_are_preserved() {
    let server = Responder::start()
        .on("GET /v1/sys/internal/ui/mounts/secret/job%20", 200, preflight("secret/", "2"))
        .on("DELETE /v1/secret/data/job%20", 204, Value::Null)
        .on("DELETE /v1/cubbyhole/%20job", 204, Value::Null)
        .on("GET /v1/cubbyhole?list=true", 200, envelope(&json!({"keys": ["job", "job "]})))
        .on("DELETE /v1/sys/policies/acl/app%20", 204, Value::Null)
        .on("DELETE /v1/sys/mounts/team%20", 204, Value::Null)
        .on("PUT /v1/auth/token/revoke-accessor", 204, Value::Null);
    server.run(&["kv", "delete", "/secret/job /"], "").expect(0);
    server.run(&["delete", "cubbyhole/ job"], "").expect(0);
    assert_eq!(server.run(&["list", "cubbyhole"], "").expect(0).out, "Keys\n----\njob\njob \n");
    server.run(&["policy", "delete", "app "], "").expect(0);
    server.run(&["secrets", "disable", "team "], "").expect(0);
    server.run(&["token", "revoke", "-accessor", "abc "], "").expect(0);
    assert_eq!(server.body("PUT /v1/auth/token/revoke-accessor"), json!({"accessor": "abc "}));
}

#[test]
fn rejects_mount_path_as_secret_path() {
    let server = Responder::start().on("GET /v1/sys/internal/ui/mounts/secret", 200, preflight("secret/", "2"));
    for verb in [&["kv", "delete"][..], &["kv", "get"], &["kv", "metadata", "delete"]] {
        // The expansion of `secret/$NAME` when the variable is unset.
        let run = server.run(&[verb, &["secret/"]].concat(), "").expect(1);
        assert!(run.err.contains("`secret/` is a mount"), "{}", run.err);
    }
}

#[test]
fn an_empty_pipe_is_refused_but_an_empty_value_is_sent() {
    let server = kv().on("PUT /v1/secret/data/app/db", 200, envelope(&version(1)));
    for stdin in ["", "\n"] {
        let run = server.run(&["kv", "put", "secret/app/db", "password=-"], stdin).expect(1);
        assert!(run.err.contains("no value was given for `password`"), "{}", run.err);
    }
    let run = server.run(&["kv", "put", "-format=json", "secret/app/db", "user=app", "password="], "").expect(0);
    assert_eq!(server.body("PUT /v1/secret/data/app/db")["data"], json!({"user": "app", "password": ""}));
    assert_eq!(server.header("keyward-guard"), Some("true".into()));
    assert!(serde_json::from_str::<Value>(&run.out).is_ok());
}

#[test]
fn put_drops_no_key_in_vault() {
    let put = "PUT /v1/secret/data/app/db";
    let subkeys = json!({"subkeys": {"a": null, "b": null}, "metadata": version(1)});
    let server = kv()
        .on("GET /v1/sys/seal-status", 200, json!({"version": "1.20.0"}))
        .on("GET /v1/secret/subkeys/app/db", 200, envelope(&subkeys))
        .on(put, 200, envelope(&version(2)));
    assert!(server.run(&["kv", "put", "secret/app/db", "a=1"], "").expect(1).err.contains("would drop `b`"));
    assert_eq!(server.count(put), 0);

    server.run(&["kv", "put", "secret/app/db", "a=1", "b=2"], "").expect(0);
    server.run(&["kv", "put", "-force", "secret/app/db", "a=1"], "").expect(0);
    assert_eq!(server.count(put), 2);
}

#[test]
fn version_1_mounts_work_without_prefixes() {
    let server = Responder::start()
        .on("GET /v1/sys/internal/ui/mounts/old/app", 200, preflight("old/", "1"))
        .on("PUT /v1/old/app", 204, Value::Null)
        .on("GET /v1/old/app", 200, envelope(&json!({"a": "b"})))
        .on("GET /v1/old/app?list=true", 200, envelope(&json!({"keys": ["x", "y/"]})))
        .on("DELETE /v1/old/app", 204, Value::Null);
    server.run(&["kv", "put", "old/app", "a=b"], "").expect(0);
    assert_eq!(server.body("PUT /v1/old/app"), json!({"a": "b"}));
    assert_eq!(server.run(&["kv", "get", "-field", "a", "old/app"], "").expect(0).out, "b");
    assert_eq!(server.run(&["kv", "list", "old/app"], "").expect(0).out, "Keys\n----\nx\ny/\n");
    server.run(&["kv", "delete", "old/app"], "").expect(0);
    server.run(&["kv", "undelete", "-versions=1", "old/app"], "").expect(1);
}

#[test]
fn patch_falls_back_to_read_and_write_with_cas() {
    let server = kv()
        .on("PATCH /v1/secret/data/app/db", 403, denied())
        .on("GET /v1/secret/data/app/db", 200, envelope(&json!({"data": {"a": "1", "b": "2"}, "metadata": version(4)})))
        .on("PUT /v1/secret/data/app/db", 200, envelope(&version(5)));
    server.run(&["kv", "patch", "-remove-data=b", "secret/app/db", "c=3"], "").expect(0);
    assert_eq!(server.header_of("PATCH /v1/secret/data/app/db", "content-type"), "application/merge-patch+json");
    let written = server.body("PUT /v1/secret/data/app/db");
    assert_eq!(written, json!({"data": {"a": "1", "c": "3"}, "options": {"cas": 4}}));
    server.run(&["kv", "patch", "-method=patch", "secret/app/db", "c=3"], "").expect(2);
}

#[test]
fn versions_are_sent_as_strings() {
    let server = kv()
        .on("PUT /v1/secret/delete/app/db", 204, Value::Null)
        .on("PUT /v1/secret/undelete/app/db", 204, Value::Null)
        .on("PUT /v1/secret/destroy/app/db", 204, Value::Null)
        .on("DELETE /v1/secret/data/app/db", 204, Value::Null)
        .on("DELETE /v1/secret/metadata/app/db", 204, Value::Null);
    for verb in ["delete", "undelete", "destroy"] {
        server.run(&["kv", verb, "-versions=1,2", "secret/app/db"], "").expect(0);
        assert_eq!(server.body(&format!("PUT /v1/secret/{verb}/app/db")), json!({"versions": ["1", "2"]}));
    }
    server.run(&["kv", "delete", "secret/app/db"], "").expect(0);
    server.run(&["kv", "metadata", "delete", "secret/app/db"], "").expect(0);
    server.run(&["kv", "destroy", "secret/app/db"], "").expect(1);
}

#[test]
fn rollback_writes_the_old_value_with_cas() {
    let value = |text: &str, number| envelope(&json!({"data": {"a": text}, "metadata": version(number)}));
    let server = kv()
        .on("GET /v1/secret/data/app/db", 200, value("new", 4))
        .on("GET /v1/secret/data/app/db?version=2", 200, value("old", 2))
        .on("PUT /v1/secret/data/app/db", 200, envelope(&version(5)));
    server.run(&["kv", "rollback", "-version=2", "secret/app/db"], "").expect(0);
    let written = server.body("PUT /v1/secret/data/app/db");
    assert_eq!(written, json!({"data": {"a": "old"}, "options": {"cas": 4}}));
}

#[test]
fn metadata_sends_only_what_was_given() {
    let server = kv()
        .on("PUT /v1/secret/metadata/app/db", 204, Value::Null)
        .on("PATCH /v1/secret/metadata/app/db", 204, Value::Null)
        .on(
            "GET /v1/secret/metadata/app/db?destroyed_by=true",
            200,
            envelope(&json!({
                "current_version": 10, "max_versions": 0, "custom_metadata": {"team": "a"},
                "versions": {"10": version(10), "9": version(9)},
            })),
        );
    let arguments = ["kv", "metadata", "put", "-max-versions=5", "-custom-metadata=team=a", "secret/app/db"];
    server.run(&arguments, "").expect(0);
    let body = server.body("PUT /v1/secret/metadata/app/db");
    assert_eq!(body, json!({"max_versions": 5, "custom_metadata": {"team": "a"}}));
    let arguments = ["kv", "metadata", "patch", "-cas-required=false", "-remove-custom-metadata=team", "secret/app/db"];
    server.run(&arguments, "").expect(0);
    let body = server.body("PATCH /v1/secret/metadata/app/db");
    assert_eq!(body, json!({"cas_required": false, "custom_metadata": {"team": null}}));
    let table = server.run(&["kv", "metadata", "get", "secret/app/db"], "").expect(0).out;
    let (nine, ten) = (table.find("\n9 ").unwrap(), table.find("\n10 ").unwrap());
    assert!(nine < ten, "{table}");
}

#[test]
fn aliases_move_by_compare_and_swap() {
    let aliases = json!({"data": {"aliases": {"current": 2, "previous": 1, "canary": 3}, "secret_id": "x"}});
    let server =
        kv().on("GET /v1/secret/aliases/app/db", 200, aliases).on("POST /v1/secret/aliases/app/db", 204, Value::Null);
    let list = server.run(&["alias", "list", "secret/app/db"], "").expect(0).out;
    assert_eq!(list, "Alias       Version\n-----       -------\ncurrent     2\nprevious    1\ncanary      3\n");
    assert_eq!(server.run(&["alias", "get", "-field=version", "secret/app/db", "current"], "").expect(0).out, "2");
    server.run(&["alias", "get", "secret/app/db", "next"], "").expect(2);
    for (from, expected) in [("-from=none", json!(null)), ("-from=7", json!(7)), ("--", json!(2))] {
        let mut arguments = vec!["alias", "set", "secret/app/db", "current", "3"];
        arguments.push(from);
        server.run(&arguments, "").expect(0);
        let body = server.body("POST /v1/secret/aliases/app/db");
        assert_eq!(body, json!({"alias": "current", "version": 3, "expected_previous_version": expected}));
    }
    let error_body = json!({"errors": ["alias does not point to the expected version"]});
    let raced =
        kv().on("GET /v1/secret/aliases/app/db", 200, json!({"data": {"aliases": {"current": 2}, "secret_id": "x"}}));
    let raced = raced.on("POST /v1/secret/aliases/app/db", 400, error_body);
    assert!(
        raced.run(&["alias", "set", "-from=1", "secret/app/db", "current", "3"], "").expect(2).err.contains("moved")
    );
}

#[test]
fn tokens() {
    let auth = json!({
        "request_id": "r", "data": null, "wrap_info": null, "warnings": null,
        "auth": {"client_token": "s.new", "accessor": "acc", "policies": ["app"], "lease_duration": 3600, "renewable": true},
    });
    let server = Responder::start()
        .on("POST /v1/auth/token/create", 200, auth.clone())
        .on(
            "GET /v1/auth/token/lookup-self",
            200,
            envelope(&json!({"id": "test-token", "policies": ["root"], "ttl": 0})),
        )
        .on("POST /v1/auth/token/lookup-accessor", 200, envelope(&json!({"id": "", "policies": ["root"]})))
        .on("PUT /v1/auth/token/renew-self", 200, auth)
        .on("PUT /v1/auth/token/revoke", 204, Value::Null)
        .on("PUT /v1/auth/token/revoke-accessor", 200, json!({"warnings": ["No token found with this accessor"]}))
        .on("PUT /v1/auth/token/revoke-self", 204, Value::Null)
        .on("POST /v1/sys/capabilities-self", 200, envelope(&json!({"a/b": ["update", "read"]})));
    let arguments = ["token", "create", "-policy=app", "-ttl=1h", "-renewable=false", "-use-limit=3", "-field=token"];
    assert_eq!(server.run(&arguments, "").expect(0).out, "s.new");
    let body = server.body("POST /v1/auth/token/create");
    assert_eq!(body, json!({"policies": ["app"], "ttl": "1h", "renewable": false, "num_uses": 3}));
    server.run(&["token", "lookup"], "").expect(0);
    server.run(&["token", "lookup", "-accessor", "acc"], "").expect(0);
    server.run(&["token", "renew", "-increment=10m"], "").expect(0);
    assert_eq!(server.body("PUT /v1/auth/token/renew-self"), json!({"increment": "10m"}));
    let server = server.on("GET /v1/sys/seal-status", 200, json!({"version": "1.20.0"}));
    assert_eq!(server.run(&["token", "revoke", "-"], "s.gone\n").expect(0).out, "revoked the token, if it existed\n");
    assert_eq!(server.body("PUT /v1/auth/token/revoke"), json!({"token": "s.gone"}));
    let server = server.on("PUT /v1/auth/token/lookup", 403, json!({"errors": ["bad token"]}));
    assert!(server.run(&["token", "revoke", "-"], "s.gone\n").expect(2).err.contains("no such token"));
    // Vault confirms any text as a token, so it is tried as an accessor too.
    server.run(&["token", "revoke", "c1FYbO95"], "").expect(2);
    assert_eq!(server.body("PUT /v1/auth/token/revoke-accessor"), json!({"accessor": "c1FYbO95"}));
    server.run(&["token", "revoke", "-self"], "").expect(0);
    server.run(&["token", "revoke"], "").expect(1);
    let run = server.run(&["token", "revoke", "-accessor", "gone"], "").expect(2);
    assert!(run.err.contains("no such token") && !run.out.contains("revoked"), "{}{}", run.out, run.err);
    assert_eq!(server.run(&["token", "capabilities", "a/b"], "").expect(0).out, "read, update\n");
}

#[test]
fn login_stores_the_token_unless_token_only() {
    let server = Responder::start()
        .on("GET /v1/auth/token/lookup-self", 200, envelope(&json!({"id": "s.mine", "policies": ["app"], "ttl": 60})))
        .on("PUT /v1/auth/userpass/login/ann", 200, json!({"request_id": "r", "auth": {"client_token": "s.ann"}}));
    let home = tempfile::tempdir().unwrap();
    let run = server.run_at(home.path(), &["login", "-no-print"], "s.mine\n", &[]);
    run.expect(0);
    assert!(!run.out.contains("s.mine") && !run.err.contains("s.mine"));
    assert_eq!(std::fs::read_to_string(home.path().join(".keyward-token")).unwrap(), "s.mine");
    assert_eq!(server.header("x-vault-token"), Some("s.mine".into()));
    let arguments = ["login", "-method=userpass", "-token-only", "username=ann", "password=-"];
    assert_eq!(server.run_at(home.path(), &arguments, "pw\n", &[]).expect(0).out, "s.ann\n");
    assert_eq!(server.body("PUT /v1/auth/userpass/login/ann"), json!({"password": "pw"}));
    assert_eq!(std::fs::read_to_string(home.path().join(".keyward-token")).unwrap(), "s.mine");
}

#[test]
fn status_distinguishes_sealed_from_unreachable() {
    let seal = |sealed: bool| json!({"type": "shamir", "initialized": true, "sealed": sealed, "t": 3, "n": 5, "progress": 1, "nonce": "x", "version": "1"});
    let open = Responder::start().on("GET /v1/sys/seal-status", 200, seal(false)).on(
        "GET /v1/sys/leader",
        200,
        json!({"ha_enabled": true, "is_self": true}),
    );
    let run = open.run(&["status"], "");
    run.expect(0);
    assert!(run.out.contains("Sealed             false\n"), "{}", run.out);
    let sealed = Responder::start().on("GET /v1/sys/seal-status", 200, seal(true));
    let run = sealed.run(&["status", "-format=json"], "");
    run.expect(2);
    assert_eq!(serde_json::from_str::<Value>(&run.out).unwrap()["sealed"], true);
    let failing = Responder::start().on("GET /v1/sys/seal-status", 500, json!({"errors": ["x"]}));
    failing.run(&["status"], "").expect(1);
}

#[test]
fn status_warns_if_the_members_are_unavailable() {
    for (status, warns) in [(503, true), (403, false)] {
        let server = Responder::start()
            .on("GET /v1/sys/seal-status", 200, json!({"initialized": true, "sealed": false}))
            .on("GET /v1/sys/leader", 200, json!({"ha_enabled": true, "is_self": true}))
            .on("GET /v1/sys/cluster/members", status, json!({"errors": ["x"]}));
        let run = server.run(&["status"], "").expect(0);
        assert_eq!(run.err.contains("the health of the members is unknown"), warns, "{}", run.err);
    }
}

#[test]
fn operator_commands() {
    let server = Responder::start()
        .on("GET /v1/sys/seal-status", 200, json!({"type": "shamir", "sealed": true}))
        .on("GET /v1/sys/init", 200, json!({"initialized": false}))
        .on("PUT /v1/sys/init", 200, json!({"keys": ["aa"], "keys_base64": ["qg=="], "root_token": "s.root"}))
        .on("PUT /v1/sys/unseal", 200, json!({"type": "shamir", "sealed": false, "t": 1, "n": 1, "progress": 0}))
        .on("PUT /v1/sys/seal", 204, Value::Null)
        .on("POST /v1/sys/rotate/keyring", 404, json!({"errors": ["unsupported path"]}))
        .on("POST /v1/sys/rotate", 204, Value::Null)
        .on("GET /v1/sys/key-status", 200, envelope(&json!({"term": 2, "install_time": "now", "encryptions": 0})));
    server.run(&["operator", "init", "-status"], "").expect(2);
    let out = server.run(&["operator", "init", "-n", "1", "-t=1"], "").expect(0).out;
    assert!(out.contains("Unseal Key 1: qg==\n") && out.contains("Initial Root Token: s.root\n"), "{out}");
    assert_eq!(server.body("PUT /v1/sys/init"), json!({"secret_shares": 1, "secret_threshold": 1}));
    let run = server.run(&["operator", "init"], "").expect(0);
    assert!(run.err.contains("keyward operator unseal, 3 times, each time with a different share"), "{}", run.err);
    let phrase = Responder::start()
        .on("GET /v1/sys/seal-status", 200, json!({"type": "passphrase", "sealed": true}))
        .on("PUT /v1/sys/init", 200, json!({"keys": [], "keys_base64": [], "root_token": "s.root"}));
    let run = phrase.run(&["operator", "init"], "correct horse\n").expect(0);
    assert_eq!(phrase.body("PUT /v1/sys/init"), json!({"passphrase": "correct horse"}));
    assert!(run.err.contains("keyward login"), "{}", run.err);
    server.run(&["operator", "unseal"], "qg==\n").expect(0);
    assert_eq!(server.body("PUT /v1/sys/unseal"), json!({"key": "qg=="}));
    server.run(&["operator", "unseal", "-reset"], "").expect(0);
    assert_eq!(server.body("PUT /v1/sys/unseal"), json!({"reset": true}));
    server.run(&["operator", "seal"], "").expect(0);
    let out = server.run(&["operator", "rotate"], "").expect(0).out;
    assert!(out.contains("Key Term            2\n"), "{out}");
}

#[test]
fn cluster_membership_commands() {
    let member = |id: &str, leader: bool| {
        json!({"id": id, "raft_id": "1", "name": id, "role": "voter", "leader": leader, "lag": 0,
            "last_heard_ms": null, "node_address": "h:1", "api_address": "u", "certificate_until": "soon"})
    };
    let members = cluster(
        json!({"members": [member("one", true), member("two", false)], "leader": "1", "term": 17, "can_be_lost": 0}),
    );
    let server = Responder::start()
        .on("GET /v1/sys/seal-status", 200, json!({"type": "keyfile", "initialized": true, "sealed": false}))
        .on("GET /v1/sys/leader", 200, json!({"ha_enabled": true, "is_self": true}))
        .on("GET /v1/sys/cluster/members", 200, members.clone())
        .on("POST /v1/sys/cluster/join-token", 200, {
            let mut made = envelope(&json!({"join_token": "kwj1.x", "expires": "soon", "name": null, "ttl": 300,
                "addresses": ["h:1"], "replica": false}));
            made["warnings"] = json!(["only on this machine"]);
            made
        })
        .once("DELETE /v1/sys/cluster/members/two", 400, json!({"errors": ["too few voters are reachable"]}))
        .on("DELETE /v1/sys/cluster/members/two?force=true", 204, Value::Null)
        .on("DELETE /v1/sys/cluster/members/nobody", 404, json!({"errors": []}))
        .on("POST /v1/sys/cluster/members/two/promote", 204, Value::Null)
        .on("PUT /v1/sys/step-down", 204, Value::Null);
    let run = server.run(&["operator", "join-token", "-ttl=5m", "-name=two"], "").expect(0);
    assert_eq!(run.out, "kwj1.x\n", "stdout holds only the token; hints go to stderr");
    assert!(run.err.contains("keyward server --join - --listen HOST:8200"), "{}", run.err);
    assert!(run.err.contains("warning: only on this machine"), "{}", run.err);
    assert_eq!(server.body("POST /v1/sys/cluster/join-token"), json!({"ttl": "5m", "name": "two"}));
    assert_eq!(server.run(&["operator", "join-token", "-field=join_token"], "").expect(0).out, "kwj1.x");
    let run = server.run(&["operator", "join-token", "-replica", "-region="], "").expect(1);
    assert!(run.out.is_empty() && run.err.contains("-region is empty"), "{}", run.err);
    let out = server.run(&["operator", "members"], "").expect(0).out;
    assert!(out.lines().any(|line| line.starts_with("one") && line.contains('*')), "{out}");
    let out = server.run(&["operator", "members", "-format=json"], "").expect(0).out;
    assert_eq!(serde_json::from_str::<Value>(&out).unwrap(), members["data"]);
    let out = server.run(&["status"], "").expect(0).out;
    assert!(out.contains("Sealed") && out.lines().any(|line| line.starts_with("two")), "{out}");
    let has = |label: &str, value: &str| {
        out.lines().any(|line| line.strip_prefix(label).is_some_and(|rest| rest.trim() == value))
    };
    assert!(has("Term", "17") && has("Can Be Lost", "0 of 2 nodes"), "{out}");
    server.run(&["operator", "remove", "-force", "two"], "").expect(0);
    server.run(&["operator", "promote", "two"], "").expect(0);
    server.run(&["operator", "step-down"], "").expect(0);
    assert!(server.run(&["operator", "remove", "nobody"], "").expect(2).err.contains("no member `nobody`"));
}

#[test]
fn status_reports_missing_leader() {
    let member =
        |name: &str, candidacy: &str| json!({"id": name, "role": "voter", "leader": false, "candidacy": candidacy});
    let members = json!({"members": [member("one", "willing"), member("two", "barred")], "leader": null, "term": 17});
    let server = Responder::start()
        .on("GET /v1/sys/seal-status", 200, json!({"type": "shamir", "initialized": true, "sealed": false}))
        .on("GET /v1/sys/leader", 200, json!({"ha_enabled": true, "is_self": false, "leader_address": ""}))
        .on("GET /v1/sys/cluster/members", 200, cluster(members));
    for command in [&["status"][..], &["operator", "members"]] {
        let run = server.run(command, "").expect(0);
        assert!(run.err.contains("no node leads") && run.err.contains("sealed"), "{}", run.err);
        assert!(run.out.lines().any(|line| line.starts_with("two") && line.contains(" no ")), "{}", run.out);
    }
    let out = server.run(&["status"], "").expect(0).out;
    assert!(out.lines().any(|line| line.starts_with("Active Node Address") && line.ends_with("none known")), "{out}");
}

#[test]
fn policies_and_mounts() {
    let server = Responder::start()
        .on("GET /v1/sys/policies/acl?list=true", 200, envelope(&json!({"keys": ["default", "root"]})))
        .on("GET /v1/sys/policies/acl/app", 200, envelope(&json!({"name": "app", "policy": "path \"a\" {}"})))
        .on("PUT /v1/sys/policies/acl/app", 204, Value::Null)
        .on(
            "GET /v1/sys/mounts",
            200,
            envelope(&json!({"kv/": {"type": "kv", "accessor": "kv_1", "description": "d", "config": {}}})),
        )
        .on("POST /v1/sys/mounts/team", 204, Value::Null)
        .on("POST /v1/sys/mounts/team/tune", 204, Value::Null)
        .on("POST /v1/sys/remount", 200, envelope(&json!({"migration_id": "m"})))
        .on("DELETE /v1/sys/mounts/kv", 204, Value::Null)
        .on("DELETE /v1/sys/mounts/team", 204, Value::Null);
    assert_eq!(server.run(&["policy", "list"], "").expect(0).out, "default\nroot\n");
    assert_eq!(server.run(&["policy", "read", "app"], "").expect(0).out, "path \"a\" {}\n");
    server.run(&["policy", "write", "app", "-"], "path \"b\" {}\n").expect(0);
    assert_eq!(server.body("PUT /v1/sys/policies/acl/app"), json!({"policy": "path \"b\" {}"}));
    assert!(server.run(&["secrets", "list"], "").expect(0).out.contains("kv/     kv      kv_1"));
    server.run(&["secrets", "enable", "-path=team/", "-version=2", "-description=x", "kv"], "").expect(0);
    let body = server.body("POST /v1/sys/mounts/team");
    assert_eq!(body, json!({"type": "kv", "config": {}, "options": {"version": "2"}, "description": "x"}));
    server.run(&["secrets", "tune", "-max-lease-ttl=1h", "team/"], "").expect(0);
    assert_eq!(server.body("POST /v1/sys/mounts/team/tune"), json!({"max_lease_ttl": "1h"}));
    server.run(&["secrets", "move", "team/", "crew/"], "").expect(0);
    assert_eq!(server.body("POST /v1/sys/remount"), json!({"from": "team", "to": "crew"}));
    let free_before = server.count("GET /v1/sys/internal/ui/mounts?lookups=true");
    let gets_before = server.count("GET");
    let run = server.run(&["secrets", "disable", "team/"], "").expect(0);
    assert_eq!((run.out.as_str(), run.err.as_str()), ("disabled team/ (if it was mounted)\n", ""));
    let run = server.run(&["secrets", "disable", "-format=json", "kv/"], "").expect(0);
    assert_eq!((run.out.as_str(), run.err.as_str()), ("", "disabled kv/ (if it was mounted)\n"));
    let free = server.count("GET /v1/sys/internal/ui/mounts?lookups=true") - free_before;
    assert_eq!(server.count("GET") - free, gets_before, "no request that consumes a use: the token may have only one");
    let names = server.run(&["policy", "list", "-format=json"], "").expect(0).out;
    assert_eq!(serde_json::from_str::<Value>(&names).unwrap(), json!(["default", "root"]));
}

#[test]
fn generic_commands_work_on_any_path() {
    let server = Responder::start()
        .on("GET /v1/cubbyhole/a", 200, envelope(&json!({"k": "v"})))
        .on("PUT /v1/cubbyhole/a", 204, Value::Null)
        .on("DELETE /v1/cubbyhole/a", 204, Value::Null)
        .on("GET /v1/cubbyhole/?list=true", 599, Value::Null)
        .on("GET /v1/cubbyhole?list=true", 200, envelope(&json!({"keys": ["a"]})))
        .on("PUT /v1/sys/wrapping/unwrap", 200, envelope(&json!({"k": "v"})));
    assert_eq!(server.run(&["read", "-field=k", "cubbyhole/a"], "").expect(0).out, "v");
    server.run(&["write", "cubbyhole/a"], "").expect(1);
    server.run(&["write", "-f", "cubbyhole/a"], "").expect(0);
    server.run(&["write", "cubbyhole/a", "-"], r#"{"n": 12345678901234567890.10}"#).expect(0);
    assert_eq!(server.raw_body("PUT /v1/cubbyhole/a"), r#"{"n":12345678901234567890.10}"#);
    assert_eq!(server.run(&["list", "-format=json", "cubbyhole/"], "").expect(0).out, "[\n  \"a\"\n]\n");
    server.run(&["delete", "cubbyhole/a"], "").expect(0);
    server.run(&["unwrap", "-"], "s.wrap\n").expect(0);
    assert_eq!(server.body("PUT /v1/sys/wrapping/unwrap"), json!({"token": "s.wrap"}));
    server.run(&["read", "-wrap-ttl=60s", "cubbyhole/a"], "").expect(0);
    assert_eq!(server.header("x-vault-wrap-ttl"), Some("60s".into()));
    server.run(&["read", "a/../b"], "").expect(1);
}

#[test]
fn responses_without_envelope_are_printed_as_vault_does() {
    let server = Responder::start().on("GET /v1/sys/health", 200, json!({"sealed": false, "version": "1"}));
    let out = server.run(&["read", "-format=json", "sys/health"], "").expect(0).out;
    let response: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((&response["data"]["sealed"], &response["sealed"]), (&json!(false), &json!(false)));
    assert_eq!(server.run(&["read", "-field=version", "sys/health"], "").expect(0).out, "1");
    let table = server.run(&["read", "sys/health"], "").expect(0).out;
    assert_eq!(table, "Key        Value\n---        -----\nsealed     false\nversion    1\n");
}

#[test]
fn errors_suggest_a_fix() {
    let server = kv().on("GET /v1/secret/data/app/db", 403, denied());
    let run = server.run(&["kv", "get", "secret/app/db"], "");
    run.expect(2);
    assert!(run.err.contains("the token may not read `secret/data/app/db`"), "{}", run.err);
    assert!(run.err.contains(r#"path "secret/data/app/db" { capabilities = ["read"] }"#), "{}", run.err);
    let sealed = Responder::start().on(MOUNTS, 503, json!({"errors": ["Vault is sealed"]}));
    let run = sealed.run(&["kv", "get", "secret/app/db"], "");
    run.expect(2);
    assert!(run.err.contains("keyward operator unseal"), "{}", run.err);
}

#[test]
fn connection_errors_are_explained() {
    let home = tempfile::tempdir().unwrap();
    // A port that was free a moment ago.
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let address = format!("http://127.0.0.1:{port}");
    let run = Run::of(home.path(), &["token", "lookup"], "", &[("BAO_ADDR", &address)]);
    run.expect(2);
    assert!(run.err.contains("connection refused") && run.err.contains("comes from BAO_ADDR"), "{}", run.err);
    let run = Run::of(home.path(), &["status"], "", &[("VAULT_ADDR", &address)]);
    run.expect(1);
    let plain = Responder::start();
    let tls = plain.address().replace("http://", "https://");
    let run = Run::of(home.path(), &["token", "lookup", "-address", &tls], "", &[]);
    run.expect(2);
    assert!(run.err.contains(&format!("--address {}", plain.address())), "{}", run.err);
    Run::of(home.path(), &["token", "lookup", "-address", "nonsense"], "", &[]).expect(1);
}

#[test]
fn write_with_unknown_outcome_is_retried_with_the_same_idempotency_key() {
    let unknown = json!({"errors": ["it is not known whether this was done: read before you try again"]});
    let put = "PUT /v1/secret/data/app/db";
    let server = kv().on(put, 503, unknown).on("GET /v1/secret/data/app/db", 200, envelope(&json!({"data": {}})));
    assert!(server.run(&["kv", "put", "secret/app/db", "a=1"], "").expect(2).err.contains("not known"));
    let first = server.headers_of(put, "idempotency-key");
    assert_eq!(first.len(), 4);
    assert!(first[0].is_some() && first.iter().all(|id| *id == first[0]), "{first:?}");
    server.run(&["kv", "put", "secret/app/db", "a=1"], "").expect(2);
    assert_ne!(server.headers_of(put, "idempotency-key")[4], first[0], "a new write gets a new key");
    server.run(&["read", "secret/data/app/db"], "").expect(0);
    assert_eq!(server.headers_of("GET /v1/secret/data/app/db", "idempotency-key"), [None]);

    let refused =
        kv().on(put, 503, json!({"errors": ["there is no leader at the moment: nothing was changed; try again"]}));
    refused.run(&["kv", "put", "secret/app/db", "a=1"], "").expect(2);
    assert_eq!(refused.headers_of(put, "idempotency-key").len(), 1, "a write that definitely failed is not retried");

    let full =
        json!({"errors": ["too many writes with an Idempotency-Key are remembered, for this token or in total"]});
    let full = kv().on(put, 503, full);
    full.run(&["kv", "put", "secret/app/db", "a=1"], "").expect(2);
    let ids = full.headers_of(put, "idempotency-key");
    assert!(matches!(&ids[..], [Some(_), None]), "expected one retry without a key: {ids:?}");
}

#[test]
fn usage_errors_are_exit_code_1_and_help_is_0() {
    let home = tempfile::tempdir().unwrap();
    for arguments in [&["kv", "put", "secret/app"][..], &["nonsense"], &["kv", "rollback", "secret/app"]] {
        Run::of(home.path(), arguments, "", &[]).expect(1);
    }
    assert!(Run::of(home.path(), &["version"], "", &[]).expect(0).out.starts_with("keyward "));
    assert!(Run::of(home.path(), &["kv", "--help"], "", &[]).expect(0).out.contains("rollback"));
    for shell in ["bash", "zsh", "fish"] {
        assert!(Run::of(home.path(), &["completion", shell], "", &[]).expect(0).out.contains("rollback"));
    }
    Run::of(home.path(), &["status"], "", &[("KEYWARD_FORMAT", "xml")]).expect(1);
}

#[test]
fn closed_stdout_is_not_an_error() {
    let home = tempfile::tempdir().unwrap();
    let mut child = Run::command(home.path(), &["completion", "zsh"], &[]).stdout(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn formats_are_shown_and_switched() {
    let data = |in_use| {
        cluster(json!({
            "leader": "1",
            "formats": {"in_use": in_use, "known_by_all": 2},
            "members": [{"name": "one", "version": "0.1.0", "format": 2}, {"name": "two", "version": null, "format": 2}],
        }))
    };
    let members = "GET /v1/sys/cluster/members";
    let server = Responder::start().on(members, 200, data(1)).on("POST /v1/sys/cluster/formats", 204, json!({}));
    let shown = server.run(&["operator", "formats"], "").expect(0);
    assert!(shown.out.starts_with("Format 1 of the data is in use.\n") && shown.out.contains("two"), "{}", shown.out);
    let hint = "a node can still go back to an older release";
    assert!(shown.err.contains(hint), "{}", shown.err);
    assert!(server.run(&["operator", "members"], "").expect(0).err.contains(hint));
    assert_eq!(server.run(&["operator", "formats", "-field=in_use"], "").expect(0).out, "1");
    let switched = server.run(&["operator", "formats", "-upgrade"], "").expect(0);
    assert!(switched.out.contains("no node can go back to an older release"), "{}", switched.out);

    let server = Responder::start().on(members, 200, data(2));
    assert_eq!(server.run(&["operator", "formats"], "").expect(0).err, "");
}

#[test]
fn permission_error_shows_the_server_hint() {
    let server = kv()
        .on("GET /v1/secret/data/app/db", 403, denied())
        .with_header("keyward-code", "ACCESS_DENIED")
        .with_header("keyward-hint", "needs the purpose `charge`")
        .with_header("keyward-decision", "ev_1");
    let run = server.run(&["kv", "get", "secret/app/db"], "").expect(2);
    let startup =
        "may not read `secret/data/app/db`\n  needs the purpose `charge`\n  why: `keyward authz explain ev_1`\n";
    assert!(run.err.contains(startup), "{}", run.err);
}

#[test]
fn undelete_is_not_suggested_for_an_expired_version() {
    let metadata = json!({"version": 1, "deletion_time": "2020-01-01T00:00:00Z"});
    let server = Responder::start().on("GET /v1/sys/internal/ui/mounts/secret/a", 200, preflight("secret/", "2")).on(
        "GET /v1/secret/data/a",
        404,
        json!({"data": {"data": null, "expired": true, "metadata": metadata}}),
    );
    let run = server.run(&["kv", "get", "secret/a"], "");
    assert!(run.err.contains("an expired version cannot") && !run.err.contains("undelete"), "{}", run.err);
}

#[test]
fn path_help_never_reads_the_path_on_keyward() {
    for (status, body) in [(404, json!({"errors": []})), (200, json!({"info": {"title": "Keyward API"}}))] {
        let server = Responder::start().otherwise(status, body);
        server.run(&["path-help", "db/creds/a"], "").expect(2);
        assert_eq!(server.count("GET /v1/db/"), 0);
    }
}

#[test]
fn a_limit_that_the_server_would_ignore_is_not_sent() {
    for status in [json!({"version": "1.20.0"}), json!({"keyward_version": "0.21.0"})] {
        let server = Responder::start().on("GET /v1/sys/seal-status", 200, status);
        for command in
            [&["operator", "join-token", "-replica"][..], &["operator", "generate-root", "-init", "-tenant=a"]]
        {
            let run = server.run(command, "").expect(1);
            assert!(run.err.contains("needs a server of Keyward 0.22 or newer"), "{}", run.err);
        }
        assert_eq!(server.count("POST") + server.count("PUT"), 0);
    }
}
