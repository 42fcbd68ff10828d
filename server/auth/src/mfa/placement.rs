//! Holds back a change of an auth method after which its logins may miss an enforcement for their entities or groups.

use std::collections::BTreeSet;

use keyward_approvals::Settings;
use keyward_approvals::administration::Administrator;
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_state::Draft;
use serde_json::Value;

use super::config::Config;
use super::coverage::covered_groups;
use super::factors::Factors;
use crate::membership::logins;

/// The settings of an auth method or a role that place a login. Approvers see them.
pub(crate) struct Placement {
    /// Those that choose its entity.
    pub(crate) entity: Value,
    /// Those that choose its groups.
    pub(crate) groups: Value,
}

/// The parts of a placement on which the second factors at one mount depend.
#[derive(Default, PartialEq)]
struct Dependence {
    on_entity: bool,
    on_groups: bool,
}

impl Placement {
    /// Whether a change of the request's mount must pass [`Placement::gate`].
    pub(crate) fn is_guarded(
        context: &Context<'_>,
        administrator: &Administrator,
        draft: &mut Draft<'_>,
    ) -> Result<bool, Refusal> {
        if !Settings::load(draft)?.is_on() {
            return Ok(false);
        }

        // One approval is enough, and that of a change of trust covers all settings.
        let has_other_gate = context.request.parent.is_approved || logins::holds_logins(context, administrator, draft)?;
        Ok(!has_other_gate)
    }

    /// Lets the command go on if logins are placed as by one of `before`, or if it has an approval.
    pub(crate) fn gate(&self, context: &Context<'_>, draft: &mut Draft<'_>, before: &[Self]) -> Result<(), Refusal> {
        let mount = context.mount()?;
        let config = Config::get(draft)?;
        if config.covers(mount) {
            return Ok(());
        }

        let dependence = Dependence::of(draft, &config, mount)?;
        let is_equal = |other: &Self| {
            (!dependence.on_entity || other.entity == self.entity)
                && (!dependence.on_groups || other.groups == self.groups)
        };
        if dependence == Dependence::default() || before.iter().any(is_equal) {
            return Ok(());
        }

        let path = &context.request.path;
        let summary = format!("change how `{path}` finds the people and groups who need a second factor");
        let old = before.first().map(Self::text).unwrap_or_default();
        let change = Change::new("login enforcement", summary).with_texts(old, self.text()).bound_to(&mount.id.0);
        changes::gate(draft, context.authorizer()?, &change)
    }

    fn text(&self) -> String {
        let settings = [&self.entity, &self.groups].into_iter().filter_map(Value::as_object).flatten();
        settings.map(|(name, value)| format!("{name} = {value}\n")).collect::<Vec<_>>().concat()
    }
}

impl Dependence {
    fn of(draft: &mut Draft<'_>, config: &Config, mount: &Mount) -> Result<Self, Refusal> {
        let mut dependence = Self::default();
        let mut named: BTreeSet<Id> = config.enforcements.values().flat_map(|it| &it.entities).copied().collect();
        for group in covered_groups(draft, config)? {
            if group.alias.is_some_and(|link| link.place.mount == mount.id) {
                dependence.on_groups = true;
            } else {
                named.extend(rows::members(draft, rows::ENTITY_MEMBERS, group.id)?);
            }
        }

        for id in named {
            let Some(entity) = rows::resolve_entity(draft, id)? else { continue };
            let logs_in_here = rows::aliases_of(draft, entity.id)?.iter().any(|alias| alias.place.mount == mount.id);
            // An enforcement may spare the machines in its groups.
            if logs_in_here && !config.enforced(draft, mount, &entity)?.is_empty() {
                dependence.on_entity = true;
                break;
            }
        }
        Ok(dependence)
    }
}

/// Whether a login enforcement names this auth method, a group that is linked to it, or somebody who logs in there.
///
/// # Errors
/// A row cannot be read.
pub fn is_enforced_at(draft: &mut Draft<'_>, mount: &Mount) -> Result<bool, Refusal> {
    let config = Config::get(draft)?;
    if config.enforcements.values().any(|enforcement| enforcement.accessors.contains(&mount.accessor)) {
        return Ok(true);
    }

    // An enforcement for the method's type also covers the method that takes its place.
    if config.covers(mount) {
        return Ok(false);
    }
    Ok(Dependence::of(draft, &config, mount)? != Dependence::default())
}

/// Lets the command go on if the `user` of the request's mount loses no group that needs a second factor, or if it has
/// an approval. `lost` are the names that the groups have there.
pub(crate) fn gate_lost_groups<'a>(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    user: &str,
    lost: impl Iterator<Item = &'a String>,
) -> Result<(), Refusal> {
    let mount = context.mount()?;
    let config = Config::get(draft)?;
    if !Settings::load(draft)?.is_on() || config.covers(mount) {
        return Ok(());
    }

    // As for other groups, a leaver does not wait if they have no factor to lose, or are still asked for it.
    if let Some(entity) = rows::entity_at(draft, mount.id, user)? {
        let factors = Factors::get(draft, &config, entity)?;
        if factors.is_asked || (factors.active.is_empty() && !factors.has_external) {
            return Ok(());
        }
    }

    let covered = covered_groups(draft, &config)?;
    let mut names = Vec::new();
    for name in lost {
        if let Some(group) = rows::group_at(draft, mount.id, name)?
            && covered.iter().any(|other| other.id == group.id)
        {
            names.push(format!("`{name}`"));
        }
    }
    if names.is_empty() {
        return Ok(());
    }

    let summary = format!("stop requiring a second factor of `{user}` at `{}` in {}", mount.path, names.join(", "));
    changes::gate(draft, context.authorizer()?, &Change::new("login enforcement", summary).bound_to(&mount.id.0))
}
