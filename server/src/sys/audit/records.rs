//! `audit/records`: the newest audit records of a development server.

use std::io;
use std::path::Path;

use keyward_api::audit::Records;
use keyward_api::routes::audit::LIST_AUDIT_RECORDS;
use keyward_audit::follow::{Follower, Next};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::AuditRead;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Engine, Handler, SYS_READ, ScopeRule};
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;
use keyward_wire::response::ApiResponse;
use serde_json::Value;

/// Records in a response, unless the request says otherwise.
const RECORDS_DEFAULT: u64 = 100;
/// Maximum number of records in a response.
const RECORDS_MAX: u64 = 1000;

/// The engine that serves `audit/records`.
pub static RECORDS: Engine = Engine {
    kind: "audit-records",
    family: RouteFamily::Audit,
    mount_point: MountPoint::Fixed(LIST_AUDIT_RECORDS.declaration.path),
    endpoints: &[&[Endpoint {
        name: "audit.records",
        scopes: ScopeRule::AnyOf(&[AuditRead]),
        audit: AuditSpec::new(EventKind::SysRead, "audit_read", "system"),
        handler: Handler::Async(|context, _| Box::pin(newest(context))),
        ..SYS_READ.serving_below(2, &LIST_AUDIT_RECORDS)
    }]],
    ..Engine::SECRETS
};

async fn newest(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    if !app.is_development() {
        return Err(Refusal::Absent);
    }

    let limit = Some(context.input(&LIST_AUDIT_RECORDS)?.limit.map_or(RECORDS_DEFAULT, u64::from));
    let limit = limit.filter(|limit| (1..=RECORDS_MAX).contains(limit));
    let limit = limit.ok_or_else(|| Refusal::malformed(format!("`limit` must be a number from 1 to {RECORDS_MAX}")))?;
    let dir = app.config.data.join("audit");
    let stream = app.journal().stream().to_owned();
    let last = app.journal().head().0;
    let records = tokio::task::spawn_blocking(move || read(&dir, &stream, last, limit)).await;
    let records = records.map_err(io::Error::other).and_then(|records| records);
    let records = records.map_err(|error| Refusal::internal(format!("cannot read the audit files: {error}")))?;
    respond(&LIST_AUDIT_RECORDS, &Records { records })
}

/// Reads up to `limit` records, from `last` backwards.
fn read(dir: &Path, stream: &str, last: u64, limit: u64) -> io::Result<Vec<Value>> {
    let mut follower = Follower::after(dir, stream, last.saturating_sub(limit));
    let mut records = Vec::new();
    loop {
        match follower.next(last)? {
            Next::Record { line, .. } => records.push(serde_json::from_slice(line)?),
            Next::Missing(..) => {}
            Next::Damaged(..) => return Err(io::Error::other("a record is damaged")),
            Next::Nothing => break,
        }
    }

    records.reverse();
    Ok(records)
}
