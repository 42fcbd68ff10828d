//! Calls the operations on secrets, their rotations and their events.

use std::io::{BufRead, BufReader};

use keyward_tests::server::{ROOT, Server};
use serde_json::{Value, json};

use super::client::{Api, FOLDER, URI, with};
use super::schema;

#[test]
fn secrets() {
    let mut api = Api::start();
    let new = json!({ "environment": "prod", "path": "key", "ownerTeam": "pay", "rotationStrategy": "manual",
        "classification": 1, "mount": "secret", "description": "The key" });
    let created = api.call("createSecret", &json!({ "Idempotency-Key": "first", "body": new }));
    let (id, uri) = (json!({ "secretId": created["secretId"] }), &created["uri"]);
    let send = |body: Value| with(&id, &json!({ "body": body }));
    let version = |number: u32| with(&id, &json!({ "version": number }));
    api.call("getSecret", &id);
    api.call("addVersion", &send(json!({ "value": "one", "status": "CURRENT", "expected_version": 0 })));
    api.call(
        "addVersion",
        &send(json!({ "value": { "a": 2 }, "status": "PENDING", "expiresAt": "2200-01-01T00:00:00Z" })),
    );

    api.post("readSecret", &json!({ "uri": uri, "purpose": "test" }));
    api.post("readSecret", &json!({ "secretId": id["secretId"], "version": 2, "key": "a" }));
    api.post("readSecret", &json!({ "environment": "prod", "path": "key", "alias": "current" }));
    let by_path = json!({ "environment": "prod", "path": "key", "version": 1, "key": "value",
        "X-Keyward-Consistency": "stale", "X-Keyward-Max-Age-Ms": 1000, "Keyward-Ticket": "INC-1" });
    api.call("readSecretByPath", &by_path);
    let page = api.call("listSecrets", &json!({ "prefix": FOLDER, "limit": 1 }));
    api.call("listSecrets", &json!({ "prefix": FOLDER, "after": page["next"] }));
    api.post(
        "searchSecrets",
        &json!({ "prefix": FOLDER, "name": "key", "label": { "owner_team": "pay" }, "limit": 5 }),
    );

    let alias = |name: &str, body: Value| with(&send(body), &json!({ "alias": name }));
    let moved = api.call("setAlias", &alias("next", json!({ "version": 2, "expectedPreviousVersion": null })));
    let conflict = api.refused("setAlias", &alias("current", json!({ "version": 2, "expectedPreviousVersion": 7 })));
    assert_eq!(conflict["actual"], 1);
    api.call("listAliases", &id);
    api.set_up("secret/data/plain", &json!({ "data": { "a": "1" } }));
    let plain = json!({ "mount": "secret", "path": "plain" });
    let blue = json!({ "alias": "blue", "version": 1, "expected_previous_version": null });
    api.call("moveKvAlias", &with(&plain, &json!({ "body": blue })));
    assert_eq!(api.call("listKvAliases", &plain)["data"]["aliases"]["blue"], 1);
    api.call("listReaders", &json!({ "path": "secret/prod/key" }));
    api.post("setKeyClass", &json!({ "name": "theme", "class": "setting" }));
    assert_eq!(api.call("listKeyClasses", &json!({}))["data"]["corrections"][0]["name"], "THEME");
    let removal = json!({ "alias": "next", "expectedVersion": 2, "If-Match": format!("\"{}\"", moved["revision"]) });
    api.call("removeAlias", &with(&id, &removal));
    api.call(
        "setAlias",
        &alias(
            "current",
            json!({ "version": 2, "expectedPreviousVersion": 1, "demote": "disable", "force": ["drops"] }),
        ),
    );

    api.call("enableVersion", &version(1));
    api.call("deleteVersion", &version(1));
    api.call("listVersions", &id);
    api.call("undeleteVersion", &version(1));
    api.call("disableVersion", &with(&version(1), &json!({ "body": { "emergency": false } })));
    api.call("destroyVersion", &version(1));
    api.call("listVersions", &id);
    api.call("setOwner", &send(json!({ "ownerTeam": "billing" })));
    api.post("setOwnerByUri", &json!({ "uri": uri, "ownerTeam": "pay" }));
    api.call("setClassification", &send(json!({ "classification": 3, "egressOnly": false })));
    api.call("setDescription", &send(json!({ "description": null })));
    api.call("deleteSecret", &id);
    api.call("undeleteSecret", &id);
    api.call("getSecret", &id);
    api.assert_all_called("secrets");

    api.token = "unknown".to_owned();
    assert_eq!(api.refused("getSecret", &id)["status"], 401);
    api.token = ROOT.to_owned();
    api.set_up("sys/seal", &json!({}));
    assert_eq!(api.refused("getSecret", &id)["status"], 503);
}

