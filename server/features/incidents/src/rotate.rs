//! Replaces exposed values by ordinary rotations, and ends the old versions after the overlap even if they are in use.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::incidents::{Kind, SecretState};
use keyward_api::reports::ExposureStatus as Status;
use keyward_api::rotations::StartRequest;
use keyward_core::error::Refusal;
use keyward_core::pipeline::author::Author;
use keyward_core::runtime::due::AT_ONCE;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_notifications::Notification;
use keyward_rotation::schedules::unattended::Unattended;
use keyward_rotation::start::OVERLAP_SAFE_S;
use keyward_rotation::{Rotation, RotationId, State, rows, target};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::changes;
use crate::record::{Record, time};
use crate::run::{Run, cause, is_temporary};
use crate::secrets::ExposedVersion;

/// The default overlap: the time for which a client uses a cached value without asking.
const OVERLAP_S: u32 = 60;
/// The same after an offboarding.
const CALM_OVERLAP_S: u32 = 86_400;
/// The most owners that get a notification of their own, and the most secrets that one names.
const NOTIFIED_MAX: usize = 50;

/// A rotation that a caller has asked for.
#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    /// The body that starts it; `None` if only a running one is to be completed.
    start: Option<Value>,
    /// The target's newest rotation at that time.
    earlier: Option<RotationId>,
    overlap_s: u32,
    round: u64,
}

/// The way to replace a value.
pub(crate) enum Replacement {
    Start(Box<StartRequest>),
    /// A running rotation has replaced it, but keeps it readable.
    Complete,
    DoubtfulHook(Box<StartRequest>),
    Manual,
}

pub(crate) fn replacement(
    worker: &Worker,
    unattended: &mut Unattended<'_>,
    record: &Record,
    secret: &ExposedVersion,
) -> Result<Replacement, Refusal> {
    let (shown, tables) = (&secret.shown, worker.tables()?);
    let Some((mount, path)) = tables.mounts.resolve(&shown.path).filter(|_| secret.shown.is_served()) else {
        return Ok(Replacement::Manual);
    };
    if shown.exposure == Status::InUse {
        let is_replaced =
            latest(worker, &shown.path)?.is_some_and(|it| it.is_active() && it.entered(State::Promoted).is_some());
        return Ok(if is_replaced { Replacement::Complete } else { Replacement::Manual });
    }
    let distrusted = |author: &Author| {
        record.progress.successor.is_none()
            && record.principal.block.covers(&author.origins(&tables.mounts), author.issued())
    };
    let Some(request) = unattended.request(mount, path, &distrusted)? else { return Ok(Replacement::Manual) };
    let served = record.lists.findings.served_keys(secret);
    let is_exposed = |key: &String| served.contains(key.as_str()) || (served.is_empty() && secret.keys.contains(key));
    let is_of_use = if request.keys.is_empty() {
        shown.exposure != Status::PartlyChanged
    } else {
        request.keys.iter().any(is_exposed)
    };
    if !is_of_use {
        return Ok(Replacement::Manual);
    }
    let is_doubtful = record.summary.kind == Kind::Principal
        && request
            .hooks
            .iter()
            .flat_map(|it| [&it.apply, &it.revoke])
            .flatten()
            .any(|hook| changes::may_have_changed(record, hook));
    Ok(if is_doubtful { Replacement::DoubtfulHook(Box::new(request)) } else { Replacement::Start(Box::new(request)) })
}

/// Orders the rotations of assessed secrets, in place of all earlier orders: those were another caller's. `generate` has
/// paths, or `PATH#KEY`, for which a random value will do.
pub(crate) fn order(
    worker: &Worker,
    record: &mut Record,
    generate: &[String],
    overlap_s: Option<u32>,
) -> Result<(), Refusal> {
    let overlap_s =
        overlap_s.unwrap_or(if record.summary.kind == Kind::Offboarding { CALM_OVERLAP_S } else { OVERLAP_S });
    record.progress.round += 1;
    let round = record.progress.round;
    let least_s = if worker.app.config.enforcement.strict { OVERLAP_SAFE_S } else { 0 };
    let (mut unattended, mut unused) = (Unattended::new(worker)?, generate.iter().collect::<BTreeSet<_>>());
    for index in 0..record.lists.secrets.len() {
        let secret = &record.lists.secrets[index];
        if !secret.is_visible || !secret.shown.state.is_exposed() {
            continue;
        }
        let (path, mut keys, mut is_named) = (&secret.shown.path, Vec::new(), false);
        for name in generate {
            if let Some(rest) = name.strip_prefix(path.as_str()).filter(|rest| rest.is_empty() || rest.starts_with('#'))
            {
                keys.extend(rest.get(1..).map(str::to_owned));
                unused.remove(name);
                is_named = true;
            }
        }
        let last = latest(worker, path)?;
        let is_running = last.as_ref().is_some_and(|last| last.is_active() && is_of(last, &record.summary.id));
        let start = match replacement(worker, &mut unattended, record, secret)? {
            _ if is_running => None,
            Replacement::Complete => None,
            Replacement::Start(request) => Some(*request),
            Replacement::DoubtfulHook(request) if is_named => Some(*request),
            _ if is_named => Some(StartRequest { keys: secret.shown.keys.clone(), ..StartRequest::default() }),
            _ => {
                record.lists.secrets[index].order = None;
                continue;
            }
        };
        let start = start.map(|request| StartRequest {
            path: Some(path.clone()),
            keys: if keys.is_empty() { request.keys } else { keys },
            generator: request.generator,
            strategy: request.strategy,
            hooks: request.hooks,
            overlap_seconds: Some(overlap_s.max(least_s)),
            auto_promote: Some(true),
            // A value that somebody stores meanwhile may come from an outside system.
            expected_version: secret.current,
            reason: Some(reason(&record.summary.id)),
            ..StartRequest::default()
        });
        let secret = &mut record.lists.secrets[index];
        let order = match secret.order.take().filter(|_| is_running) {
            Some(running) => Order { overlap_s, round, ..*running },
            None => {
                Order { start: start.map(|start| json!(start)), earlier: last.map(|last| last.id), overlap_s, round }
            }
        };
        (secret.order, secret.shown.state, secret.shown.detail) = (Some(Box::new(order)), SecretState::Rotating, None);
    }
    record.progress.rotation_due = Some(AT_ONCE);
    unused.first().map_or(Ok(()), |name| {
        Err(Refusal::malformed(format!("`{name}` is not among the exposed secrets, so nothing was changed")))
    })
}

