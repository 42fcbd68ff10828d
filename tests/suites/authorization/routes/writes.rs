//! Routes that change one secret.

mod rotations;

use serde_json::{Value, json};

use super::{Bulk, Check, Mounts, OWN_KV2, Other, READ_ONLY, Route, UNVERSIONED, WRITABLE, WRITABLE_KV2, Write};
use crate::fixture::{KEY, Target};
use crate::http::Request;
use crate::oracle::{Change, Oracle, Verdict};
use crate::permits::Context;
use crate::policy::Selector;
use crate::state::{NEW, OLD, Setup};

const CREATED: &[&str] = &["current", "v1"];
pub(super) const UPDATED: &[&str] = &["current", "v3"];
const REMOVED: &[&str] = &["current", "v1", "v2"];

pub(super) fn routes() -> Vec<Route> {
    [kv_writes, native_writes, bulk_writes, edits, api_writes, rotations::routes]
        .into_iter()
        .flat_map(|routes| routes())
        .collect()
}

fn kv_writes() -> Vec<Route> {
    let plain = |name: &str, mounts, action, change: Change, setup, changes| {
        let sent = change.clone();
        let check = write(setup, changes, move |oracle, secret| oracle.plain_change(secret, &change));
        Route::new(name, mounts, action, move |secret, _| sent.request(secret), check)
    };
    let patch_labels = Change { verb: "PATCH", capability: "patch", ..Change::labels() };
    let (kv2, versions) = (WRITABLE_KV2, Change::versions);
    vec![
        plain("POST data, new", WRITABLE, "write", Change::write("create", NEW, None), Setup::Absent, CREATED),
        plain("POST data", WRITABLE, "write", Change::write("update", NEW, None), Setup::Plain, UPDATED)
            .unsupported_on(READ_ONLY),
        plain("PATCH data", kv2, "write", Change::patch(NEW), Setup::Plain, UPDATED),
        plain("DELETE data", WRITABLE, "delete", Change::delete(), Setup::Plain, &["v2"]),
        plain("POST metadata", kv2, "write_metadata", Change::labels(), Setup::Plain, &["labels"]),
        plain("PATCH metadata", kv2, "write_metadata", patch_labels, Setup::Plain, &["labels"]),
        plain("DELETE metadata", kv2, "destroy", Change::remove(), Setup::Plain, REMOVED),
        plain("POST delete", kv2, "delete", versions("delete"), Setup::Plain, &["v1"]),
        plain("POST undelete", kv2, "undelete", versions("undelete"), Setup::VersionDeleted, &["v1"]),
        plain("POST destroy", kv2, "destroy", versions("destroy"), Setup::Plain, &["v1"]),
        plain("POST aliases", OWN_KV2, "promote", Change::alias("old", 1, None), Setup::Native, &["aliases"]),
    ]
}

