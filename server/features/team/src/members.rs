//! The parts that people and machines share: their entity, their description, and changes of their rights.

pub(crate) mod administrators;
pub(crate) mod authors;
pub(crate) mod harm;
pub(crate) mod lifecycle;
pub(crate) mod new_name;
pub(crate) mod repetition;
mod rights;
pub(crate) mod roles;

use keyward_api::directory::PartyQuery;
use keyward_api::route::Route;
use keyward_api::routes::team::SEARCH_DIRECTORY;
use keyward_api::team::{Fallback, Member, MemberChange, MemberQuery, MemberResult, Members};
use keyward_auth::members::doubles::{Doubles, active_person};
use keyward_auth::mfa;
use keyward_auth::userpass::{invitation, user};
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::records::ROLE_NAME_KEY;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::{self, KIND_KEY, Kind, Login, Party};
use keyward_core::pipeline::passes_on;
use keyward_core::pipeline::pep::delegate::Delegate;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::pipeline::team::{AUDITOR_POLICY, PLANNER_POLICY};
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::{Id, Timestamp};
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use self::authors::RunningSettings;
use self::rights::ADMIN_POLICY;
pub(crate) use self::rights::{Holder, RightsChange};
use crate::steps::{Steps, text};

pub(crate) const ALIAS_PATH: &str = "identity/entity-alias";

pub(crate) async fn list(
    context: &Context<'_>,
    route: &Route<MemberQuery, Members>,
    kind: Kind,
) -> Result<ApiResponse, Refusal> {
    // The search is a request of the caller, who therefore needs the right to it.
    let query = PartyQuery { kind: Some(kind), after: context.input(route)?.after, ..PartyQuery::default() };
    let (_, found) = Delegate::of(context)?.call(context.worker, &SEARCH_DIRECTORY.with(&query), "").await?;

    let doubles = if kind == Kind::Person { Doubles::load(context.worker).await? } else { Doubles::default() };
    let mut members = Vec::new();
    for listed in &found.parties {
        if let Some(party) = names::find(context.worker, &listed.reference)?.first() {
            let doubles = party.id.map(|id| doubles.of(context.worker, id)).transpose()?.unwrap_or_default();
            // The address by which a double is listed may mean both.
            let own = match party.id {
                Some(id) if !doubles.is_empty() => active_person(context.worker, id)?,
                _ => None,
            };
            let label = listed.label.clone().or(own);
            members.push(Member { doubles, label, ..describe(context.worker, party)? });
        }
    }
    respond(route, &Members { members, next: found.next })
}

pub(crate) async fn read(
    context: &Context<'_>,
    route: &Route<(), Member, 1>,
    kind: Kind,
    name: &str,
) -> Result<ApiResponse, Refusal> {
    let party = resolve(context.worker, kind, name)?;
    let mut member = describe(context.worker, &party)?;
    if kind == Kind::Person && !member.blocked {
        member.approver_warning = keyward_auth::members::shortage_without(context.worker, party.id.as_slice()).await?;
    }
    respond(route, &member)
}

pub(crate) async fn change(
    context: &Context<'_>,
    route: &Route<MemberChange, MemberResult, 1>,
    kind: Kind,
    name: &str,
) -> Result<ApiResponse, Refusal> {
    let wanted = context.input(route)?;
    if wanted.join.is_empty()
        && wanted.leave.is_empty()
        && wanted.admin.or(wanted.auditor).or(wanted.passes_on).is_none()
    {
        return Err(Refusal::malformed("nothing to change: give `join`, `leave`, `admin` or `auditor`"));
    }

    if kind != Kind::Machine && wanted.passes_on.is_some() {
        return Err(Refusal::malformed("`passes_on` is only for machines"));
    }

    let mut steps = Steps::begin(context).await?;
    let party = resolve(context.worker, kind, name)?;
    let rights = RightsChange::prepare(&mut steps, Holder::Existing(party.id), &wanted).await?;
    let entity = ensure_entity(&steps, &party).await?;
    if wanted.passes_on.is_some() {
        steps.require(Operation::Update, &format!("identity/entity/id/{}", entity.to_uuid()))?;
    }

    let takes_away = !wanted.leave.is_empty() || wanted.admin == Some(false);
    let running = if takes_away { Some(RunningSettings::load(context.worker).await) } else { None };
    rights.apply(&mut steps, entity).await?;
    if let Some(running) = running {
        steps.notes.extend(running.stopped(context).await);
    }
    if let Some(mark) = wanted.passes_on {
        context.write_step(|draft| passes_on::set(draft, entity, mark)).await?;
    }
    if kind == Kind::Person && rights.is_approved() {
        steps.notes.extend(confirmations(context.worker, entity)?);
    }
    respond(route, &result_with_approver_check(&steps, entity).await?)
}

