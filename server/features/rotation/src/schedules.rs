//! Schedules and deadlines of secrets and folders.
//!
//! A schedule is a row at a path or key. The `survey` walks all secrets: it stores the due time of each scheduled
//! one in a queue, and counts the late ones. The `runner` starts the rotations at the head of the queue, each with the
//! rights that the schedule's `author` has on that secret then.

mod administer;
mod ages;
mod assess;
pub mod authors;
pub mod exposed;
mod keys;
mod merge;
mod preview;
mod report;
pub(crate) mod roles;
mod rows;
mod runner;
mod selection;
mod settings;
mod shortcuts;
mod survey;
mod timing;
pub mod walk;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use keyward_api::outcome::Accepted;
use keyward_api::rotations::{Hooks, StartRequest, Strategy};
use keyward_api::schedules::{self as api, RotationStatus, ScheduleStatus, Settings};
use keyward_core::authorization::secret::{Authorizer, ReadMetadata};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::context::Context;
use keyward_core::request::input::invalid;
use keyward_core::runtime::due::{TenantJob, earliest};
use keyward_core::runtime::job::{self, JOB_INTERVAL, RunsOn};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount};
use keyward_kv::{Attributes, SecretRecord};
use keyward_model::Id;
use keyward_model::event::EventKind;
use keyward_secrets::store::{Fetched, KV2, SecretStore};
use keyward_state::Draft;

pub use self::administer::Administer;
pub use self::ages::{Age, Ages};
pub use self::assess::owner;
pub(crate) use self::assess::record;
use self::assess::{Assessment, Assessor, Loaded};
pub use self::report::{PageQuery, list, overdue};
use self::rows::Schedule;
use self::selection::Selection;
pub use self::survey::{Census, census, tenant_census};
use crate::{Rotation, Scope, hooks, retention, start, target};

/// The job that runs schedules.
pub(crate) const JOB: TenantJob = TenantJob {
    next_due: |tenant| tenant.unless_suspended(earliest([survey::next_due(tenant), rows::next_due(tenant)])),
    run: |worker, stop| Box::pin(job::repeat(worker, stop, "schedules", (RunsOn::Leader, JOB_INTERVAL), step)),
};

/// A request to set a schedule.
#[derive(Debug)]
pub struct NewSchedule {
    /// The key of the secret, for a schedule of that key alone.
    pub key: Option<String>,
    /// Its settings.
    pub settings: Settings,
    /// See [`api::ScheduleRequest::preview`].
    pub is_preview: bool,
    /// With [`api::ScheduleRequest::merge`], the settings as the request has written them.
    pub changes: Option<serde_json::Value>,
    /// See [`api::ScheduleRequest::force`].
    pub force: Accepted,
}

/// One bounded step of the job. It reads no row unless something is due or a schedule has changed.
///
/// # Errors
/// A row cannot be read or written.
pub async fn step(worker: &Worker) -> Result<(), Refusal> {
    // A failed survey must not stop the rotations that are already queued.
    let surveyed = survey::step(worker).await;
    runner::step(worker).await.and(surveyed)
}

