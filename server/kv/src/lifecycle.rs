//! The native version lifecycle: aliases and statuses.
//!
//! A method that returns an error leaves the record unchanged. Authorisation, reasons and tickets are the caller's
//! responsibility.

use keyward_model::Timestamp;
pub use keyward_model::secret_uri::is_alias;

use super::{Deletion, KvConfig, SecretRecord, Status, Version};

/// Maximum number of custom aliases per secret.
pub const ALIASES_MAX: usize = 8;

/// The reason a lifecycle operation was rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LifecycleError {
    /// No version has that number.
    #[error("no version {0}")]
    VersionNotFound(u64),
    /// The version's status does not allow the operation.
    #[error("version is {}, which does not allow this", .0.name())]
    StateConflict(Status),
    /// The version is soft-deleted.
    #[error("version is deleted; undelete it first")]
    Deleted,
    /// The version is past its expiry.
    #[error("version {0} has expired and cannot be used again; write a new one")]
    Expired(u64),
    /// The version looks deleted on Vault's API, but is disabled.
    #[error(
        "version {0} is disabled, as after a rotation or a leak, so an undelete does not bring it back; \
         store a new value, or enable the version in the console"
    )]
    Disabled(u64),
    /// `next` or a custom alias points to the version.
    #[error("an alias points to the version; move it first")]
    Referenced,
    /// The alias does not point where the caller expects.
    #[error("alias does not point to the expected version")]
    AliasMismatch {
        /// The version that the alias points to.
        actual: Option<u64>,
    },
    /// `current` and `previous` are managed by the server.
    #[error("alias is reserved")]
    AliasReserved,
    /// Not 1 to 32 of `a-z 0-9 -`, beginning with a letter and not ending with `-`; or `latest`.
    #[error("alias must be 1 to 32 characters of `a-z`, `0-9` and `-`, begin with a letter and not end with `-`")]
    AliasInvalid,
    /// No such alias.
    #[error("no such alias")]
    AliasNotFound,
    /// The secret already has [`ALIASES_MAX`] custom aliases.
    #[error("a secret has at most {ALIASES_MAX} custom aliases; remove one first")]
    TooManyAliases,
    /// The version's retention period has not ended.
    #[error("version may be destroyed from {until} on")]
    Retained {
        /// The earliest time at which it may be destroyed.
        until: Timestamp,
    },
}

/// The expected state of an alias, for check-and-set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expected {
    /// The expected version; `None` if the alias is expected not to exist.
    pub version: Option<u64>,
    /// The expected revision, if the caller has read one.
    pub revision: Option<u64>,
}

/// The new status of the version that a promotion replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Demote {
    /// `PREVIOUS`, then `DISABLED` from the given time, if any.
    Previous(Option<Timestamp>),
    /// `DISABLED` immediately, because it is compromised.
    Disable,
}

/// Whether the current version may be disabled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disable {
    /// Rejects the version that `current` points to.
    Ordinary,
    /// Allows the current version too. Unversioned reads then fail until another version is promoted.
    Emergency,
}

/// The target of a soft delete or undelete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// One version.
    Version(u64),
    /// Every version that is not destroyed.
    Secret,
}

impl SecretRecord {
    /// Points `current` to a `PENDING` or `PREVIOUS` version. If two callers pass the same `expected`, only one
    /// succeeds.
    ///
    /// Promoting the current version again does nothing.
    ///
    /// # Errors
    /// [`LifecycleError`], checked in this order: alias mismatch, unknown version, status.
    pub fn promote(
        &mut self,
        number: u64,
        expected: Expected,
        demote: Demote,
        now: Timestamp,
    ) -> Result<(), LifecycleError> {
        expected.check(self, "current")?;
        let version = self.version(number).ok_or(LifecycleError::VersionNotFound(number))?;
        match version.status_at(now) {
            _ if version.is_expired(now) => return Err(LifecycleError::Expired(number)),
            Status::Pending | Status::Previous if version.is_deleted(now) => return Err(LifecycleError::Deleted),
            Status::Pending | Status::Previous => {}
            Status::Current => return Ok(()),
            status => return Err(LifecycleError::StateConflict(status)),
        }

        match demote {
            Demote::Previous(until) => self.make_current(number, Status::Previous, until, now),
            Demote::Disable => self.make_current(number, Status::Disabled, None, now),
        }

        self.updated = now;
        Ok(())
    }

