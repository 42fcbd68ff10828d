//! The user lockout settings of an auth method.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
/// User lockout settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockoutConfig {
    /// Consecutive failed logins that lock a user.
    pub threshold: u32,
    /// Seconds that the lock lasts.
    pub duration_s: i64,
    /// Seconds without a failure after which the counter resets.
    pub reset_s: i64,
    /// Whether lockout is disabled.
    pub disabled: bool,
}

impl Default for LockoutConfig {
    fn default() -> Self {
        Self { threshold: 5, duration_s: 900, reset_s: 900, disabled: false }
    }
}

impl LockoutConfig {
    /// Returns the settings as shown in a mount's configuration.
    pub fn to_json(&self) -> Map<String, Value> {
        Map::from_iter([
            ("user_lockout_threshold".to_owned(), json!(self.threshold)),
            ("user_lockout_duration".to_owned(), json!(self.duration_s)),
            ("user_lockout_counter_reset_duration".to_owned(), json!(self.reset_s)),
            ("user_lockout_disable".to_owned(), json!(self.disabled)),
        ])
    }
}
