//! The credentials that work without a row and cannot be revoked, from their audit records.

use keyward_api::audit::record::Record as AuditRecord;
use keyward_api::incidents::{Item, ItemState};
use keyward_auth::identity::oidc;
use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::Certificates;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;

use crate::contain;
use crate::record::{Record, time};
use crate::run::Run;

/// The shortest life of a leased credential that cannot be revoked, even if its lease is shorter.
const CREDENTIAL_LIFE_MIN_S: i64 = 900;

/// The path of a mount with a role whose certificates only the audit log knows.
pub(crate) fn unstored_mount(run: &Run<'_>) -> Result<Option<String>, Refusal> {
    let tables = run.worker.tables()?;
    for mount in tables.mounts.iter() {
        if let Some(declared) = Certificates::of(mount)
            && !(declared.unrecorded_roles)(run.worker, mount.id)?.is_empty()
        {
            return Ok(Some(mount.path.clone()));
        }
    }
    Ok(None)
}

/// Whether the record is that of an identity token, or of a certificate that is not stored.
pub(crate) fn is_unstored(found: &AuditRecord) -> bool {
    found.lease.id.as_deref().is_some_and(str::is_empty)
}

fn is_irrevocable_lease(run: &Run<'_>, found: &AuditRecord) -> bool {
    found.is(EventKind::LeaseIssued)
        && keyward_leases::is_irrevocable(&run.worker.app, found.engine.as_deref().unwrap_or_default())
}

/// The issue and the expiry of a record's credential.
fn validity(found: &AuditRecord) -> Option<(Timestamp, Timestamp)> {
    let issued = found.time()?;
    let least_s = if is_unstored(found) { 0 } else { CREDENTIAL_LIFE_MIN_S };
    Some((issued, issued.plus_seconds(found.lease.ttl_s?.max(least_s))))
}

/// Lists a credential that never had a row, or whose lease has ended without it, unless an item covers its kind and time.
pub(crate) fn add(run: &Run<'_>, record: &mut Record, found: &AuditRecord) {
    let engine = found.engine.as_deref().unwrap_or_default();
    let kind = if is_unstored(found) {
        String::from(if found.action == "administer" { oidc::TOKEN_OBJECT } else { "unstored certificate" })
    } else if is_irrevocable_lease(run, found) {
        format!("{engine} credential")
    } else {
        return;
    };
    let Some((issued, end)) = validity(found) else { return };
    let items = &mut record.lists.items;

    // The record and the lease round the time differently.
    let covered = Some(time(end.plus_seconds(-2)));
    if end > run.now() && !items.iter().any(|item| item.kind == kind && item.expires >= covered) {
        let name = format!("last issued at {}", time(issued));
        items.push(Item { state: ItemState::Irrevocable, expires: Some(time(end)), ..contain::item(kind, name) });
    }
}
