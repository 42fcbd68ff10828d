//! Lists what a schedule will change, before it is stored.
//!
//! It assesses the secrets at the schedule's path as if the schedule were stored already. A loss is an effect that the
//! author may not intend: a key that nobody has named is replaced by a random one, or a key loses its
//! schedule, its hook or a limit of its times.

use std::rc::Rc;
use std::sync::Arc;

use keyward_api::outcome::{Finding, HarmKind};
use keyward_api::schedules::{Schedule, Settings};
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_core::tables::mounts::Mount;
use keyward_model::text::printable;
use keyward_secrets::store::{Fetched, SecretStore, Visibility};

use super::assess::{self, Assessor, Loaded};
use super::rows;
use super::selection::Selection;
use super::walk::{self, BATCH, Walk};

/// Secrets and folders that one preview examines.
const EXAMINED_MAX: usize = 1000;
const UNNAMED: &str = "a random value would replace a key that is not named";
const IDLE: &str = "this schedule names no key and no hook, so it rotates nothing: its secrets only become due";
const PARTIAL: &str = "not all of its secrets are listed here: see `keyward report rotations -by=secret`";

/// Adds the secrets that the schedule will rotate, and a warning for each secret that it skips. Returns its losses.
pub(super) async fn add(
    caller: Authorizer<'_>,
    mount: &Arc<Mount>,
    loaded: &Rc<Loaded>,
    stored: &[rows::Schedule],
    shown: &mut Schedule,
) -> Result<Vec<Finding>, Refusal> {
    let worker = caller.worker();
    let top = &loaded.schedule.path;
    let visibility = Visibility::new(caller);
    let pauses_secret = loaded.rules.paused && loaded.schedule.key.is_none();
    if pauses_secret && stored.iter().any(|it| it.key.is_some() && !it.settings.paused) {
        shown.warnings.push("keys with schedules of their own are still rotated: pause each as `PATH#KEY`".to_owned());
    }

    let mut losses = Vec::new();
    let dropped = dropped_keys(&loaded.schedule, stored);
    if !dropped.is_empty() && !loaded.rules.paused {
        let names = if visibility.of(mount, top)?.is_some() { dropped.join(", ") } else { "other keys".to_owned() };
        let loss = Finding::new(HarmKind::Drops, format!("this drops the schedule of {names}"));
        losses.push(loss.remedy("to keep both, set each as `PATH#KEY`"));
    }
    if loaded.rules.timing.is_none() {
        return Ok(losses);
    }

    let replaced = stored.iter().find(|old| old.key == loaded.schedule.key);
    losses.extend(replaced.and_then(|old| dropped_limits(&loaded.schedule.settings, &old.settings)));
    // A change of its times adds nothing to what a schedule does already.
    let is_accepted = replaced.is_some_and(|old| names_nothing(&old.settings) && !old.generated_only);
    if super::is_folder(top) && names_nothing(&loaded.schedule.settings) {
        shown.warnings.push(IDLE.to_owned());
    }

    let mut records = Vec::new();
    let mut position = super::is_folder(top).then(walk::start);
    let mut fetched = Fetched::default();
    if position.is_none() {
        fetched = Fetched::one(worker, mount, top).await;
        records.extend(assess::record_in(&fetched, worker, mount, top)?.map(|record| (top.clone(), record)));
    }
    let mut walk = Walk::new(worker, |it| it.id == mount.id, top.trim_end_matches('/'), &walk::start())?;
    while records.len() < EXAMINED_MAX
        && position.take().is_some()
        && let Some(batch) = walk.next(BATCH).await?
    {
        records.extend(batch.records);
        fetched.append(batch.fetched);
        position = batch.next;
    }
    shown.warnings.extend(walk.unexamined.gaps(caller)?.iter().map(ToString::to_string));

    let mut assessor = Assessor::for_report(worker)?.with_proposal(Rc::clone(loaded));
    assessor.fetched = fetched;
    let mut is_partial = position.is_some() || walk.unexamined.mounts() > 0;
    for (path, record) in &records {
        tokio::task::yield_now().await;
        let mut parts = assessor.parts(Some(caller), mount, path, record)?.into_iter();
        let secret = parts.find(|it| it.schedule.as_ref().is_some_and(|closest| Rc::ptr_eq(closest, loaded)));
        let Some(secret) = secret else { continue };

        if let Some(keys) = secret.selection.keys()
            && names_nothing(&loaded.schedule.settings)
            && !is_accepted
        {
            let visible = SecretStore::key_names(caller, mount, path, &assessor.fetched)?;
            let key = match keys {
                [only] if visible.contains(only) => printable(only),
                _ => "KEY".to_owned(),
            };
            let name = format!("{}{path}", mount.path);
            let loss = Finding::new(HarmKind::Drops, format!("{name}: {UNNAMED}"));
            losses.push(loss.remedy(format!("name it as `{name}#{key}` if that is meant")).secret(name));
        }
        let is_visible = visibility.of(mount, path)?.is_some();
        match secret.selection {
            _ if !is_visible => is_partial |= path != top,
            Selection::Nothing => {}
            Selection::Skipped(cause) => shown.warnings.push(format!("{}{path}: {cause}", mount.path)),
            Selection::Keys(_) => shown.rotates.push(secret.describe(mount, path)),
        }
    }

    if is_partial {
        shown.warnings.push(PARTIAL.to_owned());
    }
    Ok(losses)
}

/// Whether it has times for rotations, but no key and no hook.
fn names_nothing(settings: &Settings) -> bool {
    let rotates = (settings.interval.is_some() || settings.cron.is_some()) && !settings.paused;
    rotates && settings.keys.is_empty() && !has_hook(settings)
}

fn has_hook(settings: &Settings) -> bool {
    settings.hooks.as_ref().is_some_and(|hooks| hooks.apply.is_some())
}

fn dropped_limits(new: &Settings, old: &Settings) -> Option<Finding> {
    let dropped = [
        old.blackouts.iter().any(|it| !new.blackouts.contains(it)).then_some("a blackout"),
        (old.window.is_some() && new.window.is_none()).then_some("the window"),
        (has_hook(old) && !has_hook(new)).then_some("the hook"),
    ];
    let dropped = dropped.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    (!dropped.is_empty()).then(|| {
        Finding::new(HarmKind::Drops, format!("this drops {dropped} of the schedule"))
            .remedy("`keyward rotate schedule set` changes only what is given")
    })
}

/// The keys that the schedule which `new` replaces has named, and that no schedule at the path names afterwards.
fn dropped_keys(new: &rows::Schedule, stored: &[rows::Schedule]) -> Vec<String> {
    let (replaced, kept): (Vec<_>, Vec<_>) = stored.iter().partition(|old| old.key == new.key);
    let is_kept = |key: &String| kept.iter().chain([&new]).any(|it| it.settings.keys.contains(key));
    replaced.iter().flat_map(|old| &old.settings.keys).filter(|key| !is_kept(key)).cloned().collect()
}
