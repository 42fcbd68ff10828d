//! Plans and opens an incident. Nothing that takes long comes before the block.

use keyward_api::incidents::{Incident, ItemState, Kind, SecretState, Summary};
use keyward_api::reports::ExposureStatus;
use keyward_approvals::Applied;
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::identity::token::{self, LoginOrigin};
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::queue::RowLock;
use keyward_model::{Id, Secret, Timestamp, Ulid};
use keyward_notifications::enqueue;
use keyward_policy::Operation;
use keyward_reports::Inquiry;
use keyward_rotation::Scope;
use keyward_state::Draft;
use keyward_wire::fields::Field;

use crate::changes::Search;
use crate::endpoints::name_in_audit;
use crate::principal::{self, Principal};
use crate::record::{self, Lists, Progress, Record, time};
use crate::run::Run;
use crate::secrets::{self, ExposedVersion};
use crate::{contain, input, inventory, lockout, retire, rotate, view};

pub(crate) const FIELDS: &[Field] = &[
    Field::text("principal"),
    Field::text("secret"),
    Field::text("since"),
    Field::text("reason"),
    Field::bool("offboard"),
    Field::text("successor"),
    Field::bool("disable"),
    Field::bool("generate"),
    Field::text("overlap"),
    Field::bool("allow_lockout"),
    Field::NO_OTHERS,
];
/// The most incidents that are open at once.
const OPEN_MAX: usize = 1000;
/// The most credentials that one offboarding hands over.
const HANDED_OVER_MAX: usize = 1000;

pub(crate) async fn plan(context: &Context<'_>) -> Result<Incident, Refusal> {
    let run = Run::of(context)?;
    let mut record = Box::pin(prepare(context, &run)).await?;
    let mut lockouts = Vec::new();
    if record.has_principal() {
        lockouts = lockout::of(context, &record.principal.block).await?;
        record.progress.block_refusal = record.principal.missing_right(context)?;
    }
    view::refresh(&run, &mut record).await?;
    let (generates, disables) = (input::flag(context.params, "generate")?, record.progress.disable.is_some());
    for secret in record.lists.secrets.iter_mut().filter(|_| generates || disables) {
        (secret.shown.state, secret.shown.detail) =
            (if generates { SecretState::Automatic } else { SecretState::NeedsOwner }, None);
    }
    Ok(Incident { lockouts, ..view::of(&run, &record).await? })
}

pub(crate) async fn open(context: &Context<'_>) -> Result<Incident, Refusal> {
    let (run, worker) = (Run::of(context)?, context.worker);
    let mut record = Box::pin(prepare(context, &run)).await?;
    if record.has_principal() && !input::flag(context.params, "allow_lockout")? {
        check_lockouts(context, &record).await?;
    }
    // A caller who repeats the command after a failure continues the same incident.
    let all = open_records(context)?;
    let same = all.iter().find(|other| is_same(other, &record)).map(|other| other.id);
    let _lock = RowLock::acquire(worker, &record::key(same.unwrap_or(record.id))).await;
    let known = same.map(|id| Record::load(worker, id)).transpose()?;
    let version = |record: &Record| record.lists.secrets.first().map(|secret| secret.shown.version);
    let is_continued = |known: &Record| {
        let is_rotating = known.progress.rotation_due.is_some() && record.progress.disable.is_none();
        is_same(known, &record) && (known.has_principal() || is_rotating || version(known) == version(&record))
    };
    if let Some(mut known) = known.filter(is_continued) {
        known.progress.disable = record.progress.disable;
        if record.since < known.since {
            (known.since, known.summary.since, known.progress.counted_at) = (record.since, record.summary.since, None);
        }
        record = known;
    } else if all.len() >= OPEN_MAX {
        return Err(Refusal::malformed(format!("{OPEN_MAX} incidents are open, which is the limit: close one")));
    }
    record.summary.id = record::name(record.id);
    if !record.has_principal() && record.progress.disable.is_none() {
        let generate: Vec<_> =
            input::flag(context.params, "generate")?.then(|| record.summary.target.clone()).into_iter().collect();
        secrets::assess(&run, &mut record).await?;
        // The caller has named it, and an outage of the remote decision point must only delay its rotation.
        for secret in &mut record.lists.secrets {
            (secret.is_visible, secret.current) = (true, secret.current.or(secret.shown.version));
        }
        rotate::order(worker, &mut record, &generate, input::overlap_s(context.params)?)?;
        record.progress.rotator = Some(Author::of(context)?);
    }
    let rotates = !record.has_principal() && record.progress.disable.is_none();
    Box::pin(begin(context, &run, &mut record)).await?;
    if rotates {
        rotate::advance(&run, &mut record).await?;
        secrets::assess(&run, &mut record).await?;
        retire::advance(&run, &mut record).await?;
        run.save(&record).await?;
    }
    view::of(&run, &record).await
}

