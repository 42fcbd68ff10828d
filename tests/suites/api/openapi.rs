//! The OpenAPI document describes the server: it has the same routes, and real requests and responses fit its schemas.

mod audit;
mod client;
mod credentials;
mod engines;
mod lifecycle;
mod operations;
mod reviews;
mod routes;
mod schema;
mod secrets;
mod team;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use keyward_tests::server::Server;
use keyward_tests::suite;
use serde_json::Value;

/// The tags whose operations some test calls, all of them. The operations below `/api` have no tag.
const TESTED_TAGS: &[&str] = &[
    "",
    "approvals",
    "audit",
    "authzen",
    "backups",
    "break-glass",
    "bulk",
    "cluster",
    "engines",
    "events",
    "execute",
    "grants",
    "hooks",
    "incidents",
    "leases",
    "logins",
    "mfa",
    "notifications",
    "policies",
    "reports",
    "rotations",
    "sdk",
    "secrets",
    "team",
    "tenants",
];

static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&suite::read(suite::root().join("docs/reference/openapi.json"))).unwrap());

struct Operation {
    method: String,
    path: &'static str,
    id: &'static str,
    tag: &'static str,
    description: &'static Value,
}

fn operations() -> Vec<Operation> {
    let mut operations = Vec::new();
    for (path, methods) in DOCUMENT["paths"].as_object().unwrap() {
        for (method, description) in methods.as_object().unwrap() {
            let id = description["operationId"].as_str().unwrap_or_else(|| panic!("{method} {path} has no id"));
            let tag = description["tags"][0].as_str().unwrap_or_default();
            operations.push(Operation { method: method.to_uppercase(), path, id, tag, description });
        }
    }
    operations
}

/// Follows `$ref`, if `value` has one.
fn resolve(value: &Value) -> &Value {
    let Some(reference) = value["$ref"].as_str() else { return value };
    DOCUMENT.pointer(reference.trim_start_matches('#')).unwrap_or_else(|| panic!("{reference} is not defined"))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[test]
fn the_server_sends_the_checked_in_document_without_a_token() {
    let served = Server::dev().client().send("GET", "/api/openapi.json", &[], None).unwrap().expect(200).json();
    assert!(served == *DOCUMENT, "run the tests of keyward-api with KEYWARD_BLESS=1");
}

#[test]
fn every_operation_has_its_own_id_a_summary_and_a_test() {
    let mut ids = BTreeSet::new();
    for Operation { id, tag, description, .. } in operations() {
        assert!(ids.insert(id), "{id} is used twice");
        assert!(id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'), "{id} cannot name a function");
        assert!(description["summary"].is_string(), "{id} has no summary");
        assert!(TESTED_TAGS.contains(&tag), "no test calls the operations of `{tag}`");
    }
}

#[test]
fn every_reference_is_defined() {
    let mut pending = vec![&*DOCUMENT];
    while let Some(value) = pending.pop() {
        resolve(value);
        pending.extend(list(value));
        pending.extend(value.as_object().into_iter().flat_map(|members| members.values()));
    }
}
