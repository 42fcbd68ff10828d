//! The rows of password policies, and passwords that are generated from them.

use keyward_model::{Id, Secret, Table};
use keyward_policy::text::PasswordPolicy;

use crate::error::Refusal;
use crate::runtime::worker::Worker;

/// Maximum name length in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Folder ID under which policy names are encrypted. The rows are in [`Table::Tenants`] and hold the policy text.
pub const FOLDER: Id = Id(*b"password-policy/");

/// Returns the row key of a policy.
///
/// # Errors
/// The name is too long, or the node is sealed.
pub fn key(worker: &Worker, name: &str) -> Result<Vec<u8>, Refusal> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Refusal::malformed(format!("the name is longer than {NAME_BYTES_MAX} bytes")));
    }
    Ok(worker.app.barrier.keyring()?.names().key(FOLDER, name.as_bytes()))
}

/// Returns the text of a policy, if it exists.
///
/// # Errors
/// As [`key`], or the row cannot be read.
pub fn text(worker: &Worker, name: &str) -> Result<Option<String>, Refusal> {
    let row = worker.app.barrier.read(worker.reader(), Table::Tenants, &key(worker, name)?)?;
    Ok(row.map(|row| String::from_utf8_lossy(row.body.expose()).into_owned()))
}

/// Generates a password from the named policy.
///
/// # Errors
/// [`Refusal::Malformed`] if the policy does not exist; otherwise as [`text`].
pub fn generate(worker: &Worker, name: &str) -> Result<Secret<String>, Refusal> {
    let missing = || Refusal::malformed(format!("the password policy {name:?} does not exist"));
    let policy = PasswordPolicy::parse(&text(worker, name)?.ok_or_else(missing)?).map_err(Refusal::malformed)?;
    Ok(policy.generate(worker.app.barrier.entropy()))
}
