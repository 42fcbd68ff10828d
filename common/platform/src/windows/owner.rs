//! The owners of files, which decide whether a file that was found is trusted.

use std::fs::File;
use std::io;
use std::os::windows::fs::OpenOptionsExt as _;
use std::path::Path;

use windows_sys::Win32::Storage::FileSystem::{FILE_FLAG_BACKUP_SEMANTICS, FILE_FLAG_OPEN_REPARSE_POINT, READ_CONTROL};

use super::security::{Security, Sid};

/// True if only an administrator can create files in `/etc`.
pub const IS_ETC_PROTECTED: bool = false;

/// The user or group that owns a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner(Sid);

impl Owner {
    /// The owner of a file, a folder, or a symbolic link itself.
    pub fn of(path: &Path) -> io::Result<Self> {
        let flags = FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT;
        let file = File::options().access_mode(READ_CONTROL).custom_flags(flags).open(path)?;
        Security::of(&file)?.owner().map(Self)
    }

    /// Returns whether it is this process's user, the system, or the group of administrators.
    pub fn is_caller_or_administrator(&self) -> bool {
        self.0.is_caller_or_administrator()
    }
}

/// Returns false: each user has a temporary folder of their own.
pub fn is_shared_folder(_: &Path) -> bool {
    false
}
