//! Bulk, copy and move routes.

use keyward_api::Nullable;
use keyward_api::bulk::BulkResponse;
use keyward_api::bulk_operations::{BulkCopy, BulkMove, BulkOperation, BulkRequest};
use keyward_api::by_uri::{Bulk, Copied, CopyRequest};
use keyward_api::routes::bulk::RUN_BULK;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::router::{EarlyExit, Subrequest};

use crate::api::rest::{Caller, Outcome, Reply, to_value};

/// The operations are passed on unread, so that the caller gets the errors of `/v1/bulk`.
pub(super) async fn bulk(caller: Caller, bulk: Bulk) -> Outcome<BulkResponse> {
    let Bulk { operations, continue_on_error, atomic, dry_run, force, purpose } = bulk;
    let projects = Vec::new();
    let body = to_value(&BulkRequest { operations, continue_on_error, atomic, dry_run, force, projects, purpose })?;
    let request = Subrequest::new(RUN_BULK.declaration.method.http(), RUN_BULK.declaration.path).with_body(body);
    caller.send(request).await.map(Reply::unchanged)
}

pub(super) async fn copy(caller: Caller, request: CopyRequest) -> Outcome<Copied> {
    let operation = BulkCopy {
        from: request.from.clone(),
        to: request.to.clone(),
        all_versions: false,
        custom_metadata: None,
        expected_version: expected_version(&request),
    };
    copy_or_move(&caller, operation.into(), request).await
}

pub(super) async fn r#move(caller: Caller, request: CopyRequest) -> Outcome<Copied> {
    let operation = BulkMove {
        from: request.from.clone(),
        to: request.to.clone(),
        custom_metadata: None,
        expected_version: expected_version(&request),
    };
    copy_or_move(&caller, operation.into(), request).await
}

/// Null is the default here, while a bulk operation would take it to accept any version.
fn expected_version(request: &CopyRequest) -> Nullable<u64> {
    request.expected_version.map_or(Nullable::Absent, |version| Nullable::Present(Some(version.into())))
}

async fn copy_or_move(caller: &Caller, operation: BulkOperation, request: CopyRequest) -> Outcome<Copied> {
    let CopyRequest { to, force, purpose, .. } = request;
    let call = RUN_BULK.with(&BulkRequest { force, purpose, ..BulkRequest::of([operation]) });
    let result = caller.call(call).await?.only().map_err(Refusal::internal)?;
    if result.is_done() {
        let warnings = Some(result.warnings).filter(|warnings| !warnings.is_empty());
        return Ok(Reply::ok(&Copied { to, version: result.version.get().copied(), warnings }));
    }

    let problem = Problem::IN_USE.iter().find(|problem| result.code.as_deref() == Some(problem.code));
    Err(EarlyExit::Failed(Refusal::Problem(*problem.unwrap_or(&Problem::INTERNAL))))
}
