//! JSON representations of grants.

use keyward_core::audit::references;
use keyward_core::pipeline::grants::handle;
use keyward_core::pipeline::grants::issue::Issued;
use keyward_model::event::Ulid;
use keyward_model::{Fraction, Id, Timestamp};
use keyward_policy::grant::{Grant, Holder};
use keyward_state::keys::Keys;
use serde_json::{Value, json};

/// A newly issued grant, including its handle. Returned only to the holder.
pub(super) fn issued(keys: &Keys, issued: &Issued) -> Value {
    let Issued { handle, grant, ruling } = issued;
    let obligations: Vec<_> = ruling
        .obligations()
        .iter()
        .map(|one| {
            let properties: Value = serde_json::from_str(&one.properties).unwrap_or_default();
            json!({ "type": one.kind, "properties": properties })
        })
        .collect();
    json!({
        "grant_id": grant.name(),
        "handle": handle.expose(),
        "uri": grant.uri,
        "action": grant.action,
        "destination": grant.destination,
        "purpose": grant.purpose,
        "aud": grant.audience,
        "cnf": bound_to(grant.jkt.as_deref(), grant.x5t.as_deref()),
        "issued_at": format_time(grant.issued),
        "expires_at": format_time(grant.expires),
        "ttl_seconds": grant.ttl_s(),
        "max_uses": grant.max_uses,
        "uses_remaining": grant.uses_left(),
        "revalidate": grant.revalidate.text(),
        "renewable": grant.renewable,
        "resource_ref": references::of_uri(keys, &grant.uri).resource,
        "decision_id": grant.decision,
        "policy_version": ruling.policy_version(),
        "obligations": obligations,
    })
}

/// A grant with its state at `now`.
pub(super) fn to_json(grant: &Grant, now: Timestamp) -> Value {
    json!({
        "grant_id": grant.name(),
        "subject": subject(&grant.holder),
        "uri": grant.uri,
        "action": grant.action,
        "destination": grant.destination,
        "purpose": grant.purpose,
        "state": grant.status(now).name(),
        "cnf": bound_to(grant.jkt.as_deref(), grant.x5t.as_deref()),
        "issued_at": format_time(grant.issued),
        "expires_at": format_time(grant.expires),
        "max_uses": grant.max_uses,
        "uses": grant.max_uses.map(|_| grant.uses),
        "uses_remaining": grant.uses_left(),
        "revalidate": grant.revalidate.text(),
        "renewable": grant.renewable,
        "policy_version": format!("pv_{}", grant.policy_version),
        "batch_id": grant.batch,
        "workflow_run_id": grant.workflow_run,
        "node_id": grant.workflow_node,
    })
}

/// The holder: `entity:<id>`, or just `token`.
fn subject(holder: &Holder) -> String {
    match holder {
        Holder::Entity(id) => format!("entity:{}", Id(id.0).to_uuid()),
        Holder::Token(_) => "token".to_owned(),
    }
}

/// The grant status returned to its holder after a use.
pub fn after_use(grant: &Grant) -> Value {
    json!({
        "grant_id": grant.name(),
        "max_uses": grant.max_uses,
        "uses_remaining": grant.uses_left(),
        "expires_at": format_time(grant.expires),
    })
}

/// The `cnf` member for the thumbprint of a key or a certificate.
pub fn bound_to(jkt: Option<&str>, x5t: Option<&str>) -> Value {
    match (jkt, x5t) {
        (Some(jkt), _) => json!({ "jkt": jkt }),
        (None, Some(x5t)) => json!({ "x5t#S256": x5t }),
        (None, None) => Value::Null,
    }
}

/// Formats a timestamp as UTC with milliseconds.
pub fn format_time(at: Timestamp) -> String {
    let mut out = Vec::with_capacity(24);
    at.write_rfc3339(&mut out, Fraction::Millis);
    String::from_utf8_lossy(&out).into_owned()
}

/// Encodes the last key of a page as the cursor for the next page.
pub(super) fn next(key: &[u8]) -> String {
    let mut octets = [0; 16];
    octets[6..].copy_from_slice(key.get(..10).unwrap_or(&[0; 10]));
    String::from_utf8_lossy(&Ulid(u128::from_be_bytes(octets)).text()).into_owned()
}

/// Decodes a cursor from [`next`] into the greatest key with that prefix.
pub(super) fn cursor(next: &str) -> Option<Vec<u8>> {
    let mut key = handle::prefix_of(Ulid::parse(next)?).to_vec();
    key.resize(32, 0xff);
    Some(key)
}
