//! A folder of this machine that secrets are read from: nothing outside of it is opened, and nobody waits for it for long.

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backon::{ConstantBuilder, Retryable as _};
use keyward_model::{SecretBytes, Timestamp};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use tokio::sync::Semaphore;

use crate::Fault;

/// How long a file must have stood as it is before it counts as whole. WHY: editors empty a file first and fill it then.
const QUIET: Duration = Duration::from_millis(50);
/// The same for an empty one: in `decrypt x > file` the shell makes that before the program begins.
const QUIET_EMPTY: Duration = Duration::from_secs(1);
/// How often a file that changes is looked at.
const PAUSE: Duration = Duration::from_millis(10);
/// Attempts to read a file that keeps changing: two seconds in all.
const ATTEMPTS_MAX: usize = 200;
/// How long a disk may take. One over a network may take for ever.
const ANSWER: Duration = Duration::from_secs(5);
/// How many may wait for the disk at once.
const READERS: usize = 8;
const GONE: Fault = Fault::Unavailable("the disk does not answer");
const BUSY: Fault = Fault::Unavailable("the file is being written; try again");

/// What tells one state of a file from another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stamp {
    device: u64,
    inode: u64,
    length: u64,
    modified: (i64, i64),
    /// Nobody can set this one back.
    changed: (i64, i64),
}

impl Stamp {
    fn of(file: &File) -> std::io::Result<Self> {
        let data = file.metadata()?;
        Ok(Self {
            device: data.dev(),
            inode: data.ino(),
            length: data.len(),
            modified: (data.mtime(), data.mtime_nsec()),
            changed: (data.ctime(), data.ctime_nsec()),
        })
    }

    /// When the content was last written.
    pub(crate) fn modified(&self) -> Timestamp {
        let (seconds, nanoseconds) = self.modified;
        Timestamp(seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds))
    }

    /// Whether it was changed a moment ago. WHY: files have the time of the machine, not that of the server's clock.
    fn is_fresh(&self) -> bool {
        let (Ok(seconds), Ok(nanoseconds)) = (u64::try_from(self.changed.0), u32::try_from(self.changed.1)) else {
            return false;
        };
        let changed = SystemTime::UNIX_EPOCH.checked_add(Duration::new(seconds, nanoseconds));
        let quiet = if self.length == 0 { QUIET_EMPTY } else { QUIET };
        changed.and_then(|changed| changed.elapsed().ok()).is_some_and(|age| age < quiet)
    }
}

/// What one look at a file came to.
pub(crate) enum Look<T> {
    /// It stands still.
    Done(Result<T, Fault>),
    /// It is being written.
    Moving,
}

/// A folder that is configured, and the place below it that a mount names.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    configured: PathBuf,
    below: PathBuf,
    readers: Arc<Semaphore>,
}

impl Folder {
    pub(crate) fn new(configured: &Path, below: &Path) -> Self {
        let readers = Arc::new(Semaphore::new(READERS));
        Self { configured: configured.to_owned(), below: below.to_owned(), readers }
    }

    /// Looks until the file stands still. The looks run on threads that may wait for a disk.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl Fn(&Self) -> Look<T> + Send + Sync + 'static,
    ) -> Result<T, Fault> {
        let look = Arc::new(look);
        let attempt = || async {
            let (folder, look) = (self.clone(), Arc::clone(&look));
            let found = tokio::time::timeout(ANSWER, async {
                let turn = Arc::clone(&folder.readers).acquire_owned().await;
                tokio::task::spawn_blocking(move || {
                    let _turn = turn; // held until the read returns, even after a timeout
                    look(&folder)
                })
                .await
            });
            // Only the outer error is retried.
            match found.await {
                Ok(Ok(Look::Done(found))) => Ok(found),
                Ok(Ok(Look::Moving)) => Err(BUSY),
                Ok(Err(_)) | Err(_) => Ok(Err(GONE)),
            }
        };
        attempt.retry(ConstantBuilder::new().with_delay(PAUSE).with_max_times(ATTEMPTS_MAX - 1)).await?
    }

    /// The configured folder, or the mount's own below it.
    fn directory(&self, below: &Path) -> Result<File, Fault> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let configured = openat2(CWD, &self.configured, flags, Mode::empty(), ResolveFlags::empty());
        let configured = configured.map_err(|error| match error {
            Errno::NOENT | Errno::NOTDIR => Fault::Unavailable("the configured folder is not there"),
            error => fault(error),
        })?;
        open(&File::from(configured), below, flags)
    }

    /// Opens a file that must be the one that the mount names.
    pub(crate) fn own_file(&self) -> Result<(File, Stamp), Fault> {
        regular(&self.directory(Path::new("."))?, &self.below)
    }

    /// Opens a file in the folder that the mount names. No link leads out of that.
    pub(crate) fn file(&self, path: &str) -> Result<(File, Stamp), Fault> {
        regular(&self.own_directory()?, Path::new(path))
    }

    /// The folder that the mount names.
    pub(crate) fn own_directory(&self) -> Result<File, Fault> {
        self.directory(&self.below).map_err(|fault| match fault {
            Fault::Absent => Fault::Unavailable("the folder is not there"),
            fault => fault,
        })
    }
}

