//! The secret id of a machine: the first one, its replacement, and its end.

use std::cmp::Reverse;

use keyward_api::Hidden;
use keyward_api::routes::team::ROTATE_MACHINE;
use keyward_api::team::{Member, MemberResult, NewMachine, SecretIdUse};
use keyward_auth::approle::lifetime::{self, Summary};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::{Kind, Party};
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::text::quoted;
use keyward_model::{OrderBy as _, Timestamp, duration};
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use super::lines::Lines;
use super::{create_entity, needs_binding, was_added};
use crate::access::until;
use crate::members;
use crate::steps::{Steps, text};

/// The seconds for which a login with a new role lasts.
pub(crate) const TOKEN_TTL_S: i64 = 3600;
const DEFAULT_OVERLAP: &str = "7d";
/// The `secret_id_ttl` that release 0.18 gave to every machine.
const FORMER_TTL_S: i64 = 30 * 86_400;
/// The most secret ids that a rotation ends, since it does so in one command.
const REPLACED_SECRET_IDS_MAX: usize = 128;
/// The most secret ids in the description of a machine. A role may have one for each of its processes.
const SHOWN_SECRET_IDS_MAX: usize = 8;

pub(super) struct Role<'a> {
    pub(super) mount: &'a Mount,
    pub(super) name: &'a str,
}

pub(crate) async fn rotate(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let wanted = context.input(&ROTATE_MACHINE)?;
    let mut lines = wanted.address.as_deref().map(|url| Lines::new(context, url, wanted.ca.as_deref())).transpose()?;
    let now = worker.app.barrier.effective_now();
    let given_end = wanted.until.as_deref().map(|text| until::parse_or_never(text, now)).transpose()?;
    let overlap_end = parse_overlap(wanted.overlap.as_deref().unwrap_or(DEFAULT_OVERLAP), now)?;

    let mut steps = Steps::begin(context).await?;
    let party = members::resolve(worker, Kind::Machine, name)?;
    let (role, before) = role_to_rotate(worker, &party)?;
    let path = role.path();
    steps.require(Operation::Update, &format!("{path}/secret-id-accessor/destroy"))?;
    let until = match given_end {
        Some(end) => end,
        None => kept_end(&mut steps, before.own_end, overlap_end)?,
    };
    let overlap_end = until.map_or(overlap_end, |end| end.min(overlap_end));

    let role_id = role.id(&steps).await?;
    if let Some(lines) = &mut lines
        && needs_binding(worker, &party)?
    {
        lines.bind(&mut steps);
    }

    // The limit that release 0.18 put on the role would also end the new secret id.
    if was_added(worker, &party)? && steps.get(&path).await?["data"]["secret_id_ttl"] == FORMER_TTL_S {
        steps.post(&path, &json!({ "secret_id_ttl": 0 })).await?;
        steps.notes.push("the role no longer limits its secret ids to 30 days".into());
    }
    let restrictions = before.restrictions.unwrap_or_else(|| json!({}));
    let issued = steps.post(&format!("{path}/secret-id"), &restrictions).await?;
    let secret_id = role.set_ends(&mut steps, &issued, until, overlap_end).await?;
    lifetime::end_tokens(context, role.mount, &role_id, overlap_end).await?;
    if overlap_end <= now && before.has_batch_tokens {
        lifetime::end_batch_tokens(context, role.mount, &role_id, party.id).await?;
    }

    if given_end.is_none()
        && before.last_end.is_some()
        && lifetime::summary(worker, role.mount, role.name)?.is_some_and(|after| after.last_end.is_none())
    {
        steps.notes.push("unlike the old secret id, the new one has no end: for one, rotate with -until".into());
    }
    if overlap_end <= now {
        steps.notes.push("earlier secret ids have ended, with their tokens and leases".into());
    } else if before.count > 0 {
        let next_stop = before.next_stop.map(|stop| stop.at).filter(|at| *at > now);
        let old_end = next_stop.or(before.last_end).unwrap_or(overlap_end).min(overlap_end);
        steps.notes.push(format!("deploy it before the old secret id ends, at {}", old_end.rfc3339_seconds()));
    }

    let mount = quoted(auth_mount_name(role.mount));
    respond(
        &ROTATE_MACHINE,
        &MemberResult {
            member: members::describe(worker, &party)?,
            instructions: lines.map(|lines| lines.approle(&mount, role.name, &quoted(&role_id))),
            role_id: Some(role_id),
            secret_id: Some(secret_id),
            notes: steps.notes.clone(),
            ..MemberResult::default()
        },
    )
}

/// Adds the state of the party's secret ids to its description.
pub(crate) fn describe(worker: &Worker, party: &Party, member: &mut Member) -> Result<(), Refusal> {
    let all: Vec<_> = roles_of(worker, party)?.into_iter().map(|(_, summary)| summary).collect();

    let ended = all.iter().filter(|summary| summary.count == 0).count();
    member.login_ended = ended > 0 && ended == party.logins.len();

    let mut uses: Vec<_> = all.iter().flat_map(|summary| &summary.uses).collect();
    uses.order_by_key(|it| Reverse(it.last_login.unwrap_or(it.created)));
    member.secret_ids_total = Some(uses.len()).filter(|total| *total > SHOWN_SECRET_IDS_MAX);
    for secret_id in uses.into_iter().take(SHOWN_SECRET_IDS_MAX) {
        member.secret_ids.push(SecretIdUse {
            created: secret_id.created.rfc3339_seconds(),
            until: secret_id.end.map(Timestamp::rfc3339_seconds),
            last_used: secret_id.last_login.map(Timestamp::rfc3339_seconds),
        });
    }

    let ends = all.into_iter().filter_map(|summary| summary.next_stop.map(|stop| stop.at).or(summary.last_end));
    member.login_until = ends.min().map(Timestamp::rfc3339_seconds);
    Ok(())
}