fn native_writes() -> Vec<Route> {
    let by_id = |verb: &'static str, path: &'static str, body: Option<Value>, action, check| {
        let request = move |secret: &Target, _: &Target| {
            // With `force`, only a lack of rights stops a change.
            let request = Request::new(verb, format!("secrets/{}{path}", secret.id)).header("Keyward-Force", "true");
            body.iter().fold(request, Request::json)
        };
        Route::new(format!("native {verb} <id>{path}"), OWN_KV2, action, request, check)
    };
    let post = |path, body, action, check| by_id("POST", path, Some(body), action, check);
    let delete = |path, action, check| by_id("DELETE", path, None, action, check);
    let version =
        |status: &str, expected: Option<u64>| json!({ "value": NEW, "status": status, "expected_version": expected });
    let create = |secret: &Target, _: &Target| {
        let (environment, path) = secret.path.split_once('/').unwrap();
        let body =
            json!({ "environment": environment, "path": path, "ownerTeam": "new", "rotationStrategy": "manual" });
        Request::post("secrets", &body)
    };
    let created = write(Setup::Absent, &["current", "labels"], |oracle, secret| {
        // It sends no `data`, so parameter rules may decide otherwise; and it writes labels.
        let verdict = oracle.by_policy(secret, ("data", "create"), "write", Selector::Current);
        verdict.optional_if(oracle.labels_of_new_secret(secret) != Verdict::Allowed)
    });
    let owner = |secret: &Target, _: &Target| {
        Request::post("secrets/owner", &json!({ "uri": secret.uri(), "ownerTeam": "new" }))
    };
    let (undelete, destroy) = (|| Change::versions("undelete"), Change::versions("destroy"));
    let promote = json!({ "version": 1, "expectedPreviousVersion": 2 });
    let promoted = like(Change::alias("current", 1, Some(2)), Setup::Native, &["aliases", "current", "statuses"]);
    let unset = like(Change::alias("stable", 2, Some(2)), Setup::Native, &["aliases"]);
    let staged = like(Change::write("update", NEW, None), Setup::Plain, &["v3"]);
    let description = Change { body: Some(json!({ "custom_metadata": { "description": "new" } })), ..Change::labels() };
    let expiring = |status: &str, changes, deletion: fn(&Oracle<'_>, &Target) -> Verdict| {
        let mut body = json!({ "value": NEW, "status": status, "expiresAt": "2200-01-01T00:00:00Z" });
        if status == "CURRENT" {
            body["expected_version"] = Value::Null;
        }
        let check = write(Setup::Plain, changes, move |oracle, secret| {
            oracle.change(secret, &Change::write("update", NEW, None)).and(deletion(oracle, secret))
        });
        Route {
            name: format!("native POST <id>/versions, {status} with expiry"),
            ..post("/versions", body, "write", check)
        }
    };
    let classification = json!({ "classification": 1, "egressOnly": true });
    vec![
        Route::new("native create", OWN_KV2, "write", create, created),
        post(
            "/versions",
            version("CURRENT", Some(2)),
            "write",
            like(Change::write("update", NEW, Some(2)), Setup::Plain, UPDATED),
        ),
        Route {
            name: "native POST <id>/versions, pending".to_owned(),
            ..post("/versions", version("PENDING", None), "write", staged)
        },
        expiring("CURRENT", UPDATED, bulk_delete),
        // It needs no right to delete, but may be refused by whatever denies one.
        expiring("PENDING", &["v3"], |oracle, secret| {
            oracle.versions_not_denied(secret).optional_if(bulk_delete(oracle, secret) != Verdict::Allowed)
        }),
        by_id(
            "PUT",
            "/description",
            Some(json!({ "description": "new" })),
            "write_metadata",
            like(description, Setup::Plain, &["labels"]),
        ),
        post("/aliases/current", promote, "promote", promoted),
        delete("/aliases/stable?expectedVersion=2", "promote", unset),
        post("/versions/1/disable", json!({}), "administer", status_change(Setup::Native)),
        post("/versions/1/enable", json!({}), "administer", status_change(Setup::VersionDisabled)),
        post("/versions/1/destroy", json!({}), "destroy", like(destroy, Setup::VersionDisabled, &["v1", "statuses"])),
        delete("/versions/1", "delete", write(Setup::Plain, &["v1"], native_delete)),
        delete("", "delete", write(Setup::Plain, &["v1", "v2"], native_delete)),
        post("/versions/1/undelete", json!({}), "undelete", like(undelete(), Setup::VersionDeleted, &["v1"])),
        post("/undelete", json!({}), "undelete", like(undelete(), Setup::SecretDeleted, &["v1", "v2"])),
        by_id("PUT", "/owner", Some(json!({ "ownerTeam": "new" })), "owner_update", attribute_change("owner-update")),
        by_id("PUT", "/classification", Some(classification), "administer", attribute_change("administer")),
        Route::new("native owner by URI", OWN_KV2, "owner_update", owner, attribute_change("owner-update")),
    ]
}

