//! The folder in which an uploaded backup is unpacked and checked, beside the node's state. One restore uses it at a time.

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

/// Its name in the folder of the state.
const FOLDER: &str = "restore";
/// How long a restore waits for the one before it to end.
const TURN_WAIT: Duration = Duration::from_secs(5);
/// Free space above the reserve that an upload leaves, so that the node keeps taking writes.
const MARGIN_BYTES: u64 = 8 << 20;

/// The use of the folder. Dropping it removes the folder.
pub struct Staging {
    folder: PathBuf,
    turn: Option<OwnedMutexGuard<()>>,
}

/// Removes what an interrupted restore has left.
pub(crate) fn clean(store: &Store) {
    if remove(&store.directory().join(FOLDER)) {
        tracing::warn!("a restore was interrupted; its temporary files were removed");
    }
}

impl Staging {
    /// Takes the folder.
    pub(super) async fn take(app: &App) -> Result<Self, Refusal> {
        let turn = tokio::time::timeout(TURN_WAIT, Arc::clone(&app.state::<RestoreLock>().0).lock_owned()).await;
        let turn = turn.map_err(|_| Refusal::Unavailable("another restore is running; nothing was changed".into()))?;
        Ok(Self { folder: app.store.directory().join(FOLDER), turn: Some(turn) })
    }

    /// The unpacked database.
    pub(super) fn file(&self) -> PathBuf {
        self.folder.join(Store::FILE)
    }

    /// Unpacks the request's body unless `admit` refuses its manifest, then runs `finish`. Both may block.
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
        // Removing a large file takes long. If the server stops first, the next start does it.
        let (folder, turn) = (self.folder.clone(), self.turn.take());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            drop(runtime.spawn_blocking(move || drop((remove(&folder), turn))));
        }
    }
}

/// Returns whether there was such a folder.
fn remove(folder: &Path) -> bool {
    let Err(error) = std::fs::remove_dir_all(folder) else { return true };
    if error.kind() != io::ErrorKind::NotFound {
        tracing::error!(error = %error, "{}: this folder cannot be removed; restores fail until it is", folder.display());
    }
    false
}

/// A body that ends with an error before it fills the disk.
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
