use std::collections::BTreeSet;

use keyward_model::Id;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::{Client, Expected, KvConfig, NewVersion};

const NOW: Timestamp = Timestamp(1_000_000);

/// A record with its values. Version N has the time N.
struct Secret {
    record: SecretRecord,
    values: BTreeMap<u64, Value>,
    is_logged: bool,
    /// Whether the next writers may not read.
    is_blind: bool,
}

impl Secret {
    fn new(is_logged: bool, first: Value) -> Self {
        let record = SecretRecord::new(Id::ZERO, Timestamp(1));
        let mut secret = Self { record, values: BTreeMap::new(), is_logged, is_blind: false };
        secret.put("ann", first);
        secret
    }

    fn open(&self) -> impl FnMut(&Version) -> Option<SecretBytes> {
        |version| Some(self.bytes(version.number))
    }

    fn bytes(&self, number: u64) -> SecretBytes {
        SecretBytes::new(self.values[&number].to_string().into_bytes())
    }

    fn put(&mut self, actor: &str, value: Value) {
        self.write(actor, value, None);
    }

    fn set(&mut self, actor: &str, name: &str, value: u8) {
        let mut whole = self.values[&self.record.current_number()].clone();
        whole[name] = value.into();
        self.record.log.has_edits = self.is_logged;
        self.write(actor, whole, Some(&[name.to_owned()]));
    }

    fn write(&mut self, actor: &str, value: Value, written: Option<&[String]>) {
        let number = self.record.newest + 1;
        self.values.insert(number, value);
        let by = Some(Arc::new(Attribution::new(actor, Client::Entity(Id::ZERO), Operation::Update)));
        let cause = if written.is_some() { Cause::Edit } else { Cause::Write };
        let step = Step::new(self.record.current_number(), number, Timestamp(number as i64), cause, by.clone());

        self.change(step, written, |record| {
            let new = NewVersion { status: Status::Current, blob: number, created_by: by };
            record.write(&KvConfig::default(), None, new, Timestamp(number as i64)).unwrap();
        });
    }

    fn promote(&mut self, number: u64) {
        let from = self.record.current_number();
        let expected = Expected { version: Some(from), revision: None };
        let step = Step::new(from, number, NOW, Cause::Promotion, None);
        self.change(step, None, |record| record.set_alias("current", number, expected, NOW).unwrap());
    }

    fn change(&mut self, mut step: Step, written: Option<&[String]>, change: impl FnOnce(&mut SecretRecord)) {
        let unlogged = self.record.unlogged_steps(&mut self.open());
        change(&mut self.record);
        if self.is_logged && step.from > 0 {
            let value = self.bytes(step.version);
            step.compare(Some(&self.bytes(step.from)), value.expose(), written);
            let sent = written.map_or(Replaced::Whole(value.expose()), Replaced::Named);
            self.record.note_previous(&step, &unlogged, if self.is_blind { sent } else { Replaced::Compared });
            self.record.log_step(step, unlogged);
        }
        self.record = SecretRecord::decode(&self.record.encode().unwrap()).unwrap();
    }

    /// Each change as `+NAME version actor`, with `-` for a removal and `?` if it is inexact.
    fn history(&self, comparison: Comparison) -> Vec<String> {
        let line = |change: &VariableChange| {
            let sign = if change.is_removed { "-" } else { "+" };
            let actor = change.by.as_ref().map_or("nobody", |by| &by.actor);
            let doubt = if change.is_exact { "" } else { "?" };
            format!("{sign}{} {} {actor}{doubt}", change.name, change.version)
        };
        self.record.variable_changes(comparison, Undos::Logged, &mut self.open()).iter().map(line).collect()
    }

    fn numbers(&self) -> Vec<u64> {
        self.record.versions.iter().map(|version| version.number).collect()
    }

    fn previous(&self, name: &str) -> Previous {
        self.record.previous_versions(&[name], NOW, Undos::Logged, &mut self.open())[0]
    }
}

