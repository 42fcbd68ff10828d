//! Finds out whether a value can be replaced without a person. In doubt, an outside system issued it, and it cannot.

use std::sync::Arc;

use keyward_api::rotations::{StartRequest, Strategy};
use keyward_core::error::Refusal;
use keyward_core::pipeline::author::Author;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_secrets::store::{KV2, SecretStore};
use keyward_usage::SecretKey;

use super::assess::{self, Assessor, Loaded};
use super::keys::reason_to_skip;
use crate::target;

/// Examines many targets, and reads the schedule of each folder once. It checks no right of a caller.
pub struct Unattended<'a> {
    worker: &'a Worker,
    assessor: Assessor<'a>,
}

impl<'a> Unattended<'a> {
    /// Starts an examination.
    ///
    /// # Errors
    /// The node is sealed, or a row cannot be read.
    pub fn new(worker: &'a Worker) -> Result<Self, Refusal> {
        Ok(Self { worker, assessor: Assessor::for_report(worker)? })
    }

    /// The request that rotates a static role, a secret with a schedule, or a secret whose current value such a
    /// rotation generated. The schedules of `distrusted` authors do not count.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn request(
        &mut self,
        mount: &Arc<Mount>,
        path: &str,
        distrusted: &dyn Fn(&Author) -> bool,
    ) -> Result<Option<StartRequest>, Refusal> {
        if mount.kind != KV2 {
            let target = target::of(mount);
            return Ok((target.applies_values() && target.parse_path(path).is_some()).then(StartRequest::default));
        }
        let schedule = self.assessor.chain(mount.id, path)?.into_iter().rfind(|loaded| loaded.rotates_or_pauses());
        let request = match schedule {
            Some(it)
                if it.rules.paused || distrusted(&it.schedule.author) || !it.applies_to(self.worker, mount, path) =>
            {
                None
            }
            Some(it) if self.is_skipped(&it, mount, path)? || self.may_be_foreign(&it, mount, path)? => None,
            Some(it) => {
                let request =
                    it.rules.start_request(&it.schedule.settings, self.worker.app.barrier.effective_now(), false);
                // An urgent replacement must not wait for the right or the approval to destroy.
                Some(StartRequest { destroy_after_seconds: None, ..request })
            }
            None if self.assessor.never_rotated.contains(&mount.id) => None,
            None => self.repetition(mount, path)?,
        };
        // A person who promotes by hand may also have to enter the value somewhere.
        Ok(request.filter(|request| {
            request.hooks.as_ref().is_some_and(|hooks| hooks.apply.is_some())
                || (request.auto_promote == Some(true) && request.strategy != Some(Strategy::ManualOverlap))
        }))
    }

    fn is_skipped(&self, loaded: &Loaded, mount: &Mount, path: &str) -> Result<bool, Refusal> {
        let keys =
            SecretStore::key_ages(self.worker, assess::operator(mount.id), path, &self.assessor.classifier, None)?;
        Ok(reason_to_skip(&loaded.schedule, &keys).is_some())
    }

    /// Whether somebody stored the value after its folder got a schedule without a hook, whose author never saw it.
    fn may_be_foreign(&self, loaded: &Loaded, mount: &Arc<Mount>, path: &str) -> Result<bool, Refusal> {
        let schedule = &loaded.schedule;
        let hooks =
            loaded.rules.start_request(&schedule.settings, self.worker.app.barrier.effective_now(), false).hooks;
        if schedule.path == path || hooks.is_some_and(|hooks| hooks.apply.is_some()) {
            return Ok(false);
        }
        let record = assess::record(self.worker, mount, path)?;
        let stored = record.and_then(|it| it.version(it.current_number()).map(|version| version.created));
        Ok(stored.is_none_or(|at| at > schedule.set_at) && self.repetition(mount, path)?.is_none())
    }

    fn repetition(&self, mount: &Arc<Mount>, path: &str) -> Result<Option<StartRequest>, Refusal> {
        let last = crate::rows::latest(self.worker, mount.id, path)?.filter(|last| last.plan.generator.is_some());
        let Some(last) = last else { return Ok(None) };
        let record = assess::record(self.worker, mount, path)?;
        if record.is_none_or(|it| SecretKey::of_id(it.id) != last.usage_key || Some(it.current_number()) != last.to) {
            return Ok(None);
        }
        Ok(Some(StartRequest {
            keys: last.keys,
            generator: last.plan.generator,
            strategy: Some(last.plan.strategy),
            hooks: Some(last.plan.hooks),
            auto_promote: Some(last.plan.auto_promote),
            ..StartRequest::default()
        }))
    }
}
