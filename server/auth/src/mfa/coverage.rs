//! Holds back a change of groups, entities or aliases after which a login enforcement covers fewer logins.
//!
//! Such a change has the same effect as weakening the enforcement, and so needs the same approval.

use std::collections::BTreeSet;

use keyward_approvals::Settings;
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::{Alias, Group};
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::context::Context;
use keyward_model::Id;
use keyward_state::Draft;

use super::config::Config;
use super::factors::Factors;
use super::required::by_enrolment;

/// The most groups and logins in a summary. The difference has all.
const NAMES_SHOWN: usize = 3;

/// The groups and logins that enforcements cover before a change. Empty while approvals are off.
#[derive(Default)]
pub(crate) struct Coverage {
    groups: Vec<Group>,
    logins: Vec<Alias>,
}

impl Coverage {
    /// Call it before the change. `entities` are those whose groups, aliases or metadata may change.
    pub(crate) fn of(context: &Context<'_>, draft: &mut Draft<'_>, entities: &[Id]) -> Result<Self, Refusal> {
        if !Settings::load(draft)?.is_on() {
            return Ok(Self::default());
        }

        let config = Config::get(draft)?;
        let tables = context.worker.tables()?;
        let mut logins = Vec::new();
        for id in entities {
            let Some(entity) = rows::entity(draft, *id)? else { continue };
            for alias in rows::aliases_of(draft, *id)? {
                if let Some(mount) = tables.mounts.by_id(alias.place.mount)
                    && !config.enforced(draft, mount, &entity)?.is_empty()
                {
                    logins.push(alias);
                }
            }
        }

        Ok(Self { groups: covered_groups(draft, &config)?, logins })
    }

    /// Like [`Self::of`], for entities that leave a group. Taking access away waits only if it ends a protection, and a
    /// person without a second factor has none yet: whoever knows their password can enrol one.
    pub(crate) fn of_leavers(context: &Context<'_>, draft: &mut Draft<'_>, leavers: &[Id]) -> Result<Self, Refusal> {
        if !Settings::load(draft)?.is_on() {
            return Ok(Self::default());
        }

        let config = Config::get(draft)?;
        let mut protected = Vec::new();
        for id in leavers {
            let factors = Factors::get(draft, &config, *id)?;
            if !factors.active.is_empty() || factors.has_external {
                protected.push(*id);
            }
        }
        Self::of(context, draft, &protected)
    }

    /// Call it after the change. Lets the command go on if all still need a second factor, or if it has an approval.
    pub(crate) fn gate(&self, context: &Context<'_>, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        if self.groups.is_empty() && self.logins.is_empty() {
            return Ok(());
        }

        let config = Config::get(draft)?;
        let mut lost = Vec::new();
        // The approval is bound to ids, so that it does not pass to the next owner of a name.
        let mut ids = Vec::new();

        let covered = covered_groups(draft, &config)?;
        for group in &self.groups {
            if !covered.iter().any(|other| other.id == group.id) {
                lost.push(format!("the group `{}`", group.name));
                ids.extend(group.id.0);
            } else if let Some(link) = &group.alias
                && !covered.iter().filter_map(|other| other.alias.as_ref()).any(|other| other.place == link.place)
            {
                let method = link.place.method(context.worker)?;
                lost.push(format!("the members of `{}` at `{method}`", link.place.name));
                ids.extend(link.id.0);
            }
        }

        for alias in &self.logins {
            if !needs_factor(context, draft, &config, alias)? {
                lost.push(format!("`{}` at `{}`", alias.login_name(), alias.place.method(context.worker)?));
                ids.extend(alias.id.0);
            }
        }

        if lost.is_empty() {
            return Ok(());
        }
        let change = Change::new("login enforcement", summary(&lost)).with_texts(lost.join("\n"), "").bound_to(&ids);
        changes::gate(draft, context.authorizer()?, &change)
    }
}

/// The groups that an enforcement names, and all groups within them.
pub(super) fn covered_groups(draft: &mut Draft<'_>, config: &Config) -> Result<Vec<Group>, Refusal> {
    let mut open: Vec<Id> = config.enforcements.values().flat_map(|it| &it.groups).copied().collect();
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    while let Some(id) = open.pop() {
        if seen.insert(id) {
            groups.extend(rows::group(draft, id)?);
            open.extend(rows::members(draft, rows::GROUP_MEMBERS, id)?);
        }
    }
    Ok(groups)
}

/// Whether the next login under the name of `alias` needs a second factor, whichever entity has that name now.
fn needs_factor(context: &Context<'_>, draft: &mut Draft<'_>, config: &Config, alias: &Alias) -> Result<bool, Refusal> {
    let tables = context.worker.tables()?;
    let mount = tables.mounts.by_id(alias.place.mount).ok_or(Refusal::Absent)?;

    let Some(id) = rows::entity_at(draft, mount.id, &alias.place.name)? else {
        // The login gets a new entity, which no enforcement names.
        return Ok(config.covers(mount));
    };

    let entity = rows::entity(draft, id)?.ok_or(Refusal::Absent)?;
    let has_enrolled = by_enrolment(mount, &Factors::get(draft, config, id)?).is_some();
    Ok(has_enrolled || !config.enforced(draft, mount, &entity)?.is_empty())
}

fn summary(lost: &[String]) -> String {
    let (shown, others) = lost.split_at(lost.len().min(NAMES_SHOWN));
    let mut summary = format!("stop requiring a second factor of {}", shown.join(", "));
    if !others.is_empty() {
        summary += &format!(", and {} more", others.len());
    }
    summary
}
