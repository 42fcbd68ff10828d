//! Writes entries without a draft, in a command that has its own approval.

use std::collections::BTreeMap;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::rules::change::{self, Edit, VersionInfo};
use keyward_core::tables::rules::rows::{self, Origin};
use keyward_model::event::EventKind;
use keyward_state::Draft;

/// Writes the next version of the rules, and returns its name. An entry only permits, so it fits whichever is active.
pub(super) fn write(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    edits: &BTreeMap<String, Edit>,
    origin: &str,
    reason: String,
) -> Result<String, Refusal> {
    let info = VersionInfo {
        by: context.session()?.token.display_name.clone(),
        origin: Origin::Draft(origin.to_owned()),
        reason: Some(reason),
    };
    let active = rows::head(draft)?.version;
    let version = change::apply(draft, active, edits, &info)?;
    let name = format!("pv_{}", version.number);

    // Watchers decide their rights again after this record.
    let mut record: AuditContext = context.audit().borrow().clone();
    record.set(EventKind::PolicyActivated, "policy_activate", "system");
    record.object = Some("rules");
    record.changed = Some(Box::new(version.hashes()));
    record.details.get_or_insert_default().policy_version = Some(name.clone().into());
    context.add_audit_record(record);
    Ok(name)
}