#[test]
fn bulk() {
    let mut api = Api::start();
    let [copy, moved] = ["copy", "moved"].map(|name| format!("{FOLDER}{name}"));
    let operations = json!([
        { "op": "set", "uri": URI, "value": { "password": "second" }, "expected_version": 1 },
        { "op": "delete", "uri": URI, "versions": [1] },
        { "op": "undelete", "uri": URI, "versions": [1] },
        { "op": "read_metadata", "uri": URI },
        { "op": "copy", "from": URI, "to": copy, "all_versions": true, "custom_metadata": true },
        { "op": "copy", "from": URI, "to": copy, "expected_version": null },
        { "op": "move", "from": copy, "to": moved },
        { "op": "destroy", "uri": URI, "versions": [1] },
        { "op": "rotate", "uri": URI, "generator": {}, "overlap_seconds": 0, "auto_complete": false },
        { "op": "set", "uri": URI, "value": { "password": "locked" }, "expected_version": null },
        { "op": "edit", "uri": moved, "variables": { "a": { "value": "x" }, "b": { "move": { "key": "password" } } } },
        { "op": "history", "uri": moved, "key": "b" },
        { "op": "names", "uri": moved },
        { "op": "diff", "uri": moved, "other": URI },
        { "op": "erase", "uri": moved, "key": "b", "dry_run": true },
    ]);
    let body = json!({ "operations": operations, "continue_on_error": true, "purpose": "test" });
    let request = json!({ "Idempotency-Key": "first", "body": body });
    let results = api.call("runBulk", &request)["results"].take();
    assert_eq!((&results[8]["status"], &results[9]["code"]), (&json!("done"), &json!("ROTATION_ACTIVE")));
    assert_eq!((&results[10]["keys"]["added"][1], &results[11]["history"][0]["key"]), (&json!("b"), &json!("b")));
    assert_eq!(results[13]["differences"]["missing"], json!(["a", "b"]));
    assert_eq!(results[14]["erasure"]["removed"], true);
    assert_eq!(api.call("runBulk", &request)["results"][0]["repeated"], true);
    let refused = api.refused("runBulk", &json!({ "body": { "operations": [operations[9]], "atomic": true } }));
    assert!(refused["errors"][0]["rotation_id"].is_string(), "{refused}");
    api.assert_all_called("bulk");
}

#[test]
fn rotations_and_client_reports() {
    let mut api = Api::start();
    let id = json!({ "secretId": api.post("readSecret", &json!({ "uri": URI }))["secretId"] });
    let plan = json!({ "uri": URI, "keys": ["password"], "generator": { "length": 20, "alphabet": "hex" },
        "strategy": "generate_only", "overlap_seconds": 3600, "rollback_seconds": 3600, "auto_promote": false,
        "auto_complete": false, "expected_version": 1, "reason": "test", "ticket": { "id": "CHG-1" } });
    let rotation = json!({ "rotationId": api.post("startRotation", &plan)["id"] });
    let step = |body: Value| with(&rotation, &json!({ "body": body }));
    assert_eq!(api.refused("startRotation", &json!({ "body": { "uri": URI } }))["rotation_id"], rotation["rotationId"]);
    let canary = json!({ "enabled": true, "min_seconds": 0, "max_error_rate": 0.5, "reports_required": 1 });
    api.call("startCanary", &step(json!({ "canary": canary })));
    api.post("readSecret", &json!({ "uri": format!("{URI}?alias=next") }));
    api.call("reportCanary", &step(json!({ "ok": 1, "errors": 0 })));
    api.call("promoteRotation", &rotation);
    let report = json!({ "instance": "0".repeat(32), "sequence": 1, "client": "test/1", "stale_serves": 1,
        "refresh_failures": 1, "holds": [{ "uri": URI, "version": 1 }] });
    api.post("reportClientState", &report);
    let copy = json!({ "id": "00000000-0000-4000-8000-000000000000", "uri": URI, "version": 1 });
    api.post(
        "reportOfflineCopies",
        &json!({ "copies": [copy], "starts": { "count": 1, "last": "2027-01-02T03:04:05Z" } }),
    );
    let status = api.call("getRotation", &json!({ "rotationId": "latest", "uri": URI }));
    assert!(status["usage"]["readers"][0].is_object() && status["usage"]["holders"][0].is_object(), "{status}");
    api.call("completeRotation", &step(json!({ "force": true, "reason": "test" })));
    let latest = json!({ "rotationId": "latest", "body": { "path": "secret/prod/db" } });
    api.post("startRotation", &json!({ "path": "secret/prod/db", "value": "given" }));
    api.call("abortRotation", &latest);
    api.post("startRotation", &json!({ "uri": URI, "value": { "password": "given" }, "auto_promote": true }));
    api.call("rollBackRotation", &latest);
    let page = api.call("listRotations", &json!({ "prefix": FOLDER, "active": false, "limit": 1 }));
    api.call("listRotations", &json!({ "path": "secret/prod", "state": "completed,aborted", "after": page["next"] }));

    let settings = json!({ "keys": ["password"], "interval": "30d", "jitter": "1h", "max_age": "90d", "auto_promote": false, "canary": {},
        "window": { "cron": "0 2 * * SAT", "duration": "4h" },
        "blackouts": [{ "from": "2200-01-01T00:00:00Z", "until": "2200-01-02T00:00:00Z" }] });
    api.post("setSchedule", &json!({ "uri": FOLDER, "paused": true }));
    api.call("setSecretSchedule", &with(&id, &json!({ "body": settings })));
    api.call("getSchedule", &json!({ "uri": URI }));
    api.call("listSchedules", &json!({ "prefix": FOLDER, "limit": 10 }));
    api.call("listOverdue", &json!({ "prefix": FOLDER, "owner": "pay" }));
    api.call("removeSecretSchedule", &id);
    api.call("removeSchedule", &json!({ "uri": FOLDER }));
    api.assert_all_called("rotations");
    api.assert_all_called("sdk");
}

