//! Schedules and deadlines of secrets and folders.
//!
//! A schedule is a row at a path. The `survey` walks all secrets: it stores the due time of each scheduled
//! one in a queue, and counts the late ones. The `runner` starts the rotations at the head of the queue, each with the
//! rights that the schedule's `author` has on that secret then.

mod administer;
mod ages;
mod assess;
pub mod exposed;
mod keys;
mod preview;
mod report;
pub(crate) mod roles;
mod rows;
mod runner;
mod settings;
mod shortcuts;
mod survey;
mod timing;
pub mod unattended;
pub mod walk;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use keyward_api::schedules::{self as api, RotationStatus, ScheduleStatus, Settings};
use keyward_core::authorization::secret::{Authorizer, ReadMetadata};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::due::{TenantJob, earliest};
use keyward_core::runtime::job::{self, JOB_INTERVAL, RunsOn};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount};
use keyward_kv::{Attributes, SecretRecord};
use keyward_model::Id;
use keyward_secrets::store::{KV2, SecretStore};
use keyward_state::Draft;

pub use self::administer::Administer;
pub use self::ages::{Age, Ages};
pub use self::assess::owner;
pub(crate) use self::assess::record;
use self::assess::{Assessor, Loaded};
pub use self::report::{PageQuery, list, overdue};
use self::rows::Schedule;
pub use self::survey::{Census, census, tenant_census};
use crate::start::invalid;
use crate::{Scope, calls, retention, start};

/// The job that runs schedules.
pub(crate) const JOB: TenantJob = TenantJob {
    next_due: |tenant| tenant.unless_suspended(earliest([survey::next_due(tenant), rows::next_due(tenant)])),
    run: |worker, stop| Box::pin(job::repeat(worker, stop, "schedules", (RunsOn::Leader, JOB_INTERVAL), step)),
};

/// One bounded step of the job. It reads no row unless something is due or a schedule has changed.
///
/// # Errors
/// A row cannot be read or written.
pub async fn step(worker: &Worker) -> Result<(), Refusal> {
    let surveyed = survey::step(worker).await;
    runner::step(worker).await.and(surveyed)
}

/// Sets the schedule of a secret, or of a folder, whose `path` is empty or ends with a slash.
///
/// # Errors
/// The settings are invalid, the caller lacks a right, or there is no such secret.
pub async fn set(
    context: &Context<'_>,
    mount: &Arc<Mount>,
    path: &str,
    settings: Settings,
) -> Result<api::Schedule, Refusal> {
    let (worker, caller) = (context.worker, context.authorizer()?);
    let administer = caller.authorize(mount, path, Administer)?;
    check_mount(mount)?;
    let now = worker.app.barrier.effective_now();
    let schedule = Schedule {
        mount: mount.id,
        path: path.to_owned(),
        settings,
        author: Author::of(context)?,
        set_at: now,
        is_destruction_approved: false,
        revision: Id::random(worker.app.barrier.entropy()),
    };
    let loaded = Rc::new(Loaded::new(worker, schedule)?);
    let Loaded { schedule, rules, .. } = &*loaded;
    let request = rules.start_request(&schedule.settings, now, worker.app.config.enforcement.strict);
    start::check(&request)?;
    loaded.authorize(caller, mount, path)?;
    if !loaded.rotates_or_pauses() {
        authorize_enclosing(caller, mount, path)?;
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
    if request.destroy_after_seconds.is_some() {
        retention::check(&Scope::for_caller(caller, mount, path)?, request.destroy_after_seconds, 0)?;
    }
    // Otherwise a misspelt password policy would show only at the first rotation.
    if let Some(generator) = &request.generator {
        crate::generator::generate(worker, generator)?;
    }
    if let Some(hooks) = &request.hooks {
        calls::check_hooks(&Scope::for_caller(caller, mount, path)?, hooks)?;
    }
    if rules.timing.as_ref().is_some_and(|timing| timing.periods.next_allowed(now).is_none()) {
        return Err(invalid("`window` and `blackouts` leave no time for a rotation"));
    }
    let classification = if is_folder(path) {
        None
    } else {
        let record = record(worker, mount, path)?.ok_or(Refusal::Problem(Problem::SECRET_NOT_FOUND))?;
        Some(record.attributes.classification)
    };
    let mut warnings = rules.check_age(classification)?;
    warnings.extend(rules.check_duration(&schedule.settings, &request, now));
    let rotates = Box::pin(preview::of(caller, mount, &loaded, &mut warnings)).await?;

    let put = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, administer.mount())?;
        let mut stored = schedule.clone();
        if request.destroy_after_seconds.is_some() {
            let terms = format!("{:#}\n", serde_json::json!(schedule.settings));
            let scope = Scope::for_caller(caller, mount, path)?;
            stored.is_destruction_approved = retention::approve(draft, &scope, "each old version", terms)?;
        }
        rows::put_schedule(draft, &stored)
    };
    context.write(put).await?;
    Ok(api::Schedule { rotates, warnings, ..schedule.describe(worker, mount)? })
}

