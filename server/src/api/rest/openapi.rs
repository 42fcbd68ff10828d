//! Assembles the OpenAPI document: the generated description of `/api`, and the files in `openapi/`.
//!
//! The files have the operations below `/v1`, and the schemas that `common/api/src/schemas.rs` does not derive.
//! `tests/suites/api/openapi` compares the document with the routes and with real responses.

use serde_json::{Value, json};
use utoipa::openapi::OpenApi;

const PARTS: &[&str] = &[
    include_str!("openapi/common.json"),
    include_str!("openapi/secrets.json"),
    include_str!("openapi/bulk.json"),
    include_str!("openapi/grants.json"),
    include_str!("openapi/leases.json"),
    include_str!("openapi/execute.json"),
    include_str!("openapi/events.json"),
    include_str!("openapi/rotations.json"),
    include_str!("openapi/break-glass.json"),
    include_str!("openapi/policies.json"),
    include_str!("openapi/audit.json"),
    include_str!("openapi/sdk.json"),
    include_str!("openapi/by-uri.json"),
];

/// The text of the document. Its members are sorted, so that it is the same in every build.
pub(super) fn document(generated: &OpenApi, checked_in: &Value) -> String {
    let mut document = json!({ "paths": generated.paths, "components": generated.components });
    for part in PARTS {
        merge(&mut document, serde_json::from_str(part).unwrap());
    }
    // The derived schemas are kept: their own test writes them.
    for (name, schema) in checked_in["components"]["schemas"].as_object().unwrap() {
        document["components"]["schemas"].as_object_mut().unwrap().entry(name).or_insert_with(|| schema.clone());
    }
    let paths = document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut());
    for operation in paths.filter_map(Value::as_object_mut).flat_map(|path| path.values_mut()) {
        merge(operation, shared_by_all_operations());
    }
    document.sort_all_objects();
    format!("{document:#}\n")
}

fn shared_by_all_operations() -> Value {
    let refused = json!({ "$ref": "#/components/responses/Refused" });
    json!({
        "parameters": [{ "$ref": "#/components/parameters/DPoP" }, { "$ref": "#/components/parameters/Ticket" }],
        "responses": { "4XX": refused, "5XX": refused },
    })
}

/// Joins objects and lists. Any other value that `target` already has is kept.
fn merge(target: &mut Value, addition: Value) {
    match (target, addition) {
        (Value::Object(members), Value::Object(added)) => {
            for (name, value) in added {
                merge(members.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(items), Value::Array(added)) => items.extend(added),
        (target @ Value::Null, addition) => *target = addition,
        _ => {}
    }
}
