//! Writes files that contain secrets: atomically, and never with wider access than configured.

use std::fs::{self, Metadata};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keyward_platform::files::create_readable_dir;
pub(super) use keyward_platform::replacement::Access;
use keyward_platform::replacement::{Readers, Replacement, folder};
use keyward_sdk::Error;
use parking_lot::Mutex;
use zeroize::Zeroizing;

/// Locked while a temporary file exists, so that shutdown leaves none behind. True after shutdown.
static STOPPED: Mutex<bool> = Mutex::new(false);

/// A file that the agent manages.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) path: PathBuf,
    pub(super) access: Access,
    pub(super) create_dirs: bool,
}

impl Destination {
    /// Sets the file's content, mode and owner. Returns whether the file had to be replaced.
    pub(super) fn write(&self, content: &[u8]) -> Result<bool, Error> {
        self.replace(content).map_err(|error| Error::file(&self.path, "cannot write", &error))
    }

    /// Like [`Self::write`], but the error does not name the path.
    pub(super) fn replace(&self, content: &[u8]) -> io::Result<bool> {
        let stopped = STOPPED.lock();
        if *stopped {
            return Err(io::ErrorKind::Interrupted.into());
        }
        if is_special(&self.path) {
            return Err(io::Error::other("it is a device, pipe, socket or descriptor, not a regular file"));
        }

        if self.create_dirs {
            create_readable_dir(folder(&self.path))?;
        }

        let readers = Readers::Configured(self.access);
        let old = readers.trusted_metadata(&self.path)?;
        let is_same = |old: &Metadata| {
            self.access.is_met_by(old)
                && old.len() == content.len() as u64
                && keyward_sdk::files::read(&self.path).map(Zeroizing::new).is_ok_and(|old| *old == content)
        };
        if old.as_ref().is_some_and(is_same) {
            return Ok(false);
        }

        let replacement = Replacement::new(&self.path, readers)?;
        replacement.file().write_all(content)?;
        replacement.commit()?;
        Ok(true)
    }

    /// Returns the file's text, unless another user may have planted it.
    pub(super) fn read(&self) -> Option<Zeroizing<String>> {
        Readers::Configured(self.access).trusted_metadata(&self.path).ok()??;
        keyward_sdk::files::read_text(&self.path).ok().map(Zeroizing::new)
    }
}

/// Whether a path leads to a device, a pipe, a socket or an open descriptor, which must not be replaced or removed.
pub(super) fn is_special(path: &Path) -> bool {
    // `/dev/stdout` is such a link, and leads to a regular file if the output is redirected.
    let is_descriptor = |target: PathBuf| ["/proc", "/dev/fd"].iter().any(|dir| target.starts_with(dir));
    fs::read_link(path).is_ok_and(|target| is_descriptor(path.with_file_name(target)))
        || fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir())
}

/// Waits for the write in progress and prevents further writes.
pub(super) fn stop_writing() {
    *STOPPED.lock() = true;
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    use super::*;

    #[test]
    fn preserves_mode_and_does_not_follow_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let other = dir.path().join("other");
        let mut file = Destination { path: path.clone(), access: Access::default(), create_dirs: false };
        let mode = || fs::symlink_metadata(&path).unwrap().mode() & 0o777;
        fs::write(&other, "1").unwrap();
        std::os::unix::fs::symlink(&other, &path).unwrap();
        assert_eq!((file.write(b"2").unwrap(), mode(), fs::read(&other).unwrap()), (true, 0o640, b"1".to_vec()));
        fs::set_permissions(&path, Permissions::from_mode(0o400)).unwrap();
        assert_eq!((file.write(b"2").unwrap(), file.write(b"3").unwrap(), mode()), (false, true, 0o400));
        file.access.mode = Some(0o600);
        assert_eq!((file.write(b"3").unwrap(), mode()), (true, 0o600));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    }

    #[test]
    fn does_not_replace_special_files_or_links_to_them() {
        use std::os::fd::AsRawFd as _;
        use std::os::unix::fs::symlink;

        let dir = tempfile::tempdir().unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).unwrap();
        let open = fs::File::create(dir.path().join("open")).unwrap();
        symlink("socket", dir.path().join("link")).unwrap();
        symlink(format!("/proc/self/fd/{}", open.as_raw_fd()), dir.path().join("descriptor")).unwrap();
        for name in ["socket", "link", "descriptor"] {
            let file = Destination { path: dir.path().join(name), access: Access::default(), create_dirs: false };
            assert!(file.write(b"1").unwrap_err().to_string().contains("not a regular file"), "{name}");
            assert!(!fs::symlink_metadata(&file.path).unwrap().is_file(), "{name}");
        }
    }
}
