//! Changes a member's groups, and whether it is an administrator.

use std::collections::BTreeMap;

use keyward_api::team::MemberChange;
use keyward_auth::membership::{Gains, Restrictions};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::{Entity, Group, GroupKind};
use keyward_core::identity::subjects::{ancestors, rows as subjects};
pub(super) use keyward_core::pipeline::team::ADMIN_POLICY;
use keyward_core::pipeline::team::AUDITOR_POLICY;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use keyward_policy::Operation;
use serde_json::{Value, json};

use super::roles::Role;
use super::{administrators, harm, new_name};
use crate::steps::Steps;

/// The most groups in one request.
const CHANGED_GROUPS_MAX: usize = 32;
/// The parameters that say who can log in as a new member.
const LOGIN_PARAMETERS: &[&str] =
    &["sso", "mount", "github", "gitlab", "kubernetes", "id", "branch", "issuer", "issuer_ca", "until"];

/// The member whose rights change.
#[derive(Clone, Copy)]
pub(crate) enum Holder<'a> {
    /// A member that is added under this name.
    New(&'a str),
    /// A member with its entity, unless it has never logged in.
    Existing(Option<Id>),
}

impl Holder<'_> {
    fn entity(self) -> Option<Id> {
        match self {
            Self::New(_) => None,
            Self::Existing(entity) => entity,
        }
    }
}

/// A change that has been checked.
pub(crate) struct RightsChange {
    /// The names of groups, each with whether the member joins it.
    groups: BTreeMap<String, bool>,
    /// Whether the member is to have the administrators' policy; `None` leaves that as it is.
    admin: Option<bool>,
    /// The same for the auditors' policy.
    auditor: Option<bool>,
    /// What a second person has approved, if that was needed.
    approved: Option<Gains>,
}

impl RightsChange {
    /// Checks the whole change before any part is made. Then it writes the administrators' policy, which may have to
    /// wait for an approval.
    pub(crate) async fn prepare(
        steps: &mut Steps<'_>,
        holder: Holder<'_>,
        wanted: &MemberChange,
    ) -> Result<Self, Refusal> {
        let entity = holder.entity();
        let worker = steps.context.worker;
        if wanted.join.len() + wanted.leave.len() > CHANGED_GROUPS_MAX {
            return Err(Refusal::malformed(format!("a request can name at most {CHANGED_GROUPS_MAX} groups")));
        }

        let mut groups = BTreeMap::new();
        for (names, joins) in [(&wanted.join, true), (&wanted.leave, false)] {
            for given in names {
                if groups.insert(check_group(steps, entity, given, joins).await?, joins) == Some(!joins) {
                    return Err(Refusal::malformed(format!("`{given}` is in both `join` and `leave`")));
                }
            }
        }

        let stored = entity.map(|id| find_entity(worker, id)).transpose()?;
        let changes_policies = wanted.admin.is_some() || wanted.auditor.is_some();
        if changes_policies && let Some(stored) = &stored {
            require_entity_right(steps, stored)?;
        }

        if wanted.admin == Some(false) {
            if !stored.is_some_and(|stored| stored.policies.iter().any(|policy| policy == ADMIN_POLICY)) {
                return Err(Refusal::malformed(format!(
                    "the entity does not have the policy `{ADMIN_POLICY}`: look at its other policies, groups and logins"
                )));
            }
            if entity == steps.context.session()?.token.entity {
                return Err(Refusal::malformed("ask another administrator to do this, so that one is left"));
            }
        }

        if let Some(id) = entity
            && !is_administrator_after(worker, id, &groups, wanted.admin)?
        {
            // A root token can replace an invitation that ends.
            administrators::require_another(worker, id, steps.context.session()?.token.is_root()).await?;
            let was_administrator = worker.identity_of(id)?.policies.iter().any(|policy| policy == ADMIN_POLICY);
            if was_administrator && !worker.blocks(&[id], Timestamp::MAX)? {
                Refusal::unless_accepted(&wanted.force, Vec::from_iter(harm::of_approvers(worker, &[id]).await?))?;
            }
        }

        if wanted.admin == Some(true) {
            Role::Admin.write_policy(steps).await?;
        }

        if wanted.auditor == Some(false) && !has_policy(worker, entity, AUDITOR_POLICY)? {
            return Err(Refusal::malformed(format!("the entity does not have the policy `{AUDITOR_POLICY}`")));
        }

        let mut change = Self { groups, admin: wanted.admin, auditor: wanted.auditor, approved: None };
        change.approved = change.gains(steps, holder)?.check(steps.context).await?;
        // The approver has also seen the login of a new member, which the next steps create.
        steps.set_approved(change.approved.is_some());
        if change.approved.is_none() {
            change.write_auditor_policy(steps).await?;
        }
        Ok(change)
    }

