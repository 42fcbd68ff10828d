//! Starts ordinary rotations for the exposed keys that somebody names or that a hook applies, and for static roles.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::incidents::{Kind, NOT_ROTATED, Variable};
use keyward_api::rotations::StartRequest;
use keyward_api::routes::rotations::START_ROTATION;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_notifications::Notification;
use keyward_rotation::start::OVERLAP_SAFE_S;
use keyward_rotation::{Rotation, State, rows, schedules, target};

use crate::credentials::Place;
use crate::record::Record;
use crate::run::{Run, cause};
use crate::{changes, credentials};

/// The warning of a `rotate` that has nothing to do.
pub(crate) const NOTHING_TO_ROTATE: &str = "no rotation was started: Keyward replaces an exposed value only for a \
                                            static role, a key that a hook applies, or one that you name with \
                                            `-generate-for=PATH#KEY`";
/// The default overlap: the time for which a client uses a cached value without asking.
const OVERLAP_S: u32 = 60;
/// The same after an offboarding.
const CALM_OVERLAP_S: u32 = 86_400;
/// The most owners that get a notification of their own, and the most secrets that one names.
const NOTIFIED_MAX: usize = 50;

/// The variables that these paths, or `PATH#KEY`, mean.
pub(crate) fn find_named(worker: &Worker, record: &Record, names: &[String]) -> Result<Vec<Variable>, Refusal> {
    let all = credentials::all(worker, record)?;
    let find = |name: &String| {
        let place = all.iter().flat_map(|it| &it.served).find_map(|place| {
            let rest = name.strip_prefix(place.path)?;
            let key = if rest.is_empty() { rest } else { rest.strip_prefix('#')? };
            let is_meant = key.is_empty() || place.key.is_empty() || key == place.key;
            is_meant.then(|| Variable { path: place.path.to_owned(), key: key.to_owned() })
        });
        place.ok_or_else(|| {
            Refusal::malformed(format!("`{name}` is not among the exposed secrets, so nothing was changed"))
        })
    };
    names.iter().map(find).collect()
}

/// Starts those that are not running yet. Returns a warning for each that could not be started, or `None`
/// if there is nothing that Keyward may replace.
pub(crate) async fn start(
    run: &Run<'_>,
    record: &Record,
    named: &[Variable],
    overlap_s: Option<u32>,
) -> Result<Option<Vec<String>>, Refusal> {
    let worker = run.worker;
    let usual_s = if record.summary.kind == Kind::Offboarding { CALM_OVERLAP_S } else { OVERLAP_S };
    // Under `strict`, a rotation with a shorter overlap would be refused.
    let least_s = if worker.app.config.enforcement.strict { OVERLAP_SAFE_S } else { 0 };

    let open = credentials::all(worker, record)?.into_iter().filter(|it| it.answer.is_none());
    let places: Vec<_> = open.flat_map(|it| it.served).filter(|it| it.is_current || it.parts.is_empty()).collect();
    let current: BTreeSet<_> = places.iter().filter(|it| it.is_current).map(Place::variable).collect();
    let variables: BTreeSet<_> = places.iter().map(Place::variable).chain(named.iter().cloned()).collect();

    let mut warnings = Vec::new();
    let mut has_any = false;
    let turn = run.further_turn();
    for variable in variables {
        if turn.is_spent() {
            warnings
                .push(format!("time ran out at {variable}: repeat `keyward incident rotate {}`", record.summary.id));
            break;
        }
        // If the running one leaves the exposed value current, the refusal of the next says what to do.
        let is_current = current.contains(&variable)
            || (variable.key.is_empty() && current.iter().any(|it| it.path == variable.path));
        if running(worker, &variable)?.is_some_and(|it| !is_current || !keeps_current(&it)) {
            has_any = true;
            continue;
        }

        let is_named = named.contains(&variable);
        let request = match replacement(worker, &variable).await? {
            Some(request) if is_named || !has_doubtful_hook(record, &request) => request,
            None if is_named => {
                let keys = Vec::from_iter((!variable.key.is_empty()).then(|| variable.key.clone()));
                StartRequest { keys, ..StartRequest::default() }
            }
            _ => continue,
        };
        has_any = true;

        let call = START_ROTATION.with(&StartRequest {
            path: Some(variable.path.clone()),
            overlap_seconds: Some(overlap_s.unwrap_or(usual_s).max(least_s)),
            auto_promote: Some(true),
            reason: Some(reason(record)),
            keys: request.keys,
            generator: request.generator,
            strategy: request.strategy,
            hooks: request.hooks,
            ..StartRequest::default()
        });
        if let Err(refusal) = run.caller.call(worker, &call, &record.summary.id).await {
            warnings.push(format!("{variable} {NOT_ROTATED}: {}", cause(&refusal)?));
        }
    }
    Ok((has_any || !warnings.is_empty()).then_some(warnings))
}