/// Sets the schedule of a secret, or of a folder, whose `path` is empty or ends with a slash.
///
/// # Errors
/// The settings are invalid or would cause a loss, the caller lacks a right, or there is no such secret.
pub async fn set(
    context: &Context<'_>,
    mount: &Arc<Mount>,
    path: &str,
    new: NewSchedule,
) -> Result<api::Schedule, Refusal> {
    let worker = context.worker;
    let caller = context.authorizer()?;
    let administer = caller.authorize(mount, path, Administer)?;
    check_mount(mount)?;
    let earlier = rows::schedules_at(worker, mount.id, path)?;
    let NewSchedule { key, mut settings, is_preview, changes, force } = merge::onto(new, path, &earlier)?;
    if settings.expires.is_some() {
        if key.is_none() {
            return Err(invalid("an expiry date belongs to one key: name it as `PATH#KEY`"));
        }
        // Its issuer ends such a key, so the schedule of a folder must not replace it with a random value.
        settings.paused |= settings.interval.is_none() && settings.cron.is_none();
    }
    if let Some(key) = &key {
        if settings.keys.iter().any(|other| other != key) {
            return Err(invalid("name the keys either in `keys` or in the URI"));
        }
        if settings.interval.is_none() && settings.cron.is_none() && !settings.paused {
            let text = "the schedule of a key needs `interval`, `cron` or `paused`, since it takes the place of its \
                        folder's: for only a deadline, give `paused` with `max_age`";
            return Err(invalid(text));
        }
        settings.keys = vec![key.clone()];
    }

    let now = worker.app.barrier.effective_now();
    let schedule = Schedule {
        mount: mount.id,
        path: path.to_owned(),
        key,
        generated_only: false,
        settings,
        author: Author::of(context)?,
        set_at: now,
        is_destruction_approved: false,
        is_external: !mount.is_local(),
        revision: Id::random(worker.app.barrier.entropy()),
    };

    let loaded = Rc::new(Loaded::new(worker, schedule)?);
    let Loaded { schedule, rules, .. } = &*loaded;
    let request = rules.start_request(&schedule.settings, now, worker.app.config.enforcement.strict);
    start::check(&request)?;
    loaded.authorize(caller, mount, path)?;
    if schedule.is_external && request.canary.is_some_and(|canary| canary.enabled) {
        return Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, "an external store has no canary"));
    }

    if !loaded.rotates_or_pauses() {
        authorize_enclosing(caller, mount, path, None)?;
    }

    if let Some(departure) = loaded.author.departure() {
        let text = format!("the holder of this token cannot be the author of a schedule: {departure}");
        return Err(Refusal::Described(Problem::ACCESS_DENIED, text.into()));
    }

    // A rule may depend on a part of this request that is not stored.
    if !loaded.applies_to(worker, mount, path) {
        let text = "the rules do not permit this without a request, or your user or role has lost the right";
        return Err(Refusal::explained(Problem::ACCESS_DENIED, text));
    }

    authors::check_lasting_right(context, mount, &loaded)?;

    if request.destroy_after_seconds.is_some() {
        retention::check(&Scope::for_caller(caller, mount, path)?, request.destroy_after_seconds, 0)?;
    }

    // Otherwise a misspelt password policy would show only at the first rotation.
    if let Some(generator) = &request.generator {
        crate::generator::generate(worker, generator)?;
    }
    if let Some(names) = &request.hooks {
        hooks::check(&Scope::for_caller(caller, mount, path)?, names)?;
    }

    if rules.timing.as_ref().is_some_and(|timing| timing.periods.next_allowed(now).is_none()) {
        return Err(invalid("`window` and `blackouts` leave no time for a rotation"));
    }

    let mut fetched = Fetched::default();
    let classification = if is_folder(path) {
        None
    } else {
        fetched = Fetched::one(worker, mount, path).await;
        let record =
            assess::record_in(&fetched, worker, mount, path)?.ok_or(Refusal::Problem(Problem::SECRET_NOT_FOUND))?;
        Some(record.attributes.classification)
    };
    let mut warnings = rules.check_age(classification)?;
    warnings.extend(rules.check_duration(&schedule.settings, &request, now));
    if let Some(key) = &schedule.key {
        check_key(caller, mount, path, key, &fetched)?;
    }

    let mut shown = api::Schedule { warnings, ..loaded.describe(worker, mount) };
    let losses = Box::pin(preview::add(caller, mount, &loaded, &earlier, &mut shown)).await?;
    shown.losses = losses.iter().map(ToString::to_string).collect();
    if is_preview {
        context.update_audit(|audit| audit.kind = EventKind::MetadataRead);
        return Ok(shown);
    }
    Refusal::unless_accepted(&force, losses)?;

    let put = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, administer.mount())?;
        let read = earlier.iter().find(|it| it.key == schedule.key).map(|it| it.revision);
        if changes.is_some() && rows::revision(draft, schedule)? != read {
            return Err(Refusal::explained(Problem::CAS_MISMATCH, "somebody has just changed the schedule: try again"));
        }

        let mut stored = schedule.clone();
        if request.destroy_after_seconds.is_some() {
            let terms = format!("{:#}\n", serde_json::json!(schedule.settings));
            let scope = Scope::for_caller(caller, mount, path)?;
            stored.is_destruction_approved = retention::approve(draft, &scope, "each old version", terms)?;
        }
        rows::put_schedule(draft, &stored)
    };
    context.write(put).await?;
    Ok(shown)
}

