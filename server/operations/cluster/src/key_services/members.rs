//! Asks all members about their key services: whether they decrypt a record, and for their last probes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyward_api::seals::{Probe, ProbeWarnings};
use keyward_core::error::Refusal;
use keyward_core::runtime::node_call::{self, NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_kms::{KmsError, Warnings};
use keyward_model::{Id, OrderBy as _, Timestamp};
use keyward_peers::rows;
use keyward_state::seal::{SealName, SealRecord, Seals};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Service, is_outage};

/// Time for a member to call its key service, and to report its last probe. After it, a change of seals is refused.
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
            answer(worker, &question).await.map_or(NodeResponse::status(500), |answer| NodeResponse::json(&answer))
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
    #[serde(default)]
    warnings: Warnings,
    #[serde(default)]
    is_outage: bool,
}

/// A member and its answer.
struct Reply {
    member: Id,
    name: String,
    is_replica: bool,
    /// `None` if it gave none.
    answer: Option<Answer>,
}

/// A replica's own seal, and its last probe.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OwnProbe {
    pub(crate) service: Option<SealName>,
    pub(crate) key: Option<String>,
    pub(crate) time: Option<String>,
    pub(crate) identity: Option<String>,
    pub(crate) error: Option<String>,
    #[serde(default)]
    pub(crate) warnings: Warnings,
}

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

/// Has every member decrypt one of `records` with its own configuration. Asks nobody if there are none. A
/// replica that does not answer is passed over, so that a lost link cannot stop a change of seals.
///
/// # Errors
/// The message names each member that opens none of them, and why.
pub async fn prove(worker: &Worker, records: &[SealRecord], domain: Id) -> Result<Proof, Refusal> {
    collect_proof(worker, records, domain, false).await
}

/// Like [`prove`], for an operator who wants to know: every member must answer, and be able to rewrap.
///
/// # Errors
/// As [`prove`].
pub async fn check(worker: &Worker, record: &SealRecord, domain: Id) -> Result<(), Refusal> {
    collect_proof(worker, std::slice::from_ref(record), domain, true).await.map(drop)
}

async fn collect_proof(worker: &Worker, records: &[SealRecord], domain: Id, is_check: bool) -> Result<Proof, Refusal> {
    let ask_for =
        async |record: &SealRecord| ask_all(worker, &Question::Decrypt { record: record.clone(), domain }).await;
    let replies = join_all(records.iter().map(ask_for)).await.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter();

    let mut members = Vec::new();
    let mut failures = Vec::new();
    let mut has_outage = false;
    let mut action = "rewrap its seal";
    for Reply { member, name, is_replica, answer } in replies.flatten() {
        if answer.is_none() && is_replica && !is_check {
            tracing::warn!(name, "a replica does not answer: the key service may not unseal it");
            members.push(member);
            continue;
        }

        has_outage |= answer.as_ref().is_some_and(|answer| answer.is_outage);
        if answer.as_ref().is_none_or(|answer| answer.error.is_some()) {
            action = "unseal";
        }

        let failure = match answer {
            None => Some("it does not answer: start it, upgrade it, or remove it from the cluster".to_owned()),
            Some(answer) if is_check => answer.error.or(answer.warnings.failure),
            // A key that only decrypts must not prevent the change to another seal.
            Some(answer) => answer.error,
        };
        match failure {
            None => members.push(member),
            Some(error) => failures.push((member, format!("`{name}`: {error}"))),
        }
    }

    // One record that opens is enough for a member.
    failures.retain(|(member, _)| !members.contains(member));
    if failures.is_empty() {
        return Ok(Proof { records: records.iter().map(|record| record.wrapped.clone()).collect(), members });
    }

    let lines: Vec<_> = failures.into_iter().map(|(_, line)| line).collect();
    let text = format!("not every member can {action} by the key service; nothing was changed\n{}", lines.join("\n"));
    Err(if is_check && has_outage { Refusal::Unavailable(text.into()) } else { Refusal::malformed(text) })
}

/// The last probe of each member, as `sys/seals` lists them.
///
/// # Errors
/// The members cannot be read.
pub async fn probes(worker: &Worker, name: SealName) -> Result<Vec<Probe>, Refusal> {
    let rendered = |Reply { name: node, answer, .. }: Reply| {
        let Answer { time, identity, error, warnings, .. } = answer.unwrap_or_default();
        Probe { node: Some(node), time, identity, error, warnings: shown(warnings) }
    };
    Ok(ask_all(worker, &Question::LastProbe(name)).await?.into_iter().map(rendered).collect())
}

