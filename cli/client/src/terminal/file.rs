//! Paths that the user names: files, pipes, devices, and the standard streams under any of their names.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keyward_platform::replacement::{Readers, Replacement};
use keyward_platform::streams::{is_descriptor, is_device, is_special, leads_to};
use keyward_platform::{private, streams};

use crate::error::CliError;

/// Lets `write` fill the file at `path`. A regular file is replaced atomically, and only its owner can read it.
///
/// # Errors
/// `write` fails, or the file cannot be made. An earlier file of that name is unchanged.
pub fn replace<T>(path: &Path, write: impl FnOnce(&File) -> Result<T, CliError>) -> Result<T, CliError> {
    let failed = CliError::unwritable(path);

    // Devices, pipes and the files behind inherited descriptors must not be replaced.
    if is_special(path) || is_descriptor(path) {
        let file = File::options().write(true).truncate(true).open(path).map_err(failed)?;
        make_private(&file)?;
        return write(&file);
    }

    // A symbolic link stays, even if its target does not exist yet.
    let path = path
        .canonicalize()
        .or_else(|_| path.read_link().map(|target| path.with_file_name(target)))
        .unwrap_or_else(|_| path.to_owned());
    let replacement = Replacement::new(&path, Readers::Caller).map_err(failed)?;
    let written = write(replacement.file())?;
    replacement.commit().map_err(failed)?;
    Ok(written)
}

/// Writes a file that only its owner can read, with [`replace`].
pub(crate) fn save(path: &Path, content: impl AsRef<[u8]>) -> Result<(), CliError> {
    replace(path, |mut file| file.write_all(content.as_ref()).map_err(CliError::unwritable(path)))
}

/// Returns standard output or standard error, if `path` is `-` or leads to where that stream goes.
///
/// # Errors
/// The descriptor cannot be duplicated.
pub fn own_output(path: &Path) -> Result<Option<File>, CliError> {
    let out = streams::stdout()?;
    let err = streams::stderr()?;
    if path == Path::new("-") || leads_to(path, &out) {
        return Ok(Some(out));
    }

    // A device does not count as standard error, so a backup to `/dev/null` with `2>/dev/null` still shows its summary.
    Ok((leads_to(path, &err) && !is_device(&err)).then_some(err))
}

/// Closes the file that a shell opened for `>` to other users. Pipes and terminals stay as they are, and so does a
/// file that somebody has given to another group and closed to all others.
///
/// # Errors
/// Others can read the file, and it belongs to another user.
pub(crate) fn make_private(stream: &File) -> Result<(), CliError> {
    private::restrict(stream).map_err(|error| {
        let advice = private::RESTRICT_ADVICE;
        CliError::Local(format!(
            "other users can read the file that gets the output, and its mode cannot be changed: {error}\n{advice}"
        ))
    })
}

/// Like [`make_private`], for standard output.
///
/// # Errors
/// As [`make_private`].
pub(crate) fn make_output_private() -> Result<(), CliError> {
    make_private(&streams::stdout()?)
}

/// Saves `text` in a new private file in the home directory, or else in the temporary one.
///
/// # Errors
/// Neither can be written.
pub(crate) fn save_private(text: &str) -> io::Result<PathBuf> {
    let save_in = |folder: PathBuf| -> io::Result<PathBuf> {
        let mut file = private::temp_file_in("keyward-response-", ".json", &folder)?;
        file.write_all(text.as_bytes())?;
        Ok(file.keep()?.1)
    };
    let in_home = std::env::home_dir().and_then(|home| save_in(home).ok());
    in_home.map_or_else(|| save_in(std::env::temp_dir()), Ok)
}

/// Opens a file or standard input for reading.
///
/// # Errors
/// It cannot be opened.
pub fn open(path: &Path) -> Result<File, CliError> {
    // Standard input cannot be opened by its name if it is a socket or belongs to another user.
    let file = if is_stdin(path) { streams::stdin() } else { File::open(path) };
    file.map_err(CliError::unreadable(path))
}

/// Whether `path` is `-` or leads to where standard input comes from.
pub fn is_stdin(path: &Path) -> bool {
    path == Path::new("-") || streams::stdin().is_ok_and(|stdin| leads_to(path, &stdin))
}