/// Makes `successor` the author of each schedule at `path` whose author `is_leaving`.
///
/// # Errors
/// The caller or the successor could not set that schedule.
pub async fn hand_over(
    caller: Authorizer<'_>,
    (mount, path): (&Arc<Mount>, &str),
    is_leaving: &dyn Fn(&Author) -> bool,
    successor: &Author,
) -> Result<(), Refusal> {
    let worker = caller.worker();
    let mut changed = Vec::new();
    for schedule in rows::schedules_at(worker, mount.id, path)?.into_iter().filter(|it| is_leaving(&it.author)) {
        let loaded = Loaded::new(worker, Schedule { author: successor.clone(), ..schedule })?;
        loaded.authorize(caller, mount, path)?;
        if !loaded.applies_to(worker, mount, path) {
            return Err(Refusal::explained(
                Problem::ACCESS_DENIED,
                "the successor lacks the rights that the schedule needs",
            ));
        }
        changed.push(loaded.schedule);
    }
    if changed.is_empty() {
        return Ok(());
    }

    let update = |draft: &mut Draft<'_>| changed.iter().try_for_each(|schedule| rows::update_schedule(draft, schedule));
    worker.write(caller.audit(), update).await.map(drop)
}

/// Removes the schedule of a secret, key or folder. Rotations that it has started continue.
///
/// # Errors
/// The caller lacks the right, or the path has no schedule of its own.
pub async fn remove(context: &Context<'_>, mount: &Arc<Mount>, path: &str, key: Option<&str>) -> Result<(), Refusal> {
    let caller = context.authorizer()?;
    caller.authorize(mount, path, Administer)?;
    authorize_enclosing(caller, mount, path, key)?;
    let absent = || Refusal::explained(Problem::SECRET_NOT_FOUND, "this path has no schedule of its own");
    context.write(|draft| rows::remove_schedule(draft, mount.id, path, key)?.then_some(()).ok_or_else(absent)).await
}

/// Returns the schedule of a secret, key or folder, and the deadline of a secret.
///
/// # Errors
/// The caller may not read the metadata, or there is neither a secret nor a schedule.
pub async fn show(
    caller: Authorizer<'_>,
    mount: &Arc<Mount>,
    path: &str,
    key: Option<&str>,
) -> Result<ScheduleStatus, Refusal> {
    let readable = caller.authorize(mount, path, ReadMetadata)?;
    check_mount(mount)?;
    let mut assessor = Assessor::new(caller.worker())?;
    let record = if is_folder(path) {
        None
    } else {
        assessor.fetched = Fetched::one(caller.worker(), mount, path).await;
        assessor.fetched.record(&readable)?
    };
    let parts = record.as_ref().map(|record| assessor.parts(Some(caller), mount, path, record));
    let mut parts = parts.transpose()?.unwrap_or_default();
    let (mut of_keys, mut chain): (Vec<_>, Vec<_>) =
        assessor.chain(mount.id, path)?.into_iter().partition(|loaded| loaded.schedule.key.is_some());
    if key.is_some() {
        chain.extend(of_keys.drain(..).filter(|loaded| loaded.schedule.key.as_deref() == key));
        parts = Vec::from_iter(parts.into_iter().rfind(|part| part.key.is_none() || part.key.as_deref() == key));
    }

    let own = chain.last().filter(|closest| closest.schedule.path == path);
    if record.is_none() && own.is_none() && of_keys.is_empty() && !is_folder(path) {
        return Err(Refusal::Problem(Problem::SECRET_NOT_FOUND));
    }
    let mut schedule = own.or(parts.first().map_or(chain.last(), |part| part.schedule.as_ref())).cloned();
    let keys = Vec::from_iter(key.map(str::to_owned));
    // The schedule and the times of other keys must not pass for those of this one.
    if let ([key], [part]) = (keys.as_slice(), parts.as_slice())
        && part.selection.keys().is_some_and(|selected| !selected.contains(key))
    {
        schedule = None;
        parts.clear();
    }

    let describe = |loaded: &Rc<Loaded>| loaded.describe(caller.worker(), mount);
    Ok(ScheduleStatus {
        schedule: schedule.as_ref().map(describe),
        key_schedules: of_keys.iter().map(describe).collect(),
        secret: parts.into_iter().reduce(Assessment::join).map(|secret| secret.describe(mount, path)),
        usual_hooks: Box::pin(usual_hooks(caller.worker(), mount, path, key)).await?,
    })
}

