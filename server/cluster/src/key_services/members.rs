//! Asks all members about their key services: whether they decrypt a record, and for their last probes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{self, NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_peers::rows;
use keyward_state::seal::{SealName, SealRecord, Seals};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Time for a member to call its key service, and to report its last probe.
const DECRYPT_TIMEOUT: Duration = Duration::from_secs(35);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Size limit of a member's response.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Node call that asks a member about one of its key services. The response never holds a key.
pub const ASK: NodeCall = NodeCall {
    path: "/node/key-service",
    handler: |worker, _, body| {
        Box::pin(async move {
            let Ok(question) = serde_json::from_slice(&body) else { return NodeResponse::status(400) };
            match answer(worker, &question).await.ok().and_then(|answer| serde_json::to_vec(&answer).ok()) {
                Some(body) => NodeResponse { status: 200, body: body.into() },
                None => NodeResponse::status(500),
            }
        })
    },
};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Question {
    Decrypt { record: SealRecord, domain: Id },
    LastProbe(SealName),
}

#[derive(Default, Serialize, Deserialize)]
struct Answer {
    time: Option<String>,
    identity: Option<String>,
    error: Option<String>,
}

/// A member and its answer; `None` if it gave none.
type Reply = (Id, String, Option<Answer>);

/// Evidence that members have opened one of some records.
#[derive(Debug, Default)]
pub struct Proof {
    records: Vec<String>,
    members: Vec<Id>,
}

impl Proof {
    /// Checks that the proof is for these records and members. They may have changed while the members were asked.
    ///
    /// # Errors
    /// It is not.
    pub fn covers(&self, records: &[SealRecord], members: &[Id]) -> Result<(), Refusal> {
        let is_same = records.iter().map(|record| &record.wrapped).eq(&self.records);
        if records.is_empty() || (is_same && members.iter().all(|member| self.members.contains(member))) {
            return Ok(());
        }
        Err(Refusal::malformed("the members or the seals changed meanwhile; nothing was changed: begin again"))
    }
}

/// Has every member decrypt one of `records` with its own configuration. Asks nobody if there are none.
///
/// # Errors
/// The message names each member that opens none of them, and why.
pub async fn prove(worker: &Worker, records: &[SealRecord], domain: Id) -> Result<Proof, Refusal> {
    let ask_for =
        async |record: &SealRecord| ask_all(worker, &Question::Decrypt { record: record.clone(), domain }).await;
    let replies = join_all(records.iter().map(ask_for)).await.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter();
    let (mut members, mut failures) = (Vec::new(), Vec::new());
    for (member, name, answer) in replies.flatten() {
        let silent = || Some("it does not answer: start it, upgrade it, or remove it from the cluster".to_owned());
        match answer.map_or_else(silent, |answer| answer.error) {
            None => members.push(member),
            Some(error) => failures.push((member, format!("`{name}`: {error}"))),
        }
    }
    failures.retain(|(member, _)| !members.contains(member));
    if failures.is_empty() {
        return Ok(Proof { records: records.iter().map(|record| record.wrapped.clone()).collect(), members });
    }
    let lines: Vec<_> = failures.into_iter().map(|(_, line)| line).collect();
    Err(Refusal::malformed(format!(
        "not every member can unseal by the key service; nothing was changed\n{}",
        lines.join("\n")
    )))
}

/// The last probe of each member, as `sys/seals` lists them.
///
/// # Errors
/// The members cannot be read.
pub async fn probes(worker: &Worker, name: SealName) -> Result<Value, Refusal> {
    let rendered = |(_, node, answer): Reply| {
        let Answer { time, identity, error } = answer.unwrap_or_default();
        json!({ "node": node, "time": time, "identity": identity, "error": error })
    };
    Ok(ask_all(worker, &Question::LastProbe(name)).await?.into_iter().map(rendered).collect())
}

async fn ask_all(worker: &Worker, question: &Question) -> Result<Vec<Reply>, Refusal> {
    let cluster = &worker.app.cluster;
    let body = Bytes::from(serde_json::to_vec(question).map_err(|error| Refusal::internal(error.to_string()))?);
    let timeout = if matches!(question, Question::LastProbe(_)) { STATUS_TIMEOUT } else { DECRYPT_TIMEOUT };
    let others = rows::nodes(worker.reader())?.into_iter().filter(|(number, _)| *number != cluster.number());
    let others = join_all(others.map(async |(number, row)| {
        let response = node_call::call_member(worker, number, &ASK, body.clone(), (timeout, RESPONSE_BYTES_MAX)).await;
        let response = response.filter(|response| response.status == 200);
        (row.node, row.name, response.and_then(|response| serde_json::from_slice(&response.body).ok()))
    }));
    let (own, mut replies): (_, Vec<Reply>) = futures_util::future::join(answer(worker, question), others).await;
    replies.push((cluster.node(), cluster.name().to_owned(), Some(own?)));
    replies.sort_by(|a, b| a.1.cmp(&b.1));
    Ok(replies)
}

async fn answer(worker: &Worker, question: &Question) -> Result<Answer, Refusal> {
    let (app, seals) = (&worker.app, Seals::load(worker.reader())?);
    let (service, time, error) = match question {
        Question::Decrypt { record, domain } => {
            let service = super::service(app, record.name())?;
            let is_stored = seals.get(service.name).is_some_and(|stored| stored.wrapped == record.wrapped);
            let root = if is_stored {
                service.probe(app, record, *domain).await
            } else {
                service.unwrap(record, *domain).await
            };
            let error = match root.err() {
                None => service.check_is_external(app).await.err(),
                error => error,
            };
            (service, Some(app.barrier.now()), error)
        }
        Question::LastProbe(name) => {
            let service = super::service(app, *name)?;
            let probe = seals.get(*name).and_then(|record| service.probe_of(record));
            (service, probe.as_ref().map(|probe| probe.time), probe.and_then(|probe| probe.error))
        }
    };
    Ok(Answer {
        time: time.map(|time| keyward_model::Timestamp(0).plus_seconds(time.seconds()).rfc3339()),
        identity: service.client().ok().and_then(|client| client.identity()),
        error: error.map(|error| service.explain(&error)),
    })
}
