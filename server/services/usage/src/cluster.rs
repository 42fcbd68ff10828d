//! Asks every member for its counts of a secret, and merges them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::{OrderBy as _, Timestamp};
use keyward_peers::rows;
use serde::{Deserialize, Serialize};

use crate::counter::Counter;
use crate::key::SecretKey;
use crate::left::TokenReads;
use crate::members::{self, Answers, CLOCK_TOLERANCE_NS};
use crate::readers::{Cause, MissingNode, Reader, Readers};
use crate::table::{COUNTS_PER_SECRET_MAX, Total};
use crate::{node, removed};

/// Time for a member to answer on a fast network, including the time to connect.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Size limit of an answer.
const ANSWER_BYTES_MAX: usize = 1024 * COUNTS_PER_SECRET_MAX;

/// The call by which a member asks another for its counts of one secret.
pub const READERS: NodeCall =
    NodeCall { path: "/node/readers", handler: |worker, _, body| Box::pin(respond(worker, body)) };

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Query {
    secret: SecretKey,
    /// The one version to return and to watch; `None` for all.
    watch: Option<u64>,
    /// Asks for the reads of `previous-or-current` in place of all others.
    #[serde(default)]
    of_verifiers: bool,
    /// Asks for the reads of each token in place of those of each subject.
    #[serde(default)]
    of_tokens: bool,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    counts: Vec<Total>,
    lost_until: Option<Timestamp>,
    /// The node's clock.
    now: Timestamp,
    /// As in the query, if the node has understood it.
    #[serde(default)]
    of_verifiers: bool,
    /// The reads of each token, if the query asks for them and the node has understood it.
    #[serde(default)]
    tokens: Option<Vec<TokenReads>>,
}

impl Query {
    const fn of(secret: SecretKey) -> Self {
        Self { secret, watch: None, of_verifiers: false, of_tokens: false }
    }
}

/// The readers of all versions of a secret. The caller must have checked the right to read the secret's metadata.
/// Takes about two seconds if a member does not answer.
///
/// # Errors
/// The members cannot be read from the state.
pub async fn readers(worker: &Worker, secret: SecretKey) -> Result<Readers, Refusal> {
    gather(worker, Query::of(secret)).await
}

/// Like [`readers`], for one version that a rotation waits for. From the first call on, counts that the members drop
/// for other secrets and versions do not move [`Readers::lost_until`] of this version.
///
/// # Errors
/// As [`readers`].
pub async fn watch(worker: &Worker, secret: SecretKey, version: u64) -> Result<Readers, Refusal> {
    gather(worker, Query { watch: Some(version), ..Query::of(secret) }).await
}

/// The readers of `previous-or-current`, which [`readers`] leaves out.
pub(crate) async fn verifiers(worker: &Worker, secret: SecretKey) -> Result<Readers, Refusal> {
    gather(worker, Query { of_verifiers: true, ..Query::of(secret) }).await
}

/// The reads of [`readers`] by token; `None` unless every member has given them.
pub(crate) async fn token_reads(worker: &Worker, secret: SecretKey) -> Result<Option<Vec<TokenReads>>, Refusal> {
    let answers = ask_all(worker, Query { of_tokens: true, ..Query::of(secret) }).await?;
    let parts: Option<Vec<_>> = answers.into_iter().map(|(_, answer)| answer.ok()?.tokens).collect();
    Ok(parts.map(|parts| parts.into_iter().flatten().collect()))
}

async fn gather(worker: &Worker, query: Query) -> Result<Readers, Refusal> {
    Ok(merge(ask_all(worker, query).await?))
}

async fn ask_all(worker: &Worker, query: Query) -> Result<Answers<Answer>, Refusal> {
    let removals = rows::removals(worker.reader())?;
    let now = worker.app.barrier.now();
    let removed = node::scan_removed(&worker.app, removals, move |counter| select(counter, query, now)).await;
    let removed = removed.map(|answer| (removed::NAME.to_owned(), answer));
    let body = serde_json::to_vec(&query).map_err(Refusal::internal)?;
    let decode = |body: Bytes| {
        let answer: Answer = serde_json::from_slice(&body).map_err(|_| Cause::NoAnswer)?;
        if answer.of_verifiers != query.of_verifiers {
            return Err(Cause::NoAnswer);
        }
        Ok(answer.on_clock(worker.app.barrier.now()))
    };

    let asked = members::ask(worker, &READERS, body.into(), (ANSWER_TIMEOUT, ANSWER_BYTES_MAX), decode);
    let (own, answers) = join(answer(worker, query), asked).await;
    Ok(answers?.into_iter().chain([(worker.app.cluster.name().to_owned(), own)]).chain(removed).collect())
}