/// The hooks that apply `key`, or without one, the only key: those of its schedule, or of its last rotation.
pub(crate) async fn usual_hooks(
    worker: &Worker,
    mount: &Arc<Mount>,
    path: &str,
    key: Option<&str>,
) -> Result<Option<Hooks>, Refusal> {
    let is_meant = |named: &[String]| key.is_none_or(|key| named.is_empty() || named.iter().any(|name| name == key));
    let assessor = &mut Assessor::new(worker)?;
    let chain = assessor.chain(mount.id, path)?;
    let closest = chain.iter().rfind(|it| it.rotates_or_pauses() && is_meant(&it.schedule.settings.keys));

    if let Some(Settings { hooks: Some(hooks), keys, .. }) = closest.map(|loaded| &loaded.schedule.settings)
        && hooks.apply.is_some()
    {
        if key.is_none() || !keys.is_empty() {
            return Ok(Some(hooks.clone()));
        }

        // A schedule that names no key has its hook for a secret's only key.
        let fetched = Fetched::one(worker, mount, path).await;
        let all = SecretStore::key_forms(worker, assess::operator(mount.id), path, &fetched)?;
        if all.keys().all(|only| Some(only.as_str()) == key) {
            return Ok(Some(hooks.clone()));
        }
    }

    let last =
        crate::rows::newest(worker, mount.id, path, |it: &Rotation| it.has_taken_effect() && is_meant(&it.keys))?;
    let Some(last) = last.map(|last| last.plan.hooks) else { return Ok(None) };
    let Some(apply) = &last.apply else { return Ok(None) };
    Ok(hooks::exists(worker, apply)?.then_some(last))
}

/// The settings with which Keyward may invent a value for `key`: a schedule names it, or a hook applies it. `None` if its
/// owner must replace it. `path` is below the mount, as users type it. It checks no right of a caller.
///
/// # Errors
/// A row cannot be read.
pub async fn replacement(
    worker: &Worker,
    mount: &Arc<Mount>,
    path: &str,
    key: &str,
) -> Result<Option<StartRequest>, Refusal> {
    if !SecretStore::has_history(mount) {
        let target = target::of(mount);
        return Ok((target.applies_values() && target.parse_path(path).is_some()).then(StartRequest::default));
    }

    let mut assessor = Assessor::new(worker)?;
    let fetched = Fetched::one(worker, mount, path).await;
    let all = SecretStore::key_forms(worker, assess::operator(mount.id), path, &fetched)?;
    if all.get(key).is_none_or(|is_structured| *is_structured) {
        return Ok(None);
    }

    let mut chain = assessor.chain(mount.id, path)?;
    chain.retain(|it| it.rotates_or_pauses() && it.schedule.acts_in(mount));
    let mut keys = vec![key.to_owned()];
    let mut request = StartRequest::default();
    let mut is_named = false;
    if let Some(loaded) = chain.iter().rfind(|it| it.schedule.key.as_deref().is_none_or(|own| own == key)) {
        if loaded.rules.paused || !loaded.applies_to(worker, mount, path) {
            return Ok(None);
        }
        let Schedule { key: own, settings, .. } = &loaded.schedule;
        let selection = Selection::of(&loaded.schedule, &all, &|name| assess::covers(&chain, own.as_deref(), name));
        if let Some(selected) = selection.keys().filter(|selected| selected.contains(&keys[0])) {
            // A person who promotes by hand may also have to enter the value somewhere.
            is_named = settings.auto_promote != Some(false) && settings.strategy != Some(Strategy::ManualOverlap);
            request.generator.clone_from(&settings.generator);
            request.strategy = settings.strategy;
            request.hooks.clone_from(&settings.hooks);
            // A hook may need all of its keys.
            if settings.hooks.as_ref().is_some_and(|hooks| hooks.apply.is_some()) {
                keys = selected.to_vec();
            }
        }
    }

    let usual = Box::pin(usual_hooks(worker, mount, path, Some(key))).await?;
    if request.generator.is_none() {
        let last = crate::rows::newest(worker, mount.id, path, |it| it.has_taken_effect() && it.has_key(key))?;
        request.generator = last.and_then(|last| last.plan.generator);
    }
    if !is_named && usual.is_none() {
        return Ok(None);
    }
    request.hooks = usual.or(request.hooks);
    Ok(Some(StartRequest { keys, ..request }))
}

