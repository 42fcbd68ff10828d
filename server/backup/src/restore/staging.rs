//! Staging directory, next to the node's state, in which an uploaded backup is unpacked and verified. One restore uses
//! it at a time.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_storage::Store;
use tokio::sync::OwnedMutexGuard;

use crate::format::{BackupError, Manifest, Unpacked};

/// Name of the staging directory inside the state directory.
const FOLDER: &str = "restore";
/// Time a restore waits for the previous one to finish.
const TURN_WAIT: Duration = Duration::from_secs(5);
/// Free space an upload must leave above the reserve, so that the node still accepts writes.
const MARGIN_BYTES: u64 = 8 << 20;

/// Exclusive use of the staging directory. Dropping it removes the directory.
pub struct Staging {
    folder: PathBuf,
    turn: Option<OwnedMutexGuard<()>>,
}

/// Removes files left by an interrupted restore.
pub fn clean(store: &Store) {
    if remove(&store.directory().join(FOLDER)) {
        tracing::warn!("a restore was interrupted; its temporary files were removed");
    }
}

impl Staging {
    /// Locks the staging directory.
    pub(super) async fn take(app: &App) -> Result<Self, Refusal> {
        let turn = tokio::time::timeout(TURN_WAIT, Arc::clone(&app.state::<RestoreLock>().0).lock_owned()).await;
        let turn = turn.map_err(|_| Refusal::Unavailable("another restore is running; nothing was changed".into()))?;
        Ok(Self { folder: app.store.directory().join(FOLDER), turn: Some(turn) })
    }

    /// Path of the unpacked database.
    pub(super) fn file(&self) -> PathBuf {
        self.folder.join(Store::FILE)
    }

    /// Unpacks the request body unless `admit` rejects its manifest, then runs `finish`. Both may block.
    pub(super) async fn receive<A: Default, T: Send + 'static>(
        &self,
        context: &Context<'_>,
        admit: impl FnOnce(&App, &Manifest) -> Result<A, Refusal> + Send + 'static,
        finish: impl FnOnce(&App, Unpacked, A) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let upload = context.request.upload.as_ref().ok_or(BackupError::Foreign("the request has no body"))?;
        let (app, folder) = (Arc::clone(&context.worker.app), self.folder.clone());
        let work = move |body: &mut dyn Read| {
            let mut admitted = A::default();
            let admit = |manifest: &Manifest| admit(&app, manifest).map(|found| admitted = found);
            let unpacked = Unpacked::new(WithinSpace { body, app: &app }, &folder, admit)?;
            finish(&app, unpacked, admitted)
        };
        upload.read(work).await
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // Removing a large file is slow. If the server stops first, the next start removes it.
        let (folder, turn) = (self.folder.clone(), self.turn.take());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            drop(runtime.spawn_blocking(move || drop((remove(&folder), turn))));
        }
    }
}

/// Removes the directory. Returns whether it existed and was removed.
fn remove(folder: &Path) -> bool {
    let Err(error) = std::fs::remove_dir_all(folder) else { return true };
    if error.kind() != io::ErrorKind::NotFound {
        tracing::error!(error = %error, "{}: this directory cannot be removed; restores fail until it is", folder.display());
    }
    false
}

/// Body reader that fails before the disk fills up.
struct WithinSpace<'a> {
    body: &'a mut dyn Read,
    app: &'a App,
}

impl Read for WithinSpace<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.app.barrier.node().has_room(MARGIN_BYTES)? {
            return Err(io::Error::other("the node's disk has no space for the backup; free twice the backup's size"));
        }
        self.body.read(buffer)
    }
}

/// Allows one restore at a time.
#[derive(Default)]
struct RestoreLock(Arc<tokio::sync::Mutex<()>>);

impl NodeState for RestoreLock {
    fn new(_: &App) -> Self {
        Self::default()
    }
}
