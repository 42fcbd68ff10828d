//! Renames and removes people and machines.

use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::route::Route;
use keyward_api::team::{MemberRemoval, MemberResult, NameChange};
use keyward_auth::members::{self as stored, Account};
use keyward_core::error::Refusal;
use keyward_core::identity::token::walk;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::{self, Kind};
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::runtime::worker::Worker;
use keyward_model::text::quoted;
use keyward_model::{Id, Timestamp};
use keyward_wire::response::ApiResponse;

use super::rights::{find_entity, require_entity_right};
use super::{
    administrators, check_free_login, describe, ensure_entity, harm, new_name, resolve, result,
    result_with_approver_check,
};
use crate::access;
use crate::steps::Steps;

pub(crate) async fn rename(
    context: &Context<'_>,
    route: &Route<NameChange, MemberResult, 1>,
    kind: Kind,
    name: &str,
) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let new = context.input(route)?.name;
    let mut steps = Steps::begin(context).await?;
    let party = resolve(worker, kind, name)?;
    let member = describe(worker, &party)?;
    let old = &party.name;

    if *old == new {
        return Err(Refusal::malformed(format!("`{old}` has this name already")));
    }
    // A block may know only the name of a login.
    if member.blocked {
        return Err(Refusal::malformed(format!("`{old}` is blocked, and cannot be renamed")));
    }
    if old.starts_with("service:") {
        return Err(Refusal::malformed("rules read the environment from this name, so it cannot change"));
    }
    new_name::check(worker, &new, Some(&party))?;
    for user in Account::users(&party).iter().filter(|user| user.name != new) {
        check_free_login(worker, &new, &user.mount, &new)?;
    }

    let entity = find_entity(worker, ensure_entity(&steps, &party).await?)?;
    names::require_no_unbound_rule(worker, entity.id, old)?;
    names::require_no_unbound_rule(worker, entity.id, &entity.name)?;
    require_entity_right(&steps, &entity)?;
    stored::rename(context, &party, &entity, &new).await?;

    let is_open = |user: &Account| member.logins.iter().any(|login| login == auth_mount_name(&user.mount));
    if Account::users(&party).iter().any(|user| is_open(user) && user.name.eq_ignore_ascii_case(old)) {
        steps.notes.push(format!("the next login needs `username={new}`; the password stays"));
    }
    if let Some(policy) = new_name::policy_by_name(worker)? {
        steps.notes.push(format!("the policy `{policy}` builds paths from names: move what is stored under `{old}`"));
    }
    respond(route, &result(&steps, entity.id)?)
}

pub(crate) async fn remove(
    context: &Context<'_>,
    route: &Route<MemberRemoval, MemberResult, 1>,
    kind: Kind,
    name: &str,
) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let removal = context.input(route)?;
    let mut steps = Steps::begin(context).await?;
    let party = resolve(worker, kind, name)?;
    let member = describe(worker, &party)?;
    let entity = find_entity(worker, ensure_entity(&steps, &party).await?)?;

    administrators::require_another(worker, entity.id, member.invited_until.is_some()).await?;
    if context.session()?.token.entity == Some(entity.id) {
        return Err(Refusal::malformed("you cannot remove yourself: ask another administrator"));
    }

    if !removal.force.is_all() {
        let mut findings = harm::of_settings(context, std::slice::from_ref(&party)).await?;
        findings.extend(lasting_tokens(worker, entity.id, &party.name).await?);
        // Somebody who is blocked, or has not accepted the invitation, approves nothing now.
        if !member.blocked && member.invited_until.is_none() {
            findings.extend(harm::of_approvers(worker, &[entity.id]).await?);
        }
        Refusal::unless_accepted(&removal.force, findings)?;
    }

    let roles = Account::roles(worker, &party, &entity)?;
    stored::remove(context, &party, &entity, &roles).await?;
    steps.is_recorded = true;
    if let Err(refusal) = tidy(&mut steps, entity.id, &roles).await {
        let cause = if refusal.problem().status < 500 { refusal.to_string() } else { "a step failed".to_owned() };
        steps.notes.push(format!("its entries or its auth method have no effect now, but were not deleted: {cause}"));
    }

    if !member.blocked {
        let is_unique = names::find_with_former(worker, &party.name)?.iter().all(|found| found.id == Some(entity.id));
        let name = if is_unique { party.name } else { find_entity(worker, entity.id)?.name };
        steps
            .notes
            .push(format!("to replace the secrets and credentials that they know, run `keyward offboard {name}`"));
    }
    let mut removed = result_with_approver_check(&steps, entity.id).await?;
    removed.member.name = member.name;
    respond(route, &removed)
}

/// The orphan tokens that the member made and that would go on working, unless an incident has decided about them.
async fn lasting_tokens(worker: &Worker, entity: Id, name: &str) -> Result<Option<Finding>, Refusal> {
    if worker.blocks(&[entity], Timestamp::MAX)? {
        return Ok(None);
    }

    let mut count = 0_usize;
    let mut tokens = walk::all(worker);
    while let Some(row) = tokens.next().await? {
        let is_theirs = row.token.orphan && row.token.creator == Some(entity);
        count += usize::from(is_theirs && worker.session_by_key(&row.key)?.is_some());
    }
    if count == 0 {
        return Ok(None);
    }

    let tokens = if count == 1 { "an orphan token".to_owned() } else { format!("{count} orphan tokens") };
    let finding = Finding::new(HarmKind::Exposes, format!("{tokens} that `{name}` made would go on working"));
    Ok(Some(finding.remedy(format!("first run `keyward offboard {}`", quoted(name)))))
}

/// Deletes what has no effect after a removal: the empty auth method of a CI job, and the entries.
async fn tidy(steps: &mut Steps<'_>, entity: Id, roles: &[Account]) -> Result<(), Refusal> {
    for Account { mount, name } in roles {
        let path = auth_mount_name(mount);
        let is_own = matches!(path.strip_suffix(name.as_str()), Some("github-" | "gitlab-"));
        if is_own && steps.list(&format!("{}role", mount.path)).await?.is_empty() {
            steps.delete(&format!("sys/auth/{path}")).await?;
        }
    }
    access::remove_all(steps, entity).await
}