pub(super) async fn add(
    steps: &mut Steps<'_>,
    machine: &NewMachine,
    lines: &Lines,
    rights: &members::RightsChange,
) -> Result<MemberResult, Refusal> {
    let now = steps.context.worker.app.barrier.effective_now();
    let until = machine.until.as_deref().map(|text| until::parse_or_never(text, now)).transpose()?.flatten();

    let mount = steps.shared_method("approle", machine.mount.as_deref()).await?;
    let role = Role { mount: &mount, name: &machine.name };
    steps.create(&role.path(), &json!({ "token_ttl": TOKEN_TTL_S })).await?;
    let role_id = role.id(steps).await?;
    let entity = create_entity(steps, machine, &mount, &role_id).await?;
    let issued = steps.post(&format!("{}/secret-id", role.path()), &json!({})).await?;
    rights.apply(steps, entity).await?;
    // Last, because it writes the audit record that the steps precede.
    let secret_id = role.set_ends(steps, &issued, until, now).await?;

    let instructions = lines.approle(&quoted(auth_mount_name(&mount)), role.name, &role_id);
    Ok(MemberResult {
        instructions: Some(instructions),
        role_id: Some(role_id),
        secret_id: Some(secret_id),
        ..members::result(steps, entity)?
    })
}

impl Role<'_> {
    fn path(&self) -> String {
        format!("{}role/{}", self.mount.path, self.name)
    }

    pub(super) async fn id(&self, steps: &Steps<'_>) -> Result<String, Refusal> {
        let response = steps.get(&format!("{}/role-id", self.path())).await?;
        Ok(text(&response["data"]["role_id"])?.to_owned())
    }

    /// Returns the issued secret id. Its end is set after the step, because Vault's route would cut a `ttl` to the auth method's 32 days.
    async fn set_ends(
        &self,
        steps: &mut Steps<'_>,
        issued: &Value,
        until: Option<Timestamp>,
        others_until: Timestamp,
    ) -> Result<Hidden, Refusal> {
        let accessor = text(&issued["data"]["secret_id_accessor"])?;
        let end = lifetime::replace(steps.context, self.mount, accessor, until, others_until).await?;

        if let Some(end) = end {
            let cause = if Some(end) == until { "" } else { ", because its role has a secret_id_ttl" };
            steps.notes.push(format!("the new secret id ends at {}{cause}", end.rfc3339_seconds()));
        }
        Ok(Hidden::new(text(&issued["data"]["secret_id"])?))
    }
}

pub(super) fn roles_of<'a>(worker: &Worker, party: &'a Party) -> Result<Vec<(Role<'a>, Summary)>, Refusal> {
    let mut roles = Vec::new();
    for login in party.named_login.as_ref().map_or(party.logins.as_slice(), std::slice::from_ref) {
        let Some(name) = &login.role else { continue };
        let Some(summary) = lifetime::summary(worker, &login.mount, name)? else { continue };

        // A role that was made anew under the same name belongs to another machine.
        let role_id = login.account(worker)?.map(|account| account.alias).unwrap_or_default();
        if login.alias.as_ref().is_some_and(|alias| alias.eq_ignore_ascii_case(&role_id)) {
            roles.push((Role { mount: &login.mount, name }, summary));
        }
    }

    Ok(roles)
}

fn role_to_rotate<'a>(worker: &Worker, party: &'a Party) -> Result<(Role<'a>, Summary), Refusal> {
    let refuse = |cause: &str| Refusal::malformed(format!("`{}` {cause}", party.name));
    if members::describe(worker, party)?.blocked {
        return Err(refuse(&format!(
            "could not log in with a new secret id, and {}",
            members::block_words(worker, party)?
        )));
    }

    let mut roles = roles_of(worker, party)?;
    let (role, summary) =
        roles.pop().ok_or_else(|| refuse("does not log in with a secret id, so there is none to replace"))?;
    if !roles.is_empty() {
        return Err(refuse("has several roles: name one, as in `approle role NAME`"));
    }
    if summary.count > REPLACED_SECRET_IDS_MAX {
        return Err(refuse("has too many secret ids to replace at once: destroy them by their accessors"));
    }
    Ok((role, summary))
}

/// The end of a new secret id for which the request has none. It must outlast the overlap, or the rotation gains nothing.
fn kept_end(
    steps: &mut Steps<'_>,
    end: Option<Timestamp>,
    overlap_end: Timestamp,
) -> Result<Option<Timestamp>, Refusal> {
    let Some(end) = end else { return Ok(None) };
    if end <= overlap_end {
        let has_passed = end <= steps.context.worker.app.barrier.effective_now();
        return Err(Refusal::malformed(format!(
            "the machine's end, {}, {}: give its new end with -until, or -until=never",
            end.rfc3339_seconds(),
            if has_passed { "has passed" } else { "falls within the overlap" }
        )));
    }

    steps.notes.push("the machine keeps its end: -until=never lifts it".into());
    Ok(Some(end))
}

fn parse_overlap(text: &str, now: Timestamp) -> Result<Timestamp, Refusal> {
    let text = text.trim();
    // A bare number could mean days or seconds.
    let has_unit = text == "0" || text.ends_with(['d', 'h', 'm', 's']);
    let end = duration::parse(text).ok().and_then(|nanos| now.0.checked_add(nanos)).map(Timestamp);

    match end {
        Some(end) if has_unit && end >= now => Ok(end),
        _ => Err(Refusal::malformed("`overlap` must be a duration like 12h or 7d, or 0")),
    }
}