/// One notification for each owner who has to act.
pub(crate) fn notifications(record: &Record) -> Vec<Notification> {
    let mut by_owner = BTreeMap::<&str, BTreeSet<&str>>::new();
    for secret in record.lists.secrets.iter().map(|it| &it.shown).filter(|it| it.state == SecretState::NeedsOwner) {
        let owner = secret.owner.as_deref().unwrap_or("nobody");
        let owner = if by_owner.len() < NOTIFIED_MAX || by_owner.contains_key(owner) { owner } else { "others" };
        by_owner.entry(owner).or_default().insert(&secret.path);
    }
    let notify = |(owner, paths): (&str, BTreeSet<&str>)| {
        let notification = record.notification("needs_owner", "Exposed secrets must be replaced by their owner");
        let named: Vec<_> = paths.iter().copied().take(NOTIFIED_MAX).collect();
        notification.field("owner", owner).field("count", paths.len()).field("secrets", named.join(", "))
    };
    by_owner.into_iter().map(notify).collect()
}

/// Takes the steps that are due. Returns whether an order has ended, so that the secrets must be assessed.
pub(crate) async fn advance(run: &Run<'_>, record: &mut Record) -> Result<bool, Refusal> {
    let (mut due, mut has_ended) = (None::<Timestamp>, false);
    for secret in &mut record.lists.secrets {
        let Some(order) = secret.order.take() else { continue };
        if order.round != record.progress.round {
            secret.refuse("a later request for rotations left it out".into());
            continue;
        }
        let next =
            if run.is_over() { Ok(Some(AT_ONCE)) } else { follow(run, &record.summary.id, secret, &order).await };
        let next = match next {
            Ok(next) => next,
            Err(refusal) if is_temporary(&refusal) => {
                secret.shown.detail = Some(cause(&refusal)?);
                Some(AT_ONCE)
            }
            Err(refusal) => {
                secret.refuse(cause(&refusal)?);
                None
            }
        };
        (secret.order, due) = (next.map(|_| order), due.into_iter().chain(next).min());
        has_ended |= next.is_none();
    }
    record.progress.rotation_due = due;
    Ok(has_ended)
}

/// Goes by the rows of the rotation alone, so a repetition after a crash starts no second one. Returns the time of the next step.
async fn follow(
    run: &Run<'_>,
    incident: &str,
    secret: &mut ExposedVersion,
    order: &Order,
) -> Result<Option<Timestamp>, Refusal> {
    loop {
        let (last, shown) = (latest(run.worker, &secret.shown.path)?, &mut secret.shown);
        let is_own = last
            .as_ref()
            .is_some_and(|it| order.start.is_none() || (Some(it.id) != order.earlier && is_of(it, incident)));
        if is_own {
            shown.rotation = last.as_ref().map(|last| last.id.to_string());
        }
        let (request, _) = match (last, &order.start) {
            (Some(last), _) if matches!(last.state, State::Promoted | State::OverlapDone) => {
                let end = last.entered(State::Promoted).unwrap_or_default().plus_seconds(order.overlap_s.into());
                if order.overlap_s > 0 && run.now() < end {
                    shown.detail = Some(format!("version {} stays readable until {}", last.from, time(end)));
                    return Ok(Some(end));
                }
                let body = json!({ "force": true, "reason": reason(incident) });
                run.post(incident, &format!("rotations/{}/complete", last.id), &body).await?
            }
            (Some(last), _) if last.is_active() => {
                let cause = last
                    .pending
                    .and_then(|pending| pending.cause)
                    .map(|cause| format!(": {cause}"))
                    .unwrap_or_default();
                shown.detail = Some(format!("it waits for {}, which is {}{cause}", last.id, last.state.name()));
                return Ok(Some(AT_ONCE));
            }
            (Some(last), start) if is_own && last.state == State::Completed => {
                secret.is_rotated = start.as_ref().is_some_and(|start| start["keys"].is_null());
                return Ok(None);
            }
            (Some(last), _) if is_own => {
                return Err(Refusal::malformed(
                    last.error.unwrap_or_else(|| format!("the rotation is {}", last.state.name())),
                ));
            }
            (_, Some(start)) => run.post(incident, "rotations", start).await?,
            (_, None) => return Ok(None),
        };
        shown.request_id = Some(request.to_uuid());
        if run.is_over() {
            return Ok(Some(AT_ONCE));
        }
    }
}

fn latest(worker: &Worker, name: &str) -> Result<Option<Rotation>, Refusal> {
    let tables = worker.tables()?;
    let Some((mount, typed)) = tables.mounts.resolve(name) else { return Ok(None) };
    target::of(mount).parse_path(typed).map_or(Ok(None), |path| rows::latest(worker, mount.id, path))
}

fn reason(incident: &str) -> String {
    format!("incident {incident}")
}

fn is_of(rotation: &Rotation, incident: &str) -> bool {
    rotation.history.first().is_some_and(|first| first.reason == Some(reason(incident)))
}
