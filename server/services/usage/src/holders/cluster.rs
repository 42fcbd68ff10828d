//! Asks every member for the reports about one secret, and keeps the latest of each client.
//!
//! A client reports to some member which versions it holds. A claim is what one instance of it has said about this
//! secret; of those at several members, the one with the highest sequence number counts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, OrderBy as _, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::table::{Claim, Query, REPORTS_BYTES_MAX};
use super::{Holder, Holders, node};
use crate::SecretKey;
use crate::members::{self, Answers};
use crate::readers::Cause;
use crate::table::HashMap;

/// Time for a member to answer on a fast network, including the time to connect.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Most subjects that fit into a call.
const SUBJECTS_MAX: usize = 256;
/// Most libraries that are shown for one holder.
const CLIENTS_SHOWN_MAX: usize = 8;

/// The call by which a member asks another for the reports about one secret.
pub const HOLDERS: NodeCall =
    NodeCall { path: "/node/holders", handler: |worker, _, body| Box::pin(respond(worker, body)) };

#[derive(Debug, Default, Serialize, Deserialize)]
struct Answer {
    claims: Vec<Claim>,
    /// Whether a dropped report had a version that the query selects.
    has_dropped: bool,
    has_loss: bool,
    /// Unused. Release 0.22 expects it in the message.
    reserved: bool,
}

/// The statements of clients about one secret.
#[derive(Debug, Default)]
pub struct Claims {
    /// By subject and instance.
    latest: HashMap<(u64, u128), Claim>,
    gaps: BTreeSet<String>,
}

/// The reports about one version, or all versions, of the secret or role at `path`. The caller must have checked the
/// right to read its metadata. Takes two to four seconds if a member does not answer.
///
/// # Errors
/// The members cannot be read from the state.
pub async fn claims(worker: &Worker, mount: Id, path: &str, version: Option<u64>) -> Result<Claims, Refusal> {
    let query = Query { secret: SecretKey::of_path(mount, path).0, version, subjects: Some(Vec::new()) };
    let answers = ask(worker, &query).await?;
    let mut claims = Claims::default();
    let answered = answers.iter().filter(|(_, answer)| answer.is_ok()).count();
    claims.add(answers);

    // A client that has moved to another member may have released the version there.
    let subjects: BTreeSet<u64> = claims.latest.keys().map(|(subject, _)| *subject).collect();
    if answered > 1 && !subjects.is_empty() {
        let subjects = (subjects.len() <= SUBJECTS_MAX).then(|| subjects.into_iter().collect());
        claims.add(ask(worker, &Query { subjects, ..query }).await?);
    }

    Ok(claims)
}

async fn ask(worker: &Worker, query: &Query) -> Result<Answers<Answer>, Refusal> {
    let body = postcard::to_vec(query).map_err(Refusal::internal)?;
    let decode = |body: Bytes| postcard::from_bytes::<Answer>(&body).map_err(|_| Cause::NoAnswer);
    let asked = members::ask(worker, &HOLDERS, body.into(), (ANSWER_TIMEOUT, REPORTS_BYTES_MAX), decode);
    let (own, others) = join(answer(worker, query.clone()), asked).await;
    let mut answers = others?;
    answers.push((worker.app.cluster.name().to_owned(), own));
    Ok(answers)
}

async fn answer(worker: &Worker, query: Query) -> Result<Answer, Cause> {
    let app = Arc::clone(&worker.app);
    let scan = move || -> Result<Answer, Cause> {
        let reports = node::reports(&app)?;
        let now = app.barrier.now();
        Ok(Answer {
            claims: reports.table.claims(&query, now),
            has_dropped: reports.table.has_dropped(&query, now),
            has_loss: reports.has_loss(now),
            reserved: false,
        })
    };
    spawn_blocking(scan).await.map_err(|_| Cause::NoAnswer)?
}

async fn respond(worker: &Worker, body: Bytes) -> NodeResponse {
    let Ok(query) = postcard::from_bytes(&body) else { return NodeResponse::status(400) };
    members::response(answer(worker, query).await.map(|answer| postcard::to_vec(&answer).ok()))
}

