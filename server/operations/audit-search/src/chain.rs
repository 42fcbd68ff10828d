//! `sys/audit-chain`: each member checks the newest records of its own stream, and says which these were.

use std::io;
use std::path::Path;

use futures_util::future::join_all;
use keyward_api::audit::chain::{ChainCheck, ChainFinding, Chains, MemberChain, RecordPosition};
use keyward_api::audit::search::{Cause, MissingMember};
use keyward_api::routes::audit::CHECK_AUDIT_CHAINS;
use keyward_audit::segment::Content;
use keyward_audit::verify::{Expected, Head, Range, verify_dump};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::filter::{Filter, Prefilter};
use crate::members;
use crate::scan::lines_before;

/// The end of the newest file that is checked.
const CHECKED_BYTES_MAX: u64 = 4 << 20;
/// Findings that are listed for a member.
const CHAIN_FINDINGS_MAX: usize = 10;

/// Asks another member to verify its audit chain.
pub const CHAIN: NodeCall = NodeCall {
    path: "/node/audit-chain",
    handler: |worker, _, _| Box::pin(async move { NodeResponse::json(&check_own(worker).await) }),
};

#[derive(Serialize, Deserialize)]
struct Chain {
    stream: String,
    /// `seq` of the last record.
    head: u64,
    /// The last checkpoint among the checked records.
    checkpoint: Option<RecordPosition>,
    /// `None` if the newest file has no record yet.
    checked: Option<ChainCheck>,
}

pub(crate) async fn respond(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker: &Worker = context.worker;
    let checks = members::all(worker)?.into_iter().map(|(member, name)| async move {
        let is_own = member == worker.app.cluster.number();
        (name, if is_own { check_own(worker).await } else { members::ask(worker, member, &CHAIN, &()).await })
    });

    let mut chains = Vec::new();
    let mut missing = Vec::new();
    for (name, result) in join_all(checks).await {
        match result {
            Ok(Chain { stream, head, checkpoint, checked }) => {
                chains.push(MemberChain { name, stream, head, checkpoint, checked });
            }
            Err(cause) => missing.push(MissingMember { name: Some(name), cause }),
        }
    }

    declared::respond(&CHECK_AUDIT_CHAINS, &Chains { members: chains, missing })
}

async fn check_own(worker: &Worker) -> Result<Chain, Cause> {
    let journal = worker.app.journal();
    // The head comes first, so that it is among the records before the tail.
    let (seq, hash) = journal.head();
    let (last, path, end) = journal.tail();
    let head = Head { stream: journal.stream().into(), seq, hash, key: Some(journal.public_key()), ts: None };
    members::read_files(&worker.app, move || check(head, last, &path, end)).await
}

/// Checks that the records before `end` lead to the head that the server has in memory.
fn check(head: Head, last: u64, path: &Path, end: u64) -> io::Result<Chain> {
    let mut chain = Chain { stream: head.stream.clone(), head: last, checkpoint: None, checked: None };
    if end == 0 {
        return Ok(chain);
    }
    let mut buffer = Vec::new();
    let mut file = Content::open(path)?;
    // A file that was cut short is damaged, not unreadable.
    let end = end.min(file.size()?);
    let (_, lines) = lines_before(&mut file, end, CHECKED_BYTES_MAX, &mut buffer)?;
    let place = |line: &[u8]| serde_json::from_slice::<RecordPosition>(line).ok();
    let checkpoints = Filter { event: Some(EventKind::AuditCheckpoint.name().to_owned()), ..Filter::default() };
    chain.checkpoint = Prefilter::new(&checkpoints).candidates(lines).pop().and_then(|line| place(&lines[line]));

    let expected = Expected {
        stream: Some(head.stream.clone()),
        keys: head.key.into_iter().collect(),
        heads: vec![head],
        range: Range { first: lines.split(|byte| *byte == b'\n').find_map(place).map(|it| it.seq), ..Range::default() },
    };
    let report = verify_dump(lines, &expected)?;
    let stream = report.streams.first().ok_or_else(|| io::Error::other("the newest file has no record"))?;
    // A dump may have these, an audit file may not.
    let has_extra_lines = report.dump.as_ref().is_some_and(|dump| dump.skipped + dump.duplicates > 0);
    let findings = stream
        .errors
        .iter()
        .take(CHAIN_FINDINGS_MAX)
        .map(|it| ChainFinding { seq: it.seq, kind: json!(it.kind).as_str().unwrap_or_default().to_owned() });
    chain.checked = Some(ChainCheck {
        first: stream.first,
        last: stream.last,
        first_ts: stream.first_ts.clone(),
        ok: report.ok && !has_extra_lines && stream.last == last,
        findings: findings.collect(),
    });
    Ok(chain)
}
