//! The `[replica]` section. Only a read replica uses it.

use educe::Educe;
use serde::{Deserialize, Serialize};

/// Highest `stale_max_s`.
const STALE_S_MAX: u64 = 86_400;

/// Settings of a read replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Replica {
    /// Maximum age of the state from which it responds. Cut off, it accepts a revoked token for up to this long.
    #[educe(Default = 900)]
    pub stale_max_s: u64,
    /// Whether it trusts the wall clock to tell the age of its state after a restart.
    pub serve_after_restart: bool,
}

impl Replica {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.stale_max_s > STALE_S_MAX {
            return Err(format!("replica.stale_max_s must be between 0 and {STALE_S_MAX}"));
        }
        Ok(())
    }
}
