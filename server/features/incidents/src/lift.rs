//! Lifts a block. After a containment, the principal comes back with a new password or secret id.
//!
//! There are two cases. An incident that only blocked has ended nothing by itself, so its lift makes the earlier tokens
//! work again. After a containment the block stays, but is limited by `issued_before` to what was issued before the
//! lift: stolen credentials remain useless, and new logins work.

use keyward_api::incidents::{Incident, Item, ItemState};
use keyward_api::routes::incidents as routes;
use keyward_api::routes::team::{INVITE_PERSON, ROTATE_MACHINE};
use keyward_api::team::{InvitationRequest, MachineRotation};
use keyward_approvals::changes::Change;
use keyward_auth::approle::lifetime;
use keyward_auth::members::Account;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::names::{self, Party};
use keyward_core::runtime::worker::Worker;
use keyward_model::text::quoted;
use keyward_model::{Id, Timestamp};
use keyward_policy::{AclRequest, Operation};
use keyward_state::Draft;

use crate::principal::{DENY_PATH, Principal};
use crate::record::{Closure, LIFTED, Record, time};
use crate::run::{Run, cause};
use crate::update::{BlockWrite, Update};

pub(crate) async fn lift(context: &Context<'_>, id: &str) -> Result<Incident, Refusal> {
    let request = context.input(&routes::LIFT_INCIDENT_BLOCK)?;
    let mut update = Update::of(context, id, request.reason.as_deref()).await?.if_blocking()?.if_independent()?;
    if update.record.principal.login_path.as_deref() == Some(DENY_PATH) {
        let rights = context.rights()?;
        let path = format!("{DENY_PATH}/{id}");
        let verdict =
            rights.decide(&AclRequest { operation: Operation::Delete, path: &path, parameters: None, wrap_ttl: None });
        if !(verdict.allowed && verdict.sudo) {
            return Err(Refusal::Forbidden(
                format!("permission denied: this needs `delete` and `sudo` on `{DENY_PATH}/*`").into(),
            ));
        }
    }

    update.refresh().await?;
    let record = &mut *update.record;
    let is_left = |item: &Item| matches!(item.state, ItemState::Pending | ItemState::Refused) && record.may_end(item);
    if record.is_open() && record.lists.items.iter().any(is_left) {
        return Err(Refusal::malformed(
            "some items have not ended, and could work again: run `keyward incident retry`, or close the incident by force",
        ));
    }

    let now = update.run.now();
    let mut summary = format!("lift the block of {:?} ({id})", record.summary.target);
    record.summary.blocked = false;

    if record.summary.block_only {
        summary.push_str(", so that its earlier tokens work again");
        // The block then covers nothing, so an open incident would find nothing and look finished.
        record.principal.block.issued_before = Some(Timestamp(0));
        record.summary.closed_at.get_or_insert_with(|| time(now));
        record.progress.closure = Some(Closure::Forced);
    } else {
        // Batch and access tokens are dated in whole seconds.
        let blocked = record.progress.blocked_at.unwrap_or(now);
        record.principal.block.issued_before =
            Some(Timestamp(0).plus_seconds(now.seconds()).max(Timestamp(blocked.0 + 1)));
        record.principal.block.lift = Some(Id::random(context.worker.app.barrier.entropy()));
        summary.push_str(", and give the requester its new invitation or secret id");
        update.users = users(context.worker, &record.principal)?;
    }

    update.run.save_lists(&update.record).await?;
    let notification = update.record.notification("lifted", "The block of an incident was lifted");
    let change = Change::new("incident", summary);
    let lacks_password = update.commit(LIFTED, &[notification], BlockWrite::Widening(&change)).await?;

    let mut shown = update.show().await?;
    let is_blocked =
        context.worker.blocks(update.record.principal.block.ids.get(..1).unwrap_or_default(), Timestamp::MAX)?;
    shown
        .notes
        .extend(is_blocked.then(|| "another incident still blocks it: see `keyward incident list -all`".to_owned()));

    if !update.record.summary.block_only
        && let Some(party) = party(context.worker, &update.record.principal)?
    {
        // The approval of the lift has named this step.
        update.run.caller.parent.is_approved = true;
        renew(&update.run, &party, lacks_password, &mut shown).await?;
    }
    Ok(shown)
}

/// The principal's users that log in with a password of this server.
pub(crate) fn users(worker: &Worker, principal: &Principal) -> Result<Vec<Account>, Refusal> {
    Ok(party(worker, principal)?.as_ref().map(Account::users).unwrap_or_default())
}

/// Ends the passwords that nobody has replaced since the block. Returns whether there was one.
pub(crate) fn end_passwords(draft: &mut Draft<'_>, record: &Record, users: &[Account]) -> Result<bool, Refusal> {
    let mut has_ended = false;
    for user in users {
        let Some(digest) = user.password_digest(draft)? else { continue };
        if record.progress.passwords.as_ref().is_none_or(|stolen| stolen.contains(&digest)) {
            user.end_password(draft)?;
            has_ended = true;
        }
    }
    Ok(has_ended)
}

fn party(worker: &Worker, principal: &Principal) -> Result<Option<Party>, Refusal> {
    match principal.entity {
        Some(id) => names::of_id(worker, id),
        None if principal.login_path.is_some() => Ok(names::find(worker, &principal.name)?.pop()),
        None => Ok(None),
    }
}

/// Adds a new invitation or secret id to the response. The block is lifted already, so a failure is only a warning.
async fn renew(run: &Run<'_>, party: &Party, lacks_password: bool, shown: &mut Incident) -> Result<(), Refusal> {
    let mut ended = None;
    for login in party.logins.iter().filter(|login| login.mount.type_name() != "userpass") {
        match lifetime::summary(run.worker, &login.mount, login.role.as_deref().unwrap_or_default())? {
            Some(secret_ids) if secret_ids.count == 0 => ended = Some(secret_ids),
            Some(_) => {}
            None => shown.warnings.push(format!(
                "its login at `{}` works again: if that was stolen, replace it where it was issued",
                login.mount.path
            )),
        }
    }

    let member = party.id.map_or_else(|| party.name.clone(), |id| format!("id:{}", id.to_uuid()));
    let (call, command) = if lacks_password {
        (INVITE_PERSON.at([&member], &InvitationRequest { reset: true, fallback: false }), "people invite -reset")
    } else if let Some(ended) = ended {
        let until = ended.chosen_end.map(Timestamp::rfc3339);
        (ROTATE_MACHINE.at([&member], &MachineRotation { until, ..MachineRotation::default() }), "machine rotate")
    } else {
        return Ok(());
    };

    let command = format!("`keyward {command} {}`", quoted(&party.name));
    match run.caller.call(run.worker, &call, &shown.summary.id).await {
        Ok((_, mut login)) => {
            if login.member.second_factor.is_some() {
                let reset = format!("`keyward mfa reset {}`", quoted(&party.name));
                login.notes.push(format!("the second factor stays: if a thief has it or has set it, run {reset}"));
            }
            shown.login = Some(Box::new(login));
            shown.notes.push(format!("its former login has ended; if the new one is lost, run {command}"));
        }
        Err(refusal) => shown.warnings.push(format!("its login has ended, and {command} failed: {}", cause(&refusal)?)),
    }
    Ok(())
}
