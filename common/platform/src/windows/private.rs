//! Files and folders whose access control list admits only their user.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;

use tempfile::{NamedTempFile, TempDir};
use windows_sys::Win32::Storage::FileSystem::{CREATE_NEW, FILE_TYPE_DISK, OPEN_ALWAYS};

use super::calls::file_type;
use super::security::{self, Security};

/// The usual folder of a user's logins, as messages name it.
pub const OWN_FOLDER_NAME: &str = "~/AppData/Local/keyward";
/// The advice for a file that [`restrict`] cannot close to others.
pub const RESTRICT_ADVICE: &str = "write it in a folder of your own";
/// The file that stands for its folder, since Windows locks no folders.
pub(super) const LOCK_FILE: &str = ".lock";

/// Creates a folder and any missing parents.
pub fn create_dir(path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|folder| !folder.as_os_str().is_empty() && !folder.is_dir());
    for folder in missing.collect::<Vec<_>>().into_iter().rev() {
        // Another process may have been faster.
        security::create_folder(folder).or_else(|error| if folder.is_dir() { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

/// Creates one folder, and fails if it exists.
pub fn create_new_dir(path: &Path) -> io::Result<()> {
    security::create_folder(path)
}

/// Prepares the options for a file within a private folder. A new file inherits the folder's ACL.
pub fn within(options: &mut OpenOptions) -> &mut OpenOptions {
    options
}

/// Creates a file for writing, and fails if it exists.
pub fn create_new(path: &Path) -> io::Result<File> {
    security::create_file(path, CREATE_NEW)
}

/// Opens a file for reading and writing, and creates it if it is missing.
pub fn open_or_create(path: &Path) -> io::Result<File> {
    security::create_file(path, OPEN_ALWAYS)
}

/// Creates a folder in the user's temporary one.
pub fn temp_dir(prefix: &str) -> io::Result<TempDir> {
    temp_dir_in(prefix, &std::env::temp_dir())
}

/// Creates a temporary folder in `parent`.
pub fn temp_dir_in(prefix: &str, parent: &Path) -> io::Result<TempDir> {
    // The crate cannot create a folder with an ACL, so it only chooses the name.
    let folder = tempfile::Builder::new().prefix(prefix).tempdir_in(parent)?;
    fs::remove_dir(&folder)?;
    security::create_folder(folder.path())?;
    Ok(folder)
}

/// The same as [`temp_dir`]: Windows has no folder in memory.
pub fn temp_dir_in_memory(prefix: &str) -> io::Result<TempDir> {
    temp_dir(prefix)
}

/// Creates a temporary file in `folder`.
pub fn temp_file_in(prefix: &str, suffix: &str, folder: &Path) -> io::Result<NamedTempFile> {
    tempfile::Builder::new().prefix(prefix).suffix(suffix).make_in(folder, create_new)
}

/// Closes the file that a shell opened for `>` to other users. Pipes and consoles stay as they are.
pub fn restrict(stream: &File) -> io::Result<()> {
    if is_exposed(stream)? { security::make_private(stream) } else { Ok(()) }
}

/// Does nothing: a folder's list does not decide who can open its files, each of which is created with its own.
pub fn restrict_dir(_folder: &Path) -> io::Result<()> {
    Ok(())
}

/// Returns whether anybody but this user and the administrators has access to a file on a disk.
pub fn is_exposed(file: &File) -> io::Result<bool> {
    Ok(file_type(file) == FILE_TYPE_DISK && Security::of(file)?.admits_others()?)
}

/// Waits for the lock of a folder, and holds it until the result is dropped.
pub fn lock_folder(folder: &Path) -> io::Result<File> {
    let opened = open_or_create(&folder.join(LOCK_FILE))?;
    opened.lock()?;
    Ok(opened)
}

/// Fails unless this user can create files in the folder.
pub fn check_writable(folder: &Path) -> io::Result<()> {
    temp_file_in(".keyward-", "", folder).map(drop)
}

/// Returns whether the error may only mean that another process has the file open.
pub(super) fn is_in_use(error: &io::Error) -> bool {
    /// `ERROR_SHARING_VIOLATION`.
    const NOT_SHARED: i32 = 32;
    error.kind() == ErrorKind::PermissionDenied || error.raw_os_error() == Some(NOT_SHARED)
}
