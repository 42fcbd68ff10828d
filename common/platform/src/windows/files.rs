//! Reads and writes at an offset, the identity of a file, and files that other users may read.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::windows::fs::MetadataExt as _;
use std::path::Path;

/// The calls of Unix, which leave the file's position as it is. Here, two threads must not share the file.
pub trait FileExt {
    /// Reads some bytes at an offset.
    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize>;
    /// Fills the buffer from an offset.
    fn read_exact_at(&self, buffer: &mut [u8], at: u64) -> io::Result<()>;
    /// Writes some bytes at an offset.
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<usize>;
    /// Writes all bytes at an offset.
    fn write_all_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<usize> {
        at_offset(self, at, |mut file| file.read(buffer))
    }

    fn read_exact_at(&self, buffer: &mut [u8], at: u64) -> io::Result<()> {
        at_offset(self, at, |mut file| file.read_exact(buffer))
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<usize> {
        at_offset(self, at, |mut file| file.write(bytes))
    }

    fn write_all_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        at_offset(self, at, |mut file| file.write_all(bytes))
    }
}

/// Windows's own calls with an offset move the position too.
fn at_offset<T>(mut file: &File, at: u64, work: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
    let before = file.stream_position()?;
    file.seek(SeekFrom::Start(at))?;
    let result = work(file);
    file.seek(SeekFrom::Start(before))?;
    result
}

/// A number that usually tells a file from one that has replaced it: the time of its creation.
pub fn file_id(file: &Metadata) -> u64 {
    file.creation_time()
}

/// Creates a folder and any missing parents, with the access of the folder above them.
pub fn create_readable_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Opens a log for appending. A new one gets the access of its folder.
pub fn open_log(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

/// Returns false: the metadata does not show who has access.
pub fn is_public(_: &Metadata) -> bool {
    false
}