    /// The gains of all steps together, so that one approval covers them before anything is created.
    fn gains(&self, steps: &Steps<'_>, holder: Holder<'_>) -> Result<Gains, Refusal> {
        let entity = holder.entity();
        let context = steps.context;
        let worker = context.worker;
        let mut gains = Gains::default();
        let who = match holder {
            Holder::Existing(Some(id)) => gains.name(&mut Applied::of(worker)?, id)?,
            Holder::New(name) => {
                let kind = context.permit.route().endpoint.audit.object.unwrap_or_default();
                format!("the new {kind} `{name}`")
            }
            Holder::Existing(None) => format!("`{}`", context.request.path.trim_start_matches("sys/")),
        };
        gains.show_parameters(context, LOGIN_PARAMETERS)?;
        if let Some(id) = entity {
            gains.show_logins(context, &mut Applied::of(worker)?, id)?;
        }

        if self.admin == Some(true) && !has_policy(worker, entity, ADMIN_POLICY)? {
            gains.add(format!("make {who} an administrator"));
        }
        // The name of a policy that does not exist has given nothing so far.
        let is_auditor =
            has_policy(worker, entity, AUDITOR_POLICY)? && worker.tables()?.policies.contains_key(AUDITOR_POLICY);
        if self.auditor == Some(true) && !is_auditor {
            gains.add(format!("make {who} an auditor"));
        }

        // The steps pass their own gates once this is approved, so it must name every denial that they lift.
        let restrictions = Restrictions::of(worker)?;
        for (role, wanted) in [(ADMIN_POLICY, self.admin), (AUDITOR_POLICY, self.auditor)] {
            if wanted == Some(false) && restrictions.has_policy(role) {
                gains.add(format!("take the policy `{role}`, which denies something, from {who}"));
            }
        }
        for (name, joins) in &self.groups {
            let group = find_group(worker, name)?;
            let present = members(worker, group.as_ref())?;
            if *joins && entity.is_none_or(|id| !present.contains(&id)) {
                gains.add(format!("add {who} to the group `{name}`"));
            }
            if let Some(group) = group.filter(|_| !*joins)
                && restrictions.has_group(&mut Applied::of(worker)?, group.id)?
            {
                gains.add(format!("take {who} out of the group `{name}`, which is denied something"));
            }
        }
        Ok(gains)
    }

    pub(crate) const fn is_approved(&self) -> bool {
        self.approved.is_some()
    }

    pub(crate) async fn apply(&self, steps: &mut Steps<'_>, entity: Id) -> Result<(), Refusal> {
        if let Some(gains) = &self.approved {
            gains.consume(steps.context).await?;
            steps.name_approvers();
        }

        let result = self.write(steps, entity).await;
        steps.set_approved(false);
        result
    }

    async fn write_auditor_policy(&self, steps: &mut Steps<'_>) -> Result<(), Refusal> {
        if self.auditor == Some(true) { Role::Auditor.write_policy(steps).await } else { Ok(()) }
    }

    async fn write(&self, steps: &mut Steps<'_>, entity: Id) -> Result<(), Refusal> {
        self.write_auditor_policy(steps).await?;

        let worker = steps.context.worker;
        for (name, joins) in &self.groups {
            let is_new = find_group(worker, name)?.is_none();
            let body = || -> Result<Value, Refusal> {
                let mut members = members(worker, find_group(worker, name)?.as_ref())?;
                members.retain(|member| *member != entity);
                members.extend(joins.then_some(entity));
                let ids: Vec<_> = members.iter().map(|id| id.to_uuid()).collect();
                Ok(json!({ "member_entity_ids": ids }))
            };
            steps.update(&format!("identity/group/name/{name}"), body).await?;
            if is_new {
                steps.notes.push(format!("created the group `{name}`"));
            }
        }

        for (role, wanted) in [(ADMIN_POLICY, self.admin), (AUDITOR_POLICY, self.auditor)] {
            let Some(is_given) = wanted else { continue };
            let name = find_entity(worker, entity)?.name;
            let body = || -> Result<Value, Refusal> {
                let mut policies = find_entity(worker, entity)?.policies;
                policies.retain(|policy| policy != role);
                policies.extend(is_given.then(|| role.to_owned()));
                Ok(json!({ "policies": policies }))
            };
            steps.update(&format!("identity/entity/name/{name}"), body).await?;
            if !is_given && worker.identity_of(entity)?.policies.iter().any(|policy| policy == role) {
                steps.notes.push(format!("a group still gives the policy `{role}`"));
            }
        }

        Ok(())
    }
}

