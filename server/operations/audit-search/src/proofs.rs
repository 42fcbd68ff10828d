//! `sys/audit-proofs` and `sys/audit-checkpoints`: each member answers for its own trees.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use keyward_api::audit::search::Cause;
use keyward_api::audit::{PROOF_RECORDS_MAX, Proofs};
use keyward_api::routes::audit::{PROVE_AUDIT_RECORDS, SIGN_AUDIT_CHECKPOINTS};
use keyward_audit::tlog::{self, Checkpoint, Document, Record, TreeId};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::event::Ulid;
use keyward_model::text::pasted;
use keyward_peers::rows;
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cosign::{self, with_journal};
use crate::filter::{Filter, time_of};
use crate::input::word;
use crate::members;

/// The time after which a member opens no further file for one request.
const FIND_TIME_MAX: Duration = Duration::from_secs(3);
/// The time after which a request no longer waits for the trees to catch up.
const UPDATE_TIME_MAX: Duration = Duration::from_secs(3);
/// Time for a member to find the records and to ask its witnesses.
const PROOF_TIMEOUT: Duration = Duration::from_secs(20);

/// Asks another member for proofs or checkpoints.
pub const PROVE: NodeCall =
    NodeCall { path: "/node/audit-prove", handler: |worker, _, body| Box::pin(answer_member(worker, body)) };

#[derive(Serialize, Deserialize)]
struct Query {
    stream: Option<String>,
    /// Empty in a request for checkpoints.
    records: Vec<String>,
    /// The caller's tenant and its time of creation.
    scope: Filter,
    /// An earlier checkpoint, without signatures.
    extends: Option<String>,
}

pub(crate) async fn prove(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let request = context.input(&PROVE_AUDIT_RECORDS)?;
    let mut query = read_query(context, request.stream)?;
    query.records = request.records.iter().map(|id| pasted(id).to_owned()).collect();
    if !(1..=PROOF_RECORDS_MAX).contains(&query.records.len()) || query.records.iter().any(|id| ulid(id).is_none()) {
        let message = format!("`records` must have 1 to {PROOF_RECORDS_MAX} ids of audit records (ae_…)");
        return Err(Refusal::malformed(message));
    }
    respond(&PROVE_AUDIT_RECORDS, &gather(context.worker, &query).await?)
}

pub(crate) async fn checkpoints(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let request = context.input(&SIGN_AUDIT_CHECKPOINTS)?;
    let mut query = read_query(context, request.stream)?;
    if let Some(text) = request.extends {
        let document = Document::parse(&format!("{}\n", text.trim_end()));
        let earlier = document.map_err(|error| Refusal::malformed(format!("`extends`: {error}")))?.note.checkpoint;
        if query.stream.as_ref().is_some_and(|stream| *stream != earlier.tree.stream) {
            return Err(Refusal::malformed("`extends` is a checkpoint of another stream"));
        }
        (query.extends, query.stream) = (Some(earlier.to_string()), Some(earlier.tree.stream));
    }
    respond(&SIGN_AUDIT_CHECKPOINTS, &gather(context.worker, &query).await?)
}

fn read_query(context: &Context<'_>, stream: Option<String>) -> Result<Query, Refusal> {
    let stream = stream.map(|text| word("stream", &text, 64)).transpose()?;
    let mut scope = Filter::default();
    scope.limit_to_tenant(context.worker)?;
    Ok(Query { stream, records: Vec::new(), scope, extends: None })
}

fn ulid(id: &str) -> Option<Ulid> {
    Ulid::parse(id.strip_prefix("ae_")?)
}

async fn gather(worker: &Worker, query: &Query) -> Result<Proofs, Refusal> {
    let cluster = &worker.app.cluster;
    let mut members = members::all(worker)?;
    if let Some(node) = query.stream.as_deref().map(tlog::node_of) {
        let nodes = rows::nodes(worker.reader())?.into_iter().map(|(number, row)| (number, row.node));
        let owner = nodes.chain([(cluster.number(), cluster.node())]).find(|(_, id)| id.to_uuid() == node);
        let (owner, _) = owner.ok_or_else(|| Refusal::malformed("no member of the cluster has this stream"))?;
        members.retain(|(number, _)| *number == owner);
    }

    let calls = members.into_iter().map(|(member, name)| async move {
        if member == cluster.number() {
            return (name, Ok(answer(worker, query).await));
        }
        (name, members::ask_within::<Proofs>(worker, member, &PROVE, query, PROOF_TIMEOUT).await)
    });

    let mut calls = calls.collect::<FuturesUnordered<_>>();
    let mut all = Proofs::default();
    while let Some((name, result)) = calls.next().await {
        let one = result.unwrap_or_else(|cause| Proofs { failures: vec![cause.phrase().into()], ..Proofs::default() });
        all.failures.extend(one.failures.iter().map(|failure| format!("node `{name}`: {failure}")));
        all.proofs.extend(one.proofs);
        all.checkpoints.extend(one.checkpoints);
        all.keys.extend(one.keys);
        all.absent_witnesses.extend(one.absent_witnesses);
        all.refusals.extend(one.refusals);

        // Every member has the record of a write, and one proof is enough.
        if !query.records.is_empty() && query.records.iter().all(|id| all.proofs.contains_key(id)) {
            all.failures.clear();
            break;
        }
    }

    for list in [&mut all.checkpoints, &mut all.keys, &mut all.absent_witnesses] {
        list.sort_unstable();
        list.dedup();
    }

    Ok(all)
}

