//! Response wrapping.

use serde::{Deserialize, Serialize};

use crate::Hidden;

/// The `wrap_info` of a wrapped response, and the `data` of `PUT sys/wrapping/lookup`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct WrapInfo {
    /// The wrapping token; a lookup does not repeat it.
    pub token: Option<Hidden>,
    /// The path of the request whose response is wrapped.
    pub creation_path: String,
}

/// The body of `PUT sys/wrapping/lookup`.
#[derive(Debug, Serialize)]
pub struct LookupRequest {
    /// The wrapping token.
    pub token: Hidden,
}
