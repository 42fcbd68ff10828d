//! Plans the groups, their members, and who has which role.

use std::collections::{BTreeMap, HashMap, HashSet};

use keyward_auth::membership::Restrictions;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::ancestors;
use keyward_core::pipeline::names::Kind;
use keyward_core::rows::Applied;
use keyward_model::Id;
use keyward_model::text::quoted;
use tokio::task::coop::consume_budget;

use super::{Action, Change, Gain, Holder, Planner};
use crate::file::text::{Line, TeamFile, on_line};
use crate::members::roles::Role;

impl Planner<'_, '_> {
    pub(super) async fn groups_and_roles(&mut self, file: &TeamFile) -> Result<(), Refusal> {
        // A group can be a member of one that comes before it.
        let mut groups = Vec::new();
        for (name, members) in &file.groups {
            consume_budget().await;
            groups.push((self.declare_group(name, !members.is_empty()).await?, members));
        }

        let mut kept = HashSet::new();
        let mut nested = Vec::new();
        for (group, members) in &groups {
            for name in *members {
                consume_budget().await;
                let Some(member) = self.holder(name)? else { continue };
                let is_member = self.roster.directory.parents(member.id).contains(&group.id);
                if (is_member || !member.is_ended) && kept.insert((group.id, member.id)) && !is_member {
                    nested.extend((member.kind == Kind::Group).then_some((name, group.id, member.id)));
                    self.change_membership(group, &member, true, Gain::Membership);
                }
            }
        }

        let restrictions = Restrictions::of(self.worker)?;
        self.leave_groups(&kept, &restrictions).await?;
        for (name, group, member) in nested {
            consume_budget().await;
            if ancestors::creates_cycle(group, &[member], |id| Ok::<_, Refusal>(self.parents_after(id)))? {
                return Err(name.refusal("a group cannot be in itself, nor in a group that it contains"));
            }
        }

        for (role, names) in &file.roles {
            self.role(*role, names, restrictions.has_policy(role.policy())).await?;
        }
        Ok(())
    }

    async fn declare_group(&mut self, name: &Line<String>, has_members: bool) -> Result<Holder, Refusal> {
        if let Some(known) = self.only(name.number, &name.value, Some(Kind::Group))? {
            if has_members && !self.roster.is_internal_group(known.id) {
                return Err(name.refusal(format!("the identity provider sets the members of `{}`", name.value)));
            }
            return Ok(Holder { name: known.party.name.clone(), ..self.holder_of(known) });
        }

        let group = self.add_name(&name.value, Kind::Group).await.map_err(on_line(name.number))?;
        let action = Action::AddGroup(group.id, group.name.clone());
        self.push(Change::new(action, Gain::Newcomer, format!("add {}", group.phrase())).at(path(&group)), &[]);
        Ok(group)
    }

    /// Ends the memberships of internal groups that are not among `kept`.
    async fn leave_groups(&mut self, kept: &HashSet<(Id, Id)>, restrictions: &Restrictions) -> Result<(), Refusal> {
        let roster = self.roster;
        let mut denying = HashMap::new();
        for known in &roster.parties {
            consume_budget().await;
            for id in roster.directory.parents(known.id).iter().copied() {
                let is_left = roster.is_internal_group(id) && !kept.contains(&(id, known.id));
                let Some(group) = roster.get(id).filter(|_| is_left) else { continue };

                let denies = match denying.get(&id) {
                    Some(known) => *known,
                    None => restrictions.has_group(&mut Applied::of(self.worker)?, id)?,
                };
                denying.insert(id, denies);

                // Lifting a denial would need an approval, for which disabling somebody must not wait.
                if !(denies && self.unlisted.contains(&known.id)) {
                    let group = Holder { name: group.party.name.clone(), ..self.holder_of(group) };
                    let gain = if denies { Gain::Membership } else { Gain::None };
                    self.change_membership(&group, &self.holder_of(known), false, gain);
                }
            }
        }
        Ok(())
    }

    fn change_membership(&mut self, group: &Holder, member: &Holder, joins: bool, gain: Gain) {
        let directory = &self.roster.directory;
        let parents =
            self.parents.entry(member.id).or_insert_with(|| directory.parents(member.id).iter().copied().collect());
        let text = if joins {
            parents.insert(group.id);
            format!("add {} to {}", member.phrase(), group.phrase())
        } else {
            parents.remove(&group.id);
            let denial = if gain == Gain::None { "" } else { ", which is denied something" };
            format!("take {} out of {}{denial}", member.phrase(), group.phrase())
        };

        let is_group = member.kind == Kind::Group;
        let revocation = (gain == Gain::None && !is_group && !self.unlisted.contains(&member.id))
            .then(|| format!("{} change {} -leave={}", member.command(), quoted(&member.name), quoted(&group.name)));
        let action = Action::Membership { group: group.id, member: member.id, is_group, joins };
        self.push(Change { revocation, ..Change::new(action, gain, text).at(path(group)) }, &[group.id, member.id]);
    }

    /// `denies` says whether the role's policy was edited to deny something.
    async fn role(&mut self, role: Role, names: &[Line<String>], denies: bool) -> Result<(), Refusal> {
        let roster = self.roster;
        let has_role = |id: Id| roster.entity(id).is_some_and(|entity| role.is_among(&entity.policies));

        let mut kept = HashSet::new();
        let mut gaining = BTreeMap::new();
        for name in names {
            consume_budget().await;
            let Some(holder) = self.holder(name)? else { continue };
            if holder.kind == Kind::Group {
                return Err(
                    name.refusal(format!("a role is for people and machines, and `{}` is a group", holder.name))
                );
            }

            kept.insert(holder.id);
            if !holder.is_ended && !has_role(holder.id) {
                gaining.insert(holder.name.clone(), holder);
            }
        }

        for holder in gaining.values() {
            let text = format!("make {} {}", holder.phrase(), role.holder());
            let change = Change::new(Action::Role(holder.id, role, true), Gain::Membership, text);
            self.push(change.at(self.entity_path(holder)), &[holder.id]);
        }

        for known in roster.parties.iter().filter(|known| has_role(known.id) && !kept.contains(&known.id)) {
            let holder = self.holder_of(known);
            let is_unlisted = self.unlisted.contains(&known.id);
            if self.is_caller(known.id)? {
                self.spared = self.spared.or((role == Role::Admin).then_some(known.id));
                let text =
                    format!("{} stays {}, since no file takes a role from its caller", holder.phrase(), role.holder());
                self.plan.skipped.insert(text);
                continue;
            }
            if denies && is_unlisted {
                continue;
            }

            let denial = if denies { ", whose policy denies something" } else { "" };
            let text = format!("take from {} the role of {}{denial}", holder.phrase(), role.holder());
            let gain = if denies { Gain::Membership } else { Gain::None };
            let revocation = (!denies && !is_unlisted && role != Role::Planner)
                .then(|| format!("{} change {} -{}=false", holder.command(), quoted(&holder.name), role.name()));
            let change = Change::new(Action::Role(holder.id, role, false), gain, text).at(self.entity_path(&holder));
            self.push(Change { revocation, ..change }, &[holder.id]);
        }
        Ok(())
    }
}

fn path(group: &Holder) -> String {
    format!("identity/group/name/{}", group.name)
}