fn bulk_writes() -> Vec<Route> {
    let set = |key: &'static str, expected: Option<u64>| move |secret: &Target, _: &Target| json!({ "op": "set", "uri": secret.uri() + key, "value": NEW, "expected_version": expected });
    let of_version =
        |op: &'static str| move |secret: &Target, _: &Target| json!({ "op": op, "uri": secret.uri(), "versions": [1] });
    let delete = |secret: &Target, _: &Target| json!({ "op": "delete", "uri": secret.uri() });
    let create = |cas| like(Change::write("create", NEW, cas), Setup::Absent, CREATED);
    let update = |cas| like(Change::write("update", NEW, cas), Setup::Plain, UPDATED);
    let rollback =
        |secret: &Target, _: &Target| json!({ "op": "rollback", "uri": secret.uri() + "#value", "version": 1 });
    let kv2 = WRITABLE_KV2;
    let mut routes = vec![
        // It has no single action: the record of a refusal names the read or the write.
        Bulk::Plain.route("rollback of a key", OWN_KV2, "", rollback, write(Setup::Plain, UPDATED, roll_back_key)),
        Bulk::Api.route("set", kv2, "write", set("", Some(2)), update(Some(2))),
        Bulk::Plain.route("set, any version", OWN_KV2, "write", set("", None), update(None)).unsupported_on(READ_ONLY),
        Bulk::Plain
            .route("set, new, any version", kv2, "write", set("", None), create(None))
            .unsupported_on(UNVERSIONED),
    ];
    for bulk in [Bulk::Plain, Bulk::Atomic] {
        let undeleted = like(Change::versions("undelete"), Setup::VersionDeleted, &["v1"]);
        routes.extend([
            bulk.route("set, new", kv2, "write", set("", Some(0)), create(Some(0))),
            bulk.route("set", kv2, "write", set("", Some(2)), update(Some(2))),
            bulk.route(
                "set of a key",
                kv2,
                "write",
                set("#value", Some(2)),
                write(Setup::Plain, UPDATED, |oracle, secret| set_key(oracle, secret, Some(2))),
            ),
            bulk.route("delete", kv2, "delete", delete, like(Change::delete(), Setup::Plain, &["v2"])),
            bulk.route(
                "delete of a version",
                kv2,
                "delete",
                of_version("delete"),
                write(Setup::Plain, &["v1"], bulk_delete),
            ),
            bulk.route("undelete", kv2, "undelete", of_version("undelete"), undeleted),
            bulk.route(
                "destroy",
                kv2,
                "destroy",
                of_version("destroy"),
                like(Change::versions("destroy"), Setup::Plain, &["v1"]),
            ),
        ]);
    }
    routes
}

fn edits() -> Vec<Route> {
    let edit = |secret: &Target, change: Value| json!({ "op": "edit", "uri": secret.uri(), "expected_version": 2, "variables": { KEY: change } });
    let set = move |secret: &Target, _: &Target| edit(secret, json!({ "value": NEW }));
    let undo = move |secret: &Target, _: &Target| edit(secret, json!({ "undo": true }));
    let copy = move |from: &Target, to: &Target| {
        edit(to, json!({ "copy": { "uri": from.uri(), "version": 1 }, "overwrite": true }))
    };

    let is_set = || write(Setup::Plain, UPDATED, |oracle, secret| set_key(oracle, secret, Some(2)));
    let is_undone = write(Setup::Plain, UPDATED, |oracle, secret| {
        read_key(oracle, secret, Selector::Current).and(copy_old_key(oracle, secret, secret))
    });
    let is_copied = Check::Write(Write {
        setup: Setup::Plain,
        changes: Vec::new(),
        other: Some(Other { setup: Setup::Plain, action: "write", changes: UPDATED.to_vec() }),
        verdict: Box::new(copy_old_key),
    });
    vec![
        Bulk::Plain.route("edit, set of a key", WRITABLE_KV2, "write", set, is_set()),
        Bulk::Atomic.route("edit, set of a key", OWN_KV2, "write", set, is_set()),
        // It has no single action: the record of a refusal names the read or the write.
        Bulk::Plain.route("edit, undo", OWN_KV2, "", undo, is_undone),
        Bulk::Plain.route("edit, copy from", OWN_KV2, "read", copy, is_copied),
    ]
}

