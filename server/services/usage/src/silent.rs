//! Lets this node's [copies](crate::copies) answer for the members that are down or sealed.

use bytes::Bytes;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_peers::rows::{self, NodeRow};

use crate::counter::Counter;
use crate::members::{self, Answers};
use crate::node;
use crate::readers::Cause;

/// Stands for a node's name in the answer of the copies.
const NAME: &str = "(copies)";
/// The seconds by which a copy may end before its member has stopped: the time between two copies, and an election.
const LAG_MAX_S: i64 = 20;

/// Adds the counts in the copies of the members that have not answered. Such a member stays missing only if it may have
/// served reads well after the end of its copy.
pub(crate) async fn add_copies(
    worker: &Worker,
    answers: &mut Answers<Bytes>,
    scan: impl FnOnce(&Counter) -> Option<Bytes> + Send + 'static,
) -> Result<(), Refusal> {
    let is_silent = |answer: &Result<Bytes, Cause>| matches!(answer, Err(Cause::NoAnswer | Cause::Sealed));
    let mut silent = rows::nodes(worker.reader())?;
    silent.retain(|(_, row)| answers.iter().any(|(name, answer)| *name == row.name && is_silent(answer)));
    if silent.is_empty() {
        node::forget_copies(&worker.app);
        return Ok(());
    }

    let numbers = silent.iter().map(|(number, _)| *number).collect();
    let Ok((Some(counts), ends)) = node::scan_copies(&worker.app, numbers, scan).await else { return Ok(()) };
    for ((number, row), end) in silent.iter().zip(ends) {
        // A member has served nothing before it joined.
        if end.unwrap_or(row.joined).plus_seconds(LAG_MAX_S) >= served_until(worker, *number, row) {
            let place = answers.iter().position(|(name, answer)| *name == row.name && is_silent(answer));
            drop(place.map(|place| answers.remove(place)));
        }
    }
    answers.push((NAME.to_owned(), Ok(counts)));
    Ok(())
}

/// A voter needs the leader for an ordinary read. A replica also serves while it is cut off.
fn served_until(worker: &Worker, member: u64, row: &NodeRow) -> Timestamp {
    let heard = members::last_heard(worker, member).filter(|_| !row.is_replica());
    heard.unwrap_or_else(|| worker.app.barrier.now())
}
