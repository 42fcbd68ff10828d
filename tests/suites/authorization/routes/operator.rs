//! Endpoints that reach many secrets at once and have rights of their own.

use serde_json::{Value, json};

use super::{Check, Mounts, OWN_KV2, Route};
use crate::fixture::{KV1, KV2, STORE_KV1, STORE_KV2, Target, UNKNOWN_ID};
use crate::http::Request;

const STORES: Mounts = &[STORE_KV2, STORE_KV1];

pub(super) fn routes() -> Vec<Route> {
    let restore = |folder: &Target, _: &Target| {
        Request::new("POST", "sys/restore/secrets").query("path", &format!("{}/{}", folder.mount.name, folder.path))
    };
    let import = format!("sys/import/{UNKNOWN_ID}");
    let mut routes = vec![
        Route::new("folder restore", &[KV2, KV1], "write", restore, Check::Restore),
        refused("GET", "sys/mounts/<mount>/migration", STORES, None),
        refused("GET", "sys/mounts/<mount>/store", STORES, None),
        refused("POST", "sys/mounts/<mount>/store", STORES, Some(json!({ "mount": "other" }))),
        refused("POST", "sys/mounts/<mount>/tune", &[KV1], Some(json!({ "options": { "version": "2" } }))),
        refused("DELETE", "sys/mounts/<mount>", OWN_KV2, None),
        refused("POST", "sys/remount", OWN_KV2, Some(json!({ "from": "secret", "to": "moved" }))),
        refused("POST", "sys/hooks/app", OWN_KV2, Some(json!({ "url": "https://127.0.0.1:1", "secrets": ["*"] }))),
        refused("POST", "sys/hooks/app/rotate-key", OWN_KV2, Some(json!({}))),
        refused("POST", "sys/key-classes", OWN_KV2, Some(json!({ "name": "password", "class": "setting" }))),
        refused("POST", "sys/approvals/config", OWN_KV2, Some(json!({ "approvals": 1, "force": true }))),
        refused("POST", "sys/notifications/channels/app", OWN_KV2, Some(json!({}))),
        refused("POST", "sys/notifications/channels/app/rotate-key", OWN_KV2, Some(json!({}))),
        refused("GET", &import, OWN_KV2, None),
        refused("POST", &import, OWN_KV2, Some(json!({}))),
        refused("POST", &format!("{import}/names"), OWN_KV2, Some(json!({}))),
        refused("POST", &format!("{import}/items"), OWN_KV2, Some(json!({ "items": [] }))),
        refused("GET", "sys/backups/destructions", OWN_KV2, None),
        refused("GET", "sys/storage/raft/snapshot", OWN_KV2, None),
        refused("POST", "sys/storage/raft/snapshot", OWN_KV2, None),
        refused("POST", "sys/storage/raft/snapshot-force", OWN_KV2, None),
        refused("POST", "audit/resolve", OWN_KV2, Some(json!({ "uri": "secret/dev/" }))),
        refused("GET", "audit/records", OWN_KV2, None),
        refused("POST", "sys/audit-search", OWN_KV2, Some(json!({ "limit": 1 }))),
        refused("POST", "sys/audit-proofs", OWN_KV2, Some(json!({ "records": ["ae_00000000000000000000000000"] }))),
        refused("POST", "sys/audit-checkpoints", OWN_KV2, Some(json!({}))),
        refused("GET", "sys/audit-chain", OWN_KV2, None),
        Route { check: Check::Development, ..refused("GET", "/api/secrets/audit", OWN_KV2, None) },
    ];
    for step in ["plan", "copy", "verify", "switch", "back", "cancel", "finish"] {
        let route = refused("POST", "sys/mounts/<mount>/migration", STORES, Some(json!({ "step": step })));
        routes.push(Route { name: format!("migration step {step}"), ..route });
    }
    let question = json!({ "subject": { "type": "workload", "id": "any" }, "action": { "name": "read" },
        "resource": { "type": "secret", "id": "keyward+kv2://secret/dev/a" } });
    for call in ["evaluation", "evaluations", "search/subject", "search/resource", "search/action"] {
        routes.push(refused("POST", &format!("/access/v1/{call}"), OWN_KV2, Some(question.clone())));
    }
    routes
}

fn refused(verb: &'static str, path: &str, mounts: Mounts, body: Option<Value>) -> Route {
    let (name, path) = (format!("{verb} {}", path.replace(UNKNOWN_ID, "<source>")), path.to_owned());
    let request = move |target: &Target, _: &Target| {
        body.iter().fold(Request::new(verb, path.replace("<mount>", target.mount.name)), Request::json)
    };
    Route::new(name, &[], "", request, Check::Operator).unsupported_on(mounts)
}
