//! Replaces a mount's file atomically, without overwriting a concurrent edit.
//!
//! Under a lock on the directory, the new content is written to a temporary file, and the two files are exchanged. If
//! the old one then turns out to have been edited, they are exchanged back, and the change starts again.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use keyward_model::SecretBytes;
use rustix::fs::{AtFlags, FileType, FlockOperation, Mode, OFlags, RenameFlags};
use rustix::fs::{flock, openat, renameat, renameat_with, statat, unlinkat};
use rustix::io::Errno;

use super::{DISK_UNRESPONSIVE, Folder, content, fault, open, open_regular};
use crate::Fault;

impl Folder {
    /// Replaces the mount's file by what `change` makes of its content. Starts again if the file changes meanwhile.
    pub(crate) async fn replace_file(
        &self,
        (bytes_max, too_large): (usize, &'static str),
        change: impl Fn(&[u8]) -> Result<SecretBytes, Fault> + Send + Sync + 'static,
    ) -> Result<(), Fault> {
        let replaced =
            self.read_stable(move |folder| Ok(folder.try_replace(bytes_max, too_large, &change)?.then_some(())));
        // After a timeout the thread goes on.
        replaced.await.map_err(|fault| {
            if fault == DISK_UNRESPONSIVE { Fault::Unconfirmed("the disk does not answer") } else { fault }
        })
    }

    /// Returns false if someone else is writing the file.
    fn try_replace(
        &self,
        bytes_max: usize,
        too_large: &'static str,
        change: &impl Fn(&[u8]) -> Result<SecretBytes, Fault>,
    ) -> Result<bool, Fault> {
        let missing =
            |fault: Fault| if fault == Fault::Absent { Fault::Unavailable("the file is not there") } else { fault };
        let (parent, name) = self.below.parent().zip(self.below.file_name()).ok_or(missing(Fault::Absent))?;
        let directory =
            open(&self.directory(Path::new("."))?, parent, OFlags::RDONLY | OFlags::DIRECTORY).map_err(missing)?;

        // Excludes other mounts and servers until `directory` is closed. Not every file system has locks.
        if flock(&directory, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Ok(false);
        }

        let found = statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW).map_err(fault).map_err(missing)?;
        if FileType::from_raw_mode(found.st_mode) == FileType::Symlink || found.st_nlink > 1 {
            return Err(Fault::Unsupported("the file is a link, which a write would break: mount the file itself"));
        }
        if !Mode::from_raw_mode(found.st_mode).contains(Mode::WUSR) {
            return Err(Fault::Forbidden("the file is read-only: check its mode"));
        }

        let (file, stamp) = open_regular(&directory, Path::new(name)).map_err(missing)?;
        let Some(before) = content(&file, &stamp, bytes_max, too_large)? else { return Ok(false) };
        let after = change(before.expose())?;
        if after.expose().len() > bytes_max {
            return Err(Fault::Invalid(format!("with this change, {too_large}").into()));
        }
        if after.expose() == before.expose() {
            return Ok(true);
        }

        let metadata = file.metadata().map_err(|error| write_fault(&error))?;
        let temporary = Temporary::write(&directory, after.expose(), &metadata).map_err(|error| write_fault(&error))?;
        let is_replaced = temporary.replace(name, before.expose())?;
        directory.sync_all().map_err(|_| Fault::Unconfirmed("the directory could not be flushed"))?;
        Ok(is_replaced)
    }
}

/// A file beside the one that it replaces. Removed on drop.
struct Temporary<'a> {
    directory: &'a File,
    name: OsString,
}

