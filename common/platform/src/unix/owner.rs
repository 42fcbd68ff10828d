//! The owners of files, which decide whether a file that was found is trusted.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// True if only an administrator can create files in `/etc`.
pub const IS_ETC_PROTECTED: bool = true;

/// The user who owns a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner(u32);

impl Owner {
    /// The owner of a file, a folder, or a symbolic link itself.
    pub fn of(path: &Path) -> io::Result<Self> {
        Ok(Self(path.symlink_metadata()?.uid()))
    }

    /// Returns whether it is this process's user or root.
    pub fn is_caller_or_administrator(&self) -> bool {
        self.0 == 0 || self.0 == rustix::process::geteuid().as_raw()
    }
}

/// Returns whether everybody can put files into the folder, as into `/tmp`.
pub fn is_shared_folder(folder: &Path) -> bool {
    /// The sticky bit, and the right of others to write.
    const SHARED: u32 = 0o1002;
    folder.metadata().is_ok_and(|found| found.mode() & SHARED == SHARED)
}

/// The number of this process's user. Windows has no such numbers.
pub fn caller_id() -> u32 {
    rustix::process::geteuid().as_raw()
}