    /// Points an alias to a version: `current` (as [`SecretRecord::promote`]) to a `PENDING` or `PREVIOUS` one, `next` to
    /// a `PENDING` one, others to any of `PENDING`, `CURRENT` and `PREVIOUS`.
    ///
    /// # Errors
    /// [`LifecycleError`]
    pub fn set_alias(
        &mut self,
        name: &str,
        number: u64,
        expected: Expected,
        now: Timestamp,
    ) -> Result<(), LifecycleError> {
        match name {
            "current" => return self.promote(number, expected, Demote::Previous(None), now),
            "previous" => return Err(LifecycleError::AliasReserved),
            _ if self.effective_alias(name, now) != name => return Err(LifecycleError::AliasReserved),
            _ if !is_alias(name) => return Err(LifecycleError::AliasInvalid),
            _ => expected.check(self, name)?,
        }

        let version = self.version(number).ok_or(LifecycleError::VersionNotFound(number))?;
        match (version.status_at(now), name) {
            _ if version.is_expired(now) => return Err(LifecycleError::Expired(number)),
            (Status::Pending, _) => {}
            (Status::Current | Status::Previous, other) if other != "next" => {}
            (status, _) => return Err(LifecycleError::StateConflict(status)),
        }

        if name == "next" {
            self.aliases.next = Some(self.aliases.point(number));
            return Ok(());
        }
        if self.aliases.custom.len() >= ALIASES_MAX && !self.aliases.custom.contains_key(name) {
            return Err(LifecycleError::TooManyAliases);
        }

        let pointer = self.aliases.point(number);
        self.aliases.custom.insert(name.to_owned(), pointer);
        Ok(())
    }

    /// Removes `next` or a custom alias. The version is unchanged; to abort a rotation, disable it afterwards.
    ///
    /// # Errors
    /// [`LifecycleError`]
    pub fn remove_alias(&mut self, name: &str, expected: Expected) -> Result<(), LifecycleError> {
        if matches!(name, "current" | "previous") {
            return Err(LifecycleError::AliasReserved);
        }
        if self.aliases.get(name).is_none() {
            return Err(LifecycleError::AliasNotFound);
        }

        expected.check(self, name)?;
        match name {
            "next" => self.aliases.next = None,
            custom => drop(self.aliases.custom.remove(custom)),
        }

        Ok(())
    }

    /// Disables a version so that none of its keys is returned. Succeeds if it is already disabled.
    ///
    /// # Errors
    /// [`LifecycleError`]
    pub fn disable(&mut self, number: u64, how: Disable, now: Timestamp) -> Result<(), LifecycleError> {
        let referenced = self.aliases.references(number);
        let version = self.version_mut(number).ok_or(LifecycleError::VersionNotFound(number))?;
        match (version.status_at(now), how) {
            // Its overlap may have ended only because the clock is ahead, so the end is stored.
            (Status::Disabled, _) if version.status == Status::Previous => {
                (version.status, version.disabled_at) = (Status::Disabled, version.disable_after.take());
                return Ok(());
            }
            (Status::Disabled, _) => {
                version.retired_keys.clear();
                return Ok(());
            }
            (Status::Pending, _) if referenced => return Err(LifecycleError::Referenced),
            (Status::Pending | Status::Previous, _) | (Status::Current, Disable::Emergency) => {}
            (status @ (Status::Current | Status::Destroyed), _) => return Err(LifecycleError::StateConflict(status)),
        }

        version.status = Status::Disabled;
        version.disable_after = None;
        version.disabled_at = Some(now);
        Ok(())
    }

    /// Re-enables a disabled version. It becomes `CURRENT` if `current` still points to it, otherwise `PREVIOUS`.
    ///
    /// # Errors
    /// [`LifecycleError`]
    pub fn enable(&mut self, number: u64, now: Timestamp) -> Result<(), LifecycleError> {
        let is_current = self.current_number() == number;
        let version = self.version_mut(number).ok_or(LifecycleError::VersionNotFound(number))?;
        match version.status_at(now) {
            _ if version.is_expired(now) => return Err(LifecycleError::Expired(number)),
            Status::Disabled => {}
            status => return Err(LifecycleError::StateConflict(status)),
        }
        version.status = if is_current { Status::Current } else { Status::Previous };
        version.disable_after = None;
        version.disabled_at = None;
        version.retired_keys.clear();
        Ok(())
    }

    /// Checks that an undelete of these versions brings something back, if one of them is disabled.
    ///
    /// # Errors
    /// [`LifecycleError::Disabled`]
    pub fn check_undelete(&self, numbers: &[i64], now: Timestamp) -> Result<(), LifecycleError> {
        let has_effect = self.stored().any(|it| numbers.contains(&it.number.cast_signed()) && it.is_deleted(now));
        match self.first_disabled(numbers, now) {
            Some(number) if !has_effect => Err(LifecycleError::Disabled(number)),
            _ => Ok(()),
        }
    }

