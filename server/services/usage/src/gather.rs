//! Asks every member for its part of the answer to a [`Query`], and adds the parts up.
//!
//! Each node counts only the requests that it served. An answer is that node's rows, then a `Trailer` that says since
//! when it has counted and what it lost, then its reads by URI. A member that does not answer fails no report: it is
//! named in the `Coverage`, as are the periods with lost counts.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join3;
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::pause::Restored;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use keyward_model::encoding::{DecodeError, EncodeError};
use keyward_peers::rows;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::counter::Counter;
use crate::days::Day;
use crate::history::History;
use crate::members::{self, Answers, CLOCK_TOLERANCE_NS};
use crate::query::{Counted, Coverage, Denials, Gap, GapCause, Query, SecretReads, Subjects, TEXTS_MAX};
use crate::readers::{Cause, MissingNode};
use crate::scan::{NodeDenials, NodeReads, Part, Sum};
use crate::{node, removed, silent};

/// Time for a member to scan its counts and to answer on a fast network. Beyond it, the member is reported as missing.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit of an answer. Beyond it, the member is reported as missing.
const PART_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Members get this much of a prefix, so that a query fits into a call.
const PREFIX_BYTES_MAX: usize = 1024;
/// No name of a subject contains a longer text.
const TEXT_BYTES_MAX: usize = 128;

/// The call by which a member asks another for its reads of all secrets.
pub const READS: NodeCall =
    NodeCall { path: "/node/reads", handler: |worker, _, body| Box::pin(respond::<NodeReads>(worker, body)) };

/// The call by which a member asks another for its denials.
pub const DENIALS: NodeCall =
    NodeCall { path: "/node/denials", handler: |worker, _, body| Box::pin(respond::<NodeDenials>(worker, body)) };

/// Follows the part in an answer.
#[derive(Serialize, Deserialize)]
struct Trailer {
    history: History,
    /// The latest read of a secret that was dropped at the limit.
    dropped_until: Option<Timestamp>,
}

/// The counts of a member that does not answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Silent {
    /// They are left out.
    Missing,
    /// This node's copy gives them.
    Copied,
}

/// The reads of all secrets in the whole cluster. Takes up to five seconds if a member does not answer.
///
/// # Errors
/// The members cannot be read from the state, or the query has too many texts.
pub async fn reads(worker: &Worker, query: Query) -> Result<Counted<Box<SecretReads>>, Refusal> {
    gather::<NodeReads>(worker, &READS, query, Silent::Missing).await
}

/// Like [`reads`], with this node's copies for the members that are down or sealed.
pub(crate) async fn reads_with_copies(worker: &Worker, query: Query) -> Result<Counted<Box<SecretReads>>, Refusal> {
    gather::<NodeReads>(worker, &READS, query, Silent::Copied).await
}

/// The denials in the whole cluster.
///
/// # Errors
/// As [`reads`].
pub async fn denials(worker: &Worker, query: Query) -> Result<Counted<Denials>, Refusal> {
    gather::<NodeDenials>(worker, &DENIALS, Query { subjects: Subjects::None, ..query }, Silent::Missing).await
}

async fn gather<S: Sum>(
    worker: &Worker,
    call: &NodeCall,
    query: Query,
    if_silent: Silent,
) -> Result<Counted<S::Row>, Refusal> {
    let now = worker.app.barrier.now();
    let removals = rows::removals(worker.reader())?;
    if !removals.is_empty() {
        Box::pin(crate::copies::follow_leader(worker)).await;
    }

    // A node that is restored into was empty at its start, so its own history shows no loss.
    let restored = Restored::load(worker.reader())?.map(|restored| restored.at).filter(|at| *at >= query.since);
    let sent = for_members(query.clone())?;
    let scan = |query: Query| move |counter: &Counter| answer::<S>(counter, query, 0).ok().map(Bytes::from);
    let own = node::scan(&worker.app, scan(sent.clone()));
    let removed = node::scan_removed(&worker.app, removals, scan(sent.clone()));
    let (own, removed, others) = join3(own, removed, ask(worker, call, &sent, now)).await;
    let encoded = |answer: Result<Option<Bytes>, Cause>| answer?.ok_or(Cause::NoAnswer);
    let removed = removed.map(encoded);
    let mut answers = others?;
    if if_silent == Silent::Copied {
        Box::pin(silent::add_copies(worker, &mut answers, scan(sent.clone()))).await?;
    }
    answers.insert(0, (worker.app.cluster.name().to_owned(), encoded(own)));

    let merged = spawn_blocking(move || merge::<S>(answers, &query, removed, now));
    let mut merged = merged.await.map_err(Refusal::internal)?;
    merged.coverage.gaps.extend(restored.map(|until| Gap { node: None, from: None, until, cause: GapCause::Restored }));
    Ok(merged)
}

