//! Calls the other members, and answers their calls.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{self, NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_peers::rows;

use crate::readers::Cause;

/// Smaller differences between clocks cannot be told from the time that a message takes.
pub(crate) const CLOCK_TOLERANCE_NS: i64 = 1_000_000_000;

/// Seconds without a sign of life after which a member is taken to be down.
const DOWN_AFTER_S: i64 = 3;
/// The time for such a member to answer, in case it has just come back.
const DOWN_TIMEOUT: Duration = Duration::from_millis(300);

/// The status of a node that is sealed.
const SEALED: u16 = 503;
/// The status of a node that does not count.
const DISABLED: u16 = 501;

/// The answers of members, with their names.
pub(crate) type Answers<T> = Vec<(String, Result<T, Cause>)>;

/// Calls all other members at once. `decode` runs as soon as an answer arrives.
pub(crate) async fn ask<T>(
    worker: &Worker,
    call: &NodeCall,
    body: Bytes,
    limits: (Duration, usize),
    decode: impl Fn(Bytes) -> Result<T, Cause>,
) -> Result<Answers<T>, Refusal> {
    let mut others = rows::nodes(worker.reader())?;
    others.retain(|(number, _)| *number != worker.app.cluster.number());
    let body = &body;
    let decode = &decode;
    let asked = others.iter().map(|(number, row)| async move {
        let answer = ask_one(worker, *number, call, body.clone(), limits).await;
        (row.name.clone(), answer.and_then(decode))
    });
    Ok(join_all(asked).await)
}

/// The time of a member's last response to the leader, or of the election if it has given none. Only the leader knows.
pub(crate) fn last_heard(worker: &Worker, member: u64) -> Option<Timestamp> {
    let node = worker.app.barrier.node();
    let now = worker.app.barrier.now();
    let leadership = *node.leadership().borrow();
    let elected = worker.app.cluster.leader_since.since(leadership, now)?;
    let heard_ms = node.members().iter().find(|known| known.node == member)?.heard_ms;
    Some(heard_ms.map_or(elected, |heard_ms| now.plus_seconds(-(heard_ms / 1000).cast_signed())))
}

async fn ask_one(
    worker: &Worker,
    member: u64,
    call: &NodeCall,
    body: Bytes,
    (time_max, bytes_max): (Duration, usize),
) -> Result<Bytes, Cause> {
    let long_ago = worker.app.barrier.now().plus_seconds(-DOWN_AFTER_S);
    let is_down = last_heard(worker, member).is_some_and(|heard| heard <= long_ago);
    let limits = (if is_down { DOWN_TIMEOUT } else { time_max }, bytes_max);
    let response = node_call::call_member(worker, member, call, body, limits).await.ok_or(Cause::NoAnswer)?;
    match response.status {
        200 => Ok(response.body),
        SEALED => Err(Cause::Sealed),
        DISABLED => Err(Cause::Disabled),
        _ => Err(Cause::NoAnswer),
    }
}

/// The response with an encoded answer; `None` if it could not be encoded.
pub(crate) fn response(answer: Result<Option<Vec<u8>>, Cause>) -> NodeResponse {
    match answer {
        Ok(Some(body)) => NodeResponse { status: 200, body: body.into() },
        Err(Cause::Sealed) => NodeResponse::status(SEALED),
        Err(Cause::Disabled) => NodeResponse::status(DISABLED),
        _ => NodeResponse::status(500),
    }
}
