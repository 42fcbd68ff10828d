//! Local files with settings and credentials.

pub mod document;
pub mod pem;

use std::path::{Path, PathBuf};
use std::{fs, io};

use keyward_model::Secret;

/// Where Kubernetes mounts a service account, unless `KEYWARD_SERVICE_ACCOUNT_DIR` names another directory.
pub const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Reads a whole file.
///
/// # Errors
/// The file cannot be read, or is larger than 64 MiB.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    keyward_model::text::read_bounded(fs::File::open(path)?)
}

/// Reads a text file in UTF-8, or in UTF-16 with a byte-order mark.
///
/// # Errors
/// The file cannot be read, or is in another encoding.
pub fn read_text(path: &Path) -> io::Result<String> {
    keyward_model::text::read_decoded(fs::File::open(path)?)
}

/// Reads the token of the Kubernetes pod that this process runs in. Call it for each login: the kubelet replaces the token.
///
/// # Errors
/// The file cannot be read; the message names it.
pub fn service_account_token() -> Result<Secret<String>, String> {
    let directory = std::env::var_os("KEYWARD_SERVICE_ACCOUNT_DIR");
    let path = directory.map_or_else(|| SERVICE_ACCOUNT_DIR.into(), PathBuf::from).join("token");
    let text = read_text(&path).map(Secret::new).map_err(|error| format!("open {}: {error}", path.display()))?;
    Ok(Secret::new(text.expose().trim().to_owned()))
}