async fn ask(worker: &Worker, call: &NodeCall, query: &Query, now: Timestamp) -> Result<Answers<Bytes>, Refusal> {
    let body = postcard::to_vec(&(query, now)).map_err(Refusal::internal)?;
    members::ask(worker, call, body.into(), (SCAN_TIMEOUT, PART_BYTES_MAX), Ok).await
}

/// A query that selects no less, and fits into a call.
fn for_members(mut query: Query) -> Result<Query, Refusal> {
    if let Some((_, prefix)) = &mut query.within {
        prefix.truncate(prefix.floor_char_boundary(PREFIX_BYTES_MAX));
    }
    if let Subjects::Containing(texts) = &mut query.subjects {
        if texts.len() > TEXTS_MAX {
            return Err(Refusal::malformed(format!("a report can select at most {TEXTS_MAX} names of subjects")));
        }
        texts.iter_mut().for_each(|text| text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX)));
    }
    Ok(query)
}

async fn respond<S: Sum>(worker: &Worker, body: Bytes) -> NodeResponse {
    let Ok((query, asked)) = postcard::from_bytes::<(Query, Timestamp)>(&body) else {
        return NodeResponse::status(400);
    };
    let behind = asked.0.saturating_sub(worker.app.barrier.now().0);
    let encoded = node::scan(&worker.app, move |counter| answer::<S>(counter, query, behind).ok());
    members::response(encoded.await)
}

/// `behind` is the nanoseconds by which this node's clock is behind that of the asking one. A slow clock would
/// otherwise make recent reads look old.
fn answer<S: Sum>(counter: &Counter, mut query: Query, behind: i64) -> Result<Vec<u8>, EncodeError> {
    let behind = if behind > CLOCK_TOLERANCE_NS { behind } else { 0 };
    query.since.0 = query.since.0.saturating_sub(behind);
    let Part { mut pieces, mut dropped_until, by_uri } = S::scan(counter, &query, behind)?;
    let mut history = counter.history.lock().clone();
    if behind > 0 {
        let ends = history.losses.iter_mut().map(|loss| &mut loss.until);
        ends.chain([&mut history.since]).chain(&mut dropped_until).for_each(|it| it.0 = it.0.saturating_add(behind));
    }
    pieces.push(postcard::to_vec(&Trailer { history, dropped_until })?);
    pieces.push(postcard::to_vec(&by_uri)?);
    Ok(pieces.concat())
}

fn add_answer(sum: &mut impl Sum, answer: &[u8]) -> Result<Trailer, DecodeError> {
    let (trailer, rest) = postcard::take_from_bytes(sum.add(answer)?)?;
    sum.add_by_uri(&postcard::from_bytes::<Vec<_>>(rest)?);
    Ok(trailer)
}