async fn answer_member(worker: &Worker, body: Bytes) -> NodeResponse {
    let Ok(query) = serde_json::from_slice::<Query>(&body) else { return NodeResponse::status(400) };
    NodeResponse::json(&Ok::<_, Cause>(answer(worker, &query).await))
}

async fn answer(worker: &Worker, query: &Query) -> Proofs {
    let mut out = Proofs::default();
    let result = if query.records.is_empty() {
        own_checkpoints(worker, query, &mut out).await
    } else {
        own_proofs(worker, query, &mut out).await
    };
    out.failures.extend(result.err().map(|error| error.to_string()));
    out
}

/// Fails while a tree is incomplete, since witnesses would take a partly rebuilt one for a shortened log.
async fn update(worker: &Worker, out: &mut Proofs) -> io::Result<()> {
    let budget = worker.app.barrier.budget(UPDATE_TIME_MAX);
    loop {
        let progress = cosign::update(worker).await?;
        if !progress.is_behind {
            out.failures.extend(progress.errors);
            return Ok(());
        }
        if budget.is_spent() {
            return Err(io::Error::other("its tree is still being built: try again later"));
        }
    }
}

async fn own_checkpoints(worker: &Worker, query: &Query, out: &mut Proofs) -> io::Result<()> {
    update(worker, out).await?;
    if let Some(earlier) = query.extends.as_deref().and_then(Checkpoint::parse) {
        let note = cosign::checkpoint(worker, &earlier.tree, out).await?;
        let proof = with_journal(worker, move |journal| journal.trees().consistency(earlier.size, &note)).await?;
        out.checkpoints.push(proof.to_string());
        return Ok(());
    }

    for tree in with_journal(worker, |journal| Ok(journal.trees().ids())).await? {
        if query.stream.as_ref().is_none_or(|stream| *stream == tree.stream) {
            let note = cosign::checkpoint(worker, &tree, out).await?;
            out.checkpoints.push(note.to_string());
        }
    }

    Ok(())
}

async fn own_proofs(worker: &Worker, query: &Query, out: &mut Proofs) -> io::Result<()> {
    let records = find(worker, query, out).await?;
    if records.is_empty() {
        return Ok(());
    }
    update(worker, out).await?;

    let by_tree = with_journal(worker, move |journal| {
        let trees = journal.trees();
        let mut by_tree = BTreeMap::<Option<TreeId>, Vec<Record>>::new();
        records.into_iter().for_each(|record| by_tree.entry(trees.tree_of(&record)).or_default().push(record));
        Ok(by_tree)
    });
    for (tree, records) in by_tree.await? {
        let Some(tree) = tree else {
            out.failures.extend(records.iter().map(|record| format!("{} is in no tree", record.id)));
            continue;
        };

        let note = cosign::checkpoint(worker, &tree, out).await?;
        let proofs = with_journal(worker, move |journal| {
            let mut trees = journal.trees();
            Ok(records.into_iter().map(|record| (trees.inclusion(&record, &note), record.id)).collect::<Vec<_>>())
        });
        for (proof, id) in proofs.await? {
            match proof {
                Ok(proof) => out.proofs.extend([(id, proof.to_string())]),
                Err(error) => out.failures.push(format!("{id}: {error}")),
            }
        }
    }

    Ok(())
}

/// Returns the requested records that belong to the caller's tenant.
async fn find(worker: &Worker, query: &Query, out: &mut Proofs) -> io::Result<Vec<Record>> {
    let journal = Arc::clone(worker.app.journal());
    let stream = query.stream.clone();
    let ids: Vec<_> = query.records.iter().filter_map(|id| ulid(id)).collect();
    let barrier = worker.app.barrier.clone();
    let search = members::read_files(&worker.app, move || {
        let budget = barrier.budget(FIND_TIME_MAX);
        tlog::find(&journal, stream.as_deref(), &ids, &|| budget.is_spent())
    });
    let matches = search.await.map_err(|cause| io::Error::other(cause.phrase()))?;
    out.failures.extend(matches.is_partial.then(|| "it searched only the files nearest in time".to_owned()));

    let mut records = Vec::new();
    for (id, line) in matches.lines {
        let is_own = serde_json::from_slice::<Value>(&line)?["tenant_id"].as_str() == query.scope.tenant.as_deref();
        if is_own && time_of(&line).is_some_and(|time| query.scope.includes(time)) {
            match Record::parse(&line) {
                Some(record) => records.push(record),
                None => out.failures.push(format!("{id} does not match its hash: run `keyward audit verify`")),
            }
        }
    }

    Ok(records)
}
