//! History checks that need no search and name the violation directly.
//!
//! They detect less than [`crate::linearizable`] but give clearer messages, so run them first.

use crate::history::{Action, Operation, Outcome, Reply, Violation, by_key};
use crate::owners::Owners;

/// Checks, for each secret, that version numbers are unique, increasing and without gaps; that every value read was
/// written; and that each response reflects all responses completed before its call (read-your-writes and monotonic
/// reads).
///
/// # Errors
/// The first violation.
pub fn check(history: &[Operation]) -> Result<(), Violation> {
    for operations in by_key(history).into_values() {
        let owners = Owners::of(&operations)?;
        check_gaps(&operations, &owners)?;
        check_floor(&operations)?;
    }
    Ok(())
}

/// A version without a known write must come from a write without a response, so there must be enough of those.
fn check_gaps(operations: &[&Operation], owners: &Owners) -> Result<(), Violation> {
    let unconfirmed = |operation: &&&Operation| match operation.action {
        Action::Put { value, .. } => operation.outcome == Outcome::Unknown && owners.version_of(value).is_none(),
        Action::Get { .. } | Action::Delete | Action::Promote { .. } => false,
    };
    let (gaps, unconfirmed) = (owners.gaps(), operations.iter().filter(unconfirmed).count());
    if gaps.len() > unconfirmed {
        let key = operations.first().map_or(0, |operation| operation.key);
        let reason = format!("versions {gaps:?} were left out, and only {unconfirmed} writes have no answer");
        return Err(Violation { key, reason, evidence: Vec::new() });
    }
    Ok(())
}

/// The highest version observed so far, and the operation that first observed it.
#[derive(Clone, Copy, Default)]
struct Floor<'a> {
    version: u64,
    by: Option<&'a Operation>,
}

fn check_floor(operations: &[&Operation]) -> Result<(), Violation> {
    // At equal times, calls sort before returns, so the operations overlap.
    let mut moments: Vec<(u64, bool, usize)> = operations
        .iter()
        .enumerate()
        .flat_map(|(number, operation)| [(operation.called, false, number), (operation.returned, true, number)])
        .collect();
    moments.sort_unstable();
    let promoted = operations
        .iter()
        .any(|operation| matches!(operation.action, Action::Promote { .. }) && operation.outcome != Outcome::Failed);
    let mut floor = Floor::default();
    let mut at_call = vec![floor; operations.len()];
    for (_, returns, number) in moments {
        if !returns {
            at_call[number] = floor;
            continue;
        }
        let operation = operations[number];
        let known = at_call[number];
        let (version, wrong) = match (operation.action, operation.answer()) {
            (Action::Put { .. }, Some(Reply::Written { version })) => (version, version <= known.version),
            (Action::Get { version: None }, Some(Reply::Value { version, .. } | Reply::Deleted { version })) => {
                // A promotion moves `current` back; then a lower number is no error.
                (version, !promoted && version < known.version)
            }
            (Action::Get { version: None }, Some(Reply::Absent)) => (0, known.version > 0),
            (Action::Get { version: Some(requested) }, Some(Reply::Absent)) => (0, requested <= known.version),
            (Action::Get { .. }, Some(Reply::Value { version, .. } | Reply::Deleted { version })) => (version, false),
            _ => continue,
        };
        if wrong {
            let own = known.by.is_some_and(|by| by.client == operation.client);
            let who = if own { "this client itself" } else { "another client" };
            let reason = format!("{who} knew of version {} before this was asked", known.version);
            let evidence = known.by.into_iter().chain([operation]).cloned().collect();
            return Err(Violation { key: operation.key, reason, evidence });
        }
        if version > floor.version {
            floor = Floor { version, by: Some(operation) };
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Client, call time, return time, action, outcome.
    type Row = (u32, u64, u64, Action, Outcome);

    const READ: Action = Action::Get { version: None };
    const fn put(value: u64) -> Action {
        Action::Put { value, cas: None }
    }
    const fn written(version: u64) -> Outcome {
        Outcome::Answered(Reply::Written { version })
    }
    const fn value(version: u64, value: u64) -> Outcome {
        Outcome::Answered(Reply::Value { version, value })
    }

    fn verdict(rows: &[Row]) -> Result<(), String> {
        let operation = |&(client, called, returned, action, outcome): &Row| Operation {
            client,
            key: 0,
            called,
            returned,
            action,
            outcome,
        };
        check(&rows.iter().map(operation).collect::<Vec<_>>()).map_err(|violation| violation.reason)
    }

    #[test]
    fn each_violation_has_its_own_message() {
        let two = [(0, 0, 1, put(7), written(1)), (1, 2, 3, put(8), written(2))];
        let with = |row: Row| verdict(&[&two[..], &[row]].concat());
        assert_eq!(with((0, 4, 5, READ, value(2, 8))), Ok(()));
        // Overlapping the second write, either value is right.
        assert_eq!(with((0, 2, 5, READ, value(1, 7))), Ok(()));
        for (row, reason) in [
            ((1, 4, 5, READ, value(1, 7)), "this client itself knew of version 2 before this was asked"),
            ((0, 4, 5, READ, value(1, 7)), "another client knew of version 2 before this was asked"),
            (
                (0, 4, 5, READ, Outcome::Answered(Reply::Absent)),
                "another client knew of version 2 before this was asked",
            ),
            (
                (0, 4, 5, Action::Get { version: Some(2) }, Outcome::Answered(Reply::Absent)),
                "another client knew of version 2 before this was asked",
            ),
            ((0, 4, 5, put(9), written(4)), "versions [3] were left out, and only 0 writes have no answer"),
            ((0, 4, 5, put(9), written(2)), "version 2 has the values 8 and 9"),
            ((0, 4, 5, READ, value(3, 8)), "value 8 is in the versions 2 and 3"),
            ((0, 4, 5, READ, value(3, 9)), "value 9 was never written"),
        ] {
            assert_eq!(with(row), Err(reason.to_owned()), "{row:?}");
        }
    }

    #[test]
    fn unknown_write_may_fill_gap_and_promotion_may_lower_version() {
        let rows = [
            (0, 0, 1, put(7), written(1)),
            (1, 0, 9, put(8), Outcome::Unknown),
            (0, 4, 5, put(9), written(3)),
            (0, 6, 7, Action::Promote { from: 3, to: 1 }, Outcome::Answered(Reply::Done)),
            (0, 8, 9, READ, value(1, 7)),
        ];
        assert_eq!(verdict(&rows), Ok(()));
        assert!(verdict(&[rows[0], rows[2], rows[3], rows[4]]).is_err());
        assert!(verdict(&[rows[0], rows[1], rows[2], rows[4]]).is_err());
    }

    #[test]
    fn rejects_reads_of_failed_or_future_writes() {
        let early = [(0, 5, 6, put(7), written(1)), (1, 0, 4, READ, value(1, 7))];
        assert_eq!(verdict(&early), Err("value 7 was read before it was written".to_owned()));
        let refused = [(0, 0, 1, put(7), Outcome::Failed), (1, 2, 4, READ, value(1, 7))];
        assert_eq!(verdict(&refused), Err("value 7 is there, and its write was refused".to_owned()));
    }
}