fn merge(answers: impl IntoIterator<Item = (String, Result<Answer, Cause>)>) -> Readers {
    let mut lost_until: Option<Timestamp> = None;
    let mut merged = BTreeMap::new();
    let mut missing = Vec::new();
    for (name, answer) in answers {
        let answer = match answer {
            Ok(answer) => answer,
            Err(cause) => {
                missing.push(MissingNode { name, cause });
                continue;
            }
        };
        lost_until = lost_until.max(answer.lost_until);

        for Total { version, subject, reads, last_read } in answer.counts {
            let sum = merged
                .entry((version.without_key(), subject.name().to_owned()))
                .or_insert_with(|| (0_u64, last_read, version.seen_keys()));
            sum.0 = sum.0.saturating_add(reads);
            sum.1 = sum.1.max(last_read);
            sum.2.include(&version.seen_keys());
        }
    }

    let mut readers: Vec<_> = merged
        .into_iter()
        .map(|((version, subject), (reads, last_read, keys))| Reader { version, subject, reads, last_read, keys })
        .collect();
    readers.order_by_key(|reader| Reverse(reader.last_read));
    Readers { readers, missing, lost_until }
}

async fn answer(worker: &Worker, query: Query) -> Result<Answer, Cause> {
    let clock = Arc::clone(worker.app.barrier.clock());
    node::scan(&worker.app, move |counter| select(counter, query, clock.now())).await
}

fn select(counter: &Counter, query: Query, now: Timestamp) -> Answer {
    let (counts, dropped_until) = match query.watch {
        Some(version) => counter.table(query.secret).watch(query.secret, version, now),
        None if query.of_verifiers => (counter.table(query.secret).of_verifiers(query.secret), None),
        None if query.of_tokens => (Vec::new(), None),
        None => counter.table(query.secret).of_secret(query.secret),
    };
    let tokens = query.of_tokens.then(|| counter.table(query.secret).of_tokens(query.secret));
    let lost_until = dropped_until.max(counter.history.lock().lost_until());
    Answer { counts, lost_until, now, of_verifiers: query.of_verifiers, tokens }
}

async fn respond(worker: &Worker, body: Bytes) -> NodeResponse {
    let Ok(query) = serde_json::from_slice(&body) else { return NodeResponse::status(400) };
    members::response(answer(worker, query).await.map(|answer| serde_json::to_vec(&answer).ok()))
}

impl Answer {
    /// Converts the times to the asking node's clock. A slow clock would otherwise make recent reads look old.
    fn on_clock(mut self, now: Timestamp) -> Self {
        let offset = now.0.saturating_sub(self.now.0);
        if offset.saturating_abs() > CLOCK_TOLERANCE_NS {
            let of_tokens = self.tokens.iter_mut().flatten().map(|reads| &mut reads.total);
            let totals = self.counts.iter_mut().chain(of_tokens);
            let times = totals.map(|total| &mut total.last_read).chain(&mut self.lost_until);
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
        let count = Total { version: 7.into(), subject: Subject::named("web"), reads: 2, last_read: at(last_read) };
        Answer { counts: vec![count], lost_until: lost_until.map(at), now: at(now), of_verifiers: false, tokens: None }
    }

    #[test]
    fn answers_are_added_on_one_clock() {
        let slow_clock = sample(95, Some(50), 100).on_clock(at(1000));
        let answers = [("a", Ok(sample(900, None, 1000))), ("b", Ok(slow_clock)), ("c", Err(Cause::Sealed))];
        let merged = merge(answers.map(|(name, answer)| (name.to_owned(), answer)));
        assert_eq!(
            merged.readers,
            [Reader {
                version: 7.into(),
                subject: "web".into(),
                reads: 4,
                last_read: at(995),
                keys: crate::SeenKeys::default()
            }]
        );
        assert_eq!(merged.missing, [MissingNode { name: "c".into(), cause: Cause::Sealed }]);
        assert_eq!(merged.lost_until, Some(at(950)));
    }
}
