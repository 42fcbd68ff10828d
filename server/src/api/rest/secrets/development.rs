//! Routes of a development server only: its audit records, and single keys of YAML files.

use http::{Method, StatusCode};
use keyward_api::audit::{Records, RecordsQuery};
use keyward_api::outcome::Accepted;
use keyward_api::routes::audit::LIST_AUDIT_RECORDS;
use keyward_core::pipeline::router::{EarlyExit, Subresponse};
use keyward_model::SecretUri;
use serde_json::{Value, json};

use super::judged;
use crate::api::rest::{Caller, Outcome, Reply};

pub(super) async fn audit(caller: Caller, query: RecordsQuery) -> Outcome<Records> {
    Ok(Reply::ok(&caller.call(LIST_AUDIT_RECORDS.with(&query)).await?))
}

/// Whether a request is for one key of a YAML file on a development server.
pub(super) fn is_yaml_key(caller: &Caller, uri: &SecretUri) -> bool {
    caller.is_development && uri.scheme() == "yaml" && uri.key().is_some()
}

/// Sends the body of a patch. If there is no such secret, creates it.
pub(super) async fn patch_or_create(
    caller: &Caller,
    uri: &SecretUri,
    mut body: Value,
    force: &Accepted,
) -> Result<Subresponse, EarlyExit> {
    match caller.send(judged(Method::PATCH, "data", uri, force).with_body(body.clone())).await {
        Err(EarlyExit::Response(response)) if may_create(&response, &body) => {
            body["options"] = json!({ "cas": 0 });
            caller.send(judged(Method::POST, "data", uri, force).with_body(body)).await
        }
        patched => patched,
    }
}

fn may_create(response: &Subresponse, body: &Value) -> bool {
    response.status == StatusCode::NOT_FOUND && body["options"]["cas"].as_u64().unwrap_or(0) == 0
}

/// Removes one key, if it exists.
pub(super) async fn remove_key(
    caller: &Caller,
    uri: &SecretUri,
    key: String,
    force: &Accepted,
) -> Result<Subresponse, EarlyExit> {
    let patch = judged(Method::PATCH, "data", uri, force).with_body(json!({ "data": { key: null } }));
    match caller.send(patch).await {
        Err(EarlyExit::Response(response)) if response.status == StatusCode::NOT_FOUND => {}
        patched => drop(patched?),
    }
    Ok(Subresponse { status: StatusCode::NO_CONTENT, headers: http::HeaderMap::new(), body: bytes::Bytes::new() })
}
