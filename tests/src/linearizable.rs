//! Linearizability checker: looks for one order of all operations, each between its call and its return, in which every
//! response matches a single copy of the data.
//!
//! The search is Wing and Gong's with Lowe's memoisation, run per secret (a history is linearizable if it is for each
//! secret). It removes operations from a list of calls and returns one by one; any operation whose call precedes the
//! first return may be next. A state with the same set of completed operations is never explored twice.
//!
//! These rules prune the search without changing its result:
//! - Version numbers and values are unique, so a read that saw a value determines the version of that write, even if
//!   the write got no response ([`Owners`]). The state therefore needs no values.
//! - A matching read or rejection can be taken at once: it never changes the state, so it cannot invalidate an order.
//!   (A deletion that has no effect now could have one later.)
//! - An operation without a response is optional, and is skipped where it would have no effect.
//! - Among operations with the same effect and response, only the one with the earliest deadline is tried.
//! - A step that makes a pending response impossible is skipped: nothing is undeleted, and only a promotion makes an
//!   old version current again ([`Needs`]).

mod needs;

mod step;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};

use needs::Needs;
use step::{Class, Effect, Number, State, Step};

use crate::history::{Operation, Violation, by_key};
use crate::owners::Owners;

/// The limit on search steps per secret. Histories of a thousand operations take a few thousand.
const STEPS_MAX: u64 = 5_000_000;
/// The limit on operations shown for a violation.
const EVIDENCE_MAX: usize = 12;

/// Statistics of a successful check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckStats {
    /// Operations with a response.
    pub answered: usize,
    /// Writes without a response.
    pub unknown: usize,
    /// Steps of the search.
    pub steps: u64,
}

/// Checks that a history is linearizable.
///
/// # Errors
/// The first secret with no valid order, with the operations that block the longest valid prefix.
pub fn check(history: &[Operation]) -> Result<CheckStats, Violation> {
    let mut sum = CheckStats::default();
    for operations in by_key(history).into_values() {
        let owners = Owners::of(&operations)?;
        let steps: Vec<Step> = operations.iter().filter_map(|operation| Step::of(operation, &owners)).collect();
        let mut search = Search::new(&steps);
        search.run()?;
        sum.answered += steps.iter().filter(|step| step.is_answered()).count();
        sum.unknown += steps.iter().filter(|step| !step.is_answered()).count();
        sum.steps += search.taken;
    }
    Ok(sum)
}

/// Which steps are done, one bit each.
type Done = Box<[u64]>;

/// A node of the search tree.
struct Node {
    state: State,
    /// The steps from the parent node, in order.
    taken: Vec<usize>,
    /// Candidate next steps, tried from the end.
    choices: Vec<(usize, State)>,
}

struct Search<'a> {
    steps: &'a [Step<'a>],
    owned: HashSet<u64>,
    needs: Needs,
    /// A doubly linked list of calls (`step`), returns (`steps + step`) and an end (`2 * steps`), in order of time.
    next: Vec<usize>,
    previous: Vec<usize>,
    done: Done,
    /// The number of steps with a response that are not done.
    open: usize,
    seen: HashSet<(Done, State)>,
    /// Steps taken so far, including those undone.
    taken: u64,
}

