//! Finds what an undo goes back to. The changes of a variable form a stack: an undo takes the last one off.

use std::collections::{BTreeMap, BTreeSet};

use keyward_model::Timestamp;
use smol_str::SmolStr;

use super::step::{Cause, Effect, Entry, Step};
use super::{Open, Undos};
use crate::keys::{is_kept, members};
use crate::{Client, Resolution, SecretRecord, Selector};

/// The place of the state from before the last change that is not undone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Previous {
    /// This version has it.
    Version(u64),
    /// This version had it, and no longer serves it.
    Gone(u64),
    /// The versions that would tell are erased or deleted.
    Unknown {
        /// The number of versions that are left.
        kept: usize,
    },
    /// There was no other.
    None,
}

/// The last change of a secret that is not undone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LastChange {
    /// The version before it.
    pub from: u64,
    /// The kind of command.
    pub cause: Cause,
    /// The caller, if that is known.
    pub by: Option<Client>,
    /// Its variables, without those that were undone one by one.
    pub names: Vec<String>,
    /// True if it was a write that changed nothing. `names` are then those that it wrote.
    pub is_idle: bool,
}

impl SecretRecord {
    /// For each variable, the version with the value that an undo gives it. The variable may have been removed.
    pub fn previous_versions(&self, names: &[&str], now: Timestamp, undos: Undos, open: Open<'_>) -> Vec<Previous> {
        let current = self.open_stored(self.current_number(), open);
        let current = current.as_ref().map(|value| members(value.expose())).unwrap_or_default();

        // The variables whose search goes on, each with whether it is absent before the steps so far.
        let mut searched: BTreeMap<&str, bool> =
            names.iter().map(|name| (*name, !current.contains_key(*name))).collect();
        let mut found = BTreeMap::<&str, Previous>::new();
        let steps = self.standing_steps(self.steps(undos, open), open);
        for step in &steps {
            // An earlier version could have a value from before the last one. An inexact step may not list a removal.
            if !step.is_exact {
                searched.retain(|_, is_absent| !*is_absent);
                step.entries.iter().for_each(|entry| _ = searched.remove(entry.name.as_str()));
                continue;
            }

            let mut replaced = Vec::new();
            for entry in &step.entries {
                let Some((name, _)) = searched.remove_entry(entry.name.as_str()) else { continue };
                if step.from == 0 {
                    found.insert(name, Previous::None);
                } else if entry.effect == Effect::Added {
                    searched.insert(name, true);
                } else {
                    replaced.push(name);
                }
            }

            let earlier = if replaced.is_empty() { None } else { self.open_stored(step.from, open) };
            let earlier = earlier.as_ref().map(|value| members(value.expose()));
            for name in replaced {
                let is_served =
                    matches!(self.resolve_key(Selector::Version(step.from), name, now), Resolution::Live(_));
                match earlier.as_ref().filter(|_| is_served) {
                    Some(earlier) if is_kept(earlier.get(name), current.get(name)) => _ = searched.insert(name, false),
                    Some(_) => _ = found.insert(name, Previous::Version(step.from)),
                    None => _ = found.insert(name, Previous::Gone(step.from)),
                }
            }
        }

        // Steps that are missing or shortened may have removed a variable.
        let has_no_gap = steps.windows(2).all(|pair| pair[0].from == pair[1].version);
        let begins_with_first = steps.last().is_none_or(|oldest| oldest.from == 0);
        if steps.iter().all(Step::is_whole) && has_no_gap && begins_with_first {
            found.extend(searched.into_keys().map(|name| (name, Previous::None)));
        }

        // If all versions are left, they can still show that a variable never existed.
        let ever = if names.iter().all(|name| found.contains_key(name)) { None } else { self.all_names(open) };
        let unknown = Previous::Unknown { kept: self.stored().count() };
        let without_log =
            |name: &str| if ever.as_ref().is_some_and(|ever| !ever.contains(name)) { Previous::None } else { unknown };
        names.iter().map(|name| found.get(name).copied().unwrap_or_else(|| without_log(name))).collect()
    }

    /// The change that an undo of the whole secret takes back. A write that changed nothing counts as one, since its
    /// writer would otherwise take back the change before it.
    ///
    /// # Errors
    /// The reason why there is none, which is never [`Previous::Version`].
    pub fn last_change(&self, undos: Undos, open: Open<'_>) -> Result<LastChange, Previous> {
        let steps = self.steps(undos, open);
        let mut idle = standing_idle_writes(&steps);

        let mut expected = self.current_number();
        for step in self.standing_steps(steps, open) {
            if step.version != expected || !step.is_whole() {
                break;
            }
            if step.from == 0 {
                return Err(Previous::None);
            }

            expected = step.from;
            let written = idle.remove(&(step.from, step.version));
            let is_idle = written.is_some();
            let names = match written {
                Some(names) if names.is_empty() => self.names_of(step.from, open).ok_or(Previous::Gone(step.from))?,
                Some(names) => names,
                None => step.entries.into_iter().map(|entry| entry.name.into()).collect(),
            };
            if names.is_empty() {
                continue;
            }
            if self.stored_version(step.from).is_none() {
                return Err(Previous::Gone(step.from));
            }
            return Ok(LastChange {
                from: step.from,
                cause: step.cause,
                by: step.by.map(|by| by.client),
                names,
                is_idle,
            });
        }
        Err(Previous::Unknown { kept: self.stored().count() })
    }

