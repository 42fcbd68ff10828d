//! The file system interface of the log, with a real implementation and a simulated one for tests that can lose power
//! between any two writes.

use std::io;
use std::path::Path;
use std::sync::Arc;

mod os;

#[cfg(any(test, feature = "sim"))]
pub mod sim;

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Open {
    /// The file must exist.
    Existing,
    /// The file must not exist. It is created readable and writable by the owner only.
    New,
}

/// The directory operations that the log needs. Errors are those of the operating system.
pub trait Fs: Send + Sync + 'static {
    /// Creates `dir` and its parents, accessible to the owner only. Succeeds if it already exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Opens a file for reading and writing.
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>>;
    /// Returns the names of the files in `dir`, unordered.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Renames a file within its directory. Durable after [`Fs::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Durable after [`Fs::sync_dir`].
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns the bytes available to an unprivileged user under `dir`.
    fn available(&self, dir: &Path) -> io::Result<u64>;
}

/// An open file, used from several threads at explicit offsets.
pub trait File: Send + Sync {
    /// Writes all of `bytes` at `offset`, growing the file if needed. Not durable before [`File::sync`].
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Reads up to `buffer.len()` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// Writes all of `bytes` at `offset` and makes them and all earlier writes durable. The rest of the file must be
    /// zeroes.
    fn append(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(offset, bytes)?;
        self.sync()
    }
    /// The file's length in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Makes everything written so far durable (fdatasync). An error is final: what was written may be lost.
    fn sync(&self) -> io::Result<()>;
}

pub use os::OsFs;
