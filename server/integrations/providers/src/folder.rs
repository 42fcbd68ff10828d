//! Reads secrets from a local directory, with timeouts and without opening anything outside of it.

mod replace;

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backon::{ConstantBuilder, Retryable as _};
use keyward_model::{SecretBytes, Timestamp};
use keyward_platform::{OPEN_TO_INSPECT, beneath};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::sync::Semaphore;

use crate::Fault;

/// How long a file must be unchanged to count as complete. Editors truncate a file before they write it.
const QUIET: Duration = Duration::from_millis(50);
/// The same for an empty file: in `decrypt x > file` the shell creates it before the program starts.
const QUIET_EMPTY: Duration = Duration::from_secs(1);
/// Delay between attempts to read a file that is changing.
const PAUSE: Duration = Duration::from_millis(10);
/// Attempts to read a file that keeps changing: two seconds in all.
const ATTEMPTS_MAX: usize = 200;
/// Timeout for disk access. A network file system may hang forever.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent disk accesses.
const READERS: usize = 8;
const DISK_UNRESPONSIVE: Fault = Fault::Unavailable("the disk does not answer");
const BUSY: Fault = Fault::Unavailable("the file is being written; try again");

/// File metadata that changes whenever the file does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileStamp {
    device: u64,
    inode: u64,
    length: u64,
    modified: (i64, i64),
    /// The ctime, which users cannot set.
    changed: (i64, i64),
}

impl FileStamp {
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

    /// Whether the file changed very recently. Uses the system time, as file timestamps do, and not the server's
    /// `Clock`.
    fn is_fresh(&self) -> bool {
        let (Ok(seconds), Ok(nanoseconds)) = (u64::try_from(self.changed.0), u32::try_from(self.changed.1)) else {
            return false;
        };
        let changed = SystemTime::UNIX_EPOCH.checked_add(Duration::new(seconds, nanoseconds));
        let quiet = if self.length == 0 { QUIET_EMPTY } else { QUIET };
        changed.and_then(|changed| changed.elapsed().ok()).is_some_and(|age| age < quiet)
    }
}

/// A configured directory, and a mount's path below it.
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

    /// Runs `read` on a blocking thread, and retries while it returns `None` because the file is being written.
    pub(crate) async fn read_stable<T: Send + 'static>(
        &self,
        read: impl Fn(&Self) -> Result<Option<T>, Fault> + Send + Sync + 'static,
    ) -> Result<T, Fault> {
        let read = Arc::new(read);
        let attempt = || async {
            let folder = self.clone();
            let read = Arc::clone(&read);
            let found = tokio::time::timeout(DISK_TIMEOUT, async {
                let permit = Arc::clone(&folder.readers).acquire_owned().await;
                tokio::task::spawn_blocking(move || {
                    let _permit = permit; // held until the read returns, even after a timeout
                    read(&folder)
                })
                .await
            });

            // Only the outer error is retried.
            match found.await {
                Ok(Ok(found)) => found.transpose().ok_or(BUSY),
                Ok(Err(_)) | Err(_) => Ok(Err(DISK_UNRESPONSIVE)),
            }
        };
        attempt.retry(ConstantBuilder::new().with_delay(PAUSE).with_max_times(ATTEMPTS_MAX - 1)).await?
    }

    /// Opens a directory below the configured one.
    fn directory(&self, below: &Path) -> Result<File, Fault> {
        let flags = OPEN_TO_INSPECT | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let configured = rustix::fs::open(&self.configured, flags, Mode::empty());
        let configured = configured.map_err(|error| match error {
            Errno::NOENT | Errno::NOTDIR => Fault::Unavailable("the configured folder is not there"),
            error => fault(error),
        })?;
        open(&File::from(configured), below, flags)
    }

    /// Opens the mount's path as a file.
    pub(crate) fn mount_file(&self) -> Result<(File, FileStamp), Fault> {
        open_regular(&self.directory(Path::new("."))?, &self.below)
    }

    /// Opens a file in the mount's directory. Links must not lead out of that directory.
    pub(crate) fn file(&self, path: &str) -> Result<(File, FileStamp), Fault> {
        open_regular(&self.mount_directory()?, Path::new(path))
    }

    /// Opens the mount's directory.
    pub(crate) fn mount_directory(&self) -> Result<File, Fault> {
        self.directory(&self.below).map_err(|fault| match fault {
            Fault::Absent => Fault::Unavailable("the folder is not there"),
            fault => fault,
        })
    }
}

/// Opens a path, which must resolve to something below `folder`.
pub(crate) fn open(folder: &File, path: &Path, flags: OFlags) -> Result<File, Fault> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    beneath::open(folder.as_fd(), path, flags).map(File::from).map_err(fault)
}

/// Opens a regular file. Checks the type first, because opening a pipe or device can block or have side effects.
fn open_regular(folder: &File, path: &Path) -> Result<(File, FileStamp), Fault> {
    let found = open(folder, path, OPEN_TO_INSPECT)?;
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

    let stamp = FileStamp::of(&file).map_err(|error| io(&error))?;
    Ok((file, stamp))
}

const NOT_A_FILE: Fault = Fault::Unavailable("this is a pipe, socket or device, not a file");

/// Reads a file's content; `None` if it changed recently or changes during the read.
pub(crate) fn content(
    file: &File,
    stamp: &FileStamp,
    bytes_max: usize,
    too_large: &'static str,
) -> Result<Option<SecretBytes>, Fault> {
    let length = usize::try_from(stamp.length).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(Fault::Protocol(too_large.into()));
    }
    if stamp.is_fresh() {
        return Ok(None);
    }
    let mut bytes = SecretBytes::new(Vec::with_capacity(length + 1));

    // Limit the read so that the buffer never grows.
    let read = file.take(stamp.length + 1).read_to_end(bytes.expose_mut()).map_err(|error| io(&error))?;
    let after = FileStamp::of(file).map_err(|error| io(&error))?;
    Ok((read == length && after == *stamp).then_some(bytes))
}

fn fault(error: Errno) -> Fault {
    io(&error.into())
}

/// Converts an I/O error, without revealing paths.
pub(crate) fn io(error: &std::io::Error) -> Fault {
    match (error.kind(), error.raw_os_error().map(Errno::from_raw_os_error)) {
        (ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename | ErrorKind::InvalidInput, _) => {
            Fault::Absent
        }
        (ErrorKind::PermissionDenied, _) => {
            Fault::Forbidden("the server may not read this file: check its owner and mode")
        }
        (_, Some(Errno::XDEV | Errno::LOOP)) => {
            Fault::Forbidden("a link leads out of the configured folder, or forms a loop")
        }
        (_, Some(Errno::NXIO)) => NOT_A_FILE,
        _ => Fault::Unavailable("an I/O error occurred while reading this file"),
    }
}
