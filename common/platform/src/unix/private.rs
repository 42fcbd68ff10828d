//! Files and folders that only their user can open.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::{Access, access};
use tempfile::{NamedTempFile, TempDir};

/// The usual folder of a user's logins, as messages name it.
pub const OWN_FOLDER_NAME: &str = "~";
/// The advice for a file that [`restrict`] cannot close to others.
pub const RESTRICT_ADVICE: &str = "create it after `umask 077`";

/// Creates a folder and any missing parents with the mode 0700.
pub fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates one folder, and fails if it exists.
pub fn create_new_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Prepares the options for a file within a private folder. A new file gets the mode 0600.
pub fn within(options: &mut OpenOptions) -> &mut OpenOptions {
    options.mode(0o600)
}

/// Creates a file for writing, and fails if it exists.
pub fn create_new(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Opens a file for reading and writing, and creates it if it is missing.
pub fn open_or_create(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Creates a folder in the system's temporary one.
pub fn temp_dir(prefix: &str) -> io::Result<TempDir> {
    temp_dir_in(prefix, &std::env::temp_dir())
}

/// Creates a temporary folder in `parent`.
pub fn temp_dir_in(prefix: &str, parent: &Path) -> io::Result<TempDir> {
    tempfile::Builder::new().prefix(prefix).permissions(Permissions::from_mode(0o700)).tempdir_in(parent)
}

/// Creates a temporary folder, in memory if the system has a place for that.
pub fn temp_dir_in_memory(prefix: &str) -> io::Result<TempDir> {
    temp_dir_in(prefix, Path::new("/dev/shm")).or_else(|_| temp_dir(prefix))
}

/// Creates a temporary file in `folder`.
pub fn temp_file_in(prefix: &str, suffix: &str, folder: &Path) -> io::Result<NamedTempFile> {
    tempfile::Builder::new().prefix(prefix).suffix(suffix).tempfile_in(folder)
}

/// Gives the mode 0600 to the file that a shell opened for `>`. Pipes and terminals stay as they are, and so does a
/// file that somebody has given to another group and closed to all others.
pub fn restrict(stream: &File) -> io::Result<()> {
    let found = stream.metadata()?;
    let is_for_a_group = found.gid() != rustix::process::getegid().as_raw();
    let strangers = if is_for_a_group { 0o007 } else { 0o077 };
    if !found.is_file() || found.mode() & strangers == 0 {
        return Ok(());
    }
    stream.set_permissions(Permissions::from_mode(0o600))
}

/// Gives the mode 0700 to a folder to which others have access.
pub fn restrict_dir(folder: &Path) -> io::Result<()> {
    if folder.metadata()?.mode() & 0o077 == 0 {
        return Ok(());
    }
    std::fs::set_permissions(folder, Permissions::from_mode(0o700))
}

/// Returns whether anybody but the owner has access to the file.
pub fn is_exposed(file: &File) -> io::Result<bool> {
    Ok(file.metadata()?.mode() & 0o077 != 0)
}

/// Waits for the lock of a folder, and holds it until the result is dropped.
pub fn lock_folder(folder: &Path) -> io::Result<File> {
    let opened = File::open(folder)?;
    opened.lock()?;
    Ok(opened)
}

/// Fails unless this user can create files in the folder.
pub fn check_writable(folder: &Path) -> io::Result<()> {
    Ok(access(folder, Access::WRITE_OK)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_files_and_folders_are_closed_to_others() {
        let top = temp_dir("keyward-").unwrap();
        let inner = top.path().join("a/b");
        create_dir(&inner).unwrap();
        create_dir(&inner).unwrap();
        for folder in [top.path(), &inner] {
            assert_eq!(folder.metadata().unwrap().mode() & 0o777, 0o700);
        }

        for file in [create_new(&inner.join("one")), open_or_create(&inner.join("two"))] {
            assert!(!is_exposed(&file.unwrap()).unwrap());
        }
        assert_eq!(create_new(&inner.join("two")).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    }

    #[test]
    fn a_redirected_output_is_closed_to_others() {
        let file = tempfile::tempfile().unwrap();
        file.set_permissions(Permissions::from_mode(0o644)).unwrap();
        assert!(is_exposed(&file).unwrap());
        restrict(&file).unwrap();
        assert!(!is_exposed(&file).unwrap());
    }
}