impl Claims {
    /// The clients that hold a version, by subject.
    pub fn holders(self, now: Timestamp) -> Holders {
        let mut merged = BTreeMap::<(u64, &str), (u64, BTreeSet<&str>, i64)>::new();
        for claim in self.latest.values() {
            let Some(held) = &claim.held else { continue };
            for version in &held.versions {
                let key = (u64::from(*version), held.subject.as_str());
                let sum = merged.entry(key).or_insert_with(|| (0, BTreeSet::new(), i64::MAX));
                (sum.0, sum.2) = (sum.0 + 1, sum.2.min(claim.seconds_ago));
                sum.1.insert(&held.client);
            }
        }

        let holders = merged.into_iter().map(|((version, subject), (instances, clients, seconds_ago))| Holder {
            version,
            subject: subject.to_owned(),
            instances,
            clients: clients.into_iter().take(CLIENTS_SHOWN_MAX).map(str::to_owned).collect(),
            last_report: now.plus_seconds(-seconds_ago),
        });
        let mut holders: Vec<_> = holders.collect();
        holders.order_by_key(|holder| Reverse(holder.last_report));
        Holders { holders, gaps: self.gaps.into_iter().collect() }
    }

    fn add(&mut self, answers: Answers<Answer>) {
        for (name, answer) in answers {
            let answer = match answer {
                Ok(answer) => answer,
                Err(cause) => {
                    self.gaps.insert(format!("node `{name}` {}", cause.phrase()));
                    continue;
                }
            };

            if answer.has_dropped {
                self.gaps.insert(format!("node `{name}` has dropped client reports of this secret at a limit"));
            }
            if answer.has_loss {
                self.gaps.insert(format!("node `{name}` lost its client reports in a recent restart or seal"));
            }

            for claim in answer.claims {
                if self.latest.get(&claim.key).is_none_or(|known| known.sequence < claim.sequence) {
                    self.latest.insert(claim.key, claim);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use keyward_core::runtime::node_call::BYTES_MAX;

    use super::*;
    use crate::Subject;
    use crate::holders::table::ClientVersions;

    const NOW: Timestamp = Timestamp(0).plus_seconds(100_000);

    fn claim(instance: u128, sequence: u64, versions: &[u32]) -> Claim {
        let held =
            ClientVersions { subject: "web".into(), client: format!("go/{instance}"), versions: versions.to_vec() };
        let key = (Subject::named("web").id(), instance);
        let held = (!versions.is_empty()).then_some(held);
        Claim { key, sequence, seconds_ago: 60 - sequence as i64, held }
    }

    fn of(claims: &[Claim]) -> Result<Answer, Cause> {
        Ok(Answer { claims: claims.to_vec(), ..Answer::default() })
    }

    fn merge<const N: usize>(answers: [Result<Answer, Cause>; N]) -> Holders {
        let mut claims = Claims::default();
        claims.add(["a", "b", "c"].map(str::to_owned).into_iter().zip(answers).collect());
        claims.holders(NOW)
    }

    #[test]
    fn the_latest_report_of_a_client_counts_on_whichever_member_it_is() {
        let held = [7];
        let first = of(&[claim(1, 1, &held), claim(2, 5, &held), claim(3, 9, &held)]);
        let second = of(&[claim(1, 2, &[]), claim(2, 4, &[]), claim(3, 10, &held)]);
        let clients = vec!["go/2".into(), "go/3".into()];
        let last_report = NOW.plus_seconds(-50);
        let holder = Holder { version: 7, subject: "web".into(), instances: 2, clients, last_report };
        assert_eq!(merge([first, second]), Holders { holders: vec![holder], gaps: Vec::new() });
    }

    #[test]
    fn a_silent_member_is_a_gap() {
        assert_eq!(merge([of(&[]), Err(Cause::NoAnswer)]).gaps, ["node `b` did not answer"]);
    }

    #[test]
    fn dropped_reports_are_a_gap() {
        let gaps = merge([of(&[]), Ok(Answer { has_dropped: true, ..Answer::default() })]).gaps;
        assert_eq!(gaps, ["node `b` has dropped client reports of this secret at a limit"]);
    }

    #[test]
    fn the_longest_query_fits_into_a_call() {
        let query = Query { secret: [255; 16], version: Some(u64::MAX), subjects: Some(vec![u64::MAX; SUBJECTS_MAX]) };
        assert!(postcard::to_vec(&query).unwrap().len() < BYTES_MAX);
    }
}
