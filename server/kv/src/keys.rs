//! The last change of each key. It is found by comparing the stored versions, so most writes do no work for it. Before
//! a version is erased, the result is saved in the record.

use std::borrow::Cow;
use std::collections::BTreeMap;

use keyward_model::{SecretBytes, Timestamp};
use keyward_wire::json::{Raw, write_string};
use serde::{Deserialize, Serialize};

use super::{KvConfig, SecretRecord, Status, Version, is_same};

/// The most runs of keys with equal times that a record saves. With more, the times become inexact.
const RUNS_MAX: usize = 1024;
/// The number of pinned versions that keep a time for each key.
const EXACT_PINS_MAX: usize = 10;
/// The most versions with another value after which a restored value keeps its age. It bounds the work of a write.
const UNDONE_VERSIONS_MAX: usize = 2;

/// The period in which a key got its value. It is a single time, unless versions were erased without a saved result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyChange {
    /// The value is not older than this.
    pub earliest: Timestamp,
    /// The value is at least as old as this.
    pub latest: Timestamp,
    /// Unused, but part of the stored layout.
    reserved: u64,
    /// Set if release 0.18 stored the times without comparing the values. The value is not older than this.
    uncompared_since: Option<Timestamp>,
}

type Pins = BTreeMap<u64, Vec<(usize, KeyChange)>>;

/// The part of a record that is about single keys.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyState {
    /// The version whose changes are saved; 0 for none.
    saved_version: u64,
    /// Each change applies from that position among the version's sorted keys up to the next entry.
    saved: Vec<(usize, KeyChange)>,
    /// The same for versions that were copied from another secret, or whose keys were dropped later.
    pinned: Pins,
    /// The keys that the rotation changes. If it is empty, a rotation holds all keys.
    pub rotated: Vec<String>,
    /// The version that this rotation added at its start.
    pub staged: u64,
}

/// One key during the walk from the current version to the oldest.
struct Search<'a> {
    /// The oldest version that is known to have its value.
    since: &'a Version,
    /// The key's position in that version.
    position: usize,
    change: Option<KeyChange>,
    /// The number of versions before `since` that had another value.
    undone: usize,
    is_done: bool,
}

/// The keys of a value, in the order that saved changes refer to. Only an object has keys.
pub fn members(value: &[u8]) -> BTreeMap<Cow<'_, str>, Raw<'_>> {
    each_member(value).collect()
}

/// Like [`members`], in the order of the text.
pub fn each_member(value: &[u8]) -> impl Iterator<Item = (Cow<'_, str>, Raw<'_>)> {
    as_json(value).members()
}

/// A value that was valid JSON when it was written.
pub fn as_json(value: &[u8]) -> Raw<'_> {
    std::str::from_utf8(value).map_or(Raw::NULL, Raw::trusted)
}

/// The object with only this key.
pub fn with_only(key: &str, value: Raw<'_>) -> SecretBytes {
    SecretBytes::new([b"{", &json_string(key).expose()[..], b":", value.text().as_bytes(), b"}"].concat())
}

/// A text as a JSON string.
pub fn json_string(text: &str) -> SecretBytes {
    // A vector that grows leaves copies behind, and an escape has up to six bytes.
    let mut json = SecretBytes::new(Vec::with_capacity(6 * text.len() + 2));
    write_string(json.expose_mut(), text);
    json
}

/// A copy of the JSON of one value.
pub fn to_secret(value: Raw<'_>) -> SecretBytes {
    SecretBytes::new(value.text().as_bytes().to_vec())
}

/// Whether a key has the same value in two versions, or is missing from both.
pub fn is_kept(one: Option<&Raw<'_>>, other: Option<&Raw<'_>>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => {
            one.text() == other.text() || is_same(one.text().as_bytes(), other.text().as_bytes())
        }
        _ => one.is_none() && other.is_none(),
    }
}

fn into_runs(changes: Vec<KeyChange>) -> Vec<(usize, KeyChange)> {
    let mut runs: Vec<_> = changes.into_iter().enumerate().collect();
    runs.dedup_by_key(|(_, change)| *change);
    runs
}

