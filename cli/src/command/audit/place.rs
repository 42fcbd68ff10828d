//! Where the audit files are, and why they cannot be read.

use std::io;
use std::path::{Path, PathBuf};

use super::Session;
use crate::error::CliError;
use keyward_api::audit::AuditKey;

/// The folders that were named, or else the one in which the server says that its files are.
///
/// # Errors
/// The server cannot be asked, or is on another machine.
pub(super) fn folders(session: &mut Session, named: &[PathBuf]) -> Result<Vec<PathBuf>, CliError> {
    if !named.is_empty() {
        return Ok(named.to_vec());
    }
    let elsewhere = "name a folder with audit files: -from=PATH";
    let told = match session.client()?.get("sys/audit-key", &[]) {
        Ok(told) => told,
        Err(error) => {
            session.output.hint(&format!("the server was asked where its audit files are; without it, {elsewhere}"));
            return Err(error.into());
        }
    };
    let folder = told.as_ref().and_then(|told| told.data::<AuditKey>()?.folder).map(PathBuf::from);
    let Some(folder) = folder else {
        return Err(CliError::Usage(format!("the server does not say where its audit files are; {elsewhere}")));
    };
    match folder.try_exists() {
        Ok(false) => Err(CliError::Usage(format!(
            "the server's audit files are in `{}`, which is not on this machine: run this command there, or copy the files \
             here and name their folder with -from=PATH",
            folder.display()
        ))),
        Ok(true) | Err(_) => Ok(vec![folder]),
    }
}

/// The error of somebody who wants to read the files.
pub(super) fn unreadable(folders: &[PathBuf], error: &io::Error) -> CliError {
    let shown = folders.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join("`, `");
    CliError::Local(match error.kind() {
        io::ErrorKind::PermissionDenied => format!(
            "cannot read the audit files in `{shown}`: permission denied\n  only the user that runs the server may read them: \
             run this command as that user (`sudo -u USER …`), or on a copy with -from=PATH"
        ),
        _ => format!("cannot read the audit files in `{shown}`: {error}"),
    })
}

/// That there is nothing to read, or why it cannot be known.
pub(super) fn check(folders: &[PathBuf]) -> Result<(), CliError> {
    let look = |path: &Path| if path.is_dir() { path.read_dir().map(drop) } else { path.metadata().map(drop) };
    match folders.iter().find_map(|path| look(path).err()) {
        Some(error) => Err(unreadable(folders, &error)),
        None => Ok(()),
    }
}
