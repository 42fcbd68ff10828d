use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::rc::Rc;

use keyward_api::audit::record::Record;
use keyward_api::audit::text::{Label, Names};
use keyward_api::kv::KEY_HEADER;
use keyward_audit::search::{Filter, Search};
use keyward_core::audit::record::AuditContext;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::{EventKind, EventOutcome};
use serde_json::{Value, json};

use crate::testing::people::as_root;
use crate::testing::{execute_request, on_a_node, records, request_with, send_request};

async fn data(worker: &Rc<Worker>, path: &str, body: &Value) -> Value {
    let (status, response) = send_request(worker, "root", "POST", path, &body.to_string()).await;
    assert_eq!(status, 200, "{response}");
    response["data"].clone()
}

/// Returns the most recent resource reference in the audit log.
fn last_reference(worker: &Worker) -> String {
    let records = records(worker);
    records.iter().rev().find_map(|record| record["resource_ref"].as_str()).unwrap().to_owned()
}

#[test]
fn resolves_secret_to_reference_and_back() {
    on_a_node(async |worker, _| {
        let kv1 = json!({"type": "kv"}).to_string();
        assert_eq!(send_request(worker, "root", "POST", "sys/mounts/old", &kv1).await.0, 204);
        for (path, name) in [("secret/data/app/db", "secret/app/db"), ("old/a", "old/a")] {
            assert!(send_request(worker, "root", "POST", path, r#"{"data": {"a": "b"}}"#).await.0 < 300);
            assert_eq!(send_request(worker, "root", "GET", path, "").await.0, 200);
            let reference = last_reference(worker);
            let found = data(worker, "audit/resolve", &json!({"uri": name})).await;
            assert_eq!(found["refs"], json!([reference]));
            assert_eq!(last_reference(worker), reference, "the lookup is recorded");
            let found = data(worker, "audit/resolve", &json!({"ref": reference})).await;
            assert_eq!(found["uris"], json!({&reference: format!("keyward+kv2://{name}")}));
            assert_eq!(data(worker, "sys/audit-hash/file", &json!({"input": name})).await["hash"], json!(reference));
        }
        // A list request references the folder.
        assert_eq!(send_request(worker, "root", "LIST", "secret/metadata/app", "").await.0, 200);
        let folder = last_reference(worker);
        let found = data(worker, "audit/resolve", &json!({"refs": [folder, "rr1.1.unknown"]})).await;
        assert_eq!(found["uris"], json!({&folder: "keyward+kv2://secret/app/"}));
        let looked_up = records(worker).into_iter().filter(|record| record["resource_ref"] == "rr1.1.unknown");
        assert!(looked_up.into_iter().all(|record| record["action"] == "audit_resolve"));
    });
}

#[test]
fn a_key_stands_for_its_secret_and_a_bare_name_is_refused() {
    on_a_node(async |worker, _| {
        let resolve = async |uri: &str| {
            send_request(worker, "root", "POST", "audit/resolve", &json!({ "uri": uri }).to_string()).await
        };
        let whole = resolve("secret/app").await.1;
        assert!(whole["warnings"].is_null() && whole["data"]["uris"].is_null(), "{whole}");
        let reference = whole["data"]["refs"][0].as_str().unwrap();

        for (pointer, warnings) in [
            ("secret/app#KEY", Value::Null),
            ("secret/app?version=2", json!(["this includes all versions of `secret/app`"])),
        ] {
            let found = resolve(pointer).await.1;
            assert!(found["data"]["refs"].as_array().unwrap().contains(&json!(reference)), "{found}");
            assert_eq!(found["data"]["uris"], json!({ reference: "keyward+kv2://secret/app" }));
            assert_eq!(found["warnings"], warnings);
        }

        for name in ["app", "app#KEY", "/secret"] {
            let (status, refused) = resolve(name).await;
            assert!(status == 400 && refused.to_string().contains("give the whole path"), "{name}: {refused}");
        }
        assert!(resolve("prod/app").await.1["warnings"].to_string().contains("in no mount"));
        assert!(resolve("secret/").await.1["warnings"].is_null());
    });
}

#[test]
fn the_readers_of_a_key_are_told_from_those_of_the_whole_secret() {
    on_a_node(async |worker, _| {
        as_root(worker, "POST", "secret/data/app", json!({ "data": { "KEY": "a", "OTHER": "b" } })).await;
        // A key that the secret lacks gives the whole value.
        for key in ["KEY", "OTHER", "ABSENT"] {
            let request =
                request_with(worker, &[("x-vault-token", "root"), (KEY_HEADER, key)], "GET", "secret/data/app", "");
            assert_eq!(execute_request(worker, request).await.0, 200);
        }
        as_root(worker, "GET", "secret/data/app", Value::Null).await;
        let all = records(worker).into_iter().map(Record::from);
        let reads: Vec<_> = all.filter(|record| record.is(EventKind::SecretPermit)).collect();

        let whole = "secret/app (whole secret)";
        for (pointer, expected, is_misspelt) in [
            ("secret/app#KEY", &["secret/app#KEY", whole, whole][..], false),
            ("secret/app#KYE", &[whole, whole][..], true),
        ] {
            let mut found = as_root(worker, "POST", "audit/resolve", json!({ "uri": pointer })).await;
            assert_eq!(found["warnings"].to_string().contains("has no variable `KYE`"), is_misspelt, "{found}");

            let mut names = Names::default();
            names.add_secret(pointer, serde_json::from_value(found["data"].take()).unwrap());
            let kept = reads.iter().filter(|record| !names.variables.excludes(record));
            let shown: Vec<_> = kept.map(|record| names.what(record)).collect();
            assert_eq!(shown, Vec::from_iter(expected.iter().map(|text| Label::Name((*text).to_owned()))));
        }
    });
}

#[test]
fn the_type_of_readers_finds_the_members_that_the_server_writes() {
    on_a_node(async |worker, _| {
        as_root(worker, "POST", "secret/data/app", json!({ "data": { "KEY": "a" } })).await;
        as_root(worker, "GET", "secret/data/app", Value::Null).await;
        as_root(worker, "POST", "sys/policies/acl/none", json!({ "policy": "# no rights" })).await;

        let all: Vec<_> = records(worker).into_iter().map(Record::from).collect();
        assert!(all.iter().all(|it| it.event.is_some() && it.outcome.is_some() && it.time().is_some()), "{all:?}");
        let last = |event| all.iter().rfind(|record| record.is(event)).unwrap();

        let write = last(EventKind::VersionCreated);
        let read = last(EventKind::SecretPermit);
        assert_eq!([write.action.as_str(), read.action.as_str()], ["write", "read"]);
        assert!(write.index.is_some() && read.index.is_none() && read.kv_version == Some(1));
        assert!(read.resource_ref.is_some() && read.resource_ref == write.resource_ref);
        assert!(read.request_id.is_some() && read.subject.id.is_some() && read.auth.token_jti_hash.is_some());
        assert_eq!(last(EventKind::SysConfig).change.object.as_deref(), Some("policy"));
    });
}

#[test]
fn finds_records_of_earlier_releases_by_name() {
    on_a_node(async |worker, _| {
        // Earlier releases computed references from the path as stored, without percent-encoding.
        let keys = worker.app.barrier.keyring().unwrap();
        let before = keys.references.resource_ref("keyward+kv2://secret/my app/d\u{e9}");
        let facts =
            AuditContext { resource_ref: Some(before.clone()), ..AuditContext::for_server(&worker.app.barrier) };
        worker.record(&facts, EventOutcome::Success, None).await.unwrap();
        let path = "secret/data/my%20app/d%C3%A9";
        assert_eq!(send_request(worker, "root", "POST", path, r#"{"data": {"a": "b"}}"#).await.0, 200);
        let now = last_reference(worker);
        assert_ne!(now, before);

        let uri = "keyward+kv2://secret/my%20app/d%C3%A9";
        for name in [uri, "secret/my app/d\u{e9}", "keyward+kv2://secret/my app/d\u{e9}"] {
            let found = data(worker, "audit/resolve", &json!({"uri": name})).await;
            assert_eq!(found["refs"], json!([now, before]), "{name}");
        }
        let found = data(worker, "audit/resolve", &json!({"refs": [now, before]})).await;
        assert_eq!(found["uris"], json!({&now: uri, &before: uri}));

        let filter = Filter { resources: vec![now.clone(), before], ..Filter::default() };
        let mut search = Search::begin(&[worker.app.config.data.join("audit")], filter).unwrap();
        let mut found = 0;
        while search.next(&mut |_| {}).unwrap().is_some() {
            found += 1;
        }
        assert_eq!(found, 2);
        for name in [uri, "secret/my app/d\u{e9}"] {
            assert_eq!(data(worker, "sys/audit-hash/file", &json!({"input": name})).await["hash"], json!(now));
        }
    });
}

#[test]
fn resolves_token_by_accessor_hash() {
    on_a_node(async |worker, _| {
        let created = json!({"display_name": "app", "policies": ["default"]}).to_string();
        let created = send_request(worker, "root", "POST", "auth/token/create", &created).await.1["auth"].clone();
        let (token, accessor) = (created["client_token"].as_str().unwrap(), created["accessor"].as_str().unwrap());
        assert_eq!(send_request(worker, token, "GET", "auth/token/lookup-self", "").await.0, 200);
        let accessor_hash = records(worker).pop().unwrap()["auth"]["token_jti_hash"].as_str().unwrap().to_owned();
        assert_eq!(data(worker, "audit/resolve", &json!({"accessor": accessor})).await["token"], json!(accessor_hash));
        let found = data(worker, "audit/resolve", &json!({"tokens": [accessor_hash]})).await;
        assert_eq!(found["tokens"], json!({&accessor_hash: {"accessor": accessor, "display_name": "token-app"}}));
        for input in [token, accessor] {
            let (status, response) =
                send_request(worker, "root", "PUT", "sys/audit-hash/file", &json!({"input": input}).to_string()).await;
            assert_eq!(
                (status, &response["hash"], &response["data"]["hash"]),
                (200, &json!(accessor_hash), &json!(accessor_hash))
            );
        }
        // Unauthorised callers are denied.
        for path in ["audit/resolve", "sys/audit-hash/file"] {
            assert_eq!(
                send_request(worker, token, "POST", path, r#"{"uri": "secret/a", "input": "a/b"}"#).await.0,
                403
            );
        }
    });
}

#[test]
fn searches_records_and_checks_the_chain() {
    on_a_node(async |worker, clock| {
        let created = send_request(worker, "root", "POST", "auth/token/create", r#"{"policies": ["default"]}"#).await.1;
        let (token, accessor) = (created["auth"]["client_token"].as_str().unwrap(), &created["auth"]["accessor"]);
        assert_eq!(send_request(worker, "root", "POST", "secret/data/a", r#"{"data": {"a": "b"}}"#).await.0, 200);
        for caller in ["root", token, "root"] {
            clock.advance(3600);
            send_request(worker, caller, "GET", "secret/data/a", "").await;
        }
        let refs = data(worker, "audit/resolve", &json!({"uri": "secret/a"})).await["refs"].take();
        let outcomes = async |mut query: Value| {
            let mut found = Vec::new();
            loop {
                let page = data(worker, "sys/audit-search", &query).await;
                assert_eq!(page["missing"], json!([]));
                found.extend(page["records"].as_array().unwrap().iter().map(|row| row["record"]["outcome"].clone()));
                if page["next"].is_null() {
                    return found;
                }
                query["after"] = page["next"].clone();
            }
        };
        let reads = outcomes(json!({"refs": refs, "actions": "read", "limit": 1})).await;
        assert_eq!(reads, ["success", "deny", "success"]);
        assert_eq!(outcomes(json!({"refs": refs, "since": "90m", "until": "30m"})).await, ["deny"]);
        assert_eq!(send_request(worker, token, "GET", "auth/token/lookup-self", "").await.0, 200);
        assert_eq!(outcomes(json!({"accessor": accessor})).await, ["success", "deny"]);
        assert_eq!(outcomes(json!({"accessor": accessor, "skip_status": true})).await, ["deny"]);
        assert_eq!(outcomes(json!({"denied": true})).await, ["deny"]);
        assert_eq!(send_request(worker, token, "POST", "sys/audit-search", "{}").await.0, 403);
        assert_eq!(send_request(worker, token, "GET", "sys/audit-chain", "").await.0, 403);

        let checked = async || {
            send_request(worker, "root", "GET", "sys/audit-chain", "").await.1["data"]["members"][0]["checked"].take()
        };
        let intact = checked().await;
        assert_eq!((&intact["ok"], &intact["first"]), (&json!(true), &json!(1)), "{intact}");
        let (_, path, end) = worker.app.journal().tail();
        let mut text = String::new();
        File::open(&path).unwrap().take(end).read_to_string(&mut text).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(b"okay", text.find(r#""deny""#).unwrap() as u64 + 1).unwrap();
        let edited = checked().await;
        assert_eq!((&edited["ok"], &edited["findings"][0]["kind"]), (&json!(false), &json!("hash_mismatch")));
    });
}

#[test]
fn rejects_invalid_requests() {
    on_a_node(async |worker, _| {
        let many: Vec<String> = (0..257).map(|n| format!("rr1.1.{n}")).collect();
        for (method, path, body, status, why) in [
            ("POST", "audit/resolve", json!({}), 400, "nothing to resolve"),
            ("POST", "audit/resolve", json!({"refs": many}), 400, "at most 256"),
            ("POST", "audit/resolve", json!({"uri": "auth:v1:resource:secret:x/keyward+kv2/a:b"}), 400, "tenant"),
            ("GET", "audit/resolve", json!({}), 405, ""),
            ("POST", "sys/audit-hash/none", json!({"input": "x"}), 400, "unknown audit backend \"none/\""),
            ("POST", "sys/audit-hash/file", json!({}), 400, "the \"input\" parameter is empty"),
            ("GET", "sys/audit-hash/file", json!({}), 405, ""),
            ("POST", "sys/audit-search", json!({"secret": "a"}), 400, "unknown parameter"),
            ("POST", "sys/audit-search", json!({"refs": ["secret/a"]}), 400, "takes references"),
            ("POST", "sys/audit-search", json!({"refs": []}), 400, "1 to 64 items"),
            ("POST", "sys/audit-search", json!({"accessor": " "}), 400, "`accessor` must have"),
            ("POST", "sys/audit-search", json!({"since": "1h", "until": "2h"}), 400, "must be before"),
            ("POST", "sys/audit-proofs", json!({}), 400, "1 to 100 ids"),
            ("POST", "sys/audit-proofs", json!({"records": ["../x"]}), 400, "1 to 100 ids"),
            ("POST", "sys/audit-checkpoints", json!({"extends": ""}), 400, "well-formed"),
            ("POST", "sys/audit-checkpoints", json!({"stream": "other-0001"}), 400, "no member"),
            ("POST", "sys/audit-search", json!({"after": "x"}), 400, "previous page"),
            ("POST", "audit/other", json!({}), 404, "no handler for route"),
        ] {
            let (found, response) = send_request(worker, "root", method, path, &body.to_string()).await;
            assert_eq!(found, status, "{path}: {response}");
            assert!(response["errors"][0].as_str().unwrap_or_default().contains(why), "{path}: {response}");
        }
    });
}

/// Sends a request, and returns the `change` of each of its records, with the resolved `name`.
async fn changes_of(worker: &Rc<Worker>, method: &str, path: &str, body: Value) -> Vec<Value> {
    let before = records(worker).len();
    as_root(worker, method, path, body).await;
    let mut changes: Vec<_> = records(worker)[before..].iter().map(|record| record["change"].clone()).collect();
    for change in &mut changes {
        let reference = change["ref"].as_str().unwrap_or_else(|| panic!("{path}: {change}")).to_owned();
        let found = data(worker, "audit/resolve", &json!({ "ref": reference })).await;
        change["name"] = json!(found["uris"][&reference].as_str().unwrap().strip_prefix("keyward+object://"));
    }
    changes
}

#[test]
fn administrative_records_name_their_verb_and_object() {
    on_a_node(async |worker, _| {
        let (user, password) = ("auth/staff/users/roberta", json!({ "password": "for-a-test" }));
        for (method, path, body, verb, name) in [
            ("POST", "sys/auth/staff", json!({ "type": "userpass" }), "enable", "sys/auth/staff"),
            ("POST", "sys/mounts/auth/staff/tune", json!({ "description": "x" }), "tune", "sys/auth/staff"),
            ("POST", "auth/staff/users/Roberta", password.clone(), "write", user),
            ("POST", "auth/staff/users/roberta/password", password, "set_password", user),
            ("GET", user, Value::Null, "read", user),
            ("DELETE", user, Value::Null, "delete", user),
            ("POST", "auth/token/roles/CI", json!({}), "write", "auth/token/roles/CI"),
            ("POST", "sys/policy/Ops", json!({ "policy": "# none" }), "write", "sys/policies/acl/ops"),
            ("POST", "sys/namespaces/shop", json!({}), "write", "sys/tenants/shop"),
            ("POST", "sys/tenants/shop/suspend", json!({}), "suspend", "sys/tenants/shop"),
            ("POST", "secret/config", json!({ "max_versions": 3 }), "write", "secret/config"),
            ("POST", "sys/remount", json!({ "from": "secret", "to": "kv" }), "move", "sys/mounts/secret (to kv/)"),
        ] {
            let change = changes_of(worker, method, path, body).await.remove(0);
            assert_eq!((&change["verb"], &change["name"]), (&json!(verb), &json!(name)), "{path}");
        }
        assert!(!json!(records(worker)).to_string().contains("oberta"));
        as_root(worker, "GET", "sys/internal/ui/mounts/kv/app", Value::Null).await;
        let lookup = records(worker).pop().unwrap();
        assert_eq!((&lookup["action"], &lookup["change"]), (&json!("lookup"), &json!({ "object": "mount" })));
    });
}

#[test]
fn a_role_is_found_by_the_path_that_was_read() {
    on_a_node(async |worker, _| {
        as_root(worker, "POST", "sys/mounts/database", json!({ "type": "database" })).await;
        for path in ["database/creds/job", "database/static-creds/web"] {
            send_request(worker, "root", "GET", path, "").await;
            let reference = last_reference(worker);
            assert_eq!(data(worker, "audit/resolve", &json!({ "uri": path })).await["refs"], json!([reference]));
        }
    });
}

#[test]
fn an_object_is_found_by_the_path_that_changed_it() {
    on_a_node(async |worker, _| {
        as_root(worker, "POST", "sys/auth/staff", json!({ "type": "userpass" })).await;
        for (path, suffix, body) in [
            ("sys/mounts/auth/staff", "/tune", json!({ "description": "x" })),
            ("auth/staff/users/Roberta", "", json!({ "password": "for-a-test" })),
            ("sys/policy/Ops", "", json!({ "policy": "# none" })),
            ("sys/namespaces/shop", "", json!({})),
        ] {
            let change = changes_of(worker, "POST", &format!("{path}{suffix}"), body).await.remove(0);
            let refs = data(worker, "audit/resolve", &json!({ "uri": path })).await["refs"].take();
            assert!(change["ref"].as_str().unwrap().starts_with(refs[0].as_str().unwrap()), "{path}");
        }
    });
}

#[test]
fn an_entity_has_one_reference_on_all_routes() {
    on_a_node(async |worker, _| {
        let mut ids = Vec::new();
        for name in ["bob", "cy"] {
            ids.push(data(worker, "identity/entity", &json!({ "name": name })).await["id"].take());
        }
        let path = format!("identity/entity/id/{}", ids[0].as_str().unwrap());
        let disabled = changes_of(worker, "POST", &path, json!({ "disabled": true })).await.remove(0);
        let enabled =
            changes_of(worker, "POST", "identity/entity/name/bob", json!({ "disabled": false })).await.remove(0);
        assert_eq!((&disabled["ref"], &disabled["name"]), (&enabled["ref"], &json!(format!("{path} (bob)"))));
        as_root(worker, "POST", &path, json!({ "name": "robert" })).await;
        let refs = data(worker, "audit/resolve", &json!({ "uri": "identity/entity/name/robert" })).await["refs"].take();

        let deleted = changes_of(worker, "POST", "identity/entity/batch-delete", json!({ "entity_ids": ids })).await;
        assert!(
            deleted.len() == 2 && ["(robert)", "(cy)"].iter().all(|name| json!(deleted).to_string().contains(name))
        );
        for refs in [refs, json!([enabled["ref"]])] {
            let found = data(worker, "sys/audit-search", &json!({ "refs": refs })).await;
            let verbs: Vec<_> =
                found["records"].as_array().unwrap().iter().map(|hit| &hit["record"]["change"]["verb"]).collect();
            assert_eq!(json!(verbs), json!(["delete", "write", "enable", "disable", "create"]));
        }
        let (shop, admin) = crate::testing::tenant(worker, "shop").await;
        let foreign =
            send_request(&shop, &admin, "POST", "audit/resolve", &json!({ "ref": enabled["ref"] }).to_string()).await;
        assert_eq!(foreign.1["data"]["uris"], json!({}));
    });
}