#[test]
fn the_log_and_a_comparison_tell_the_same_history() {
    for is_logged in [true, false] {
        let mut secret = Secret::new(is_logged, json!({"A": 1, "B": 1}));
        secret.set("bob", "A", 2);
        secret.put("eve", json!({"A": 2, "C": 1}));

        assert_eq!(secret.history(Comparison::Shown), ["+C 3 eve", "-B 3 eve", "+A 2 bob", "+A 1 ann", "+B 1 ann"]);
        let previous = ["A", "B", "C", "D"].map(|name| secret.previous(name));
        assert_eq!(previous, [Previous::Version(1), Previous::Version(2), Previous::None, Previous::None]);
    }
}

#[test]
fn the_previous_value_is_the_one_that_readers_had_after_a_rollback() {
    for is_logged in [true, false] {
        let mut secret = Secret::new(is_logged, json!({"A": 1}));
        secret.set("bob", "A", 2);
        secret.promote(1);
        assert_eq!(secret.history(Comparison::Shown), ["+A 1 nobody", "+A 2 bob", "+A 1 ann"]);

        secret.set("bob", "A", 3);
        assert_eq!(secret.previous("A"), Previous::Version(1));
    }
}

#[test]
fn versions_that_were_rolled_back_do_not_reset_an_age() {
    let mut secret = Secret::new(true, json!({"A": 1}));
    (2..6).for_each(|value| secret.set("bob", "A", value));
    secret.promote(1);
    secret.set("bob", "B", 1);

    let current = secret.record.version(6).unwrap();
    let changes = secret.record.key_changes(current, secret.bytes(6).expose(), &mut secret.open());
    assert_eq!(changes[0].latest, Timestamp(1));
}

#[test]
fn a_previous_value_outlasts_edits_unless_the_versions_are_limited() {
    for (max_versions, expected) in [(0, Previous::Version(1)), (10, Previous::Gone(1))] {
        let mut secret = Secret::new(true, json!({"A": 1}));
        secret.record.max_versions = max_versions;
        secret.set("bob", "A", 2);
        (0..150).for_each(|value| secret.set("eve", "B", value));
        assert_eq!(secret.previous("A"), expected);
    }
}

#[test]
fn versions_without_a_previous_value_are_erased_first() {
    let mut secret = Secret::new(true, json!({"A": 1, "B": 1, "GONE": 1}));
    secret.set("bob", "A", 2);
    secret.put("bob", json!({"A": 2, "B": 1}));
    (2..100).for_each(|value| secret.set("eve", "B", value));
    assert_eq!(secret.numbers(), [1, 2].into_iter().chain(40..=101).collect::<Vec<_>>());
    assert_eq!([secret.previous("A"), secret.previous("GONE")], [Previous::Version(1), Previous::Version(2)]);

    // New variables have no previous value, and the first version loses its purpose.
    secret.set("bob", "A", 3);
    (0..70).for_each(|number| secret.set("eve", &format!("NEW{number}"), 1));
    assert_eq!(secret.numbers(), [2, 100, 101].into_iter().chain(112..=172).collect::<Vec<_>>());
}

#[test]
fn the_oldest_previous_values_give_way_at_the_limit() {
    let names: Vec<_> = (0..80).map(|number| format!("V{number}")).collect();
    let mut secret = Secret::new(true, names.iter().map(|name| (name.clone(), json!(0))).collect());
    names.iter().for_each(|name| secret.set("bob", name, 1));
    assert_eq!(secret.numbers(), (18..=81).collect::<Vec<_>>());

    for value in 2..80 {
        secret.set("eve", "V79", value);
        assert!(secret.numbers().len() <= 64, "{:?}", secret.numbers());
    }
    assert_eq!([secret.previous("V0"), secret.previous("V20")], [Previous::Gone(1), Previous::Version(21)]);
}

