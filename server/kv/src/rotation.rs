//! A secret during a rotation, which alone may change `current`, `next` and the two versions that it is between.

use keyward_model::Timestamp;
use keyward_model::event::Ulid;
use serde::{Deserialize, Serialize};

use super::{Demote, Expected, LifecycleError, SecretRecord, Status};

/// The rotation that holds a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RotationLock {
    /// The rotation's id.
    pub id: Ulid,
    /// The version that it replaces.
    pub from: u64,
    /// The version that it added.
    pub to: u64,
}

/// A change that a rotation makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RotationChange {
    /// Points `next` to the new version.
    Canary,
    /// Points `current` to the new version.
    Promote,
    /// Returns `current` to the old version, removes `next`, and disables the new version.
    Discard,
    /// Disables the old version.
    Retire,
}

impl SecretRecord {
    /// Makes a change for the rotation `lock`.
    ///
    /// # Errors
    /// The version that would become current, or stay so, is deleted or has expired. Nothing has changed then.
    pub fn rotate(&mut self, lock: RotationLock, change: RotationChange, now: Timestamp) -> Result<(), LifecycleError> {
        let expected = |version| Expected { version, revision: None };
        match change {
            RotationChange::Canary => self.set_alias("next", lock.to, expected(None), now)?,
            RotationChange::Promote => self.promote(lock.to, expected(Some(lock.from)), Demote::Previous(None), now)?,
            RotationChange::Discard => {
                if self.current_number() != lock.from {
                    self.promote(lock.from, expected(Some(lock.to)), Demote::Disable, now)?;
                }
                self.aliases.next = None;
                self.retire(lock.to, now);
            }
            RotationChange::Retire => self.retire(lock.from, now),
        }
        Ok(())
    }

    /// Whether this record differs from `before` in something that belongs to the rotation `lock`.
    pub fn disturbs(&self, before: &Self, lock: RotationLock) -> bool {
        let held = |record: &Self| {
            let version = |number| record.version(number).map(|version| (version.status, version.deletion));
            (record.aliases.current, record.aliases.next, version(lock.from), version(lock.to))
        };
        held(self) != held(before)
    }

    /// Unlike [`SecretRecord::disable`], a custom alias does not prevent this: it must not keep a rotation from ending.
    fn retire(&mut self, number: u64, now: Timestamp) {
        let is_readable = |status| matches!(status, Status::Pending | Status::Previous);
        if let Some(version) = self.version_mut(number).filter(|version| is_readable(version.status)) {
            (version.status, version.disable_after, version.disabled_at) = (Status::Disabled, None, Some(now));
        }
    }
}