pub(crate) async fn check_lockouts(context: &Context<'_>, record: &Record) -> Result<(), Refusal> {
    let lockouts = lockout::of(context, &record.principal.block).await?;
    if lockouts.is_empty() {
        return Ok(());
    }
    let reasons = lockouts.join(", and ");
    Err(Refusal::malformed(format!(
        "nothing was changed, because {reasons}: confirm that by opening the incident with `allow_lockout` (-allow-lockout)"
    )))
}

/// Stores the incident with its block in one command, and then takes the other steps of the containment as this caller.
pub(crate) async fn begin(context: &Context<'_>, run: &Run<'_>, record: &mut Record) -> Result<(), Refusal> {
    let (is_new, needs_block) =
        (record.timeline.is_empty(), record.has_principal() && record.progress.blocked_at.is_none());
    record.progress.block_refusal = record.principal.missing_right(context)?.filter(|_| needs_block);
    let blocks = needs_block && record.progress.block_refusal.is_none();
    (record.progress.responder, record.progress.is_containing) = (Some(Author::of(context)?), true);
    record.progress.search = Search::new(record.has_principal());
    record.summary.blocked |= blocks;
    let verb = if is_new { "opened the incident" } else { "repeated the containment" };
    record.push_event(
        run.event(format!("{verb}{}", if blocks { ", and blocked the principal" } else { "" }), context.request.id),
    );
    let (parts, mut notifications) = (if is_new { record.changed_parts(run.worker)? } else { Vec::new() }, Vec::new());
    if is_new {
        notifications.push(record.notification("opened", "An incident was opened").field("by", run.caller_name()));
        notifications.extend(rotate::notifications(record));
    }
    name_in_audit(context, record);
    let decide = |draft: &mut Draft<'_>| {
        if blocks {
            record.progress.blocked_at = Some(draft.now());
            record.principal.block.put(draft, record.id)?;
        }
        parts.iter().try_for_each(|(key, body)| record::put(draft, key, body))?;
        notifications.iter().try_for_each(|notification| enqueue(draft, notification))?;
        record.put_head(draft)
    };
    context.write_step(decide).await?;
    for item in record.lists.items.iter_mut().filter(|item| item.state == ItemState::Refused) {
        (item.state, item.detail) = (ItemState::Pending, None);
    }
    contain::advance(run, record).await?;
    run.save(record).await
}

fn is_same(known: &Record, new: &Record) -> bool {
    let (one, other) = (&known.principal.block, &new.principal.block);
    known.is_open()
        && known.summary.kind == new.summary.kind
        && (&one.ids, one.successor, one.issued_before) == (&other.ids, other.successor, None)
        && (new.has_principal() || known.summary.target == new.summary.target)
}

fn open_records(context: &Context<'_>) -> Result<Vec<Record>, Refusal> {
    record::open_ids(context.worker)?.into_iter().rev().map(|(id, _)| Record::head(context.worker, id)).collect()
}

/// The record that a request describes, without a name yet.
async fn prepare(context: &Context<'_>, run: &Run<'_>) -> Result<Record, Refusal> {
    let (params, now) = (context.params, run.now());
    let (name, path) = (input::text(params, "principal")?.map(Secret::new), input::text(params, "secret")?);
    let (offboard, successor) = (input::flag(params, "offboard")?, input::text(params, "successor")?);
    let (disables, rotates) =
        (input::flag(params, "disable")?, input::overlap_s(params)?.is_some() || input::flag(params, "generate")?);
    let since = input::text(params, "since")?.map(|text| keyward_reports::parse_since(&text, now)).transpose()?;
    let summary = Summary {
        id: String::new(),
        kind: if offboard { Kind::Offboarding } else { Kind::Principal },
        target: String::new(),
        reason: input::text(params, "reason")?,
        since: since.map(time),
        opened_by: run.caller_name(),
        opened_at: time(now),
        closed_at: None,
        blocked: false,
    };
    let id = Id(Ulid::new(now, run.worker.app.barrier.entropy()).0.to_be_bytes());
    let (principal, progress, lists) = (Principal::default(), Progress::default(), Lists::default());
    let mut record = Record { id, summary, since, opened: now, principal, progress, timeline: Vec::new(), lists };
    match (name, path) {
        _ if successor.is_some() && !offboard => return Err(Refusal::malformed("`successor` needs `offboard`")),
        _ if disables && rotates => return Err(Refusal::malformed("`disable` excludes `generate` and `overlap`")),
        (Some(name), None) if !disables && !rotates => {
            record.principal = find_principal(context, name.expose()).await?;
            record.summary.target = record.principal.name.clone();
        }
        (None, Some(path)) if !offboard && since.is_none() => set_secret(run, &mut record, &path, disables)?,
        _ => {
            return Err(Refusal::malformed(
                "give either `principal`, which takes `since` and `offboard`, or `secret`, which takes `disable`, `generate` and `overlap`",
            ));
        }
    }
    if let Some(name) = successor {
        set_successor(context, &mut record, &name).await?;
    }
    Ok(record)
}