#[test]
fn the_kept_versions_are_the_same_for_a_right_and_a_wrong_guess() {
    for (is_whole, is_noted) in [(false, true), (true, true), (false, false), (true, false)] {
        let kept = [2, 3].map(|guess| {
            let mut secret = Secret::new(true, json!({"A": 1, "B": 1}));
            secret.set("bob", "A", 2);
            secret.is_blind = true;
            if is_whole {
                secret.put("eve", json!({"A": guess, "B": 1}));
            } else {
                secret.set("eve", "A", guess);
            }
            // Release 0.22 stores the log without the notes.
            secret.record.log.previous.take_if(|_| !is_noted);

            let mut kept = Vec::new();
            for level in 0..80 {
                secret.set("eve", "B", level);
                kept.push(secret.numbers());
            }
            kept
        });
        assert_eq!(kept[0], kept[1]);
        assert!(kept[0][79].contains(&2));
    }
}

#[test]
fn the_previous_release_reads_a_log_with_notes() {
    let mut secret = Secret::new(true, json!({"A": 1}));
    secret.set("bob", "A", 2);
    let bytes = secret.record.log.encode().unwrap();
    let (has_edits, _, steps): (bool, Vec<Attribution>, Vec<(usize, Step)>) = postcard::from_bytes(&bytes).unwrap();
    assert_eq!((has_edits, steps.len()), (true, 2));
}

#[test]
fn whole_writes_keep_ten_versions_and_the_last_change_of_each_variable() {
    let mut secret = Secret::new(true, json!({"A": 1, "B": 1}));
    secret.put("bob", json!({"A": 2, "B": 1}));
    for number in 0..40 {
        secret.put("eve", json!({"A": 2, "B": 1, format!("C{number}"): 1}));
    }

    assert_eq!(secret.record.versions.len(), 10);
    assert_eq!(secret.record.log.steps.len(), 12);
    assert_eq!(secret.history(Comparison::Shown)[20..], ["+A 2 bob", "+B 1 ann"]);
    assert_eq!(secret.previous("A"), Previous::Gone(1));
}

#[test]
fn a_destroyed_value_is_not_replaced_by_an_earlier_one() {
    for (is_logged, expected) in [(true, Previous::Gone(2)), (false, Previous::Unknown { kept: 2 })] {
        let mut secret = Secret::new(is_logged, json!({"A": 1}));
        secret.set("bob", "A", 2);
        secret.set("bob", "A", 3);
        secret.record.destroy(&[2]);
        assert_eq!(secret.previous("A"), expected);
    }
}

#[test]
fn a_removed_and_destroyed_value_is_not_replaced_by_an_earlier_one() {
    for (is_logged, expected) in [(true, Previous::Gone(3)), (false, Previous::Unknown { kept: 3 })] {
        let mut secret = Secret::new(is_logged, json!({"A": 1, "B": 1}));
        secret.set("bob", "A", 2);
        secret.set("bob", "A", 3);
        secret.put("bob", json!({"B": 1}));
        secret.record.destroy(&[3]);
        assert_eq!(secret.previous("A"), expected);
    }
}

#[test]
fn nothing_is_claimed_about_versions_that_were_erased_without_a_log() {
    for (is_logged, changed) in [(true, Previous::Gone(1)), (false, Previous::Unknown { kept: 10 })] {
        let mut secret = Secret::new(is_logged, json!({"A": 1, "B": 1}));
        (0..15).for_each(|level| secret.put("bob", json!({"A": 2, "C": level})));
        assert_eq!([secret.previous("A"), secret.previous("B")], [changed, Previous::Unknown { kept: 10 }]);
    }
}

#[test]
fn the_versions_show_that_a_variable_never_existed_where_the_log_is_shortened() {
    let mut secret = Secret::new(true, json!({"A": 1}));
    secret.set("bob", "A", 2);
    (0..12).for_each(|turn| secret.promote(1 + turn % 2));
    assert_eq!(secret.previous("B"), Previous::None);

    secret.record.destroy(&[1]);
    assert_eq!(secret.previous("B"), Previous::Unknown { kept: 1 });
}

