//! JSON representations of leases and credentials.

use keyward_api::leases::{self as api, IssuedLease, LeaseGrant};
use keyward_core::authorization::decision;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts::MountTable;
use keyward_grants::output::{after_use, bound_to};
use keyward_leases::Lease;
use keyward_model::{Timestamp, secret_uri};
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::{Value, json};

/// A lease with its state at `now`.
pub(super) fn lease(mounts: &MountTable, lease: &Lease, now: Timestamp) -> api::Lease {
    let requester = lease.requester.as_ref();
    let grant = requester.and_then(|requester| requester.grant.as_ref());
    let grant_id = grant.map(|grant| format!("gr_{}", String::from_utf8_lossy(&grant.id.text())));

    api::Lease {
        lease_id: lease.name(),
        vault_lease_id: lease.id.clone(),
        uri: uri(mounts, lease),
        state: if lease.is_live(now) { "active" } else { "revoking" }.into(),
        issued_at: lease.issued.rfc3339_millis(),
        expires_at: lease.expires.rfc3339_millis(),
        max_expires_at: lease.max_expires.rfc3339_millis(),
        ttl_seconds: u64::try_from(lease.ttl_s(now)).unwrap_or(0),
        renewable: lease.renewable,
        purpose: requester.and_then(|requester| requester.purpose.clone()),
        cnf: requester.and_then(|requester| bound_to(requester.jkt.as_deref(), requester.x5t.as_deref())),
        grant: grant_id.map(|grant_id| LeaseGrant { grant_id, ..LeaseGrant::default() }),
    }
}

/// A new lease with the decision and the presented grant. `account` is the text of a JSON object with a password.
pub(super) fn issued(context: &Context<'_>, new: &Lease, account: &[u8]) -> Result<IssuedLease, Refusal> {
    let mut shown = lease(&context.worker.tables()?.mounts, new, new.issued);
    if let Some(grant) = context.grant() {
        shown.grant = Some(after_use(grant).into());
    }

    // The parser's message is dropped, because it can quote a value.
    let data = serde_json::from_slice(account).map_err(|_| Refusal::internal("an account is not an object"))?;
    Ok(IssuedLease { lease: shown, decision_id: decision::id(context.request.id, context.request.received), data })
}

/// The URI of a lease's role; `None` if its mount or its name cannot be written as one.
pub(super) fn uri(mounts: &MountTable, lease: &Lease) -> Option<String> {
    let mount = mounts.by_id(lease.mount)?;
    secret_uri::of(mount.scheme(), mount.path.trim_end_matches('/'), &lease.role)
}

/// Responds with `members`, the decision, the presented grant, and `data`, which is the text of a JSON object with a
/// password. It is copied only into the response.
pub(super) fn with_data(
    context: &Context<'_>,
    status: u16,
    mut members: Value,
    data: &[u8],
) -> Result<ApiResponse, Refusal> {
    members["decision_id"] = json!(decision::id(context.request.id, context.request.received));
    if let Some(grant) = context.grant() {
        members["grant"] = json!(after_use(grant));
    }
    let members = members.to_string();
    let open = members.strip_suffix('}').ok_or_else(|| Refusal::internal("a response is not an object"))?;
    Ok(ApiResponse::new(status, ResponseBody::Bare([open.as_bytes(), b",\"data\":", data, b"}\n"].concat())))
}