/// The settings with which Keyward may replace a variable that nobody has named.
pub(crate) async fn replacement(worker: &Worker, variable: &Variable) -> Result<Option<StartRequest>, Refusal> {
    let tables = worker.tables()?;
    let Some((mount, path)) = tables.mounts.resolve(&variable.path) else { return Ok(None) };
    let found = Box::pin(schedules::replacement(worker, mount, path, &variable.key)).await;
    found.or_else(|refusal| cause(&refusal).map(|_| None))
}

/// Whether a thief may have changed a hook, which would then send it the new value.
pub(crate) fn has_doubtful_hook(record: &Record, request: &StartRequest) -> bool {
    let mut hooks = request.hooks.iter().flat_map(|it| [&it.apply, &it.revoke]).flatten();
    record.summary.kind == Kind::Principal && hooks.any(|hook| changes::may_have_changed(record, hook))
}

/// One notification for each owner of an open credential that no rotation replaces.
pub(crate) fn notifications(worker: &Worker, record: &Record) -> Result<Vec<Notification>, Refusal> {
    let owners = record.owners();
    let mut by_owner = BTreeMap::<&str, BTreeSet<&str>>::new();
    for credential in credentials::all(worker, record)?.iter().filter(|it| it.answer.is_none()) {
        for place in credential.served.iter().chain(credential.places.first()) {
            if running(worker, &place.variable())?.is_none() {
                let owner = owners.get(place.path).copied().unwrap_or("nobody");
                let owner =
                    if by_owner.len() < NOTIFIED_MAX || by_owner.contains_key(owner) { owner } else { "others" };
                by_owner.entry(owner).or_default().insert(place.path);
            }
        }
    }

    let notify = |(owner, paths): (&str, BTreeSet<&str>)| {
        let notification = record.notification("needs_owner", "Exposed secrets must be replaced by their owner");
        let named: Vec<_> = paths.iter().copied().take(NOTIFIED_MAX).collect();
        notification.field("owner", owner).field("count", paths.len()).field("secrets", named.join(", "))
    };
    Ok(by_owner.into_iter().map(notify).collect())
}

/// The rotation of a variable or role that has not ended yet.
pub(crate) fn running(worker: &Worker, variable: &Variable) -> Result<Option<Rotation>, Refusal> {
    newest(worker, &variable.path, |it| it.is_active() && (variable.key.is_empty() || it.has_key(&variable.key)))
}

/// Whether a running rotation is past the step that replaces the current value.
pub(crate) fn keeps_current(rotation: &Rotation) -> bool {
    rotation.state == State::RollingBack || rotation.entered(State::Promoted).is_some()
}

/// Whether a rotation that the incident has started for its target has not ended yet.
pub(crate) fn is_under_way(worker: &Worker, record: &Record) -> Result<bool, Refusal> {
    let is_own = |it: &Rotation| it.history.first().is_some_and(|first| first.reason == Some(reason(record)));
    Ok(newest(worker, &record.summary.target, |it| it.is_active() && is_own(it))?.is_some())
}

/// The latest wanted rotation of the secret or role at a path with its mount.
pub(crate) fn newest(
    worker: &Worker,
    name: &str,
    is_wanted: impl Fn(&Rotation) -> bool,
) -> Result<Option<Rotation>, Refusal> {
    let tables = worker.tables()?;
    let Some((mount, typed)) = tables.mounts.resolve(name) else { return Ok(None) };
    let Some(path) = target::of(mount).parse_path(typed) else { return Ok(None) };
    rows::newest(worker, mount.id, path, is_wanted)
}

fn reason(record: &Record) -> String {
    format!("incident {}", record.summary.id)
}
