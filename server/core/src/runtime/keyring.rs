//! Keyring rotation and its automatic schedule.

use keyward_crypto::{CryptoError, EpochState, Keyring};
use keyward_model::{Table, Timestamp};
use keyward_state::error::storage;
use keyward_state::{Columns, Draft, seal};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};

use crate::error::Refusal;
use crate::runtime::app::App;

/// Row of [`Table::Config`] with the settings.
pub const SETTINGS: &[u8] = b"rotation";

/// Lower limit of `max_operations`.
pub const OPERATIONS_MIN: i64 = 1_000_000;
/// Upper limit and default of `max_operations`.
pub const OPERATIONS_MAX: i64 = 3_865_470_566;
/// Shortest interval of automatic rotation, in seconds.
pub const INTERVAL_MIN_S: i64 = 86_400;
/// Tolerated clock skew: seconds that an epoch's creation time may be in the future.
const CLOCK_SKEW_MAX_S: i64 = 300;

/// Settings of automatic keyring rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Whether automatic rotation is enabled.
    pub enabled: bool,
    /// Rotate when the newest epoch is this old, in seconds; 0 = no age limit.
    pub interval_s: i64,
    /// Rotate when the newest epoch has more uses than this and is [`INTERVAL_MIN_S`] old.
    pub max_operations: i64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { enabled: true, interval_s: 0, max_operations: OPERATIONS_MAX }
    }
}

impl Settings {
    /// Reads the settings.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn load(reader: &Reader) -> Result<Self, Refusal> {
        let row = reader.row(Table::Config, SETTINGS).map_err(storage)?;
        row.map_or_else(|| Ok(Self::default()), |row| Self::decode(&row.body))
    }

    /// Returns the settings as seen by the draft. A damaged row yields the defaults, so that it can be overwritten.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn of_draft(draft: &mut Draft<'_>) -> Result<Self, Refusal> {
        let row = draft.get(Table::Config, SETTINGS)?;
        let Some(row) = row else { return Ok(Self::default()) };
        Ok(Self::decode(row.body.expose()).unwrap_or_else(|refusal| {
            tracing::warn!(error = %refusal, "the rotation settings cannot be read: resetting them");
            Self::default()
        }))
    }

    fn decode(body: &[u8]) -> Result<Self, Refusal> {
        serde_json::from_slice(body).map_err(|error| Refusal::damaged("rotation settings", error))
    }

    /// Stores the settings.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn put(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let body = serde_json::to_vec(self).map_err(Refusal::internal)?;
        Ok(draft.put(Table::Config, SETTINGS, Columns::default(), &body)?)
    }

    /// Whether `keyring` is to be rotated now.
    pub fn is_rotation_due(&self, keyring: &Keyring, now: Timestamp) -> bool {
        let epochs = keyring.epochs();
        let Some(newest) = epochs.iter().find(|epoch| epoch.state == EpochState::Active) else { return false };
        // An epoch created by a clock that was ahead would otherwise stay young for that long.
        let is_ahead = newest.created > now.plus_seconds(CLOCK_SKEW_MAX_S);
        let is_older_than = |seconds| is_ahead || now > newest.created.plus_seconds(seconds);
        let is_old = self.interval_s > 0 && is_older_than(self.interval_s);
        // Rewrapping after a rotation uses the new epoch once per row. Without a minimum age, a large store would
        // rotate and rewrap forever.
        let is_overused = newest.uses > self.max_operations.unsigned_abs() && is_older_than(INTERVAL_MIN_S);
        self.enabled && (is_old || is_overused)
    }
}

/// An encrypted keyring with a new epoch, ready to be stored. Rotations are serialised ([`App::rotating`]), each based
/// on the previous one.
#[derive(Debug)]
pub struct RotatedKeyring {
    sealed: Vec<u8>,
    before: u32,
}

