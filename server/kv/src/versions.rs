//! Version operations: write, delete, undelete, destroy and pruning.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_model::Timestamp;
use keyward_wire::fields::weak_int;
use keyward_wire::json::Raw;

use super::{Attribution, Deletion, KvConfig, KvError, SecretRecord, Status, Version};

/// A version to be added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewVersion {
    /// With `Current`, `current` moves to the new version, as in every KV v2 write. With any other status it is added
    /// as `Pending`.
    pub status: Status,
    /// The blob its value is stored in.
    pub blob: u64,
    /// Attribution of the write, if it is to be recorded.
    pub created_by: Option<Arc<Attribution>>,
}

/// The result of a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Written {
    /// The number of the new version.
    pub number: u64,
    /// Blobs of pruned versions, to be erased in the same command.
    pub erase: Vec<u64>,
}

/// Reads `cas` from the `options` of a request: an object, or `null`. The name is case-sensitive.
///
/// # Errors
/// [`KvError::CasUnreadable`]
pub fn cas_parameter(options: Raw<'_>) -> Result<Option<i64>, KvError> {
    options.get("cas").map(|cas| weak_int(cas).map_err(|_| KvError::CasUnreadable)).transpose()
}

impl SecretRecord {
    /// Checks `cas` against a key that may not exist. It is compared with the current version number, whatever that
    /// version's state; a key without a current version is at 0.
    ///
    /// # Errors
    /// [`KvError::CasRequired`], [`KvError::CasMismatch`].
    pub fn check_cas(record: Option<&Self>, config: &KvConfig, cas: Option<i64>) -> Result<(), KvError> {
        let required = config.cas_required || record.is_some_and(|record| record.cas_required);
        let current = record.map_or(0, Self::current_number);
        match cas {
            None if required => Err(KvError::CasRequired),
            None => Ok(()),
            Some(cas) if u64::try_from(cas) == Ok(current) => Ok(()),
            Some(_) => Err(KvError::CasMismatch),
        }
    }

    /// Adds a version with the next number and prunes what falls out of the window.
    ///
    /// Versions that `current`, `next` or a custom alias points to, or that a rotation holds, are always kept.
    ///
    /// # Errors
    /// As [`SecretRecord::check_cas`]; then nothing has changed.
    pub fn write(
        &mut self,
        config: &KvConfig,
        cas: Option<i64>,
        new: NewVersion,
        now: Timestamp,
    ) -> Result<Written, KvError> {
        Self::check_cas(Some(self), config, cas)?;
        let number = self.newest + 1;
        self.newest = number;

        self.versions.push(Version {
            number,
            blob: new.blob,
            created: now,
            deletion: config.deletion(self, now),
            status: Status::Pending,
            disable_after: None,
            disabled_at: None,
            created_by: new.created_by.clone(),
            deleted_by: None,
            expires: None,
            destroyed_by: None,
            retired_keys: Vec::new(),
        });
        self.last_updated_by = new.created_by;

        if new.status == Status::Current {
            // During an overlap, clients find the old credential under `previous`.
            let held = self.aliases.previous.filter(|_| self.is_promoted());
            self.make_current(number, Status::Previous, None, now);
            self.aliases.previous = held.or(self.aliases.previous);
        }

        self.updated = now;
        Ok(Written { number, erase: self.prune(config) })
    }

    /// Moves `current` to `number` and `previous` to where it was; `demoted` is what the former current version becomes
    /// if it was still `CURRENT`.
    pub(super) fn make_current(
        &mut self,
        number: u64,
        demoted: Status,
        disable_after: Option<Timestamp>,
        now: Timestamp,
    ) {
        if let Some(former) = self.aliases.current {
            if let Some(version) = self.version_mut(former.version)
                && version.status == Status::Current
            {
                version.status = demoted;
                version.disable_after = disable_after;
                version.disabled_at = (demoted == Status::Disabled).then_some(now);
            }
            self.aliases.previous = Some(self.aliases.point(former.version));
        }

        if self.aliases.next.is_some_and(|next| next.version == number) {
            self.aliases.next = None;
        }

        self.aliases.current = Some(self.aliases.point(number));
        if let Some(version) = self.version_mut(number) {
            version.status = Status::Current;
            version.disable_after = None;
        }
    }

    /// The number of newest versions that the next write is sure to keep, with its own.
    pub(super) fn window(&self, config: &KvConfig) -> u64 {
        let limit = config.version_limit(self);
        let next = self.newest + 1;
        if !config.keeps_previous_values(self) {
            return limit;
        }
        let last_pruned = last_outside(next, limit, &self.previous_holders());
        last_pruned.map_or(limit, |last| next.saturating_sub(last.max(self.oldest)))
    }

