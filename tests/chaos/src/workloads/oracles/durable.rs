//! Values that are written once: an acknowledged one stays, unchanged, and a rejected one never appears.

use std::collections::{BTreeMap, BTreeSet};

use super::{Span, Verdict};
use crate::session::Outcome;

/// The only write of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) span: Span,
    /// [`Outcome::Answered`] if it was acknowledged.
    pub(crate) outcome: Outcome,
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// The value that was written.
    Same,
    /// Another value.
    Other,
    Nothing,
}

/// An answered read of the value with this number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Read {
    pub(crate) span: Span,
    pub(crate) number: u64,
    pub(crate) found: Found,
}

/// Judges reads of single values.
pub(crate) fn check_reads(oracle: &'static str, writes: &BTreeMap<u64, Write>, reads: &[Read], verdict: &mut Verdict) {
    for Read { span, number, found } in reads {
        let write = writes.get(number);
        let holds = match found {
            Found::Same => write.is_some_and(|write| write.outcome != Outcome::Failed),
            Found::Other => false,
            Found::Nothing => {
                write.is_none_or(|write| write.outcome != Outcome::Answered || !write.span.precedes(*span))
            }
        };
        verdict.expect(oracle, holds, || {
            format!("a read ({span}) of value {number} found {found:?}; {}", describe(write))
        });
    }
}

/// Judges the numbers that a listing or a backup holds. It must show the state at one moment within `span`.
pub(crate) fn check_view(
    oracle: &'static str,
    writes: &BTreeMap<u64, Write>,
    span: Span,
    present: &BTreeSet<u64>,
    verdict: &mut Verdict,
) {
    let mut moment = span.called;
    for number in present {
        let write = writes.get(number);
        let possible = write.filter(|write| write.outcome != Outcome::Failed && !span.precedes(write.span));
        match possible {
            Some(write) => moment = moment.max(write.span.called),
            None => verdict.expect(oracle, false, || format!("{span} holds value {number}; {}", describe(write))),
        }
    }
    for (number, write) in writes {
        if write.outcome == Outcome::Answered && write.span.returned < moment {
            verdict.expect(oracle, present.contains(number), || {
                format!("{span} lacks value {number}; {}", describe(Some(write)))
            });
        }
    }
}

fn describe(write: Option<&Write>) -> String {
    write.map_or("it was never written".to_owned(), |write| {
        format!("its write ({}) was {:?}", write.span, write.outcome)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes() -> BTreeMap<u64, Write> {
        let write = |called, outcome| Write { span: Span::at(called, called + 1), outcome };
        let outcomes = [Outcome::Answered, Outcome::Failed, Outcome::Unknown, Outcome::Answered, Outcome::Answered];
        (1..).zip(outcomes).map(|(number, outcome)| (number, write(number * 10, outcome))).collect()
    }

    #[test]
    fn rejects_a_lost_changed_or_rejected_value() {
        let holds = |number, called, found| {
            let mut verdict = Verdict::default();
            check_reads("durability", &writes(), &[Read { span: Span::at(called, 99), number, found }], &mut verdict);
            verdict.holds()
        };
        assert!(!holds(1, 12, Found::Nothing) && !holds(1, 12, Found::Other) && !holds(2, 30, Found::Same));
        assert!(holds(1, 11, Found::Nothing) && holds(3, 90, Found::Nothing) && holds(3, 90, Found::Same));
    }

    #[test]
    fn rejects_a_view_of_no_single_moment() {
        let holds = |called, returned, present: &[u64]| {
            let (mut verdict, present) = (Verdict::default(), present.iter().copied().collect());
            check_view("backup", &writes(), Span::at(called, returned), &present, &mut verdict);
            verdict.holds()
        };
        assert!(holds(35, 60, &[1]) && holds(35, 60, &[1, 3, 4]) && holds(35, 60, &[1, 4, 5]));
        assert!(!holds(45, 60, &[1]), "an acknowledged write is missing");
        assert!(!holds(35, 60, &[1, 5]), "a write is missing before one that is present");
        assert!(!holds(35, 60, &[1, 2]), "a rejected write is present");
        assert!(!holds(35, 45, &[1, 4, 5]), "a later write is present");
        assert!(!holds(35, 60, &[1, 6]), "a value that nobody wrote is present");
    }
}
