//! The versions that hold the previous value of a variable, which an edited secret keeps longer than the others.
//!
//! They cannot be found in the log's steps. Those depend on comparisons of values, and so the versions that are left
//! would show a writer who may not read whether her guess was right.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::step::{Effect, Listing, Step};
use crate::keys::each_member;
use crate::{EDITED_VERSIONS_DEFAULT, SecretRecord};

/// The most versions that are kept. It leaves room for the current version and the one before it.
const VERSIONS_MAX: usize = EDITED_VERSIONS_DEFAULT as usize - 2;
/// The most variables that are noted for one version. A larger change counts as one of [`UNNAMED`].
const NAMES_MAX: usize = 64;
/// Stands for the variables that a change may have replaced without naming them.
const UNNAMED: u32 = 0;

/// The variables that count as replaced by a step.
#[derive(Clone, Copy)]
pub enum Replaced<'a> {
    /// Those that it has changed or removed. Its writer must be allowed to read the secret.
    Compared,
    /// These, whatever they were before.
    Named(&'a [String]),
    /// Those of this whole value, and any that the value lacks.
    Whole(&'a [u8]),
}

/// Each version with the digests of the variables whose previous value it holds, in the order of the changes.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct PreviousValues(Vec<(u64, Vec<u32>)>);

impl SecretRecord {
    /// Notes that the version before `step` has the previous values of what it has `replaced`. Call it before
    /// [`SecretRecord::log_step`], with the same steps.
    pub fn note_previous(&mut self, step: &Step, unlogged: &[Step], replaced: Replaced<'_>) {
        let noted = self.log.previous.take();
        let mut previous = noted.unwrap_or_else(|| PreviousValues::of(unlogged.iter().chain(&self.log.steps)));

        let names = match replaced {
            Replaced::Compared => {
                let lost = step.entries.iter().filter(|it| matches!(it.effect, Effect::Changed | Effect::Removed));
                lost.map(|entry| digest(&entry.name)).collect()
            }
            Replaced::Named(names) => names.iter().map(|name| digest(name)).collect(),
            Replaced::Whole(value) => each_member(value).map(|(name, _)| digest(&name)).chain([UNNAMED]).collect(),
        };
        previous.note(step.from, names);

        previous.0.retain(|(number, _)| self.stored_version(*number).is_some());
        previous.0.drain(..previous.0.len().saturating_sub(VERSIONS_MAX));
        self.log.previous = Some(previous);
    }

    /// The stored versions that hold the previous value of a variable.
    pub(crate) fn previous_holders(&self) -> BTreeSet<u64> {
        let noted = self.log.previous.iter().flat_map(|previous| &previous.0).map(|(number, _)| *number);
        noted.filter(|number| self.stored_version(*number).is_some()).collect()
    }
}

impl PreviousValues {
    /// For earlier steps, the newest first. They do not say whether their writers could read.
    fn of<'a>(steps: impl Iterator<Item = &'a Step>) -> Self {
        let steps: Vec<_> = steps.take_while(|step| step.listing != Listing::LastChanges).collect();
        let mut previous = Self::default();
        for step in steps.into_iter().rev() {
            let names = match step.listing {
                Listing::Written => step.entries.iter().map(|entry| digest(&entry.name)).collect(),
                _ => vec![UNNAMED],
            };
            previous.note(step.from, names);
        }
        previous
    }

    fn note(&mut self, version: u64, mut names: Vec<u32>) {
        if names.is_empty() {
            return;
        }
        let is_large = names.len() > NAMES_MAX;
        names.extend(is_large.then_some(UNNAMED));
        names.sort_unstable();

        self.0.retain_mut(|(_, earlier)| {
            earlier.retain(|name| names.binary_search(name).is_err());
            !earlier.is_empty()
        });
        self.0.push((version, if is_large { vec![UNNAMED] } else { names }));
    }
}

/// FNV-1a. If two names collide, the earlier previous value is only erased sooner.
fn digest(name: &str) -> u32 {
    name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