/// The person or machine with this name. A party of another kind does not make the name ambiguous.
pub(crate) fn resolve(worker: &Worker, kind: Kind, name: &str) -> Result<Party, Refusal> {
    let mut found = names::find(worker, name)?;
    if found.is_empty() && kind == Kind::Machine {
        found = names::find_by_deleted_role(worker, name)?;
    }
    found.retain(|party| party.kind == kind && !party.removed);
    if found.len() > 1 {
        return Err(Refusal::malformed(names::ambiguity(&found)));
    }
    found.pop().ok_or_else(|| Refusal::AbsentBecause(format!("no {} has this name", kind.name()).into()))
}

/// Checks that a new member can have this name, and that the caller may create its entity.
pub(crate) fn check_new(steps: &Steps<'_>, name: &str, groups: &[String]) -> Result<(), Refusal> {
    steps.require(Operation::Update, ALIAS_PATH)?;
    check_new_name(steps, name, groups)?;
    steps.require(Operation::Update, &format!("identity/entity/name/{name}"))
}

/// Checks the name of a new member, and puts it into the audit record.
pub(crate) fn check_new_name(steps: &Steps<'_>, name: &str, groups: &[String]) -> Result<(), Refusal> {
    new_name::check(steps.context.worker, name, None)?;
    if groups.iter().any(|group| group == name) {
        return Err(Refusal::malformed("a group needs another name than its member"));
    }
    steps.context.name_object(&format!("{}/{name}", steps.context.request.path), "");
    Ok(())
}

/// Creates the entity as which `alias` logs in at `mount`.
pub(crate) async fn create_entity(
    steps: &mut Steps<'_>,
    kind: Kind,
    name: &str,
    mount: &Mount,
    alias: &str,
) -> Result<Id, Refusal> {
    create_entity_with(steps, &json!({ KIND_KEY: kind.name() }), name, mount, alias).await
}

pub(crate) async fn create_entity_with(
    steps: &mut Steps<'_>,
    metadata: &Value,
    name: &str,
    mount: &Mount,
    alias: &str,
) -> Result<Id, Refusal> {
    check_free_login(steps.context.worker, name, mount, alias)?;
    let entity = json!({ "metadata": metadata });
    let created = steps.create(&format!("identity/entity/name/{name}"), &entity).await?;
    let id = text(&created["data"]["id"])?;
    put_alias(steps, &json!({ "name": alias, "mount_accessor": mount.accessor, "canonical_id": id })).await
}

pub(crate) fn check_free_login(worker: &Worker, name: &str, mount: &Mount, alias: &str) -> Result<(), Refusal> {
    // Writing an alias that exists would take it from its owner.
    if let Some(owner) = subjects::entity_at(&mut Applied::of(worker)?, mount.id, alias)?
        && let Some(Party { name: owner, removed: false, .. }) = names::of_id(worker, owner)?
    {
        return Err(Refusal::malformed(format!("this login already belongs to `{owner}`: give access to that name")));
    }
    if worker.blocks(&[origins::of_alias(mount.id, alias), origins::of_role(mount.id, name)], Timestamp::MAX)? {
        return Err(Refusal::malformed("an incident blocks this login: choose another name, or lift the block"));
    }
    Ok(())
}

/// The id of a party. A user or AppRole that has never logged in gets the entity that its first login would create.
pub(crate) async fn ensure_entity(steps: &Steps<'_>, party: &Party) -> Result<Id, Refusal> {
    if party.removed {
        return Err(Refusal::malformed(format!("this {} was removed: add them again first", party.kind.name())));
    }
    if let Some(id) = party.id {
        return Ok(id);
    }

    let Some((login, alias)) = party.logins.first().and_then(|login| Some((login, login.alias.as_ref()?))) else {
        return Err(Refusal::malformed(format!(
            "`{}` is a role that many callers share: give it a policy, or use `keyward machine add`",
            party.name
        )));
    };

    let mut body = json!({ "name": alias, "mount_accessor": login.mount.accessor });
    // The alias of an AppRole is its role id, which must not be shown as its name.
    if let Some(role) = login.role.as_ref().filter(|_| login.mount.type_name() == "approle") {
        body["custom_metadata"] = json!({ ROLE_NAME_KEY: role });
    }
    put_alias(steps, &body).await
}

pub(crate) fn result(steps: &Steps<'_>, entity: Id) -> Result<MemberResult, Refusal> {
    let worker = steps.context.worker;
    let member = describe(worker, &names::of_id(worker, entity)?.ok_or(Refusal::Absent)?)?;
    Ok(MemberResult { member, notes: steps.notes.clone(), ..MemberResult::default() })
}

/// The steps after which a person can approve for those who added or invited them, and for their other hires.
pub(crate) fn confirmations(worker: &Worker, entity: Id) -> Result<Vec<String>, Refusal> {
    let advice = |id: String| {
        format!(
            "this person does not count as an independent approver yet: once they have logged in themselves, another \
             approver runs `keyward approvals approve {id}`"
        )
    };
    Ok(keyward_auth::members::unconfirmed_notes(&mut Applied::of(worker)?, entity)?.into_iter().map(advice).collect())
}

