//! Audit record fields for grants.

use keyward_model::event::EventKind;
use keyward_policy::grant::Grant;
use keyward_state::keys::Keys;

use crate::audit::record::AuditContext;
use crate::audit::references;

/// Adds a grant, its secret and its purpose to an audit record, without changing the record's action.
pub fn add_grant(record: &mut AuditContext, keys: &Keys, grant: &Grant) {
    let action = record.action;
    record.set_secret(references::of_uri(keys, &grant.uri));
    record.set_grant(grant);
    record.action = action;
}

/// The record of the revocation of `grant` by the request whose record is `request`.
pub(super) fn revocation(request: &AuditContext, keys: &Keys, grant: &Grant) -> AuditContext {
    let mut record =
        AuditContext { kind: EventKind::GrantRevoked, action: Some("revoke"), details: None, ..request.clone() };
    add_grant(&mut record, keys, grant);
    record
}
