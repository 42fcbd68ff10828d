//! Lists what a schedule will change, before it is stored.

use std::rc::Rc;
use std::sync::Arc;

use keyward_api::schedules::Deadline;
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_core::tables::mounts::Mount;
use keyward_secrets::store::Visibility;

use super::assess::{self, Assessor, Loaded};
use super::walk::{self, BATCH, Walk};

/// Secrets and folders that one preview examines.
const EXAMINED_MAX: usize = 1000;
const PARTIAL: &str = "not all of its secrets are listed here: see `keyward report rotations -by=secret`";

/// Returns the secrets that the schedule will rotate, and adds a warning for each that it skips.
pub(super) async fn of(
    caller: Authorizer<'_>,
    mount: &Arc<Mount>,
    loaded: &Rc<Loaded>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Deadline>, Refusal> {
    if loaded.rules.timing.is_none() {
        return Ok(Vec::new());
    }
    let worker = caller.worker();
    let top = &loaded.schedule.path;
    let mut records = Vec::new();
    let mut position = super::is_folder(top).then(walk::start);
    if position.is_none() {
        records.extend(assess::record(worker, mount, top)?.map(|record| (top.clone(), record)));
    }
    let mut walk = Walk::new(worker, |it| it.id == mount.id, top.trim_end_matches('/'), &walk::start())?;
    while records.len() < EXAMINED_MAX
        && position.take().is_some()
        && let Some(batch) = walk.next(BATCH).await?
    {
        records.extend(batch.records);
        position = batch.next;
    }

    let mut assessor = Assessor::for_report(worker)?.with_proposal(Rc::clone(loaded));
    let visibility = Visibility::new(caller);
    let mut is_partial = position.is_some();
    let mut rotated = Vec::new();
    for (path, record) in &records {
        tokio::task::yield_now().await;
        let secret = assessor.assess(Some(caller), mount, path, record)?;
        let secret = secret.filter(|it| it.schedule.as_ref().is_some_and(|closest| Rc::ptr_eq(closest, loaded)));
        let Some(secret) = secret else { continue };

        if visibility.of(mount, path)?.is_none() {
            is_partial |= path != top;
        } else if let Some(cause) = secret.skipped {
            warnings.push(format!("{}{path}: {cause}", mount.path));
        } else {
            rotated.push(secret.describe(caller, mount, path));
        }
    }
    warnings.extend(is_partial.then(|| PARTIAL.to_owned()));
    Ok(rotated)
}
