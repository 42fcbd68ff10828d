//! Lists, adds and removes groups. A group needs no member to be given access.

use keyward_api::directory::PartyQuery;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::routes::team::{ADD_GROUP, LIST_GROUPS, REMOVE_GROUP, SEARCH_DIRECTORY};
use keyward_api::team::{Entry, GroupPage, GroupResult, GroupSummary, Level};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::{Group, GroupKind};
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::{self, Kind, Party};
use keyward_core::pipeline::pep::delegate::Delegate;
use keyward_core::pipeline::team::ADMIN_POLICY;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_model::secret_uri::covers;
use keyward_model::text::quoted;
use keyward_policy::Operation;
use keyward_usage::DEPENDENCE_DAYS;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use crate::access::removal::entries_reaching;
use crate::members::authors::RunningSettings;
use crate::members::harm::{self, RecentReads};
use crate::members::{self, new_name};
use crate::steps::Steps;

pub(crate) async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    // The search is a request of the caller, who therefore needs the right to it.
    let query =
        PartyQuery { kind: Some(Kind::Group), after: context.input(&LIST_GROUPS)?.after, ..PartyQuery::default() };
    let (_, found) = Delegate::of(context)?.call(worker, &SEARCH_DIRECTORY.with(&query), "").await?;

    let mut groups = Vec::new();
    for id in found.parties.iter().filter_map(|party| Id::from_uuid(party.id.as_deref()?)) {
        let group = subjects::group(&mut Applied::of(worker)?, id)?;
        groups.extend(group.map(|group| describe(worker, &group)).transpose()?);
        tokio::task::coop::consume_budget().await;
    }
    respond(&LIST_GROUPS, &GroupPage { groups, next: found.next })
}

pub(crate) async fn add(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let name = context.input(&ADD_GROUP)?.name;
    let steps = Steps::begin(context).await?;
    let path = format!("identity/group/name/{name}");
    steps.require(Operation::Update, &path)?;

    let unchanged = subjects::group_named(&mut Applied::of(worker)?, &name)?.is_some();
    if !unchanged {
        new_name::check(worker, &name, None)?;
        context.name_object(&format!("{}/{name}", context.request.path), "");
        steps.post(&path, &json!({})).await?;
    }

    let group = subjects::group_named(&mut Applied::of(worker)?, &name)?.ok_or(Refusal::Absent)?;
    respond(&ADD_GROUP, &GroupResult { group: describe(worker, &group)?, unchanged, notes: Vec::new() })
}

pub(crate) async fn remove(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let force = context.input(&REMOVE_GROUP)?.force;
    let steps = Steps::begin(context).await?;
    let id = members::resolve(worker, Kind::Group, name)?.id.ok_or(Refusal::Absent)?;
    let group = subjects::group(&mut Applied::of(worker)?, id)?.ok_or(Refusal::Absent)?;
    let path = format!("identity/group/name/{}", group.name);
    steps.require(Operation::Delete, &path)?;

    let shown = describe(worker, &group)?;
    if shown.members > 0 && !force.is_all() {
        Refusal::unless_accepted(&force, findings(context, &group).await?)?;
    }

    let running = RunningSettings::load(worker).await;
    // That route removes the entries too.
    steps.delete(&path).await?;

    let notes = running.stopped(context).await;
    respond(&REMOVE_GROUP, &GroupResult { group: shown, unchanged: false, notes })
}

fn describe(worker: &Worker, group: &Group) -> Result<GroupSummary, Refusal> {
    let state = &mut Applied::of(worker)?;
    let entities = subjects::members(state, subjects::ENTITY_MEMBERS, group.id)?.len();
    Ok(GroupSummary {
        name: group.name.clone(),
        id: group.id.to_uuid(),
        members: entities + subjects::members(state, subjects::GROUP_MEMBERS, group.id)?.len(),
        external: group.kind == GroupKind::External,
    })
}

/// The administrators and the programs that depend on a group with members.
async fn findings(context: &Context<'_>, group: &Group) -> Result<Vec<Finding>, Refusal> {
    let name = &group.name;
    let mut found = Vec::new();
    if group.policies.iter().any(|policy| policy == ADMIN_POLICY) {
        let finding = Finding::new(HarmKind::LocksOut, format!("the group `{name}` makes its members administrators"));
        found.push(finding.remedy("first run `keyward people change NAME -admin` for those who stay"));
    }

    let parties = members_within(context.worker, group.id)?;
    let RecentReads { by_machine, gap } = harm::recent_reads(context, &parties).await?;
    let principal = format!("id:{}", group.id);
    for (machine, paths) in by_machine {
        let Some(id) = machine.id else { continue };
        let entries = entries_reaching(context.worker, id).await?;
        let is_lost = |path: &String| {
            let gives_value = |entry: &&Entry| !matches!(entry.level, Level::Names | Level::Rotate);
            let mut givers = entries.iter().filter(gives_value).filter(|entry| covers(&entry.path, path)).peekable();
            givers.peek().is_some() && givers.all(|entry| entry.principal == principal)
        };

        if paths.iter().any(is_lost) {
            let reader = &machine.name;
            let text = format!("`{reader}` has read secrets through the group `{name}` within {DEPENDENCE_DAYS} days");
            let remedy = format!("first give it an entry of its own, with `keyward access allow {}`", quoted(reader));
            found.push(Finding::new(HarmKind::InUse, text).remedy(remedy));
        }
    }

    found.extend(gap);
    Ok(found)
}

/// The people and machines in a group, and in the groups within it.
fn members_within(worker: &Worker, group: Id) -> Result<Vec<Party>, Refusal> {
    let state = &mut Applied::of(worker)?;
    let mut entities = std::collections::BTreeSet::new();
    let mut groups = vec![group];
    let mut visited = 0;
    while let Some(&next) = groups.get(visited) {
        entities.extend(subjects::members(state, subjects::ENTITY_MEMBERS, next)?);
        let mut inner = subjects::members(state, subjects::GROUP_MEMBERS, next)?;
        inner.retain(|id| !groups.contains(id));
        groups.extend(inner);
        visited += 1;
    }
    entities.into_iter().filter_map(|id| names::of_id(worker, id).transpose()).collect()
}
