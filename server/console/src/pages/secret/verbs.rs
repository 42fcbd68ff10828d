//! The server's verbs for variables, which are operations of `/v1/bulk`.
//!
//! A variable is one key of a secret, and a verb is one change to it. Each function sends one batch.

use std::collections::BTreeMap;

use http::StatusCode;
use keyward_api::bulk::{BulkResponse, OperationResult};
use keyward_api::bulk_operations::{BulkDelete, BulkOperation, BulkPreview, BulkRequest, BulkUndelete};
use keyward_api::error::Code;
use keyward_api::outcome::Accepted;
use keyward_api::routes::bulk::RUN_BULK;
use keyward_api::variables::{
    BulkDiff, BulkEdit, BulkHistory, BulkNames, Differences, Existing, VariableChange, VariableEdit,
};

use super::place::SecretAddress;
use super::value::with_ticket;
use crate::call::{Call, Failure};
use crate::context::Context;

/// The most operations that the server takes in one batch.
const BATCH_MAX: usize = 200;

/// The changes of one secret's variables, which become one version. An addition whose name exists keeps the present
/// value.
pub(super) fn edit_of(variables: BTreeMap<String, VariableEdit>) -> BulkEdit {
    BulkEdit { existing: Some(Existing::Keep), ..BulkEdit::of(variables) }
}

/// Asks what an edit would do. The result can be a failure, and its version is the current one.
pub(super) async fn preview(
    context: &Context,
    place: &SecretAddress,
    changes: &BulkEdit,
) -> Result<OperationResult, Failure> {
    run(context, BulkEdit { uri: place.path.clone(), dry_run: true, ..changes.clone() }.into()).await
}

/// Asks what a request to the mount's own paths would do. The result can be a failure.
pub(super) async fn preview_request(
    context: &Context,
    place: &SecretAddress,
    request: BulkPreview,
) -> Result<OperationResult, Failure> {
    dry_run(context, BulkPreview { uri: place.path.clone(), ..request }.into()).await
}

/// Asks what an operation would do. The result can be a failure.
pub(super) async fn dry_run(context: &Context, operation: BulkOperation) -> Result<OperationResult, Failure> {
    send(context, BulkRequest { dry_run: true, ..BulkRequest::of([operation]) }).await
}

/// Makes the edits of several secrets. The server judges all of them before it writes the first. A result can be a failure.
pub(super) async fn edit_all(
    context: &Context,
    edits: Vec<BulkEdit>,
    force: Accepted,
    atomic: bool,
) -> Result<Vec<OperationResult>, Failure> {
    Ok(send_batch(context, BulkRequest { force, atomic, ..BulkRequest::of(edits) }).await?.results)
}

/// Makes an edit.
pub(super) async fn edit(
    context: &Context,
    place: &SecretAddress,
    changes: &BulkEdit,
    expected_version: Option<u64>,
) -> Result<OperationResult, Failure> {
    let edit = BulkEdit { uri: place.path.clone(), expected_version, ..changes.clone() };
    require_done(run(context, edit.into()).await?)
}

/// Deletes the current versions of several secrets. The server judges all of them before it deletes the first.
pub(super) async fn delete_all(context: &Context, uris: Vec<String>) -> Result<(), Failure> {
    let deletions: Vec<BulkDelete> = uris.into_iter().map(|uri| BulkDelete { uri, versions: None }).collect();
    let request = BulkRequest { force: context.accepted()?, ..BulkRequest::of(deletions) };
    let response = send_batch(context, request).await?;
    for result in response.results {
        require_done(result)?;
    }
    Ok(())
}

/// Undeletes versions of several secrets. The server authorizes all of them before it restores the first.
pub(super) async fn undelete_all(context: &Context, versions: Vec<BulkUndelete>) -> Result<(), Failure> {
    let request = BulkRequest { force: context.accepted()?, ..BulkRequest::of(versions) };
    for result in send_batch(context, request).await?.results {
        require_done(result)?;
    }
    Ok(())
}

/// Compares the values of each pair of secrets. A pair gives `None` if its values could not be compared.
pub(super) async fn compare(context: &Context, pairs: &[(&str, &str)]) -> Result<Vec<Option<Differences>>, Failure> {
    let mut all = Vec::new();
    for batch in pairs.chunks(BATCH_MAX) {
        let mut diffs = Vec::new();
        for (uri, other) in batch {
            diffs.push(BulkDiff { uri: (*uri).to_owned(), other: (*other).to_owned() });
        }
        let response = send_batch(context, BulkRequest { continue_on_error: true, ..BulkRequest::of(diffs) }).await?;
        all.extend(response.results.into_iter().map(|result| result.differences.filter(|found| found.compared)));
    }
    Ok(all)
}

/// The names of the variables of `mount/path`, with the last change of each. The result can be a failure.
pub(crate) async fn names(context: &Context, path: &str) -> Result<OperationResult, Failure> {
    run(context, BulkNames { uri: path.to_owned() }.into()).await
}

/// The changes of one variable, or of all, with the newest first.
pub(super) async fn history(
    context: &Context,
    place: &SecretAddress,
    key: Option<&str>,
) -> Result<Vec<VariableChange>, Failure> {
    let operation = BulkHistory { uri: place.path.clone(), key: key.map(str::to_owned) };
    let result = require_done(run(context, operation.into()).await?)?;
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

/// Sends one operation, which accepts the harm that the form does. The result can be a failure.
pub(super) async fn run(context: &Context, operation: BulkOperation) -> Result<OperationResult, Failure> {
    send(context, BulkRequest { force: context.accepted()?, ..BulkRequest::of([operation]) }).await
}

/// Sends a batch of one operation.
async fn send(context: &Context, request: BulkRequest) -> Result<OperationResult, Failure> {
    Ok(send_batch(context, request).await?.only()?)
}

/// Sends a batch, with the purpose and the ticket of the form.
async fn send_batch(context: &Context, mut request: BulkRequest) -> Result<BulkResponse, Failure> {
    let changes = !matches!(request.operations[..], [BulkOperation::Names(_) | BulkOperation::History(_)]);
    request.purpose = context.given("purpose");
    let mut call = Call::exact(&RUN_BULK, [], &request)?;
    call.changes = changes;
    context.decode::<BulkResponse>(with_ticket(context, call)?).await.map_err(explain_unknown_field)
}

/// A batch is made of this release's own types, so only a leader of an earlier release can lack one of its fields.
fn explain_unknown_field(failure: Failure) -> Failure {
    if !failure.is(Code::UNKNOWN_FIELD) {
        return failure;
    }
    Failure::conflict("The cluster's leader still runs an earlier release, which cannot do this. Nothing was changed.")
        .with_hint("Finish the upgrade of all nodes. Until then, use the command line.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_the_leader_lacks_asks_for_the_end_of_the_upgrade() {
        let explained =
            |code: Code| explain_unknown_field(Failure { code: code.to_string(), ..Failure::invalid("No") });
        assert!(explained(Code::UNKNOWN_FIELD).hint.starts_with("Finish the upgrade"));
        assert_eq!(explained(Code::INVALID_FIELD).message, "No");
    }
}