    fn names_of(&self, number: u64, open: Open<'_>) -> Option<Vec<String>> {
        Some(members(self.open_stored(number, open)?.expose()).into_keys().map(String::from).collect())
    }

    /// The names in all versions; `None` if one of them is erased.
    fn all_names(&self, open: Open<'_>) -> Option<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for number in 1..=self.newest {
            names.extend(self.names_of(number, open)?);
        }
        Some(names)
    }

    /// Marks each step that gives all its variables the state from before their last changes.
    pub(super) fn infer_undos(&self, steps: &mut [Step], open: Open<'_>) {
        // For each variable, the versions before its changes.
        let mut stacks = BTreeMap::<SmolStr, Vec<u64>>::new();
        for step in steps.iter_mut().rev() {
            let names = || step.entries.iter().filter(|entry| entry.is_change()).map(|entry| &entry.name);
            let mut by_version = BTreeMap::<Option<u64>, Vec<&str>>::new();
            for name in names() {
                by_version
                    .entry(stacks.get(name).and_then(|stack| stack.last().copied()))
                    .or_default()
                    .push(name.as_str());
            }

            let is_undo = step.is_whole()
                && by_version.iter().all(|(version, names)| {
                    version.and_then(|version| self.have_same_values(names, [version, step.version], open))
                        == Some(true)
                });
            for name in names() {
                let stack = stacks.entry(name.clone()).or_default();
                if is_undo {
                    stack.pop();
                } else {
                    stack.push(step.from);
                }
            }
            if is_undo && !by_version.is_empty() {
                step.cause = Cause::Undo;
            }
        }
    }

    /// The `steps`, the newest first, with only the changes that are no undo and that none has taken back.
    fn standing_steps(&self, mut steps: Vec<Step>, open: Open<'_>) -> Vec<Step> {
        // For each variable, the undos that have not met their change yet: the effect and the version of each.
        let mut waiting = BTreeMap::<SmolStr, Vec<(Effect, u64)>>::new();
        for step in &mut steps {
            step.entries.retain(Entry::is_change);
            if !step.is_exact {
                continue;
            }
            if step.cause == Cause::Undo {
                for entry in step.entries.drain(..) {
                    waiting.entry(entry.name).or_default().push((entry.effect, step.version));
                }
                continue;
            }

            let from = step.from;
            // By the version of an undo, the variables that it has given another value than `from` has.
            let mut differing = BTreeMap::new();
            step.entries.retain(|entry| {
                let Some(stack) = waiting.get_mut(&entry.name) else { return true };
                let Some(&(effect, version)) = stack.last() else { return true };

                // The undo of one variable goes on to another value, past the times without one.
                let goes_further = match entry.effect {
                    Effect::Added => effect != Effect::Removed,
                    Effect::Removed => {
                        effect == Effect::Changed
                            && differing
                                .entry(version)
                                .or_insert_with(|| self.differing([from, version], open))
                                .contains(entry.name.as_str())
                    }
                    Effect::Changed | Effect::Kept => false,
                };
                if !goes_further {
                    stack.pop();
                }
                false
            });
        }
        steps
    }

    /// The variables of the first version that the second lacks or has another value for; none if one is erased.
    fn differing(&self, versions: [u64; 2], open: Open<'_>) -> BTreeSet<String> {
        let [Some(one), Some(other)] = versions.map(|number| self.open_stored(number, open)) else {
            return BTreeSet::new();
        };
        let other = members(other.expose());
        let mut one = members(one.expose());
        one.retain(|name, value| !is_kept(Some(&*value), other.get(&**name)));
        one.into_keys().map(String::from).collect()
    }

    /// `None` if one of the versions is erased.
    fn have_same_values(&self, names: &[&str], versions: [u64; 2], open: Open<'_>) -> Option<bool> {
        let [Some(one), Some(other)] = versions.map(|number| self.open_stored(number, open)) else { return None };
        let one = members(one.expose());
        let other = members(other.expose());
        Some(names.iter().all(|name| is_kept(one.get(*name), other.get(*name))))
    }
}

/// The writes that have changed nothing and that no undo has taken back, by their two versions. Each has the variables
/// that it named, if it was an edit.
fn standing_idle_writes(steps: &[Step]) -> BTreeMap<(u64, u64), Vec<String>> {
    let mut idle = BTreeMap::new();
    let mut undos = 0_usize;
    for step in steps.iter().filter(|step| step.is_whole() && !step.entries.iter().any(Entry::is_change)) {
        match step.cause {
            Cause::Undo => undos += 1,
            Cause::Rotation | Cause::Promotion => {}
            Cause::Write | Cause::Patch | Cause::Edit | Cause::Rollback if undos > 0 => undos -= 1,
            Cause::Write | Cause::Patch | Cause::Edit | Cause::Rollback => {
                idle.insert((step.from, step.version), step.entries.iter().map(|it| it.name.to_string()).collect());
            }
        }
    }
    idle
}