async fn find_principal(context: &Context<'_>, text: &str) -> Result<Principal, Refusal> {
    // An open incident still knows the token that it has removed.
    let accessor = text.strip_prefix("accessor:").unwrap_or(text);
    let (by_accessor, by_key) =
        (origins::of_accessor(accessor), origins::of_key(&token::key_of(&*context.keys()?, text)));
    let is_named = |it: &Principal| {
        it.name == text || it.block.ids.first() == Some(&by_accessor) || it.block.ids.contains(&by_key)
    };
    let mut known = open_records(context)?.into_iter().filter(|it| it.summary.blocked).map(|it| it.principal);
    if let Some(known) = known.find(|it| it.entity.is_none() && is_named(it)) {
        return Ok(known);
    }
    match principal::find(context, text).await? {
        Some(found) => Ok(found),
        None => Err(principal::unknown(context.worker)?),
    }
}

/// Local policies decide, so that a version can be disabled while the remote decision point is down.
fn set_secret(run: &Run<'_>, record: &mut Record, path: &str, disables: bool) -> Result<(), Refusal> {
    let request = run.caller.local_request();
    let audit = run.caller.audit(run.worker, &request);
    let caller = run.caller.authorizer(run.worker, &request, &audit);
    let unknown = || Refusal::malformed("there is no secret at this path whose metadata this token may list and read");
    let path = Scope::of_path(caller, path.trim_start_matches('/')).map_err(|_| unknown())?.typed_path();
    let state = Inquiry::new(caller, None)?.state(&path, 0, record.opened)?;
    let state = state.filter(|it| it.current.is_some() || it.status == ExposureStatus::Unknown).ok_or_else(unknown)?;
    if disables {
        let unsupported = Refusal::malformed("only a KV version 2 secret that this server stores can be disabled");
        record.progress.disable = Some(state.id.zip(state.current).ok_or(unsupported)?);
    }
    let status = if state.current.is_some() { ExposureStatus::Current } else { ExposureStatus::Unknown };
    record.lists.secrets.push(ExposedVersion::new(path.clone(), state.current, state.owner, status));
    (record.summary.kind, record.summary.target) = (Kind::Secret, path);
    Ok(())
}

async fn set_successor(context: &Context<'_>, record: &mut Record, name: &str) -> Result<(), Refusal> {
    let (worker, tables) = (context.worker, context.worker.tables()?);
    let unfit = || {
        Refusal::malformed(
            "the principal and the successor must be two people who have logged in, and the successor must still be able to",
        )
    };
    let successor = principal::find(context, name).await?.ok_or_else(unfit)?;
    let entity =
        successor.entity.filter(|id| record.principal.entity.is_some_and(|own| own != *id)).ok_or_else(unfit)?;
    // The schedules will act with the successor's rights.
    if context.session()?.token.entity != Some(entity)
        && let Some(path) = &successor.login_path
        && !context.rights()?.allows(Operation::Update, path)
    {
        return Err(Refusal::Forbidden(format!("permission denied: this successor needs `update` on `{path}`").into()));
    }
    for alias in subjects::aliases_of(&mut Applied::of(worker)?, entity)? {
        let is_personal = tables.mounts.iter().any(|mount| mount.id == alias.place.mount && mount.admits_people());
        if is_personal && record.progress.successor.is_none() {
            let login = LoginOrigin { mount: alias.place.mount, alias: alias.place.name };
            record.progress.successor =
                Author::of_login(context, login, alias.metadata.get("role").map(String::as_str), &successor.name)?;
        }
    }
    if record.progress.successor.is_none()
        || !worker.identity_of(entity)?.enabled
        || worker.blocks(&[entity], Timestamp::MAX)?
    {
        return Err(unfit());
    }
    let services = Box::pin(inventory::take(worker, record)).await?.services;
    if services.len() > HANDED_OVER_MAX {
        return Err(Refusal::malformed(format!("at most {HANDED_OVER_MAX} tokens and secret ids can be handed over")));
    }
    (record.principal.block.spared, record.principal.block.successor) = (services.into_iter().collect(), Some(entity));
    Ok(())
}
