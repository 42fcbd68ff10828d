//! A team command such as `people add` leaves a record for each of its steps, but is one change.

use keyward_api::audit::record::Record as AuditRecord;
use keyward_api::incidents::{Change, Kind};
use keyward_core::identity::origins::of_alias;
use keyward_core::tables::mounts::MountTable;
use keyward_model::event::EventKind;
use serde::{Deserialize, Serialize};

use crate::record::Record;

/// The objects of the team's commands.
pub(super) const OBJECTS: [&str; 3] = ["person", "machine", "access entry"];
/// The commands that are kept for the next page. They run one after another, so few have steps there.
const KEPT_MAX: usize = 4;

/// The records of the commands whose steps the search, which goes back in time, may still find.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Commands(Vec<AuditRecord>);

impl Commands {
    pub(super) fn add_page(&mut self, own: &[&AuditRecord]) {
        self.0.drain(..self.0.len().saturating_sub(KEPT_MAX));
        let is_command = |found: &&AuditRecord| {
            found.is(EventKind::SysConfig) && found.change.object.as_deref().is_some_and(|it| OBJECTS.contains(&it))
        };
        self.0.extend(own.iter().copied().filter(is_command).cloned());
    }

    /// The id of the command's record, if `found` is one of its steps.
    pub(super) fn of_step(&self, found: &AuditRecord) -> Option<String> {
        let cause = found.correlation_id.as_deref()?;
        let after = cause.strip_prefix("after:");
        let command = self.0.iter().find(|command| command.request_id.as_deref() == Some(after.unwrap_or(cause)))?;

        // A caller may state the id of an ended command as a ticket, but no ticket has that prefix.
        let is_by_server = after.is_some() || found.time() <= command.time();
        let is_step = is_by_server && found.auth.origins == command.auth.origins;
        if is_step { command.id.clone() } else { None }
    }
}

/// Makes the acceptance of an invitation a step of the command that sent it.
pub(super) fn adopt_acceptance(changes: &mut [Change], command: &Change) {
    let Some((_, person)) = command.name.rsplit_once('/') else { return };
    if command.object != "person" || !matches!(command.verb.as_str(), "create" | "invite") {
        return;
    }

    let user = format!("/users/{person}");
    for accepted in changes.iter_mut().filter(|it| it.object == "invitation" && it.name.ends_with(&user)) {
        accepted.step_of.get_or_insert_with(|| command.record_id.clone());
    }
}

/// Whether a person only set up or used their own login, which the block covers.
pub(super) fn is_own_login(mounts: &MountTable, record: &Record, change: &Change) -> bool {
    let principal = &record.principal;
    let Some(entity) = principal.entity else { return false };

    match (change.object.as_str(), change.verb.as_str()) {
        // Lifting a mere block keeps the password, which a thief may have set.
        (_, "set_password") if record.summary.block_only => false,
        ("invitation", "accept") | ("userpass user", "set_password") => {
            let user = mounts
                .resolve(&change.name)
                .and_then(|(mount, path)| Some(of_alias(mount.id, path.strip_prefix("users/")?)));
            user.is_some_and(|user| principal.block.ids.contains(&user))
        }
        // Every lift keeps the second factor, which a thief may have set or removed.
        ("second factor" | "recovery codes", verb) if verb != "verify" && record.summary.kind == Kind::Principal => {
            false
        }
        ("second factor" | "unconfirmed second factor" | "recovery codes", _) => {
            change.name.starts_with(&format!("identity/entity/id/{entity}"))
        }
        _ => false,
    }
}