#[test]
fn events() {
    let mut api = Api::start();
    let stream = api.open("watchEvents", &json!({ "Last-Event-ID": "unknown" }));
    let grant = api.post("issueGrant", &json!({ "uri": URI }));
    api.call("revokeGrant", &json!({ "grantId": grant["grant_id"] }));
    api.post("rotate", &json!({ "uri": URI, "value": "second" }));
    api.set_up("secret/data/prod/last", &json!({ "data": { "a": "b" } }));
    api.call("delete", &json!({ "uri": format!("{FOLDER}last"), "destroy": true, "force": true }));

    let mut types = Vec::new();
    for line in BufReader::new(stream).lines().map(Result::unwrap) {
        let Some(data) = line.strip_prefix("data: ") else { continue };
        let event: Value = serde_json::from_str(data).unwrap();
        schema::check_named("ChangeEvent", &event);
        if event["type"] == "secret_destroyed" {
            break;
        }
        types.push(event["type"].clone());
    }
    for name in ["resync", "grant_revoked", "version_created", "alias_moved", "rotation_state"] {
        assert!(types.contains(&json!(name)), "{name} is not in {types:?}");
    }
    api.open("watchEvents", &json!({ "prefix": FOLDER, "types": "alias_moved" }));
    api.assert_all_called("events");
}

#[test]
fn api_by_uri() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secrets.yaml");
    std::fs::write(&file, "app:\n  password: one\n").unwrap();
    let yaml = format!("--dev-secrets={}", file.display());
    let mut api =
        Api::on(Server::start(&["--dev", "--dev-root-token-id", ROOT, "--dev-listen-address", "127.0.0.1:0", &yaml]));
    api.call("yaml", &json!({ "uri": "yaml://dev/app#password" }));

    let (named, first) = (json!({ "uri": URI }), json!({ "uri": URI, "versions": [1] }));
    let handle = api.post("issueGrant", &named)["handle"].take();
    api.call("value", &json!({ "uri": URI, "Keyward-Grant": handle }));
    api.call("delete", &named);
    api.post("undelete", &first);
    let write = json!({ "uri": URI, "value": { "password": "two" }, "expected_version": 1 });
    api.call("write", &json!({ "Idempotency-Key": "first", "body": write }));
    api.post("destroy_versions", &first);
    for id in ["metadata", "detail", "versions", "keys"] {
        api.call(id, &named);
    }
    api.post("own", &json!({ "uri": URI, "owner": "pay" }));
    api.call("search", &json!({ "prefix": FOLDER, "name": "db" }));
    api.post("bulk", &json!({ "operations": [{ "op": "read_metadata", "uri": URI }] }));
    api.post("copy", &json!({ "from": URI, "to": format!("{FOLDER}copy") }));
    api.post("move", &json!({ "from": format!("{FOLDER}copy"), "to": format!("{FOLDER}moved") }));
    api.post("rotate", &json!({ "uri": URI, "value": "three" }));
    api.call("audit", &json!({ "limit": 1 }));
    api.open("events", &json!({ "prefix": FOLDER }));
    api.assert_all_called("");
}
