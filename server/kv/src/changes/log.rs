//! The steps that a record stores: the recent ones whole, and of the earlier ones the last change of each variable.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use foldhash::fast::RandomState;
use keyward_model::Timestamp;
use keyward_model::encoding::{DecodeError, EncodeError};

use super::STEPS_MAX;
use super::kept::PreviousValues;
use super::step::{Cause, Effect, Listing, Step};
use crate::attribution::intern_attribution;
use crate::keys::each_member;
use crate::{Attribution, SecretRecord};

/// The fewest steps that a log keeps whole. Otherwise it keeps one for each version.
const STEPS_MIN: usize = 10;
/// The most bytes of names in a log. A step that does not fit lists none.
const NAME_BYTES_MAX: usize = 32 << 10;
/// The bytes that are stored beside each name.
const ENTRY_BYTES: usize = 3;

/// The stored form: the flag, the callers, and each step after the 1-based index of its caller. The
/// [`PreviousValues`] may follow, which release 0.22 skips.
type Stored<A, S> = (bool, Vec<A>, Vec<(usize, S)>);

/// The part of a record that says what happened to its variables.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ChangeLog {
    /// Whether single variables were ever edited, so that the secret keeps more versions.
    pub has_edits: bool,
    /// The newest first.
    pub(super) steps: Vec<Step>,
    /// `None` until the first step that notes them.
    pub(super) previous: Option<PreviousValues>,
}

impl ChangeLog {
    /// Keeps the same versions as `other`, which is the log of a secret whose versions arrive with their numbers.
    pub fn keep_versions_of(&mut self, other: &Self) {
        self.previous.clone_from(&other.previous);
    }

    /// The version that the last step led to; 0 for none.
    pub(super) fn newest_version(&self) -> u64 {
        self.steps.first().map_or(0, |step| step.version)
    }

    /// The writes that replaced another version than the one before them, as after a rollback by alias: the number of
    /// each, and that of the version it replaced.
    pub fn jumps(&self) -> impl Iterator<Item = (u64, u64)> {
        let writes = self.steps.iter().filter(|step| !matches!(step.cause, Cause::Rotation | Cause::Promotion));
        writes.filter(|step| step.from + 1 < step.version).map(|step| (step.version, step.from))
    }

    /// The last time at which another version took the place of this one, if the log still has that step.
    pub fn replaced_at(&self, number: u64) -> Option<Timestamp> {
        self.steps.iter().find(|step| step.from == number).map(|step| step.at)
    }

    /// Whether a later write replaced a version before this one.
    pub(crate) fn has_passed_over(&self, number: u64) -> bool {
        self.jumps().any(|(version, from)| from < number && number < version)
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut callers = Vec::new();
        let mut steps = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            steps.push((step.by.as_deref().map_or(0, |by| intern_attribution(&mut callers, by)), step));
        }

        let stored: Stored<&Attribution, &Step> = (self.has_edits, callers, steps);
        let out: Vec<u8> = postcard::serialize_with_flavor(&stored, Vec::with_capacity(64 + 48 * self.steps.len()))?;
        match &self.previous {
            Some(previous) => postcard::serialize_with_flavor(previous, out),
            None => Ok(out),
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let ((has_edits, callers, steps), rest) = postcard::take_from_bytes::<Stored<Attribution, Step>>(bytes)?;
        let previous = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest)?) };
        let callers: Vec<_> = callers.into_iter().map(Arc::new).collect();
        let caller = |position: usize| callers.get(position.checked_sub(1)?).cloned();

        let steps = steps.into_iter().map(|(position, step)| Step { by: caller(position), ..step }).collect();
        Ok(Self { has_edits, steps, previous })
    }
}

impl SecretRecord {
    /// Whether a write of the whole `value` needs no step. Many secrets are one password that a program replaces: each
    /// write concerns all of such a secret, and its versions tell the rest when somebody asks.
    pub fn can_derive_step(&self, value: &[u8], now: Timestamp) -> bool {
        // A derived step is from the version before, and compares with it even if nobody could read that any more.
        let follows_current = self.current_number() == self.newest;
        let is_served = self.is_live(self.newest, now);
        self.log.steps.is_empty() && follows_current && is_served && each_member(value).nth(1).is_none()
    }

    /// Stored versions that a search for a value can leave out: by the log, each of their variables has the same value
    /// in one of the other stored versions.
    pub fn redundant_versions(&self) -> BTreeSet<u64> {
        // After a rollback a version can be in the log twice, so the chain ends there.
        let mut expected = self.log.newest_version();
        let chain = self.log.steps.iter().take_while(|step| {
            let is_linked = std::mem::replace(&mut expected, step.from) == step.version && step.from < step.version;
            is_linked
                && step.is_whole()
                && [step.from, step.version].iter().all(|it| self.stored_version(*it).is_some())
        });

        let mut redundant = BTreeSet::new();
        // The variables whose values in `step.version` are in no later version that counts.
        let mut unseen = BTreeSet::new();
        for step in chain {
            let names = step.entries.iter().filter(|entry| entry.is_change()).map(|entry| entry.name.as_str());
            if step.version == self.log.newest_version() || names.clone().any(|name| unseen.contains(name)) {
                unseen.clear();
            } else {
                redundant.insert(step.version);
            }
            unseen.extend(names);
        }
        redundant
    }

    /// Adds `step` to the log, after the [`SecretRecord::unlogged_steps`] that the record had before it.
    pub fn log_step(&mut self, step: Step, unlogged: Vec<Step>) {
        let mut steps = std::mem::take(&mut self.log.steps);
        steps.splice(..0, std::iter::once(step).chain(unlogged));

        let whole = self.versions.len().clamp(STEPS_MIN, STEPS_MAX);
        self.keep_last_changes(&mut steps, whole);

        let mut bytes_left = NAME_BYTES_MAX;
        for step in &mut steps {
            let bytes: usize = step.entries.iter().map(|entry| entry.name.len() + ENTRY_BYTES).sum();
            if bytes <= bytes_left {
                bytes_left -= bytes;
            } else {
                step.listing = Listing::None;
                step.entries = Vec::new();
            }
        }
        self.log.steps = steps;
    }

    /// Of the steps after the first `whole` ones, keeps only the last change of each variable.
    fn keep_last_changes(&self, steps: &mut Vec<Step>, whole: usize) {
        if steps.len() <= whole {
            return;
        }

        let mut earlier = steps.split_off(whole);
        let recent = steps.iter().flat_map(|step| &step.entries).filter(|entry| entry.is_change());
        let mut changed: HashSet<&str, RandomState> = recent.map(|entry| entry.name.as_str()).collect();

        // An unlisted step may have changed any variable.
        let listed = earlier.iter().take_while(|step| step.listing != Listing::None).count();
        earlier.truncate(listed);

        let mut is_last = Vec::new();
        for step in &earlier {
            // The names of removed variables would otherwise pile up.
            let is_restorable = self.version(step.from).is_some();
            for entry in &step.entries {
                // The steps that were shortened earlier have no name in common.
                let is_new = match step.listing {
                    Listing::LastChanges => !changed.contains(entry.name.as_str()),
                    _ => entry.is_change() && changed.insert(entry.name.as_str()),
                };
                is_last.push(is_new && (entry.effect != Effect::Removed || is_restorable));
            }
        }

        let mut is_last = is_last.into_iter();
        for mut step in earlier {
            step.entries.retain(|_| is_last.next() == Some(true));
            if !step.entries.is_empty() {
                steps.push(Step { listing: Listing::LastChanges, ..step });
            }
        }
    }
}
