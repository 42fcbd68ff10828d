//! The server's verbs for variables, which are operations of `/v1/bulk`.
//!
//! A variable is one key of a secret, and a verb is one change to it. Each function sends a batch of a single
//! operation.

use std::collections::BTreeMap;

use http::StatusCode;
use keyward_api::bulk::OperationResult;
use keyward_api::variables::{Existing, VariableChange};
use serde::Serialize;
use serde_json::json;

use super::draft::{Verb, is_empty};
use super::place::SecretAddress;
use super::value::with_ticket;
use crate::call::{Call, Failure};
use crate::context::Context;

/// The changes of one secret's variables, which become one version.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Changes {
    /// An addition whose name exists keeps the present value.
    Variables { variables: BTreeMap<String, Verb>, existing: Existing },
    /// Takes back the last change whole.
    Undo { undo: bool },
}

impl Changes {
    pub(super) const fn of(variables: BTreeMap<String, Verb>) -> Self {
        Self::Variables { variables, existing: Existing::Keep }
    }

    /// Whether the review has named all the harm. It names each empty value, but no program that a new name locks out.
    fn is_forced(&self) -> bool {
        let Self::Variables { variables, .. } = self else { return false };
        let empties = variables.values().any(|verb| matches!(verb, Verb::Set { value, .. } if is_empty(value)));
        let renames = variables.values().any(|verb| matches!(verb, Verb::Other(verb) if verb.get("move").is_some()));
        empties && !renames
    }
}

#[derive(Serialize)]
struct Edit<'a> {
    op: &'static str,
    uri: &'a str,
    #[serde(flatten)]
    changes: &'a Changes,
    #[serde(skip_serializing_if = "Option::is_none")]
    expected_version: Option<u64>,
    dry_run: bool,
}

#[derive(Serialize)]
struct Batch<'a, T> {
    operations: [T; 1],
    #[serde(skip_serializing_if = "str::is_empty")]
    purpose: &'a str,
    force: bool,
}

/// Asks what an edit would do. The result can be a failure, and its version is the current one.
pub(super) async fn preview(
    context: &Context,
    place: &SecretAddress,
    changes: &Changes,
) -> Result<OperationResult, Failure> {
    let edit = Edit { op: "edit", uri: &place.path, changes, expected_version: None, dry_run: true };
    run(context, Call::post("bulk"), edit, false).await
}

/// Makes an edit.
pub(super) async fn edit(
    context: &Context,
    place: &SecretAddress,
    changes: &Changes,
    expected_version: Option<u64>,
) -> Result<OperationResult, Failure> {
    let edit = Edit { op: "edit", uri: &place.path, changes, expected_version, dry_run: false };
    require_done(run(context, Call::post("bulk"), edit, changes.is_forced()).await?)
}

/// The names of the variables, with the last change of each. The result can be a failure.
pub(super) async fn names(context: &Context, place: &SecretAddress) -> Result<OperationResult, Failure> {
    run(context, Call::ask("bulk"), json!({ "op": "names", "uri": place.path }), false).await
}

/// The changes of one variable, or of all, with the newest first.
pub(super) async fn history(
    context: &Context,
    place: &SecretAddress,
    key: Option<&str>,
) -> Result<Vec<VariableChange>, Failure> {
    let mut operation = json!({ "op": "history", "uri": place.path });
    if let Some(key) = key {
        operation["key"] = key.into();
    }

    let result = require_done(run(context, Call::ask("bulk"), operation, false).await?)?;
    Ok(result.history.unwrap_or_default())
}

/// The status of a batch is 200 even if its operation has failed.
pub(super) fn require_done(result: OperationResult) -> Result<OperationResult, Failure> {
    if result.is_done() {
        return Ok(result);
    }

    let code = result.code.unwrap_or_default();
    let status = if result.approval_id.is_some() { StatusCode::FORBIDDEN } else { StatusCode::BAD_REQUEST };
    let message = if result.detail.is_empty() { result.title } else { result.detail };
    let body = Box::new(serde_json::json!({ "approval_id": result.approval_id }));
    Err(Failure { code, body, ..Failure::new(status, message) })
}

async fn run(
    context: &Context,
    call: Call,
    operation: impl Serialize,
    force: bool,
) -> Result<OperationResult, Failure> {
    let batch = Batch { operations: [operation], purpose: context.typed("purpose"), force };
    let body = serde_json::to_string(&batch).map_err(|_| Failure::invalid("The change cannot be written as JSON."))?;

    let response = context.send(with_ticket(context, call.raw_body(body))?).await?;
    Ok(keyward_api::parse(&response["results"][0])?)
}
