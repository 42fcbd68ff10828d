//! The `[rotation]` section: scheduled rotations, and the destinations of hooks.

use educe::Educe;
use keyward_outbound::Destinations;
use serde::{Deserialize, Serialize};

/// Maximum of `rotation.concurrency`.
const CONCURRENCY_MAX: usize = 1000;

/// Settings of rotations. Those of the leader apply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Rotation {
    /// Scheduled rotations that may be between their start and their promotion at one time.
    #[educe(Default = 20)]
    pub concurrency: usize,
    /// Names and networks that hooks may call.
    pub hook_destinations: Vec<String>,
}

impl Rotation {
    pub(super) fn check(&self) -> Result<(), String> {
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return Err(format!("rotation.concurrency must be between 1 and {CONCURRENCY_MAX}"));
        }
        Destinations::parse(self.hook_destinations.iter().map(String::as_str)).map(drop).map_err(|entry| {
            format!(
                "rotation.hook_destinations has \"{entry}\": each entry is one name, address or network, like \
                 \"hooks.example\" or \"10.0.0.0/8\""
            )
        })
    }
}