impl RotatedKeyring {
    /// Adds an epoch to a copy of the current keyring.
    ///
    /// # Errors
    /// Sealed.
    pub fn of(app: &App) -> Result<Self, Refusal> {
        let keys = app.barrier.keyring()?;
        let entropy = app.barrier.entropy();
        let sealed = keys.seal_to(&keys.root, entropy);
        let mut keyring = Keyring::open_from(&keys.root, keys.domain(), &sealed).map_err(|error| copy_error(&error))?;
        keyring.rotate(app.barrier.now(), entropy);
        Ok(Self { sealed: keyring.seal_to(&keys.root, entropy), before: keys.active_epoch() })
    }

    /// Replaces the keyring that this one was derived from.
    ///
    /// # Errors
    /// The stored keyring has changed, or a row cannot be read.
    pub fn put(&self, app: &App, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        // If two nodes rotate in succession, neither may drop the other's epoch.
        let stored = seal::draft_keyring(draft)?.ok_or(Refusal::Sealed)?;
        let keys = app.barrier.keyring()?;
        let stored = Keyring::open_from(&keys.root, keys.domain(), &stored).map_err(|error| copy_error(&error))?;
        if stored.active_epoch() != self.before {
            return Err(Refusal::unavailable("the keyring was rotated meanwhile; try again"));
        }
        Ok(seal::store_keyring(draft, &self.sealed)?)
    }
}

fn copy_error(error: &CryptoError) -> Refusal {
    Refusal::internal(format!("the keyring could not be copied: {error}"))
}

#[cfg(test)]
mod tests {

    use keyward_model::{Id, SeededEntropy};

    use super::*;

    #[test]
    fn rotates_old_epoch_unless_disabled() {
        let created_at = Timestamp(0).plus_seconds(7);
        let entropy = SeededEntropy::new(1);
        let mut keyring = Keyring::generate(Id::ZERO, created_at, &entropy);
        let daily = Settings { interval_s: INTERVAL_MIN_S, ..Settings::default() };
        let last = created_at.plus_seconds(INTERVAL_MIN_S);
        let after = created_at.plus_seconds(INTERVAL_MIN_S + 1);
        assert!(!daily.is_rotation_due(&keyring, last) && daily.is_rotation_due(&keyring, after));
        assert!(!Settings::default().is_rotation_due(&keyring, after));
        assert!(!Settings { enabled: false, ..daily.clone() }.is_rotation_due(&keyring, after));
        keyring.rotate(after, &entropy);
        assert!(!daily.is_rotation_due(&keyring, after), "the newest epoch counts");
    }

    #[test]
    fn rotates_overused_epoch_after_its_first_day() {
        let entropy = SeededEntropy::new(1);
        let keyring = Keyring::generate(Id::ZERO, Timestamp(0), &entropy);
        let twice = Settings { max_operations: 2, ..Settings::default() };
        let last = Timestamp(0).plus_seconds(INTERVAL_MIN_S);
        let after = Timestamp(0).plus_seconds(INTERVAL_MIN_S + 1);
        for used in 0..3 {
            assert!(!twice.is_rotation_due(&keyring, after), "{used}");
            drop(keyring.seal_row(Table::Policies, b"k", 1, b"", None, None, b"", &entropy));
        }
        assert!(twice.is_rotation_due(&keyring, after));
        assert!(!twice.is_rotation_due(&keyring, last), "rewrapping does not trigger the next rotation");
    }

    #[test]
    fn epoch_from_the_future_counts_as_old() {
        let now = Timestamp(0).plus_seconds(7);
        let entropy = SeededEntropy::new(1);
        let daily = Settings { interval_s: INTERVAL_MIN_S, ..Settings::default() };
        let created_ahead = |ahead_s: i64| Keyring::generate(Id::ZERO, now.plus_seconds(ahead_s), &entropy);
        assert!(
            !daily.is_rotation_due(&created_ahead(CLOCK_SKEW_MAX_S), now)
                && daily.is_rotation_due(&created_ahead(CLOCK_SKEW_MAX_S + 1), now)
        );
        assert!(!Settings::default().is_rotation_due(&created_ahead(CLOCK_SKEW_MAX_S + 1), now));
    }
}