/// Opens what is at a path below a folder.
pub(crate) fn open(folder: &File, path: &Path, flags: OFlags) -> Result<File, Fault> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let mut tries = 0;
    loop {
        match openat2(folder, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Ok(file) => return Ok(File::from(file)),
            // Somebody moves a folder meanwhile.
            Err(Errno::AGAIN | Errno::INTR) if tries < 100 => tries += 1,
            Err(error) => return Err(fault(error)),
        }
    }
}

/// Opens a regular file. WHY twice: to open a pipe or a device can wait or do something.
fn regular(folder: &File, path: &Path) -> Result<(File, Stamp), Fault> {
    let found = open(folder, path, OFlags::PATH)?;
    let kind = found.metadata().map_err(|error| io(&error))?.file_type();
    if kind.is_dir() {
        return Err(Fault::Absent);
    }
    if !kind.is_file() {
        return Err(NOT_A_FILE);
    }
    let file = open(folder, path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY)?;
    if !file.metadata().map_err(|error| io(&error))?.is_file() {
        return Err(NOT_A_FILE);
    }
    let stamp = Stamp::of(&file).map_err(|error| io(&error))?;
    Ok((file, stamp))
}

const NOT_A_FILE: Fault = Fault::Unavailable("this is a pipe, socket or device and no file");

/// What a file has in it, if it stands still meanwhile.
pub(crate) fn content(file: &File, stamp: &Stamp, bytes_max: usize, too_large: &'static str) -> Look<SecretBytes> {
    let length = usize::try_from(stamp.length).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Look::Done(Err(Fault::Protocol(too_large.into())));
    }
    if stamp.is_fresh() {
        return Look::Moving;
    }
    let mut bytes = SecretBytes::new(Vec::with_capacity(length + 1));
    // Never more than there was: the buffer does not grow.
    let read = file.take(stamp.length + 1).read_to_end(bytes.expose_mut());
    match (read, Stamp::of(file)) {
        (Ok(read), Ok(after)) if read == length && after == *stamp => Look::Done(Ok(bytes)),
        (Ok(_), Ok(_)) => Look::Moving,
        (Err(error), _) | (_, Err(error)) => Look::Done(Err(io(&error))),
    }
}

fn fault(error: Errno) -> Fault {
    io(&error.into())
}

/// An error of the disk. Paths are no part of it.
pub(crate) fn io(error: &std::io::Error) -> Fault {
    match (error.kind(), error.raw_os_error().map(Errno::from_raw_os_error)) {
        (ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename | ErrorKind::InvalidInput, _) => {
            Fault::Absent
        }
        (ErrorKind::PermissionDenied, _) => {
            Fault::Forbidden("the server may not read this file: look at its owner and mode")
        }
        (_, Some(Errno::XDEV | Errno::LOOP)) => {
            Fault::Forbidden("a link leads out of the configured folder, or in a circle")
        }
        (_, Some(Errno::NOSYS)) => Fault::Unavailable("the kernel lacks openat2: it must be Linux 5.6 or newer"),
        (_, Some(Errno::NXIO)) => NOT_A_FILE,
        _ => Fault::Unavailable("the disk refuses to read this file"),
    }
}