#[test]
fn a_hidden_history_is_the_same_for_a_right_and_a_wrong_guess() {
    for is_logged in [true, false] {
        let histories = [1, 2].map(|guess| {
            let mut edited = Secret::new(is_logged, json!({"A": 1, "B": 1}));
            edited.set("eve", "A", guess);
            let mut rewritten = Secret::new(is_logged, json!({"A": 1, "B": 1}));
            rewritten.put("eve", json!({"A": guess, "B": 1}));

            let mut histories = vec![edited.history(Comparison::Hidden), rewritten.history(Comparison::Hidden)];
            for level in 0..70 {
                edited.set("eve", "B", level);
                histories.push(edited.history(Comparison::Hidden));
            }
            histories
        });
        assert_eq!(histories[0], histories[1]);
    }
}

#[test]
fn the_names_of_a_large_write_are_derived_and_not_stored() {
    let large = |value: u8| Value::Object((0..3000).map(|at| (format!("VARIABLE_{at}"), value.into())).collect());
    let mut secret = Secret::new(true, large(1));
    secret.put("bob", large(2));

    assert!(secret.record.encode().unwrap().len() < 300);
    assert_eq!(secret.history(Comparison::Shown)[0], "+VARIABLE_0 2 bob");
    assert_eq!(secret.previous("VARIABLE_7"), Previous::Version(1));
}

proptest! {
    /// A step is a promotion of that version if it can be one, and otherwise an edit.
    #[test]
    fn the_previous_value_is_the_last_other_one_that_readers_got(steps in prop::collection::vec((1_u64..40, 0_u8..3), 1..40)) {
        let mut secret = Secret::new(true, json!({"A": 0, "B": 0}));
        let mut served = vec![json!(0)];
        for (number, value) in steps {
            if number < secret.record.current_number() {
                secret.promote(number);
            } else {
                secret.set("bob", if number % 2 == 0 { "A" } else { "B" }, value);
            }
            served.push(secret.values[&secret.record.current_number()]["A"].clone());
        }

        let expected = served.iter().rfind(|value| Some(*value) != served.last());
        let found = match secret.previous("A") {
            Previous::Version(number) => Some(&secret.values[&number]["A"]),
            _ => None,
        };
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn edits_of_different_variables_make_the_versions_between_them_redundant() {
    let mut secret = Secret::new(true, json!({ "a": 0, "b": 0, "c": 0 }));
    for (name, value) in [("a", 1), ("b", 1), ("c", 1), ("c", 2)] {
        secret.set("ann", name, value);
    }
    assert_eq!(secret.record.redundant_versions(), BTreeSet::from([2, 3]));
}

proptest! {
    #[test]
    fn the_versions_that_are_not_redundant_have_every_value(
        commands in prop::collection::vec((0..12_u8, "[a-e]", 0..4_u8), 0..90),
    ) {
        let mut secret = Secret::new(true, json!({ "a": 0, "b": 0 }));
        for (command, name, value) in commands {
            let earlier = secret.record.current_number().saturating_sub(u64::from(value) + 1);
            match command {
                0 => secret.put("ann", json!({ name: value })),
                1 if secret.record.is_live(earlier, NOW) => secret.promote(earlier),
                2 => drop(secret.record.destroy(&[earlier.cast_signed()])),
                _ => secret.set("ann", &name, value),
            }
        }

        let values = |without: &BTreeSet<u64>| -> BTreeSet<String> {
            let versions = secret.record.stored().filter(|version| !without.contains(&version.number));
            let variables = versions.flat_map(|version| secret.values[&version.number].as_object().unwrap());
            variables.map(|(name, value)| format!("{name}={value}")).collect()
        };
        prop_assert_eq!(values(&secret.record.redundant_versions()), values(&BTreeSet::new()));
    }
}