    /// Removes the versions outside a window of the newest ones. Returns the blobs to erase.
    ///
    /// Each earlier version that is kept for a previous value makes the window smaller by one.
    fn prune(&mut self, config: &KvConfig) -> Vec<u64> {
        let keeps_previous = config.keeps_previous_values(self);
        let mut kept = if keeps_previous { self.previous_holders() } else { BTreeSet::new() };
        let Some(mut last_pruned) = last_outside(self.newest, config.version_limit(self), &kept) else {
            return Vec::new();
        };

        let aliases = &self.aliases;
        let previous = aliases.previous.map_or(0, |pointer| pointer.version);
        kept.extend(self.rotations().iter().flat_map(|it| [it.lock.from, it.lock.to, previous]));
        // The values that this write replaces are noted only after it.
        kept.extend(keeps_previous.then_some(previous));
        let current = aliases.current.map(|pointer| pointer.version);
        let is_kept = |number: u64| Some(number) == current || aliases.references(number) || kept.contains(&number);

        // Watchers take a single erased version to be the last one outside the window. So the window also moves when a
        // version far below it has lost its purpose.
        if keeps_previous && self.versions.iter().any(|it| it.number < self.oldest && !is_kept(it.number)) {
            last_pruned = last_pruned.max(self.oldest);
        }
        if last_pruned < self.oldest {
            return Vec::new();
        }
        self.oldest = last_pruned + 1;

        let mut erase = Vec::new();
        self.versions.retain(|version| {
            let keep = version.number > last_pruned || is_kept(version.number);
            if !keep && version.status != Status::Destroyed {
                erase.push(version.blob);
            }
            keep
        });

        if self.aliases.previous.is_some_and(|previous| self.version(previous.version).is_none()) {
            self.aliases.previous = None;
        }
        erase
    }

    /// Soft-deletes the current version (KV v2 `DELETE data/`). Returns whether anything changed.
    pub fn delete_current(&mut self, now: Timestamp) -> bool {
        self.delete(&[i64::try_from(self.current_number()).unwrap_or(0)], now)
    }

    /// Soft-deletes versions, skipping unknown, destroyed and already deleted ones. A deletion scheduled for the future
    /// happens now; one that is already due retains its time. Returns whether anything changed.
    pub fn delete(&mut self, numbers: &[i64], now: Timestamp) -> bool {
        self.update_versions(numbers, |version| {
            let since = match version.deletion {
                _ if version.status == Status::Destroyed => return false,
                Deletion::Done(_) => return false,
                Deletion::Due(at) => at.min(now),
                Deletion::None => now,
            };
            version.deletion = Deletion::Done(since);
            true
        })
    }

    /// Undeletes versions and restarts `delete_version_after` from `now`, for live versions too, but not beyond a
    /// version's expiry. Skips unknown, expired and destroyed ones. Returns whether anything changed.
    pub fn undelete(&mut self, config: &KvConfig, numbers: &[i64], now: Timestamp) -> bool {
        let deletion = config.deletion(self, now);
        self.update_versions(numbers, |version| {
            let deletion = version.expires.map_or(deletion, |at| Deletion::Due(deletion.at_most(at)));
            let change =
                version.status != Status::Destroyed && !version.is_expired(now) && version.deletion != deletion;
            if change {
                version.deletion = deletion;
            }
            change
        })
    }

    /// Destroys versions even if aliases point to them, skipping unknown and destroyed ones. Returns the blobs to
    /// erase.
    pub fn destroy(&mut self, numbers: &[i64]) -> Vec<u64> {
        let mut erase = Vec::new();
        self.update_versions(numbers, |version| {
            let change = version.status != Status::Destroyed;
            if change {
                version.status = Status::Destroyed;
                erase.push(version.blob);
            }
            change
        });
        erase
    }

    fn update_versions(&mut self, numbers: &[i64], mut change: impl FnMut(&mut Version) -> bool) -> bool {
        let mut changed = false;
        for number in numbers {
            if let Some(version) = u64::try_from(*number).ok().and_then(|number| self.version_mut(number)) {
                changed |= change(version);
            }
        }
        changed
    }
}

/// The last version outside the window, if `limit` versions are kept and these `holders` are among them. `None` until
/// there were that many.
fn last_outside(newest: u64, limit: u64, holders: &BTreeSet<u64>) -> Option<u64> {
    Some(holders.iter().fold(newest.checked_sub(limit)?, |last, holder| last + u64::from(*holder <= last)))
}

#[cfg(test)]
mod tests;