/// The result of a change that can take an approver away, or make one depend on the caller.
pub(crate) async fn result_with_approver_check(steps: &Steps<'_>, entity: Id) -> Result<MemberResult, Refusal> {
    let mut changed = result(steps, entity)?;
    changed.notes.extend(keyward_auth::members::shortage_of_approvers(steps.context.worker).await?);
    Ok(changed)
}

pub(crate) fn describe(worker: &Worker, party: &Party) -> Result<Member, Refusal> {
    let mut member = Member { name: party.name.clone(), id: party.id.map(|id| id.to_uuid()), ..Member::default() };
    for login in &party.logins {
        if is_open(worker, party, login)? {
            member.logins.push(auth_mount_name(&login.mount).to_owned());
            member.login_types.push(login.mount.type_name().to_owned());
        }
        let Some(alias) = &login.alias else { continue };
        let invited_until = invitation::pending_until(worker, &login.mount, alias)?;
        if login.mount.type_name() == "userpass"
            && let Some(user) = user::find(worker, login.mount.id, alias)?.filter(|user| user.is_fallback)
        {
            let is_chosen = invited_until.is_none() && !user.is_closed();
            member.fallback = Some(if is_chosen { Fallback::Chosen } else { Fallback::NotChosen });
        } else if let Some(end) = invited_until {
            member.invited_until = Some(end.rfc3339());
        }
    }

    member.login_deleted = party.kind == Kind::Machine && member.logins.is_empty();
    crate::machines::approle::describe(worker, party, &mut member)?;
    member.needs_binding = crate::machines::needs_binding(worker, party)?;
    member.blocked = party.disabled || is_blocked(worker, party)?;

    if let Some(id) = party.id {
        let identity = worker.identity_of(id)?;
        member.admin = identity.policies.iter().any(|policy| policy == ADMIN_POLICY);
        member.auditor = identity.policies.iter().any(|policy| policy == AUDITOR_POLICY);
        member.planner = identity.policies.iter().any(|policy| policy == PLANNER_POLICY);
        member.passes_on = passes_on::is_set(worker, id)?;
        member.second_factor = mfa::second_factor(worker, id)?;
        let state = &mut Applied::of(worker)?;
        for group in subjects::relations(state, id)?.groups {
            member.groups.extend(subjects::group(state, group)?.map(|group| group.name));
        }
        member.groups.sort_unstable();

        if party.kind == Kind::Person {
            let unused = subjects::aliases_of(state, id)?.into_iter().filter(|alias| alias.is_unused());
            member.unused_logins = unused.map(|alias| alias.place.name).collect();
        }
    }

    Ok(member)
}

/// Whether an incident or an offboarding blocks the party or one of its logins.
pub(crate) fn is_blocked(worker: &Worker, party: &Party) -> Result<bool, Refusal> {
    let logins = party.logins.iter().filter_map(|login| Some(origins::of_alias(login.mount.id, login.alias.as_ref()?)));
    worker.blocks(&Vec::from_iter(logins.chain(party.id)), Timestamp::MAX)
}

/// The words that follow the name of a party that is blocked or disabled, with the way back.
pub(crate) fn block_words(worker: &Worker, party: &Party) -> Result<&'static str, Refusal> {
    if is_blocked(worker, party)? {
        return Ok("is blocked: see `keyward incident list -all`");
    }

    let entity = party.id.map(|id| rights::find_entity(worker, id)).transpose()?;
    Ok(if entity.is_some_and(|entity| entity.history.is_unlisted) {
        "is disabled, because the team file lacks this name: add it there, and apply the file"
    } else {
        "is blocked or disabled: see `keyward incident list -all`"
    })
}

/// Whether the party still has a user, a role or an account at a provider.
pub(crate) fn has_login(worker: &Worker, party: &Party) -> Result<bool, Refusal> {
    for login in &party.logins {
        if is_open(worker, party, login)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_open(worker: &Worker, party: &Party, login: &Login) -> Result<bool, Refusal> {
    Ok(!is_closed(worker, login)? && !crate::machines::has_deleted_role(worker, party, login)?)
}

/// Whether a login is that of a user who was deleted, or has neither a password nor an invitation.
fn is_closed(worker: &Worker, login: &Login) -> Result<bool, Refusal> {
    let ("userpass", Some(alias)) = (login.mount.type_name(), &login.alias) else { return Ok(false) };
    Ok(user::find(worker, login.mount.id, &alias.to_lowercase())?.is_none_or(|user| user.is_closed()))
}

/// Returns the entity of the alias.
async fn put_alias(steps: &Steps<'_>, alias: &Value) -> Result<Id, Refusal> {
    let response = steps.post(ALIAS_PATH, alias).await?;
    Id::from_uuid(text(&response["data"]["canonical_id"])?).ok_or_else(|| Refusal::internal("an alias has no entity"))
}
