//! Changes to the files of a stopped node, for machines that have no shell or editor.

use std::fs;

use keyward_node::config::Config;
use keyward_node::identity::Identity;

use super::BootError;
use super::recovery::lock_node;

/// Makes the node begin a new audit stream at its next start. The files of earlier streams stay.
///
/// # Errors
/// The node runs or belongs to another user, or its identity cannot be rewritten.
pub fn begin_audit_stream(config: &Config) -> Result<(), BootError> {
    let _lock = lock_node(config)?;
    Ok(Identity::raise_incarnation(&config.data)?)
}

/// Makes the node send all its audit records to `sink` again at its next start.
///
/// # Errors
/// The node runs or belongs to another user, or has no position for this sink.
pub fn resend_audit(config: &Config, sink: &str) -> Result<(), BootError> {
    let _lock = lock_node(config)?;
    let path = config.data.join("audit").join(format!("{sink}.position"));
    fs::remove_file(&path).map_err(BootError::file(path))
}