impl KeyChange {
    /// A change at a known time.
    pub const fn at(time: Timestamp) -> Self {
        Self::between(time, time)
    }

    const fn between(earliest: Timestamp, latest: Timestamp) -> Self {
        Self { earliest, latest, reserved: 0, uncompared_since: None }
    }

    fn including(self, other: Self) -> Self {
        let uncompared_since = self.uncompared_since.into_iter().chain(other.uncompared_since).min();
        let earliest = self.earliest.min(other.earliest);
        Self {
            uncompared_since: uncompared_since.map(|at| at.min(earliest)),
            ..Self::between(earliest, self.latest.max(other.latest))
        }
    }
}

impl KeyState {
    /// Whether a value is older than `time` by the saved changes, as a copy can be older than its secret.
    pub fn has_change_before(&self, time: Timestamp) -> bool {
        self.pinned.values().flatten().chain(&self.saved).any(|(_, change)| change.earliest < time)
    }

    fn stored_at(&self, version: u64, position: usize) -> impl Iterator<Item = KeyChange> {
        let saved = (version == self.saved_version).then_some(&self.saved);
        self.pinned.get(&version).into_iter().chain(saved).filter_map(move |runs| {
            let run = runs.partition_point(|(first, _)| *first <= position).checked_sub(1)?;
            runs.get(run).map(|(_, change)| *change)
        })
    }

    fn saved_at(&self, version: u64, position: usize) -> Option<KeyChange> {
        self.stored_at(version, position).find(|change| change.uncompared_since.is_none())
    }
}

impl SecretRecord {
    /// Sets the change of each of the [`members`] of the newest version.
    pub fn pin_changes(&mut self, changes: Vec<KeyChange>) {
        let mut pinned = std::mem::take(&mut self.keys.pinned);
        pinned.insert(self.newest, into_runs(changes));
        self.keys.pinned = self.bounded(pinned);
    }

    /// Forgets the pins of erased versions, and makes old or large ones inexact.
    fn bounded(&self, mut pinned: Pins) -> Pins {
        pinned.retain(|number, _| self.version(*number).is_some());
        for (newer, (number, runs)) in pinned.iter_mut().rev().enumerate() {
            let is_exact = newer < EXACT_PINS_MAX || self.aliases.references(*number);
            if runs.len() > if is_exact { RUNS_MAX } else { 1 } {
                let period = runs.iter().map(|(_, change)| *change).reduce(KeyChange::including);
                *runs = period.into_iter().enumerate().collect();
            }
        }
        pinned
    }

    /// Whether the next write may erase a version that [`SecretRecord::key_changes`] needs.
    pub fn is_losing_key_changes(&self, config: &KvConfig) -> bool {
        let erased = (self.newest + 1).saturating_sub(self.window(config));
        erased >= self.keys.saved_version.max(1) || self.keys.pinned.contains_key(&erased)
    }

    /// The change of each of the [`members`] of `value`, which `current` has. `open` returns the value of a version.
    pub fn key_changes(
        &self,
        current: &Version,
        value: &[u8],
        open: &mut dyn FnMut(&Version) -> Option<SecretBytes>,
    ) -> Vec<KeyChange> {
        self.search_changes(current, value, None, open)
    }

    /// The state in which the changes of the current version no longer depend on earlier versions.
    pub fn with_saved_changes(&self, open: &mut dyn FnMut(&Version) -> Option<SecretBytes>) -> Option<KeyState> {
        let current = self.stored_version(self.current_number())?;
        let value = open(current)?;

        // Most keys are as in the last saved version, so a write seldom opens the versions in between.
        let shortcut = self.stored_version(self.keys.saved_version).filter(|version| version.number < current.number);
        let changes = self.search_changes(current, value.expose(), shortcut, open);
        let mut saved = into_runs(changes);
        if saved.len() > RUNS_MAX {
            saved.clear();
        }

        let mut keys = KeyState { saved_version: current.number, saved, ..self.keys.clone() };
        keys.pinned.extend(self.pins_of_dropped_keys(current, value.expose(), open));
        keys.pinned = self.bounded(keys.pinned);
        Some(keys)
    }

