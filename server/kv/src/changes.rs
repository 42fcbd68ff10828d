//! The log of changes to the variables of a secret.
//!
//! Each move of `current` is a [`Step`], which the secret's [`ChangeLog`] keeps. Steps that the log lacks, as in older
//! data and in other stores, are derived by comparing the stored versions.

mod kept;
mod log;
mod step;
mod undo;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyward_model::{SecretBytes, Timestamp};

pub use self::kept::Replaced;
pub use self::log::ChangeLog;
pub use self::step::{Cause, Step};
use self::step::{Effect, Listing};
pub use self::undo::{LastChange, Previous};
use crate::keys::{is_kept, members};
use crate::{Attribution, Operation, SecretRecord, Status, Version};

/// The most steps that are derived, and that a log keeps whole. It bounds the work of a write.
const STEPS_MAX: usize = 128;

/// Returns the value of a version that is not destroyed.
pub type Open<'a> = &'a mut dyn FnMut(&Version) -> Option<SecretBytes>;

/// One change of one variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VariableChange {
    /// The variable.
    pub name: String,
    /// Whether it was removed, and not set.
    pub is_removed: bool,
    /// Whether it is known to have been new.
    pub is_added: bool,
    /// The version that readers got from then on.
    pub version: u64,
    /// The last version that is known to have had this value. It is erased later than `version`.
    pub last_version: u64,
    /// The time from which they did.
    pub at: Timestamp,
    /// The caller; `None` if that is unknown, or was the server.
    pub by: Option<Arc<Attribution>>,
    /// The kind of command.
    pub cause: Cause,
    /// The change brought back an earlier version, of the secret or of this variable.
    pub is_rollback: bool,
    /// If false, the values were not compared: the variable changed then or earlier.
    pub is_exact: bool,
}

/// Whether a history may show that a write left a value as it was. That would confirm the guess of a writer who may
/// not read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// Only a different value is a change.
    Shown,
    /// Every variable that was written counts as set.
    Hidden,
}

/// How an undo is told from another change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Undos {
    /// The log says it.
    Logged,
    /// Where no log does, it is a change that brings back the state from before the last one. That compares values.
    Inferred,
}

impl SecretRecord {
    /// The changes of all variables, the newest first.
    pub fn variable_changes(&self, comparison: Comparison, undos: Undos, open: Open<'_>) -> Vec<VariableChange> {
        let current = self.current_number();
        let mut changes = Vec::new();
        let mut oldest = None;
        // For each variable, the version before its oldest change so far.
        let mut before = BTreeMap::<String, u64>::new();
        let mut has_gap = false;
        for mut step in self.steps(undos, open) {
            if comparison == Comparison::Hidden && step.listing != Listing::Written {
                // Which steps a log keeps in part depends on comparisons too.
                if step.listing == Listing::LastChanges {
                    break;
                }
                let Some(value) = self.open_stored(step.version, open) else {
                    has_gap = true;
                    continue;
                };
                step.list_all(value.expose());
            }

            for entry in step.entries.iter().filter(|it| comparison == Comparison::Hidden || it.is_change()) {
                let last = before.insert(entry.name.to_string(), step.from).unwrap_or(current);
                let last_version = if has_gap { step.version } else { last };
                changes.push(step.change_of(&entry.name, entry.effect, last_version));
            }
            has_gap |= !step.is_exact;
            oldest = Some(step);
        }

        // The other variables have not changed since the oldest step.
        if let Some(oldest) = oldest
            && let Some(value) = self.open_stored(current, open)
        {
            for name in members(value.expose()).keys().filter(|name| !before.contains_key(&***name)) {
                let change = oldest.change_of(name, Effect::Changed, current);
                changes.push(VariableChange { by: None, is_exact: false, is_rollback: false, ..change });
            }
        }
        changes
    }

