//! Audit record fields for grants.

use keyward_model::event::EventKind;
use keyward_policy::grant::Grant;
use keyward_state::keys::Keys;

use crate::audit::record::Facts;
use crate::audit::references;

/// Adds a grant, its secret and its purpose to an audit record, without changing the record's action.
pub fn name_grant(facts: &mut Facts, keys: &Keys, grant: &Grant) {
    let action = facts.action;
    facts.tell_secret(references::of_uri(keys, &grant.uri));
    facts.tell_grant(grant);
    facts.action = action;
}

/// The record of the revocation of `grant` by the request whose record is `request`.
pub(super) fn revocation(request: &Facts, keys: &Keys, grant: &Grant) -> Facts {
    let mut facts = Facts { kind: EventKind::GrantRevoked, action: Some("revoke"), details: None, ..request.clone() };
    name_grant(&mut facts, keys, grant);
    facts
}