    /// Pins the last versions with keys that `current` lacks, since a rollback may bring those keys back.
    fn pins_of_dropped_keys(
        &self,
        current: &Version,
        value: &[u8],
        open: &mut dyn FnMut(&Version) -> Option<SecretBytes>,
    ) -> Pins {
        let kept = members(value);
        let mut pins = Pins::new();

        // Two samples spare most writes the versions in between.
        let mut earlier = self.stored_before(current.number);
        for sample in [earlier.next(), earlier.last()].into_iter().flatten() {
            let Some(sampled) = open(sample) else { continue };
            let mut dropped = members(sampled.expose());
            dropped.retain(|name, _| !kept.contains_key(&**name));
            if dropped.is_empty() {
                continue;
            }

            for version in self.stored_before(current.number) {
                let Some(opened) = open(version) else { continue };
                let former = members(opened.expose());
                if dropped.keys().all(|name| former.contains_key(&**name)) {
                    pins.insert(version.number, into_runs(self.key_changes(version, opened.expose(), open)));
                    break;
                }
            }
        }

        pins
    }

    /// The versions below `number` whose values are not erased, newest first.
    fn stored_before(&self, number: u64) -> impl Iterator<Item = &Version> {
        self.stored().rev().filter(move |it| it.number < number)
    }

    fn search_changes(
        &self,
        current: &Version,
        value: &[u8],
        shortcut: Option<&Version>,
        open: &mut dyn FnMut(&Version) -> Option<SecretBytes>,
    ) -> Vec<KeyChange> {
        let keys = members(value);
        let begin = |position| {
            let change = self.keys.saved_at(current.number, position);
            Search { since: current, position, change, undone: 0, is_done: change.is_some() }
        };

        let mut searches: Vec<_> = (0..keys.len()).map(begin).collect();
        let shortcut = shortcut.map(|version| (version, true));
        let earlier = self.stored_before(current.number);
        for (version, is_shortcut) in shortcut.into_iter().chain(earlier.map(|version| (version, false))) {
            if searches.iter().all(|search| search.is_done) {
                break;
            }
            let Some(opened) = open(version) else { continue };
            let former: Vec<_> = members(opened.expose()).into_iter().collect();
            let find = |name: &str| former.binary_search_by(|(known, _)| (**known).cmp(name)).ok();
            // With several new names, one write could test several guesses.
            let may_be_renamed = keys.keys().filter(|name| find(name).is_none()).count() == 1;

            for ((name, value), search) in keys.iter().zip(&mut searches).filter(|(_, search)| !search.is_done) {
                let position = find(name);
                let has_value = |at: &usize| is_kept(Some(value), Some(&former[*at].1));
                let kept = match position {
                    None if may_be_renamed => {
                        (0..former.len()).filter(|at| !keys.contains_key(&*former[*at].0)).find(has_value)
                    }
                    _ => position.filter(has_value),
                };
                if let Some(position) = kept {
                    let change = self.keys.saved_at(version.number, position);
                    *search = Search { since: version, position, change, undone: 0, is_done: change.is_some() };
                } else if !is_shortcut {
                    let latest = search.since.created;
                    let earliest = if version.number + 1 == search.since.number { latest } else { version.created };
                    search.change.get_or_insert(KeyChange::between(earliest, latest));
                    // Neither dropping a key nor a change that is unfinished or rolled back replaces its value.
                    let is_unfinished = matches!(version.status, Status::Pending | Status::Disabled);
                    if position.is_some() && !is_unfinished && !self.log.has_passed_over(version.number) {
                        search.undone += 1;
                    }
                    search.is_done = search.undone > UNDONE_VERSIONS_MAX;
                }
            }
        }

        let finish = |search: &Search<'_>| {
            let latest = search.since.created;
            let is_exact = search.since.number == 1 || (keys.len() == 1 && search.since.number == current.number);
            let earliest = if is_exact { latest } else { self.created };
            let bound = self.keys.stored_at(search.since.number, search.position).find_map(|it| it.uncompared_since);
            search.change.unwrap_or(KeyChange::between(bound.unwrap_or(earliest), latest))
        };
        searches.iter().map(finish).collect()
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::Id;

