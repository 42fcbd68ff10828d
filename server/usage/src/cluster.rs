//! Asks every member for its counts of a secret, and merges them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{self, NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_peers::rows::{self, NodeRow};
use serde::{Deserialize, Serialize};

use crate::key::SecretKey;
use crate::node;
use crate::readers::{Cause, MissingNode, Reader, Readers};
use crate::table::{COUNTS_PER_SECRET_MAX, Count};

/// Time for a member to answer on a fast network, including the time to connect.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Size limit of an answer.
const ANSWER_BYTES_MAX: usize = 1024 * COUNTS_PER_SECRET_MAX;
/// Releases that support this data format count reads, and know the call.
pub(crate) const FORMAT: u32 = 7;
/// Smaller differences between clocks cannot be told from the time that an answer takes.
const CLOCK_TOLERANCE_NS: i64 = 1_000_000_000;

/// The status of a node that is sealed.
const SEALED: u16 = 503;
/// The status of a node that does not count.
const DISABLED: u16 = 501;

/// The call by which a member asks another for its counts of one secret.
pub const READERS: NodeCall =
    NodeCall { path: "/node/readers", handler: |worker, _, body| Box::pin(respond(worker, body)) };

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Query {
    secret: SecretKey,
    /// The one version to return and to watch; `None` for all.
    watch: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    counts: Vec<Count>,
    lost_until: Option<Timestamp>,
    /// The node's clock.
    now: Timestamp,
}

/// The readers of all versions of a secret. The caller must have checked the right to read the secret's metadata.
/// Takes about two seconds if a member does not answer.
///
/// # Errors
/// The members cannot be read from the state.
pub async fn readers(worker: &Worker, secret: SecretKey) -> Result<Readers, Refusal> {
    gather(worker, Query { secret, watch: None }).await
}

/// Like [`readers`], for one version that a rotation waits for. From the first call on, counts that the members drop
/// for other secrets and versions do not move [`Readers::lost_until`] of this version.
///
/// # Errors
/// As [`readers`].
pub async fn watch(worker: &Worker, secret: SecretKey, version: u64) -> Result<Readers, Refusal> {
    gather(worker, Query { secret, watch: Some(version) }).await
}

async fn gather(worker: &Worker, query: Query) -> Result<Readers, Refusal> {
    let cluster = &worker.app.cluster;
    let mut others = rows::nodes(worker.reader())?;
    others.retain(|(number, _)| *number != cluster.number());
    // A removed member took its counts with it.
    let removed = rows::last_removal(worker.reader())?;
    let asked = others.iter().map(|(number, row)| ask(worker, *number, row, query));
    let (own, answers) = join(answer(worker, query), join_all(asked)).await;
    let names = others.iter().map(|(_, row)| row.name.as_str());
    Ok(merge(names.zip(answers).chain([(cluster.name(), own)]), removed))
}

fn merge<'a>(
    answers: impl IntoIterator<Item = (&'a str, Result<Answer, Cause>)>,
    mut lost_until: Option<Timestamp>,
) -> Readers {
    let (mut merged, mut missing) = (BTreeMap::new(), Vec::new());
    for (name, answer) in answers {
        let answer = match answer {
            Ok(answer) => answer,
            Err(cause) => {
                missing.push(MissingNode { name: name.to_owned(), cause });
                continue;
            }
        };
        lost_until = lost_until.max(answer.lost_until);
        for Count { version, subject, reads, last_read } in answer.counts {
            let sum = merged.entry((version, subject.name().to_owned())).or_insert((0_u64, last_read));
            *sum = (sum.0.saturating_add(reads), sum.1.max(last_read));
        }
    }
    let mut readers: Vec<_> = merged
        .into_iter()
        .map(|((version, subject), (reads, last_read))| Reader { version, subject, reads, last_read })
        .collect();
    readers.sort_by_key(|reader| Reverse(reader.last_read));
    Readers { readers, missing, lost_until }
}

async fn ask(worker: &Worker, member: u64, row: &NodeRow, query: Query) -> Result<Answer, Cause> {
    // An older release would log a warning for each call.
    if row.supported_format() < FORMAT {
        return Err(Cause::OlderRelease);
    }
    let body = serde_json::to_vec(&query).map_err(|_| Cause::NoAnswer)?.into();
    let response = node_call::call_member(worker, member, &READERS, body, (ANSWER_TIMEOUT, ANSWER_BYTES_MAX)).await;
    let response = response.ok_or(Cause::NoAnswer)?;
    match response.status {
        200 => {
            let answer: Answer = serde_json::from_slice(&response.body).map_err(|_| Cause::NoAnswer)?;
            Ok(answer.on_clock(worker.app.barrier.now()))
        }
        SEALED => Err(Cause::Sealed),
        DISABLED => Err(Cause::Disabled),
        node_call::NOT_LEADER => Err(Cause::OlderRelease),
        _ => Err(Cause::NoAnswer),
    }
}

async fn answer(worker: &Worker, query: Query) -> Result<Answer, Cause> {
    let barrier = &worker.app.barrier;
    let found = node::with_table(&worker.app, |table| match query.watch {
        Some(version) => table.watch(query.secret, version, barrier.now()),
        None => table.of_secret(query.secret),
    });
    let (counts, lost_until) = found.await?;
    Ok(Answer { counts, lost_until, now: barrier.now() })
}

async fn respond(worker: &Worker, body: Bytes) -> NodeResponse {
    let Ok(query) = serde_json::from_slice(&body) else { return NodeResponse::status(400) };
    match answer(worker, query).await.map(|answer| serde_json::to_vec(&answer)) {
        Ok(Ok(body)) => NodeResponse { status: 200, body: body.into() },
        Err(Cause::Sealed) => NodeResponse::status(SEALED),
        Err(Cause::Disabled) => NodeResponse::status(DISABLED),
        _ => NodeResponse::status(500),
    }
}

impl Answer {
    /// Converts the times to the asking node's clock. A slow clock would otherwise make recent reads look old.
    fn on_clock(mut self, now: Timestamp) -> Self {
        let offset = now.0.saturating_sub(self.now.0);
        if offset.saturating_abs() > CLOCK_TOLERANCE_NS {
            let times = self.counts.iter_mut().map(|count| &mut count.last_read).chain(&mut self.lost_until);
            times.for_each(|time| time.0 = time.0.saturating_add(offset));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Subject;

    fn at(seconds: i64) -> Timestamp {
        Timestamp(0).plus_seconds(seconds)
    }

    fn sample(last_read: i64, lost_until: Option<i64>, now: i64) -> Answer {
        let count = Count { version: 7.into(), subject: Subject::named("web"), reads: 2, last_read: at(last_read) };
        Answer { counts: vec![count], lost_until: lost_until.map(at), now: at(now) }
    }

    #[test]
    fn answers_are_added_on_one_clock() {
        let slow_clock = sample(95, Some(50), 100).on_clock(at(1000));
        let answers = [("a", Ok(sample(900, None, 1000))), ("b", Ok(slow_clock)), ("c", Err(Cause::Sealed))];
        let merged = merge(answers, Some(at(10)));
        assert_eq!(merged.readers, [Reader { version: 7.into(), subject: "web".into(), reads: 4, last_read: at(995) }]);
        assert_eq!(merged.missing, [MissingNode { name: "c".into(), cause: Cause::Sealed }]);
        assert_eq!(merged.lost_until, Some(at(950)));
    }
}
