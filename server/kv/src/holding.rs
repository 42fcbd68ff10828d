//! Says which versions hold a value. Stored versions are compared. Before a version is erased, the record notes which
//! of its values live on in other versions, so that its readers are still known to have them.

mod replaced;
mod version_set;

use std::collections::BTreeMap;
use std::fmt;

use keyward_wire::json::Raw;
use serde::{Deserialize, Serialize};

pub use self::replaced::ReplacedCredential;
use self::replaced::{PartsOf, Replacements};
pub use self::version_set::VersionSet;
use crate::changes::Open;
use crate::keys::{is_kept, members};
use crate::{KvConfig, SecretRecord, Status, Version};

/// The most versions that wait to be noted. It bounds the work of one write.
const UNNOTED_MAX: u64 = 32;
/// The most runs in a record. With more, its erased versions become unknown.
const RUNS_MAX: usize = 4096;
/// The most runs of one value. The oldest runs of a value that comes and goes more often are joined.
const RUNS_PER_VALUE_MAX: usize = 8;

/// The versions that hold a value.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Holding {
    /// Those that hold it, or did until they were erased.
    pub known: VersionSet,
    /// Those that could not be compared, and lie next to one that holds it.
    pub possible: VersionSet,
}

/// A short digest of a value. It allows guesses, so it is only stored in encrypted rows. Values can be made to
/// collide, so it must not prove that somebody knows one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ValueDigest(u32);

/// The part of a record that outlasts erased versions.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ValueHistory {
    /// The newest version when the values were last noted.
    through: u64,
    /// The versions whose values were noted.
    noted: VersionSet,
    /// A value, with the first and the last of consecutive versions that hold it.
    runs: Vec<(ValueDigest, u64, u64)>,
    /// The last credentials that were replaced or removed, the newest first.
    replaced: Vec<ReplacedCredential>,
    /// Versions up to this one may have had credentials that are neither among those nor in a stored version.
    forgotten_through: u64,
}

impl Holding {
    /// Completes a comparison of some of the versions up to `newest`.
    pub fn new(known: VersionSet, compared: &VersionSet, newest: u64) -> Self {
        let mut possible = VersionSet::default();
        for gap in VersionSet::from(1..=newest).without(compared).ranges() {
            if known.contains(gap.start() - 1) || known.contains(gap.end().saturating_add(1)) {
                possible.insert_range(gap.clone());
            }
        }
        Self { known, possible }
    }

    /// Whether a reader of this version must be taken to have the value.
    pub fn may_include(&self, number: u64) -> bool {
        self.known.contains(number) || self.possible.contains(number)
    }

    /// The known and the possible versions.
    pub fn all(&self) -> VersionSet {
        let mut all = self.known.clone();
        all.add(&self.possible);
        all
    }
}

impl ValueDigest {
    /// FNV-1a of a string without its escapes, or of other JSON without its blanks.
    pub fn of(value: Raw<'_>) -> Self {
        const BASIS: u32 = 0x811c_9dc5;
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        Self(match value.string() {
            Some(text) => text.bytes().fold(BASIS, step),
            None => value.text().bytes().filter(|byte| !byte.is_ascii_whitespace()).fold(BASIS, step),
        })
    }
}

impl fmt::Debug for ValueDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueDigest").finish_non_exhaustive()
    }
}

impl SecretRecord {
    /// The versions in which any key has `value`, which is one of the [`members`] of a stored version. A value that
    /// no stored version has is forgotten. `open` returns the value of a version.
    pub fn versions_holding(&self, value: Raw<'_>, open: Open<'_>) -> Holding {
        let mut compared = VersionSet::default();
        let mut known = VersionSet::default();
        for version in self.stored() {
            let Some(opened) = open(version) else { continue };
            compared.insert(version.number);
            if members(opened.expose()).values().any(|held| is_kept(Some(&value), Some(held))) {
                known.insert(version.number);
            }
        }

        let digest = ValueDigest::of(value);
        for (_, first, last) in self.history.runs.iter().filter(|(noted, ..)| *noted == digest) {
            known.add(&VersionSet::from(*first..=*last).without(&compared));
        }
        compared.add(&self.history.noted);
        Holding::new(known, &compared, self.newest)
    }

    /// Whether the next write must be followed by [`SecretRecord::note_values`].
    pub fn must_note_values(&self, config: &KvConfig) -> bool {
        // The last version that was noted must still be there, for a comparison with the next one.
        self.newest.saturating_sub(self.history.through) + 1 >= self.window(config).min(UNNOTED_MAX)
    }

