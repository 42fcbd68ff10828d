//! Setup for the workload `encrypt`: a temporary transit mount with one key.

use keyward_sdk::{Client, Method};
use serde_json::json;

use crate::error::CliError;

/// The name of the key.
pub(super) const KEY: &str = "keyward-bench";

/// Enables a transit engine at `path`, which must be free, runs `work`, and disables the engine.
///
/// # Errors
/// The server refuses, or `work` fails.
pub(super) fn with_mount<T>(
    client: &Client,
    path: &str,
    work: impl FnOnce() -> Result<T, CliError>,
) -> Result<T, CliError> {
    let mount = format!("sys/mounts/{path}");
    client.post(&mount, &json!({"type": "transit", "description": "made by keyward bench"}))?;
    let created = client.post(&format!("{path}/keys/{KEY}"), &json!({"type": "aes256-gcm96"}));
    let done = created.map_err(CliError::from).and_then(|_| work());
    let removed = client.send(Method::Delete, &mount, &[], None);
    let done = done?;
    removed?;
    Ok(done)
}
