//! Saves the counts of the tenants other than `default`, and removes the files of deleted ones.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{Job, Stop};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::tenant::directory;
use tokio::task::spawn_blocking;

use crate::node::{self, SAVE_INTERVAL, SAVE_INTERVAL_MAX, SAVED_BYTES_PER_SECOND};

/// A tenant's files count as at least this large, since each costs a flush.
const SAVED_BYTES_MIN: usize = 32 * 1024;

pub(crate) const JOB: Job =
    Job { name: "read counts of tenants", run: |worker, stop| Box::pin(save_regularly(worker, stop)) };

/// The folder of a tenant's files.
pub(crate) fn folder(app: &App) -> PathBuf {
    if app.tenant().is_default() { app.config.data.join("usage") } else { all(app).join(app.tenant().id().to_uuid()) }
}

fn all(app: &App) -> PathBuf {
    app.config.data.join("usage").join("tenants")
}

/// Whether a tenant may have served requests before this time.
pub(crate) fn existed_at(app: &App, at: Timestamp) -> bool {
    let (Ok(keys), Ok(reader)) = (app.barrier.cluster_keyring(), app.store.reader()) else { return true };
    let record = directory::by_id(&keys, &reader, app.tenant().id()).ok().flatten();
    record.is_none_or(|record| record.settings.created <= at)
}

/// Removes the files of the tenants that no longer exist. Blocks.
///
/// # Errors
/// The tenants cannot be read, or a file cannot be removed.
pub fn remove_deleted(app: &App) -> io::Result<()> {
    // Listed before the tenants are read, so that a new tenant is not taken for a deleted one.
    let folders = match fs::read_dir(all(app)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        folders => folders?.collect::<io::Result<Vec<_>>>()?,
    };
    let ids = directory::ids(&app.store.reader().map_err(io::Error::other)?).map_err(io::Error::other)?;
    let ids: BTreeSet<Id> = ids.into_iter().collect();
    for folder in folders {
        if folder.file_name().to_str().and_then(Id::from_uuid).is_some_and(|id| !ids.contains(&id)) {
            fs::remove_dir_all(folder.path())?;
        }
    }
    Ok(())
}

async fn save_regularly(worker: Rc<Worker>, mut stop: Stop) {
    let (mut pause, mut was_failing, mut swept) = (SAVE_INTERVAL, false, None);
    while tokio::time::timeout(pause, stop.wait_for(|stop| *stop)).await.is_err() {
        let (mut bytes, mut failure) = (0, None);
        for tenant in worker.app.loaded_tenants() {
            if *stop.borrow() {
                return;
            }
            if node::is_changed(&tenant) {
                match run_blocking(tenant, node::save).await {
                    Ok(written) => bytes += written.max(SAVED_BYTES_MIN),
                    Err(error) => failure = Some(error),
                }
            }
        }
        let generation = Some(worker.app.barrier.generations().of(Table::Tenants));
        // A node whose state is being restored or replaced is sealed.
        if swept != generation && !worker.app.barrier.is_sealed() {
            match run_blocking(Arc::clone(&worker.app), remove_deleted).await {
                Ok(()) => swept = generation,
                Err(error) => failure = Some(error),
            }
        }
        if let (Some(error), false) = (&failure, was_failing) {
            tracing::warn!(error = %error, "cannot update the files with the read counts of tenants");
        }
        was_failing = failure.is_some();
        pause = Duration::from_secs((bytes / SAVED_BYTES_PER_SECOND) as u64).clamp(SAVE_INTERVAL, SAVE_INTERVAL_MAX);
    }
}

async fn run_blocking<T: Send + 'static>(app: Arc<App>, work: fn(&App) -> io::Result<T>) -> io::Result<T> {
    spawn_blocking(move || work(&app)).await?
}