    /// Notes the values of the versions that are new since the last call, and the credentials that they have replaced.
    /// `before` is this record with the versions that are being erased.
    pub fn note_values(&mut self, before: &Self, open: Open<'_>, parts_of: PartsOf<'_>) {
        let ValueHistory { through, mut noted, runs, .. } = std::mem::take(&mut self.history);
        let mut by_value = BTreeMap::<ValueDigest, VersionSet>::new();
        for (digest, first, last) in runs {
            by_value.entry(digest).or_default().insert_range(first..=last);
        }

        let mut replacements = Replacements::new(self, before);
        let mut later = None;
        for version in before.stored().rev().take_while(|version| version.number >= through) {
            let Some(opened) = open(version) else { continue };
            let values = members(opened.expose()).into_iter().map(|(key, value)| (key, value, ValueDigest::of(value)));
            let values: Vec<_> = values.collect();
            if version.number > through {
                noted.insert(version.number);
                values.iter().for_each(|(.., digest)| by_value.entry(*digest).or_default().insert(version.number));
            }
            replacements.add(version.number, values, later.as_ref(), parts_of);
            later = Some((version.created, opened));
        }

        // No digest of a destroyed value may stay.
        let stored: VersionSet = self.stored().map(|version| version.number).collect();
        by_value.retain(|_, versions| versions.overlaps(&stored));

        let mut runs = Vec::new();
        for (digest, mut versions) in by_value {
            versions.join_oldest(RUNS_PER_VALUE_MAX);
            runs.extend(versions.ranges().iter().map(|run| (digest, *run.start(), *run.end())));
        }
        if runs.len() <= RUNS_MAX {
            self.history.noted = noted;
            self.history.runs = runs;
        }
        self.history.through = before.newest;
        replacements.store(self, before);
    }

    /// The versions whose values are not erased, oldest first.
    pub fn stored(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.versions.iter().filter(|version| version.status != Status::Destroyed)
    }
}

#[cfg(test)]
mod tests {
    use keyward_model::{Id, SecretBytes, Timestamp};
    use proptest::prelude::*;

    use super::*;
    use crate::NewVersion;

    /// Writes these passwords beside a setting that always changes, and asks for the last one.
    fn holding(passwords: &[u8], max_versions: u32, takes_notes: bool) -> Holding {
        let config = KvConfig::default();
        let mut open = |version: &Version| {
            let json = format!(r#"{{"level":{},"password":"p{}"}}"#, version.number, passwords[version.blob as usize]);
            Some(SecretBytes::new(json.into_bytes()))
        };
        let mut record = SecretRecord { max_versions, ..SecretRecord::new(Id::ZERO, Timestamp(1)) };
        for blob in 0..passwords.len() as u64 {
            let mut before = record.clone();
            let new = NewVersion { status: Status::Current, blob, created_by: None };
            record.write(&config, None, new, Timestamp(1)).unwrap();
            if takes_notes && before.must_note_values(&config) {
                before.versions.extend(record.versions.last().cloned());
                before.newest = record.newest;
                record.note_values(&before, &mut open, &|_, _| Vec::new());
            }
            record = SecretRecord::decode(&record.encode().unwrap()).unwrap();
        }
        record.versions_holding(Raw::trusted(&format!(r#""p{}""#, passwords.last().unwrap())), &mut open)
    }

    #[test]
    fn a_value_that_was_rolled_back_to_is_known_in_its_first_versions() {
        let passwords = [&[1, 1, 2, 3, 4, 5][..], &[1; 30]].concat();
        assert_eq!(holding(&passwords, 10, true).known.ranges(), [1..=2, 7..=36]);
    }

    #[test]
    fn versions_that_were_erased_without_a_note_are_possible_next_to_a_holder() {
        assert_eq!(holding(&[1, 2, 2, 2], 2, false), Holding { known: (3..=4).into(), possible: (1..=2).into() });
        assert_eq!(holding(&[1, 2, 2, 3], 2, false).all(), VersionSet::from(4..=4));
    }

    #[test]
    fn replaced_credentials_are_noted_with_their_versions_back_to_a_damaged_one() {
        let passwords = [1, 2, 2, 2, 3, 3];
        let mut before = SecretRecord::new(Id::ZERO, Timestamp(1));
        for blob in 0..6 {
            let new = NewVersion { status: Status::Current, blob, created_by: None };
            before.write(&KvConfig::default(), None, new, Timestamp(1)).unwrap();
        }

        for (damaged, expected) in [(0, vec![(2, 4), (1, 1)]), (1, vec![(2, 4)]), (5, vec![])] {
            let mut open = |version: &Version| {
                let json = format!(r#"{{"kept":"k","password":"p{}"}}"#, passwords[version.blob as usize]);
                (version.number != damaged).then(|| SecretBytes::new(json.into_bytes()))
            };
            let mut record = before.clone();
            record.note_values(&before, &mut open, &|_, _| vec![(7, true)]);

            let noted = record.replaced_credentials();
            assert!(noted.iter().all(|it| it.key == "password"));
            assert_eq!(noted.iter().map(|it| (it.first, it.last)).collect::<Vec<_>>(), expected);
            assert!(record.remembers_all_of(damaged + 1) && !record.remembers_all_of(damaged));
        }
    }

    proptest! {
        #[test]
        fn pruning_does_not_change_the_answer(mut passwords in prop::collection::vec(0_u8..4, 1..80), kept in 1_u32..40) {
            passwords.sort_unstable();
            let same = (1_u64..).zip(&passwords).filter(|(_, password)| Some(*password) == passwords.last());
            let known = same.map(|(number, _)| number).collect();
            prop_assert_eq!(holding(&passwords, kept, true), Holding { known, possible: VersionSet::default() });
        }
    }
}
