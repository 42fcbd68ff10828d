//! Help for API paths.

use serde::Deserialize;

/// The response to a request with `?help=1`.
#[derive(Debug, Default, Deserialize)]
pub struct PathHelp {
    /// The help text.
    pub help: Option<String>,
}