fn api_writes() -> Vec<Route> {
    let post = |name: &str, mounts: Mounts, action, path: &'static str, key: String, body: Value, check| {
        let request = move |secret: &Target, _: &Target| {
            let mut body = body.clone();
            body["uri"] = json!(secret.uri() + &key);
            if body.get("owner").is_none() {
                body["force"] = json!(true);
            }
            Request::post(format!("/api/secrets{path}"), &body)
        };
        Route::new(format!("api {name}"), mounts, action, request, check)
    };
    let delete = |name: &str, action, destroy: &'static str, check| {
        let request = move |secret: &Target, _: &Target| {
            Request::new("DELETE", "/api/secrets")
                .query("uri", &secret.uri())
                .query("destroy", destroy)
                .query("force", "true")
        };
        Route::new(format!("api {name}"), OWN_KV2, action, request, check)
    };
    let (whole, value, versions) = (String::new, || json!({ "value": NEW }), || json!({ "versions": [1] }));
    let created = like(Change::write("create", NEW, None), Setup::Absent, CREATED);
    let updated = like(Change::write("update", NEW, Some(2)), Setup::Plain, UPDATED);
    let patched = like(Change::patch(NEW), Setup::Plain, UPDATED);
    let undeleted = like(Change::versions("undelete"), Setup::VersionDeleted, &["v1"]);
    let destroyed = like(Change::versions("destroy"), Setup::Plain, &["v1"]);
    let owner = json!({ "owner": "new" });
    vec![
        post("write, new", OWN_KV2, "write", "", whole(), value(), created),
        post("write", WRITABLE_KV2, "write", "", whole(), json!({ "value": NEW, "expected_version": 2 }), updated),
        post("write of a key", OWN_KV2, "write", "", format!("#{KEY}"), value(), patched),
        post("undelete", OWN_KV2, "undelete", "/undelete", whole(), versions(), undeleted),
        post("destroy-versions", OWN_KV2, "destroy", "/destroy-versions", whole(), versions(), destroyed),
        post("owner", OWN_KV2, "owner_update", "/metadata/owner", whole(), owner, attribute_change("owner-update")),
        delete("DELETE", "delete", "false", like(Change::delete(), Setup::Plain, &["v2"])),
        delete("DELETE with destroy", "destroy", "true", like(Change::remove(), Setup::Plain, REMOVED)),
    ]
}

fn write(
    setup: Setup,
    changes: &[&'static str],
    verdict: impl Fn(&Oracle<'_>, &Target) -> Verdict + Send + Sync + 'static,
) -> Check {
    let verdict = Box::new(move |oracle: &Oracle<'_>, secret: &Target, _: &Target| verdict(oracle, secret));
    Check::Write(Write { setup, verdict, changes: changes.to_vec(), other: None })
}

/// The route is allowed exactly if this plain change is.
fn like(change: Change, setup: Setup, changes: &[&'static str]) -> Check {
    write(setup, changes, move |oracle, secret| oracle.change(secret, &change))
}

fn native_delete(oracle: &Oracle<'_>, secret: &Target) -> Verdict {
    oracle.change(secret, &Change::delete()).and(oracle.versions_not_denied(secret))
}

/// Setting one key keeps the others: it equals a `PATCH`, or a read and a write.
pub(super) fn set_key(oracle: &Oracle<'_>, secret: &Target, cas: Option<u64>) -> Verdict {
    set_key_to(oracle, secret, NEW, cas)
}

fn roll_back_key(oracle: &Oracle<'_>, secret: &Target) -> Verdict {
    oracle.value(secret, Selector::Version(1)).verdict().and(set_key_to(oracle, secret, OLD, None))
}

fn read_key(oracle: &Oracle<'_>, secret: &Target, selector: Selector) -> Verdict {
    Oracle { context: Context { channel: oracle.context.channel, ..Context::KEY }, ..*oracle }
        .value(secret, selector)
        .verdict()
}

fn copy_old_key(oracle: &Oracle<'_>, from: &Target, to: &Target) -> Verdict {
    read_key(oracle, from, Selector::Version(1)).and(set_key_to(oracle, to, OLD, Some(2)))
}

fn set_key_to(oracle: &Oracle<'_>, secret: &Target, value: &'static str, cas: Option<u64>) -> Verdict {
    let write = Change::write("update", value, cas);
    let patch = Change { verb: "PATCH", capability: "patch", ..write.clone() };
    let read_and_write = oracle.value(secret, Selector::Current).verdict().and(oracle.change(secret, &write));
    oracle.change(secret, &patch).or(read_and_write)
}

pub(super) fn bulk_delete(oracle: &Oracle<'_>, secret: &Target) -> Verdict {
    let either_right = oracle.change(secret, &Change::delete()).or(oracle.change(secret, &Change::versions("delete")));
    either_right.and(oracle.versions_not_denied(secret))
}

/// A status belongs to a version, so a rule does not open it where `data/` is denied.
fn status_change(setup: Setup) -> Check {
    write(setup, &["statuses", "v1"], |oracle, secret| {
        let despite_deny =
            oracle.by_acl(secret, "metadata", "update").or(Verdict::of(!oracle.is_denied(secret, "data")));
        oracle.by_policy(secret, ("metadata", "update"), "administer", Selector::Current).and(despite_deny)
    })
}

fn attribute_change(action: &'static str) -> Check {
    write(Setup::Native, &["attributes"], move |oracle, secret| {
        oracle.by_policy(secret, ("metadata", "update"), action, Selector::Current)
    })
}