impl<'a> Search<'a> {
    fn new(steps: &'a [Step<'a>]) -> Self {
        let count = steps.len();
        let mut moments: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * count);
        for (number, step) in steps.iter().enumerate() {
            moments.push((step.operation.called, false, number));
            if step.is_answered() {
                // At equal times, calls sort before returns, so the operations overlap.
                moments.push((step.operation.returned, true, number));
            }
        }
        moments.sort_unstable();
        let end = 2 * count;
        let (mut next, mut previous, mut last) = (vec![end; end + 1], vec![end; end + 1], end);
        for (_, returns, number) in moments {
            let entry = if returns { count + number } else { number };
            (next[last], previous[entry], last) = (entry, last, entry);
        }
        (next[last], previous[end]) = (end, last);
        let known = |step: &Step<'_>| match step.number {
            Number::Known(number) => Some(number),
            Number::Unobserved => None,
        };
        Self {
            steps,
            owned: steps.iter().filter_map(known).collect(),
            needs: Needs::new(steps),
            next,
            previous,
            done: vec![0; count.div_ceil(64)].into(),
            open: steps.iter().filter(|step| step.is_answered()).count(),
            seen: HashSet::new(),
            taken: 0,
        }
    }

    fn run(&mut self) -> Result<(), Violation> {
        // The furthest point reached: the number of open steps, the state, and the completed steps.
        let mut furthest = (usize::MAX, State::default(), self.done.clone());
        let mut path = vec![self.node(State::default(), Vec::new())];
        while self.open > 0 {
            let Some(node) = path.last_mut() else {
                return Err(self.violation(&furthest, "no order of these operations explains their responses"));
            };
            if self.open < furthest.0 {
                furthest = (self.open, node.state.clone(), self.done.clone());
            }
            let Some((step, after)) = node.choices.pop() else {
                let taken = std::mem::take(&mut node.taken);
                taken.into_iter().rev().for_each(|step| self.put_back(step));
                path.pop();
                continue;
            };
            if self.taken > STEPS_MAX {
                return Err(self.violation(&furthest, "undecided: the search reached its step limit"));
            }
            self.lift(step);
            if self.seen.insert((self.done.clone(), after.clone())) {
                path.push(self.node(after, vec![step]));
            } else {
                self.put_back(step);
            }
        }
        Ok(())
    }

    /// Takes all read-only steps that match `state`, and collects the candidate next steps.
    fn node(&mut self, state: State, mut taken: Vec<usize>) -> Node {
        let (steps, end) = (self.steps, 2 * self.steps.len());
        let mut choices: Vec<(usize, State)> = Vec::new();
        let mut best: BTreeMap<Class, usize> = BTreeMap::new();
        let mut entry = self.next[end];
        // Up to the first return of a step that is not done.
        while entry < steps.len() {
            let passed = self.previous[entry];
            match steps[entry].effect(&state, &self.owned) {
                Effect::Nothing if steps[entry].is_answered() => {
                    self.lift(entry);
                    taken.push(entry);
                    entry = self.next[passed];
                    continue;
                }
                Effect::To(after) => match steps[entry].class().map(|class| best.entry(class)) {
                    Some(Entry::Occupied(slot)) => {
                        let other = &mut choices[*slot.get()];
                        if steps[entry].deadline() < steps[other.0].deadline() {
                            other.0 = entry;
                        }
                    }
                    Some(Entry::Vacant(slot)) => {
                        slot.insert(choices.len());
                        choices.push((entry, after));
                    }
                    None => choices.push((entry, after)),
                },
                Effect::Nothing | Effect::Mismatch => {}
            }
            entry = self.next[entry];
        }
        choices.retain(|(step, after)| self.needs.is_viable(*step, &state, after, &self.done));
        // Try the earliest call first.
        choices.reverse();
        Node { state, taken, choices }
    }

    /// Takes a step's call and return out of the list.
    fn lift(&mut self, step: usize) {
        self.taken += 1;
        self.open -= usize::from(self.steps[step].is_answered());
        self.done[step / 64] |= 1 << (step % 64);
        for entry in self.entries(step) {
            let (previous, next) = (self.previous[entry], self.next[entry]);
            (self.next[previous], self.previous[next]) = (next, previous);
        }
    }

    /// Undoes the last [`Search::lift`].
    fn put_back(&mut self, step: usize) {
        self.open += usize::from(self.steps[step].is_answered());
        self.done[step / 64] &= !(1 << (step % 64));
        for entry in self.entries(step).rev() {
            let (previous, next) = (self.previous[entry], self.next[entry]);
            (self.next[previous], self.previous[next]) = (entry, entry);
        }
    }

    fn entries(&self, step: usize) -> impl DoubleEndedIterator<Item = usize> + use<> {
        let returns = self.steps[step].is_answered().then_some(self.steps.len() + step);
        [Some(step), returns].into_iter().flatten()
    }

    /// Builds the violation for the longest valid prefix: the candidate next operations, the most urgent one, and those
    /// that need the then current version.
    fn violation(&self, (_, state, done): &(usize, State, Done), what: &str) -> Violation {
        let open = || self.steps.iter().enumerate().filter(|(number, _)| !is_done(done, *number)).map(|(_, step)| step);
        let first = open().filter(|step| step.is_answered()).min_by_key(|step| step.operation.returned);
        let Some(first) = first.map(|step| step.operation) else {
            return Violation { key: 0, reason: what.to_owned(), evidence: Vec::new() };
        };
        let near = open().map(|step| step.operation).filter(|other| other.called <= first.returned && *other != first);
        let need = self.needs.of(state.current, done).map(|step| self.steps[step].operation);
        let mut evidence: Vec<Operation> = near.take(EVIDENCE_MAX).chain([first]).cloned().collect();
        for needing in need.take(EVIDENCE_MAX) {
            if !evidence.contains(needing) {
                evidence.push(needing.clone());
            }
        }
        let State { newest, current, deleted } = state;
        let why = format!(
            "{what}; newest {newest}, current {current}, deleted {deleted:?}, and none of these can be next, or the last ones come too late:"
        );
        Violation { key: first.key, reason: why, evidence }
    }
}

fn is_done(done: &Done, step: usize) -> bool {
    done[step / 64] >> (step % 64) & 1 == 1
}

#[cfg(test)]
mod tests;