fn has_policy(worker: &Worker, entity: Option<Id>, name: &str) -> Result<bool, Refusal> {
    let stored = entity.map(|id| find_entity(worker, id)).transpose()?;
    Ok(stored.is_some_and(|stored| stored.policies.iter().any(|policy| policy == name)))
}

fn is_administrator_after(
    worker: &Worker,
    id: Id,
    groups: &BTreeMap<String, bool>,
    admin: Option<bool>,
) -> Result<bool, Refusal> {
    let state = &mut Applied::of(worker)?;
    let mut direct = subjects::relations(state, id)?.groups;
    for (name, joins) in groups {
        let Some(group) = find_group(worker, name)? else { continue };
        direct.retain(|other| *other != group.id);
        direct.extend(joins.then_some(group.id));
    }

    let parents =
        |of: Id| if of == id { Ok(direct.clone()) } else { subjects::relations(state, of).map(|it| it.groups) };
    let all = ancestors::all(id, parents)?;

    // The entity's present policies count only if the change leaves them alone.
    let mut policies = if admin.is_none() { find_entity(worker, id)?.policies } else { Vec::new() };
    for group in all {
        policies.extend(subjects::group(state, group)?.into_iter().flat_map(|group| group.policies));
    }
    Ok(admin == Some(true) || policies.iter().any(|policy| policy == ADMIN_POLICY))
}

/// Returns the name under which the group is or will be stored.
async fn check_group(steps: &Steps<'_>, entity: Option<Id>, given: &str, joins: bool) -> Result<String, Refusal> {
    let worker = steps.context.worker;
    let group = find_group(worker, given)?;
    let name = group.as_ref().map_or(given, |group| group.name.as_str());
    steps.require(Operation::Update, &format!("identity/group/name/{name}"))?;

    if group.as_ref().is_some_and(|group| group.kind == GroupKind::External) {
        return Err(Refusal::malformed(format!(
            "the identity provider sets the members of `{name}`: change them there"
        )));
    }
    if !joins && !members(worker, group.as_ref())?.iter().any(|member| Some(*member) == entity) {
        return Err(Refusal::malformed(format!("this is no direct member of a group `{name}`")));
    }

    if group.is_none() {
        new_name::check(worker, name, None)?;
        new_name::check_not_mistyped(steps, name).await?;
    }
    Ok(name.to_owned())
}

/// The policy `default` has an exact rule to read one's own entity, which overrides an administrator's `identity/*`.
pub(super) fn require_entity_right(steps: &Steps<'_>, entity: &Entity) -> Result<(), Refusal> {
    let is_own = steps.context.session()?.token.entity == Some(entity.id);

    match steps.require(Operation::Update, &format!("identity/entity/name/{}", entity.name)) {
        Err(Refusal::Forbidden(cause)) if is_own => {
            Err(Refusal::Forbidden(format!("{cause}, which is your own: ask another administrator").into()))
        }
        other => other,
    }
}

pub(super) fn find_entity(worker: &Worker, id: Id) -> Result<Entity, Refusal> {
    subjects::entity(&mut Applied::of(worker)?, id)?.ok_or(Refusal::Absent)
}

fn find_group(worker: &Worker, name: &str) -> Result<Option<Group>, Refusal> {
    let state = &mut Applied::of(worker)?;
    let Some(stored) = subjects::stored_name(state, subjects::GROUP_NAMES, name)? else { return Ok(None) };
    subjects::group_named(state, &stored)
}

fn members(worker: &Worker, group: Option<&Group>) -> Result<Vec<Id>, Refusal> {
    let Some(group) = group else { return Ok(Vec::new()) };
    subjects::members(&mut Applied::of(worker)?, subjects::ENTITY_MEMBERS, group.id)
}
