//! A backup at a path of this machine: a file, a pipe, a device, or a standard stream under any of its names.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use keyward_backup::format::Summary;
use keyward_sdk::Client;

use super::download;
use crate::error::CliError;

/// Bytes between two flushes of the file. More at once would delay a server on the same disk.
const FLUSH_BYTES: usize = 2 << 20;

/// Writes a new backup to `path`. A regular file is replaced atomically, and gets the mode 0600.
///
/// # Errors
/// As [`download`]. An earlier file of that name is unchanged.
pub(crate) fn save(client: &Client, path: &Path) -> Result<Summary, CliError> {
    let failed = |error: io::Error| CliError::file(path, "cannot write", &error);
    // Devices, pipes and the files behind inherited descriptors must not be replaced.
    if path.metadata().is_ok_and(|found| !found.is_file()) || is_descriptor(path) {
        let file = File::options().write(true).truncate(true).open(path);
        return write_in_place(client, &file.map_err(failed)?);
    }
    // A symbolic link stays, even if its target does not exist yet.
    let path = path
        .canonicalize()
        .or_else(|_| path.read_link().map(|target| path.with_file_name(target)))
        .unwrap_or_else(|_| path.to_owned());
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let names = File::open(folder).map_err(failed)?;
    let partial =
        tempfile::Builder::new().prefix(".keyward-").suffix(".partial").tempfile_in(folder).map_err(failed)?;
    let summary = write_in_place(client, partial.as_file())?;
    partial.persist(&path).map_err(|error| failed(error.error))?;
    names.sync_all().map_err(failed)?;
    Ok(summary)
}

/// Writes a new backup to an open file, and syncs it if it is on a disk.
///
/// # Errors
/// As [`download`], or the file is a terminal.
pub(crate) fn write_in_place(client: &Client, mut file: &File) -> Result<Summary, CliError> {
    if file.is_terminal() {
        return Err(CliError::Usage(
            "a backup is binary, and a terminal would damage it: redirect standard output, or name a file\n\
             with `kubectl exec`, `docker exec` or `ssh`, leave out -t"
                .into(),
        ));
    }
    if file.metadata().is_ok_and(|found| found.is_file() || found.file_type().is_block_device()) {
        download(client, &mut Flushed { file, unflushed: 0 })
    } else {
        download(client, &mut file)
    }
}

/// Returns standard output or standard error, if `path` is `-` or leads to where that stream goes.
///
/// # Errors
/// The descriptor cannot be duplicated.
pub(crate) fn own_output(path: &Path) -> Result<Option<File>, CliError> {
    let (out, err) = (duplicate(io::stdout().as_fd())?, duplicate(io::stderr().as_fd())?);
    if path == Path::new("-") || leads_to(path, &out) {
        return Ok(Some(out));
    }
    // `save /dev/null 2>/dev/null` still shows its summary.
    let is_device = err.metadata().is_ok_and(|found| found.file_type().is_char_device());
    Ok((leads_to(path, &err) && !is_device).then_some(err))
}

/// Opens a backup for reading.
///
/// # Errors
/// It cannot be opened, or it is a terminal.
pub(crate) fn open(path: &Path) -> Result<File, CliError> {
    // Standard input cannot be opened by its name if it is a socket or belongs to another user.
    let file = if is_stdin(path) { duplicate(io::stdin().as_fd()) } else { File::open(path) };
    let file = file.map_err(|error| CliError::file(path, "cannot read", &error))?;
    if file.is_terminal() {
        return Err(CliError::Usage(
            "a backup cannot be read from a terminal: redirect standard input, or name a file\n\
             with `kubectl exec` or `docker exec`, give -i and leave out -t"
                .into(),
        ));
    }
    Ok(file)
}

/// Whether `path` can be read only once.
pub(crate) fn is_stream(path: &Path) -> bool {
    is_stdin(path)
        || path.metadata().is_ok_and(|found| found.file_type().is_fifo() || found.file_type().is_char_device())
}

/// Checks that the backup and its keys do not both come from standard input.
///
/// # Errors
/// They do.
pub(crate) fn check_one_reader(backup: &Path, key_file: Option<&Path>) -> Result<(), CliError> {
    if is_stdin(backup) && key_file.is_some_and(is_stdin) {
        return Err(CliError::Usage(
            "standard input cannot hold both the backup and its keys: name a file for one".into(),
        ));
    }
    Ok(())
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-") || duplicate(io::stdin().as_fd()).is_ok_and(|stdin| leads_to(path, &stdin))
}

/// Whether `path` is like `/dev/fd/3`.
fn is_descriptor(path: &Path) -> bool {
    let folder = path.parent().and_then(|folder| folder.canonicalize().ok());
    folder.is_some_and(|folder| folder.ends_with("fd") && (folder.starts_with("/proc") || folder.starts_with("/dev")))
}

fn leads_to(path: &Path, file: &File) -> bool {
    matches!((path.metadata(), file.metadata()), (Ok(a), Ok(b)) if (a.dev(), a.ino()) == (b.dev(), b.ino()))
}

fn duplicate(descriptor: BorrowedFd<'_>) -> io::Result<File> {
    descriptor.try_clone_to_owned().map(File::from)
}

/// A file that is synced to disk in small steps.
struct Flushed<'a> {
    file: &'a File,
    unflushed: usize,
}

impl Write for Flushed<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.unflushed >= FLUSH_BYTES {
            self.flush()?;
        }
        self.file.write(data).inspect(|written| self.unflushed += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unflushed = 0;
        self.file.sync_data()
    }
}