fn merge<S: Sum>(
    answers: Answers<Bytes>,
    query: &Query,
    removed: Option<Result<Bytes, Cause>>,
    now: Timestamp,
) -> Counted<S::Row> {
    let mut coverage = Coverage { days_since: Day::of(now).oldest_kept().start(), ..Coverage::default() };
    let mut sum = S::default();
    let mut starts = Vec::new();
    let members = answers.into_iter().map(|(name, answer)| (name, answer, GapCause::NotSaved));
    let removed = removed.map(|answer| (removed::NAME.to_owned(), answer, GapCause::Removed));
    for (name, answer, cause) in members.chain(removed) {
        let add = |body: Bytes| add_answer(&mut sum, &body).map_err(|_| Cause::NoAnswer);
        let Trailer { history, dropped_until } = match answer.and_then(add) {
            Ok(trailer) => trailer,
            Err(cause) => {
                coverage.missing.push(MissingNode { name, cause });
                continue;
            }
        };

        let gap = |from, until, cause| Gap { node: Some(name.clone()), from, until, cause };
        coverage.gaps.extend(history.losses.iter().map(|loss| gap(loss.from, loss.until, cause)));
        coverage.gaps.extend(dropped_until.map(|until| gap(None, until, GapCause::Limit)));
        if cause != GapCause::Removed {
            starts.push((history.since, history.is_from_start));
        }
    }

    coverage.gaps.retain(|gap| gap.until >= query.since);

    // A node that joined later has missed nothing.
    let late = starts.iter().filter(|(_, is_from_start)| !is_from_start).map(|(since, _)| *since).max();
    coverage.counted_since = late.or(starts.iter().map(|(since, _)| *since).min());
    coverage.is_from_start = late.is_none() && !starts.is_empty();
    Counted { rows: sum.finish(query), coverage }
}

#[cfg(test)]
mod tests {
    use keyward_core::runtime::node_call::BYTES_MAX;
    use keyward_model::Id;

    use super::*;
    use crate::{Read, Subject};

    fn at(seconds: i64) -> Timestamp {
        Timestamp(0).plus_seconds(seconds)
    }

    fn node(read_at: usize, since: i64, is_from_start: bool) -> Counter {
        let counter = Counter::default();
        *counter.history.lock() = History { since: at(since), is_from_start, ..History::default() };
        counter.count(&Read::sample(1, 1, &Subject::named("web"), read_at));
        counter
    }

    #[test]
    fn answers_are_added_on_one_clock_with_all_that_is_missing() {
        let query = Query { since: at(900), within: None, subjects: Subjects::All };
        let first = node(950, 10, true);
        let slow_clock = node(95, 50, true);
        first.add_gap(at(20));
        slow_clock.add_gap(at(60));
        let answers = vec![
            ("a".to_owned(), Ok(answer::<NodeReads>(&first, query.clone(), 0).unwrap().into())),
            ("b".to_owned(), Ok(answer::<NodeReads>(&slow_clock, query.clone(), at(900).0).unwrap().into())),
            ("c".to_owned(), Err(Cause::Sealed)),
        ];
        let removed = Counter::default();
        removed.add_gap(at(901));
        let removed = Ok(answer::<NodeReads>(&removed, query.clone(), 0).unwrap().into());
        let Counted { rows, coverage } = merge::<NodeReads>(answers, &query, Some(removed), at(1000));
        assert_eq!((rows.len(), rows[0].reads, rows[0].readers[0].last_read), (1, 2, at(995)));
        assert_eq!((coverage.counted_since, coverage.is_from_start), (Some(at(10)), true));
        assert_eq!(
            coverage.warnings(query.since),
            [
                "node `c` is sealed",
                "node `b` may have lost counts before 1970-01-01T00:16:01Z",
                "a member was removed with its counts from before 1970-01-01T00:15:02Z",
            ]
        );
    }

    #[test]
    fn counts_exist_since_the_last_node_began_that_had_served_before() {
        let query = Query { since: at(0), within: None, subjects: Subjects::None };
        let answers = [node(90, 10, false), node(90, 20, false), node(90, 30, true)]
            .map(|counter| (String::new(), Ok(Bytes::from(answer::<NodeReads>(&counter, query.clone(), 0).unwrap()))));
        let coverage = merge::<NodeReads>(answers.into(), &query, None, at(100)).coverage;
        assert_eq!(coverage.warnings(at(19)), ["counts exist only since 1970-01-01T00:00:21Z"]);
        assert!(coverage.warnings(at(20)).is_empty());
    }

    #[test]
    fn the_longest_query_fits_into_a_call() {
        let long = "é".repeat(5000);
        let since = Timestamp(i64::MAX);
        let query = |texts| Query {
            since,
            within: Some((Id::ZERO, long.clone())),
            subjects: Subjects::Containing(vec![long.clone(); texts]),
        };
        assert!(postcard::to_vec(&(for_members(query(TEXTS_MAX)).unwrap(), since)).unwrap().len() < BYTES_MAX);
        assert!(for_members(query(TEXTS_MAX + 1)).is_err());
    }
}