/// Makes `successor` the author of the schedule at `path`, if its author `is_leaving`.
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
    let Some(schedule) = rows::schedule(worker, mount.id, path)?.filter(|it| is_leaving(&it.author)) else {
        return Ok(());
    };
    let loaded = Loaded::new(worker, Schedule { author: successor.clone(), ..schedule })?;
    loaded.authorize(caller, mount, path)?;
    if !loaded.applies_to(worker, mount, path) {
        return Err(Refusal::explained(
            Problem::ACCESS_DENIED,
            "the successor lacks the rights that the schedule needs",
        ));
    }
    worker.write(caller.audit(), |draft| rows::update_schedule(draft, &loaded.schedule)).await.map(drop)
}

/// Removes the schedule of a secret or folder. Rotations that it has started continue.
///
/// # Errors
/// The caller lacks the right, or the path has no schedule of its own.
pub async fn remove(context: &Context<'_>, mount: &Arc<Mount>, path: &str) -> Result<(), Refusal> {
    let caller = context.authorizer()?;
    caller.authorize(mount, path, Administer)?;
    authorize_enclosing(caller, mount, path)?;
    let absent = || Refusal::explained(Problem::SECRET_NOT_FOUND, "this path has no schedule of its own");
    context.write(|draft| rows::remove_schedule(draft, mount.id, path)?.then_some(()).ok_or_else(absent)).await
}

/// Returns the schedule of a secret or folder, and the deadline of a secret.
///
/// # Errors
/// The caller may not read the metadata, or there is neither a secret nor a schedule.
pub fn show(caller: Authorizer<'_>, mount: &Arc<Mount>, path: &str) -> Result<ScheduleStatus, Refusal> {
    let readable = caller.authorize(mount, path, ReadMetadata)?;
    check_mount(mount)?;
    let mut assessor = Assessor::new(caller.worker())?;
    let record = if is_folder(path) { None } else { SecretStore::record(&readable)? };
    let secret =
        record.as_ref().map(|record| assessor.assess(Some(caller), mount, path, record)).transpose()?.flatten();
    let chain = assessor.chain(mount.id, path)?;
    let own = chain.last().filter(|closest| closest.schedule.path == path);
    if record.is_none() && own.is_none() && !is_folder(path) {
        return Err(Refusal::Problem(Problem::SECRET_NOT_FOUND));
    }
    let inherited = secret.as_ref().map_or(chain.last(), |secret| secret.schedule.as_ref());
    Ok(ScheduleStatus {
        schedule: own.or(inherited).map(|loaded| loaded.schedule.describe(caller.worker(), mount)).transpose()?,
        secret: secret.as_ref().map(|secret| secret.describe(caller, mount, path)),
    })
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
    Ok(secret.map_or((RotationStatus::Ok, false), |secret| (secret.status, secret.due.is_some())))
}

/// The classification of a secret. Static roles and secrets in other stores have the default one.
pub(crate) fn classification(worker: &Worker, mount: Id, path: &str) -> u8 {
    let mount = crate::scope::mount_by_id(worker, mount).ok().flatten().filter(|mount| mount.kind == KV2);
    let record = mount.and_then(|mount| record(worker, &mount, path).ok().flatten());
    record.map_or(Attributes::UNSET.classification, |record| record.attributes.classification)
}

/// The end of a path's own pause or rotations lets the schedule of an enclosing folder rotate it, so the caller needs
/// the rights for that.
fn authorize_enclosing(caller: Authorizer<'_>, mount: &Arc<Mount>, path: &str) -> Result<(), Refusal> {
    let mut chain = Assessor::new(caller.worker())?.chain(mount.id, path)?;
    chain.retain(|loaded| loaded.rotates_or_pauses());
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

pub(crate) fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

fn check_mount(mount: &Mount) -> Result<(), Refusal> {
    const MESSAGE: &str = "schedules are only for KV version 2 mounts whose secrets this server stores: for an OpenBao or \
                           Vault mount, run `keyward rotate start` from a timer; a static role has `rotation_period` or \
                           `rotation_schedule`";
    if mount.kind == KV2 {
        mount.ensure_readable()
    } else {
        Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, MESSAGE))
    }
}
