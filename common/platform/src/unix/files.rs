//! Reads and writes at an offset, the identity of a file, and files that other users may read.

use std::fs::{DirBuilder, File, Metadata};
use std::io;
pub use std::os::unix::fs::FileExt;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// A number that tells a file from one that has replaced it: its inode.
pub fn file_id(file: &Metadata) -> u64 {
    file.ino()
}

/// Creates a folder and any missing parents with the mode 0755.
pub fn create_readable_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o755).create(path)
}

/// Opens a log for appending. A new one gets the mode 0640.
pub fn open_log(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o640).open(path)
}

/// Returns whether every user may read the file.
pub fn is_public(file: &Metadata) -> bool {
    file.mode() & 0o004 != 0
}