/// The warnings of a probe, as `sys/seals` lists them.
pub(crate) fn shown(warnings: Warnings) -> ProbeWarnings {
    let Warnings { expiry, key_expiry, newer_key, failure } = warnings;
    ProbeWarnings { expiry, key_expiry, newer_key, failure }
}

/// This node's own seal; `None` if it has no record for the present root key.
pub(crate) fn own_probe(worker: &Worker) -> Result<Option<OwnProbe>, Refusal> {
    let Some(record) = super::records(worker)?.pop() else { return Ok(None) };
    if !worker.app.cluster.own_seal.exists() {
        return Ok(None);
    }

    let service = super::service(&worker.app, record.name())?;
    let Answer { time, identity, error, warnings, .. } = Answer::of_last_probe(service, Some(&record));
    Ok(Some(OwnProbe {
        service: Some(service.name),
        key: record.service.map(|key| key.key),
        time,
        identity,
        error,
        warnings,
    }))
}

/// Asks the members that depend on the cluster's seals.
async fn ask_all(worker: &Worker, question: &Question) -> Result<Vec<Reply>, Refusal> {
    let cluster = &worker.app.cluster;
    let body = Bytes::from(serde_json::to_vec(question).map_err(Refusal::internal)?);
    let timeout = if matches!(question, Question::LastProbe(_)) { STATUS_TIMEOUT } else { DECRYPT_TIMEOUT };

    let others = rows::nodes(worker.reader())?
        .into_iter()
        .filter(|(number, row)| *number != cluster.number() && !row.has_own_seal);
    let others = join_all(others.map(async |(number, row)| {
        let response = node_call::call_member(worker, number, &ASK, body.clone(), (timeout, RESPONSE_BYTES_MAX)).await;

        let answer = response.and_then(|response| response.parse());
        Reply { member: row.node, is_replica: row.is_replica(), name: row.name, answer }
    }));

    let (own, mut replies): (_, Vec<Reply>) = futures_util::future::join(answer(worker, question), others).await;
    if !cluster.own_seal.exists() {
        let name = cluster.name().to_owned();
        let is_replica = worker.app.is_replica();
        replies.push(Reply { member: cluster.node(), name, is_replica, answer: Some(own?) });
    }

    replies.order_by(|a, b| a.name.cmp(&b.name));
    Ok(replies)
}

async fn answer(worker: &Worker, question: &Question) -> Result<Answer, Refusal> {
    let app = &worker.app;
    let seals = Seals::load(worker.reader())?;
    Ok(match question {
        Question::Decrypt { record, domain } => {
            let service = super::service(app, record.name())?;
            let began = Instant::now();
            let is_stored = seals.get(service.name).is_some_and(|stored| stored.wrapped == record.wrapped);
            let root = if is_stored {
                service.probe(app, record, *domain).await
            } else {
                service.unwrap(record, *domain).await
            };

            let failure =
                if is_stored && root.is_ok() { service.update_warnings(record, began).await.err() } else { None };
            let error = match root.err() {
                None => service.check_is_external(app).await.err(),
                error => error,
            };

            let mut answer = Answer::of(service, Some(app.barrier.now()), error);
            answer.is_outage |= failure.as_ref().is_some_and(is_outage);
            answer.warnings.failure = failure.map(|failure| service.explain(&failure));
            answer
        }
        Question::LastProbe(name) => Answer::of_last_probe(super::service(app, *name)?, seals.get(*name)),
    })
}

impl Answer {
    fn of_last_probe(service: &Service, record: Option<&SealRecord>) -> Self {
        match record.and_then(|record| service.probe_of(record)) {
            Some(probe) => Self { warnings: probe.warnings, ..Self::of(service, Some(probe.time), probe.error) },
            None => Self::of(service, None, None),
        }
    }

    fn of(service: &Service, time: Option<Timestamp>, error: Option<KmsError>) -> Self {
        Self {
            time: time.map(|time| Timestamp(0).plus_seconds(time.seconds()).rfc3339()),
            identity: service.client().ok().and_then(|client| client.identity()),
            is_outage: error.as_ref().is_some_and(is_outage),
            error: error.map(|error| service.explain(&error)),
            warnings: Warnings::default(),
        }
    }
}