    /// The variables whose later changes are lost if the staged version `number` is promoted. `None` if `current` has
    /// not moved since it was staged, or if that version cannot be read. If `current` cannot be read, none are named.
    pub fn undone_by(&self, number: u64, now: Timestamp, open: Open<'_>) -> Option<BTreeSet<String>> {
        let current = self.current_number();
        let staged = self.version(number).filter(|version| version.status == Status::Pending)?;
        if !self.is_live(number, now) {
            return None;
        }
        if !self.is_live(current, now) {
            return (current > number).then(BTreeSet::new);
        }

        // After a step that is kept in part, others may be missing.
        let mut steps = self.steps(Undos::Logged, open).into_iter().take_while(|it| it.listing != Listing::LastChanges);
        let origin = steps.find(|step| step.version < number && step.at <= staged.created).map(|step| step.version);
        if origin == Some(current) {
            return None;
        }

        // A comparison with a withdrawn version would confirm a guess of its values.
        let origin = origin.filter(|it| self.is_live(*it, now)).and_then(|it| self.open_stored(it, open));
        let origin = origin.as_ref().map(|value| members(value.expose()));
        let (new, served) = open(staged).zip(self.open_stored(current, open))?;
        let new = members(new.expose());
        let served = members(served.expose());

        let is_lost = |name: &&str| {
            let was = |value| origin.as_ref().map(|origin| is_kept(origin.get(*name), value));
            // A value of its own may replace one that was written before it, as after a rollback.
            let is_newer = current < number && was(new.get(*name)) == Some(false);
            !is_kept(new.get(*name), served.get(*name)) && was(served.get(*name)) != Some(true) && !is_newer
        };
        Some(new.keys().chain(served.keys()).map(|name| &**name).filter(is_lost).map(str::to_owned).collect())
    }

    /// The steps since the last one in the log, the newest first.
    pub fn unlogged_steps(&self, open: Open<'_>) -> Vec<Step> {
        let logged = self.log.newest_version();
        let mut steps = Vec::new();
        let mut next = self.version(self.current_number()).filter(|current| current.number != logged);
        while let Some(version) = next
            && steps.len() < STEPS_MAX
        {
            let former = if steps.is_empty() { self.former_current() } else { None };
            let mut step = self.derive_step(version, former);
            self.compare_stored(&mut step, open);
            next = self.version(step.from).filter(|from| from.number > logged);
            steps.push(step);
        }
        steps
    }

    /// All known steps, the newest first.
    fn steps(&self, undos: Undos, open: Open<'_>) -> Vec<Step> {
        let mut steps = self.unlogged_steps(open);
        for mut step in self.log.steps.iter().cloned() {
            if step.listing == Listing::None {
                self.compare_stored(&mut step, open);
            }
            // It may have changed any variable, so no earlier change is known to be the last.
            if step.listing == Listing::None {
                break;
            }
            steps.push(step);
        }

        if undos == Undos::Inferred {
            self.infer_undos(&mut steps, open);
        }
        steps
    }

    /// The step to `version`. Unless the `former` current version is known, it is taken to be the one before.
    fn derive_step(&self, version: &Version, former: Option<u64>) -> Step {
        if let Some(from) = former.filter(|from| *from > version.number) {
            return Step::new(from, version.number, self.updated, Cause::Promotion, None);
        }

        let is_staged = |number| self.version(number).is_some_and(|it| it.status == Status::Pending);
        let earlier =
            || self.stored().map(|it| it.number).rfind(|number| *number < version.number && !is_staged(*number));
        let from = former.or_else(earlier).unwrap_or(0);
        let is_exact = former.is_some() || (from + 1..version.number).all(is_staged);

        let by = if is_exact { version.created_by.clone() } else { None };
        let is_patch = by.as_ref().is_some_and(|by| by.operation == Operation::Patch);
        let cause = if is_patch { Cause::Patch } else { Cause::Write };
        Step { is_exact, ..Step::new(from, version.number, version.created, cause, by) }
    }

    /// The version that `current` left last. A rotation may hold `previous` at an earlier one.
    fn former_current(&self) -> Option<u64> {
        let previous = self.aliases.previous?;
        (previous.revision + 1 == self.aliases.current?.revision).then_some(previous.version)
    }

    fn compare_stored(&self, step: &mut Step, open: Open<'_>) {
        if let Some(new) = self.open_stored(step.version, open) {
            step.compare(self.open_stored(step.from, open).as_ref(), new.expose(), None);
        }
    }

    fn open_stored(&self, number: u64, open: Open<'_>) -> Option<SecretBytes> {
        open(self.stored_version(number)?)
    }
}

#[cfg(test)]
mod tests;
