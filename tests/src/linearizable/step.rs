//! An operation as a search step: its effect on a state, and whether its response matches that state.

use std::collections::HashSet;

use crate::history::{Action, Operation, Outcome, Reply};
use crate::owners::Owners;

/// The observable state of a secret. Version numbers are consecutive, so `newest` determines which exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// The newest version, or 0 if there is none.
    pub(super) newest: u64,
    /// The current version, or 0 if there is none.
    pub(super) current: u64,
    /// Deleted versions, in ascending order.
    pub(super) deleted: Vec<u64>,
}

impl State {
    pub(super) fn is_deleted(&self, version: u64) -> bool {
        self.deleted.binary_search(&version).is_ok()
    }
}

/// An operation as a search step.
pub(super) struct Step<'a> {
    pub(super) operation: &'a Operation,
    /// For a put, the number of the version that it created.
    pub(super) number: Number,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Number {
    /// A response revealed the number.
    Known(u64),
    /// No response revealed it; it may be any number that no other write owns.
    Unobserved,
}

/// See [`Step::class`].
pub(super) type Class = Action;

/// The effect of a step on a state.
pub(super) enum Effect {
    /// The response does not match the state.
    Mismatch,
    /// The step matches and is read-only, or it has no response and would have no effect now.
    Nothing,
    /// The step matches and produces this state.
    To(State),
}

impl<'a> Step<'a> {
    /// Returns `None` if the operation neither changed nor revealed anything.
    pub(super) fn of(operation: &'a Operation, owners: &Owners) -> Option<Self> {
        match operation.outcome {
            Outcome::Failed => return None,
            Outcome::Unknown if !operation.is_write() => return None,
            Outcome::Unknown | Outcome::Answered(_) => {}
        }
        let number = match operation.action {
            Action::Put { value, .. } => owners.version_of(value).map_or(Number::Unobserved, Number::Known),
            Action::Get { .. } | Action::Delete | Action::Promote { .. } => Number::Unobserved,
        };
        Some(Self { operation, number })
    }

    pub(super) fn is_answered(&self) -> bool {
        self.operation.answer().is_some()
    }

    /// Returns the effect on `state`. `owned` holds the versions whose write is known.
    pub(super) fn effect(&self, state: &State, owned: &HashSet<u64>) -> Effect {
        match self.operation.action {
            Action::Put { cas, .. } => self.put(cas, state, owned),
            Action::Get { version } => self.get(version, state),
            Action::Delete => {
                let mut after = state.clone();
                match after.deleted.binary_search(&state.current) {
                    Err(index) if state.current > 0 => after.deleted.insert(index, state.current),
                    _ if self.is_answered() => {}
                    _ => return Effect::Nothing,
                }
                Effect::To(after)
            }
            Action::Promote { from, to } => self.promote(from, to, state),
        }
    }

    /// Returns the equivalence class: steps of one class have the same effect and response. `None` if the step is
    /// unique.
    pub(super) fn class(&self) -> Option<Class> {
        let action = match (self.operation.action, self.number) {
            // No read saw the value, so it is irrelevant.
            (Action::Put { cas, .. }, Number::Unobserved) => Action::Put { value: 0, cas },
            (Action::Put { .. } | Action::Get { .. }, _) => return None,
            (action, _) => action,
        };
        (self.operation.answer() != Some(Reply::Refused)).then_some(action)
    }

    /// Returns the time by which the step must be done; unbounded if it has no response.
    pub(super) fn deadline(&self) -> u64 {
        if self.is_answered() { self.operation.returned } else { u64::MAX }
    }

    fn put(&self, cas: Option<u64>, state: &State, owned: &HashSet<u64>) -> Effect {
        let expected = cas.is_none_or(|cas| cas == state.current);
        let next = state.newest + 1;
        match self.operation.answer() {
            Some(Reply::Refused) if expected => return Effect::Mismatch,
            Some(Reply::Refused) => return Effect::Nothing,
            None if !expected => return Effect::Nothing,
            _ if !expected => return Effect::Mismatch,
            _ => {}
        }
        match self.number {
            Number::Known(number) if number != next => return Effect::Mismatch,
            Number::Unobserved if owned.contains(&next) => return Effect::Mismatch,
            Number::Known(_) | Number::Unobserved => {}
        }
        Effect::To(State { newest: next, current: next, deleted: state.deleted.clone() })
    }

    fn get(&self, requested: Option<u64>, state: &State) -> Effect {
        let number = requested.unwrap_or(state.current);
        let exists = (1..=state.newest).contains(&number);
        let fits = match self.operation.answer() {
            Some(Reply::Value { version, .. }) => exists && version == number && !state.is_deleted(number),
            Some(Reply::Deleted { version }) => exists && version == number && state.is_deleted(number),
            Some(Reply::Absent) => !exists,
            Some(Reply::Written { .. } | Reply::Done | Reply::Refused) | None => false,
        };
        if fits { Effect::Nothing } else { Effect::Mismatch }
    }

    fn promote(&self, from: u64, to: u64, state: &State) -> Effect {
        let exists = (1..=state.newest).contains(&to);
        let possible = from == state.current && exists && (to == state.current || !state.is_deleted(to));
        match self.operation.answer() {
            Some(Reply::Refused) if possible => Effect::Mismatch,
            Some(Reply::Refused) => Effect::Nothing,
            Some(_) if !possible => Effect::Mismatch,
            None if !possible || to == state.current => Effect::Nothing,
            Some(_) | None => Effect::To(State { current: to, ..state.clone() }),
        }
    }
}