/// The `rotation_status` of a secret whose record the caller has read, and whether a schedule rotates it.
///
/// # Errors
/// A row cannot be read.
pub fn status(
    worker: &Worker,
    caller: Option<Authorizer<'_>>,
    mount: &Arc<Mount>,
    path: &str,
    record: &SecretRecord,
) -> Result<(RotationStatus, bool), Refusal> {
    let secret = Assessor::new(worker)?.assess(caller, mount, path, record)?;
    Ok(secret.map_or((RotationStatus::Ok, false), |secret| (secret.status, secret.is_scheduled())))
}

/// The classification of a secret. Static roles and secrets in other stores have the default one.
pub(crate) fn classification(worker: &Worker, mount: Id, path: &str) -> u8 {
    let mount = crate::scope::mount_by_id(worker, mount).ok().flatten().filter(|mount| mount.kind == KV2);
    let record = mount.and_then(|mount| record(worker, &mount, path).ok().flatten());
    record.map_or(Attributes::UNSET.classification, |record| record.attributes.classification)
}

/// The end of a path's own pause or rotations lets the schedule of an enclosing folder rotate it, so the caller needs
/// the rights for that.
fn authorize_enclosing(
    caller: Authorizer<'_>,
    mount: &Arc<Mount>,
    path: &str,
    key: Option<&str>,
) -> Result<(), Refusal> {
    let mut chain = Assessor::new(caller.worker())?.chain(mount.id, path)?;
    chain.retain(|it| it.rotates_or_pauses() && (it.schedule.key.is_none() || it.schedule.key.as_deref() == key));
    let [.., enclosing, own] = chain.as_slice() else { return Ok(()) };
    if own.schedule.path != path {
        return Ok(());
    }
    let unused = RefCell::new(caller.audit().borrow().clone());
    enclosing.authorize_rotations(caller.with_record(&unused), mount, path).map_err(|_| {
        let message = "the schedule of an enclosing folder would then rotate it, which needs the rights to rotate it";
        Refusal::explained(Problem::ACCESS_DENIED, message)
    })
}

/// Refuses a misspelt key at once, if the caller may know the names. Otherwise the first start fails.
fn check_key(
    caller: Authorizer<'_>,
    mount: &Arc<Mount>,
    path: &str,
    key: &str,
    fetched: &Fetched,
) -> Result<(), Refusal> {
    let unused = RefCell::new(caller.audit().borrow().clone());
    let names = SecretStore::key_names(caller.with_record(&unused), mount, path, fetched).unwrap_or_default();
    if !names.is_empty() && names.iter().all(|name| name != key) {
        return Err(Refusal::explained(Problem::SECRET_KEY_NOT_FOUND, "the secret lacks this key: check its spelling"));
    }

    let stored = rows::schedules_at(caller.worker(), mount.id, path)?;
    if stored.iter().filter(|it| it.key.as_deref().is_some_and(|other| other != key)).count() >= start::KEYS_MAX {
        return Err(invalid("at most 64 keys of a secret can have schedules of their own"));
    }
    Ok(())
}

pub(crate) fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

fn check_mount(mount: &Mount) -> Result<(), Refusal> {
    const MESSAGE: &str = "schedules are only for KV version 2 mounts of this server, OpenBao or Vault; a static role has \
                           `rotation_period` or `rotation_schedule`";
    if SecretStore::has_history(mount) {
        mount.ensure_readable()
    } else {
        Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, MESSAGE))
    }
}