impl<'a> Temporary<'a> {
    /// Writes `content` durably, with the owner and mode of `original`.
    fn write(directory: &'a File, content: &[u8], original: &Metadata) -> std::io::Result<Self> {
        // A `file` mount of the same directory ignores names that begin with `..`.
        let name = OsString::from(format!("..keyward-{:016x}", RandomState::new().hash_one(())));
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(openat(directory, &name, flags, Mode::RUSR | Mode::WUSR)?);
        let temporary = Self { directory, name };
        let own = file.metadata()?;
        if (own.uid(), own.gid()) != (original.uid(), original.gid()) {
            fchown(&file, Some(original.uid()), Some(original.gid()))?;
        }

        file.write_all(content)?;
        file.set_permissions(original.permissions())?;
        file.sync_all()?;
        Ok(temporary)
    }

    /// Takes the place of `target` if that still holds `expected`.
    fn replace(mut self, target: &OsStr, expected: &[u8]) -> Result<bool, Fault> {
        let directory = self.directory;
        if !holds(directory, target, expected) {
            return Ok(false);
        }

        // Editors take no lock. An exchange keeps the old file, so that a save in the last moment is noticed.
        let exchange = |name: &OsStr| renameat_with(directory, name, directory, target, RenameFlags::EXCHANGE);
        match exchange(&self.name) {
            Ok(()) if holds(directory, &self.name, expected) => Ok(true),
            Ok(()) => exchange(&self.name).map(|()| false).map_err(|_| {
                self.name.clear();
                Fault::Unconfirmed("the file was edited at the same time; that edit is in `..keyward-…` beside it")
            }),
            Err(Errno::NOENT) => Ok(false),
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => renameat(directory, &self.name, directory, target)
                .map(|()| true)
                .map_err(|error| write_fault(&error.into())),
            Err(error) => Err(write_fault(&error.into())),
        }
    }
}

impl Drop for Temporary<'_> {
    fn drop(&mut self) {
        // It is gone after a plain rename.
        unlinkat(self.directory, &self.name, AtFlags::empty()).ok();
    }
}

fn holds(directory: &File, name: &OsStr, expected: &[u8]) -> bool {
    let Ok((file, _)) = open_regular(directory, Path::new(name)) else { return false };
    let mut found = SecretBytes::new(Vec::with_capacity(expected.len() + 1));
    file.take(expected.len() as u64 + 1).read_to_end(found.expose_mut()).is_ok() && found.expose() == expected
}

fn write_fault(error: &std::io::Error) -> Fault {
    match Errno::from_io_error(error) {
        Some(Errno::ACCESS | Errno::PERM | Errno::ROFS) => {
            Fault::Forbidden("the server may not replace this file: it must own it, and be able to write its directory")
        }
        Some(Errno::BUSY) => Fault::Unsupported("the file is a mount point: give the container its directory instead"),
        Some(Errno::NOSPC | Errno::DQUOT) => Fault::Unavailable("the disk is full"),
        _ => Fault::Unavailable("an I/O error occurred while writing this file"),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    const LIMIT: (usize, &str) = (16, "too large");

    fn append(before: &[u8]) -> Result<SecretBytes, Fault> {
        Ok(SecretBytes::new([before, b"+server"].concat()))
    }

    #[tokio::test]
    async fn keeps_a_concurrent_edit_and_the_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        let folder = Folder::new(dir.path(), Path::new("a"));
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let edited = path.clone();
        let change = move |before: &[u8]| {
            if before == b"old" {
                fs::write(&edited, "new").unwrap();
            }
            append(before)
        };
        folder.replace_file(LIMIT, change).await.unwrap();
        assert!(matches!(folder.replace_file(LIMIT, append).await, Err(Fault::Invalid(_))));
        assert_eq!(fs::read_to_string(&path).unwrap(), "new+server");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn refuses_links_and_read_only_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), "old").unwrap();
        fs::set_permissions(dir.path().join("a"), fs::Permissions::from_mode(0o400)).unwrap();
        symlink("a", dir.path().join("b")).unwrap();
        for (name, why) in [("a", "read-only"), ("b", "a link"), ("c", "not there")] {
            let fault = Folder::new(dir.path(), Path::new(name)).replace_file(LIMIT, append).await.unwrap_err();
            assert!(fault.to_string().contains(why), "{name}: {fault}");
        }
    }
}