    /// The oldest of these versions that is disabled.
    pub fn first_disabled(&self, numbers: &[i64], now: Timestamp) -> Option<u64> {
        let disabled = self.versions.iter().filter(|version| version.status_at(now) == Status::Disabled);
        disabled.map(|version| version.number).find(|number| numbers.contains(&number.cast_signed()))
    }

    /// Destroys a `DISABLED` version, or a `PENDING` one that no alias points to, once `retention_s` seconds have
    /// passed since it was disabled or created. Returns the blob to erase, or `None` if it was already destroyed.
    ///
    /// # Errors
    /// [`LifecycleError`]
    pub fn destroy_version(
        &mut self,
        number: u64,
        retention_s: i64,
        now: Timestamp,
    ) -> Result<Option<u64>, LifecycleError> {
        let referenced = self.aliases.references(number);
        let version = self.version_mut(number).ok_or(LifecycleError::VersionNotFound(number))?;
        let since = match version.status_at(now) {
            Status::Destroyed => return Ok(None),
            Status::Pending if referenced => return Err(LifecycleError::Referenced),
            Status::Pending => version.created,
            // A version past its `disable_after` is still stored as `PREVIOUS`.
            Status::Disabled => version.disabled_at.or(version.disable_after).unwrap_or(version.created),
            status @ (Status::Current | Status::Previous) => return Err(LifecycleError::StateConflict(status)),
        };

        let until = since.plus_seconds(retention_s);
        if until > now {
            return Err(LifecycleError::Retained { until });
        }
        version.status = Status::Destroyed;
        Ok(Some(version.blob))
    }

    /// Soft-deletes a version or the whole secret. The current version can only be deleted with the whole secret.
    ///
    /// # Errors
    /// [`LifecycleError`]
    pub fn soft_delete(&mut self, scope: Scope, now: Timestamp) -> Result<(), LifecycleError> {
        if let Scope::Version(number) = scope {
            let version = self.version(number).ok_or(LifecycleError::VersionNotFound(number))?;
            match version.status_at(now) {
                Status::Pending if self.aliases.references(number) => return Err(LifecycleError::Referenced),
                Status::Pending | Status::Previous | Status::Disabled => {}
                status @ (Status::Current | Status::Destroyed) => {
                    return Err(LifecycleError::StateConflict(status));
                }
            }
        }

        let numbers = self.numbers(scope);
        self.delete(&numbers, now);
        Ok(())
    }

    /// Reverses a soft deletion. `delete_version_after` restarts from `now`.
    ///
    /// # Errors
    /// [`LifecycleError`]
    pub fn soft_undelete(&mut self, scope: Scope, config: &KvConfig, now: Timestamp) -> Result<(), LifecycleError> {
        if let Scope::Version(number) = scope {
            let version = self.version(number).ok_or(LifecycleError::VersionNotFound(number))?;
            if version.status == Status::Destroyed {
                return Err(LifecycleError::StateConflict(Status::Destroyed));
            }
            if version.is_expired(now) {
                return Err(LifecycleError::Expired(number));
            }
        }

        if let Some(number) = self.expired_as_a_whole(now).filter(|_| scope == Scope::Secret) {
            return Err(LifecycleError::Expired(number));
        }

        let numbers = self.numbers(scope);
        self.undelete(config, &numbers, now);
        Ok(())
    }

    fn numbers(&self, scope: Scope) -> Vec<i64> {
        let within = |number: u64| scope == Scope::Secret || scope == Scope::Version(number);
        let numbers = self.versions.iter().map(|version| version.number).filter(|number| within(*number));
        numbers.filter_map(|number| i64::try_from(number).ok()).collect()
    }
}

impl Version {
    /// Its deletion on Vault's API, which knows no disabled versions and so shows them as deleted.
    pub fn vault_deletion(&self, now: Timestamp) -> Deletion {
        if self.is_deleted(now) || self.status_at(now) != Status::Disabled {
            return self.deletion;
        }
        // A time in the future would mean that the version can still be read.
        Deletion::Done(self.disabled_at.or(self.disable_after).unwrap_or(self.created).min(now))
    }

    /// Whether it is disabled because of other keys, so that a read of only this one is answered.
    pub fn spares_key(&self, key: &str, now: Timestamp) -> bool {
        let is_partly_disabled = self.status == Status::Disabled && !self.retired_keys.is_empty();
        is_partly_disabled && !self.is_deleted(now) && self.retired_keys.iter().all(|retired| retired != key)
    }
}

impl Expected {
    fn check(self, record: &SecretRecord, name: &str) -> Result<(), LifecycleError> {
        let actual = record.aliases.get(name);
        let version = actual.map(|pointer| pointer.version);
        let moved = self.revision.is_some_and(|revision| actual.map(|pointer| pointer.revision) != Some(revision));
        if version != self.version || moved {
            return Err(LifecycleError::AliasMismatch { actual: version });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