    use super::*;
    use crate::NewVersion;

    /// The periods of the keys after writes that saved nothing, as those of an older release. Version N has the time N.
    fn periods(values: &[&str], max_versions: u32) -> Vec<(i64, i64)> {
        let mut record = SecretRecord { max_versions, ..SecretRecord::new(Id::ZERO, Timestamp(1)) };
        for blob in 0..values.len() as u64 {
            let new = NewVersion { status: Status::Current, blob, created_by: None };
            record.write(&KvConfig::default(), None, new, Timestamp(blob as i64 + 1)).unwrap();
        }
        let mut open = |version: &Version| Some(SecretBytes::new(values[version.blob as usize].into()));
        let current = record.versions.last().unwrap();
        let changes = record.key_changes(current, values.last().unwrap().as_bytes(), &mut open);
        let saved = SecretRecord { keys: record.with_saved_changes(&mut open).unwrap(), ..record.clone() };
        let saved = SecretRecord::decode(&saved.encode().unwrap()).unwrap();
        assert_eq!(saved.key_changes(current, values.last().unwrap().as_bytes(), &mut |_| None), changes);
        changes.iter().map(|change| (change.earliest.0, change.latest.0)).collect()
    }

    #[test]
    fn the_stored_versions_tell_each_change_or_bound_it() {
        let values = [r#"{"a":1,"b":1}"#, r#"{"a":1,"b":2}"#, r#"{"a":1,"b":2,"c":1}"#];
        assert_eq!(periods(&values, 10), [(1, 1), (2, 2), (3, 3)]);
        assert_eq!(periods(&values, 2), [(1, 2), (1, 2), (3, 3)]);
    }

    #[test]
    fn a_restored_value_keeps_its_age() {
        for between in [r#"{"b":1}"#, r#"{"a":2,"b":1}"#] {
            for value in [r#"{"a":1}"#, r#"{"a":1,"b":1}"#] {
                assert_eq!(periods(&[value, between, between, value], 10)[0], (1, 1), "{value} {between}");
                assert_eq!(periods(&[value, between, r#"{"a":3}"#], 10), [(3, 3)]);
            }
        }
    }

    #[test]
    fn a_single_key_keeps_its_age_when_it_is_stored_again() {
        for between in [r#"{"a":1}"#, r#"{"a":2}"#, r#"{"a":1,"b":1}"#] {
            assert_eq!(periods(&[r#"{"a":1}"#, between, r#"{"a":1}"#], 10), [(1, 1)], "{between}");
        }
    }

    #[test]
    fn one_renamed_key_keeps_its_age() {
        assert_eq!(periods(&[r#"{"a":1}"#, r#"{"b":1}"#], 10), [(1, 1)]);
        assert_eq!(periods(&[r#"{"a":1}"#, r#"{"b":1,"c":2}"#], 10), [(2, 2), (2, 2)]);
    }

    #[test]
    fn a_change_that_was_stored_without_a_comparison_is_compared() {
        let mut record = SecretRecord::new(Id::ZERO, Timestamp(0));
        for time in [1, 2] {
            let new = NewVersion { status: Status::Current, blob: 0, created_by: None };
            record.write(&KvConfig::default(), None, new, Timestamp(time)).unwrap();
        }
        record.pin_changes(vec![KeyChange { uncompared_since: Some(Timestamp(1)), ..KeyChange::at(Timestamp(2)) }]);

        for (first, expected) in [(Some(r#"{"a":1}"#), (1, 1)), (Some(r#"{"a":0}"#), (2, 2)), (None, (1, 2))] {
            let mut open = |_: &Version| first.map(|value| SecretBytes::new(value.into()));
            let change = record.key_changes(&record.versions[1], br#"{"a":1}"#, &mut open)[0];
            assert_eq!((change.earliest.0, change.latest.0), expected);
        }
    }
}
