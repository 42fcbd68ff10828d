//! Replicates the head of every node's audit stream, so that truncation can be detected.
//!
//! Each node signs the head of its own stream and sends it to the leader, every few seconds while records are written
//! and at a clean shutdown. The head is stored unencrypted in the state, since a node must read its own before it is
//! unsealed. Storing a head writes no audit record, because that would advance the head.

use std::time::Duration;

use bytes::Bytes;
use keyward_audit::{Journal, SignedHead};
use keyward_core::error::Refusal;
use keyward_core::rows::Records;
use keyward_core::runtime::node_call;
use keyward_core::runtime::node_call::{NOT_LEADER, NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table, Timestamp};
use keyward_peers::rows;
use keyward_state::error::storage;
use keyward_state::{Draft, StateError};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

/// Key prefix of head rows, followed by the stream name.
pub const HEAD: &str = "cluster/audit/";
/// Maximum number of stored heads, covering all members' streams and those continued under a new name.
pub const HEADS_MAX: usize = 256;
/// Maximum number of heads per node: its current stream and those it replaced. All members together cannot fill the
/// table.
pub const HEADS_MAX_OF_ONE: usize = 16;
/// How far a stream's incarnation may exceed the newest known one. Incarnations are raised manually, one at a time, but
/// some may have ended before submitting a head, and a node rejected once would be rejected forever.
const INCARNATIONS_AHEAD_MAX: u64 = 100;
/// Interval between submissions while records are written, and the number of records that triggers one immediately.
const SUBMIT_INTERVAL: Duration = Duration::from_secs(5);
const RECORDS_MAX: u64 = 1000;
/// Retry delay after the leader did not accept a head.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Time allowed for the state to catch up before the first submission.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// Time allowed for the final submission at shutdown.
const FINAL_SUBMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A stored head.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeadRow {
    /// The checkpoint that the node signed.
    pub checkpoint: String,
    /// When the head was received.
    pub taken: Timestamp,
}

/// The reason a head was rejected.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum HeadError {
    /// The head is not this node's, is signed with a different key than earlier heads, or belongs to a stream that has
    /// ended.
    #[error("it is not this node's, has another signing key, or belongs to a stream that has ended")]
    Foreign,
    /// There is no capacity for another stream of this node, and no stored head can be evicted.
    #[error("there is no room for another stream of this node")]
    Full,
    /// A different record is stored for the same sequence number.
    #[error("the cluster has a different record with the same number")]
    Contradicts,
    /// A later record of the stream is stored. Either the submission was reordered, or the stream was truncated, which
    /// its node detects itself.
    #[error("the cluster has a later record of the stream")]
    Older,
    /// A temporary failure.
    #[error("{0}")]
    Refused(Refusal),
}

/// State carried between runs of the job.
#[derive(Debug, Default)]
pub struct Progress {
    /// `seq` and time of the last submitted head.
    submitted: Option<(u64, Instant)>,
    not_before: Option<Instant>,
    /// `seq` of this node's stored head when it was last checked against the files.
    checked: u64,
}

impl From<StateError> for HeadError {
    fn from(error: StateError) -> Self {
        Self::Refused(error.into())
    }
}

impl From<Refusal> for HeadError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// All heads, by stream.
///
/// # Errors
/// A row cannot be read.
pub fn all(reader: &Reader) -> Result<Vec<(SignedHead, HeadRow)>, Refusal> {
    let rows = reader.children(Table::Config, HEAD.as_bytes(), None, HEADS_MAX).map_err(storage)?;
    rows.iter().map(|row| decode(&row.body)).collect()
}

fn decode(body: &[u8]) -> Result<(SignedHead, HeadRow), Refusal> {
    let row: HeadRow = serde_json::from_slice(body).map_err(|error| Refusal::damaged("row of an audit head", error))?;
    let head = SignedHead::read(&row.checkpoint).map_err(Refusal::internal)?;
    Ok((head, row))
}

fn key_of(stream: &str) -> Vec<u8> {
    format!("{HEAD}{stream}").into_bytes()
}

/// Checks this node's audit files against the head that the cluster has stored for them.
///
/// # Errors
/// A message that describes the mismatch and how to proceed.
pub fn check_own(journal: &Journal, reader: &Reader) -> Result<u64, String> {
    let row = reader.row(Table::Config, &key_of(journal.stream())).map_err(|error| error.to_string())?;
    let Some(row) = row else { return Ok(0) };
    let (head, _) = decode(&row.body).map_err(|refusal| refusal.to_string())?;

    let seq = head.seq;
    let has = journal.head().0;
    let of_other_key = head.key != journal.public_key();
    let hash = journal.hash_of(seq).map_err(|error| error.to_string())?;
    let found = journal.opened_at();
    let differs = hash.is_some_and(|hash| hash != head.hash);

    let what = if has < seq {
        format!("ends at record {has}, and the cluster's stored head is record {seq}: its end was cut off")
    } else if differs && found < seq {
        // A node that receives its stored head late has appended records in the meantime.
        format!(
            "ended at record {found} at the start, and the cluster's stored head is record {seq}: its end was cut off"
        )
    } else if differs {
        format!("has a record {seq} that differs from the cluster's stored head")
    } else if of_other_key && hash.is_none() {
        // With an unchanged key, a node may have archived its old files. After a key change it must still have the
        // signed record.
        format!("lacks record {seq}, which the cluster stored as signed with another key than that in identity.json")
    } else {
        if of_other_key {
            tracing::error!(
                stream = journal.stream(),
                "the stored head of this node's audit stream is signed with another key than that in identity.json: \
                 compare what `keyward audit heads` shows of it with the keys that were noted"
            );
        }
        return Ok(seq);
    };

    Err(format!(
        "the audit stream {} {what}, or this is an older copy of the data directory\nkeep the files as evidence, and run \
         `keyward audit verify --cluster` over them; to continue with a new stream, raise the incarnation: `keyward operator repair -data=DIR new-audit-stream`",
        journal.stream()
    ))
}

/// Checks the stored head of this node's stream, and submits the current head to the leader if it is due.
pub async fn tick(worker: &Worker, progress: &mut Progress) {
    let app = &worker.app;
    let seq = app.journal().head().0;
    let now = Instant::now();
    if worker.is_initialised() && check_newest(worker, progress).is_err() {
        return;
    }

    let due = match progress.submitted {
        None => seq > 0,
        Some((submitted, at)) => seq > submitted && (now - at >= SUBMIT_INTERVAL || seq - submitted >= RECORDS_MAX),
    };
    if !due || progress.not_before.is_some_and(|until| now < until) {
        return;
    }

    match submit(worker, progress).await {
        Ok(Some(seq)) => progress.submitted = Some((seq, now)),
        Ok(None) => {}
        Err(HeadError::Refused(_)) => progress.not_before = Some(now + RETRY_DELAY),
        Err(HeadError::Older) => {
            tracing::debug!("the cluster has a later head of this node's audit stream");
            progress.not_before = Some(now + SUBMIT_INTERVAL);
        }
        Err(refused) => {
            tracing::error!(reason = %refused, "the cluster rejected the head of this node's audit stream");
            progress.not_before = Some(now + SUBMIT_INTERVAL);
        }
    }
}

/// Checks the stored head again if it has changed, since the state may have caught up after startup.
fn check_newest(worker: &Worker, progress: &mut Progress) -> Result<(), ()> {
    let row = worker.reader().row(Table::Config, &key_of(worker.app.journal().stream())).ok().flatten();
    let newest = row.and_then(|row| decode(&row.body).ok()).map_or(0, |(head, _)| head.seq);
    if newest == progress.checked || progress.submitted.is_some_and(|(submitted, _)| submitted == newest) {
        return Ok(());
    }

    match check_own(worker.app.journal(), worker.reader()) {
        Ok(seq) => {
            progress.checked = seq;
            Ok(())
        }
        Err(what) => {
            worker.app.fail(&what);
            Err(())
        }
    }
}

/// At a clean shutdown, writes a final checkpoint and submits its head to the leader if that is possible without delay.
pub async fn submit_final(worker: &Worker) {
    let app = &worker.app;

    // The records of a deleted file would end with this process.
    if !app.journal().is_intact() {
        crate::health::lost_audit_files::Watch::default().check(worker).await;
    }
    if let Err(error) = app.journal().last_checkpoint(app.barrier.now()) {
        tracing::warn!(error = %error, "the last audit checkpoint was not written");
    }

    if !app.is_initialised() {
        return;
    }

    let node = app.barrier.node();
    let mut leadership = node.leadership();
    let submitted = timeout(FINAL_SUBMIT_TIMEOUT + node.margin(), async {
        drop(leadership.wait_for(|now| now.is_leader || now.leader.is_some()).await);
        submit(worker, &mut Progress::default()).await
    });
    match submitted.await {
        Ok(Ok(_)) => {}
        // The usual case when all nodes stop.
        Ok(Err(HeadError::Refused(Refusal::NotLeader))) => {
            tracing::info!("no leader took the last head of the audit stream; it is sent after the next start");
        }
        Ok(Err(refused)) => tracing::warn!(reason = %refused, "the cluster rejected the last head of the audit stream"),
        Err(_) => tracing::warn!("no node accepted the last head of the audit stream in time"),
    }
}

/// Signs the head and submits it to the leader. Returns `None` if there is no record yet, there is no leader, or the
/// node is stopping.
pub async fn submit(worker: &Worker, progress: &mut Progress) -> Result<Option<u64>, HeadError> {
    let app = &worker.app;
    let node = app.barrier.node();
    let seen = *node.leadership().borrow();
    let here = seen.is_leader || node.is_alone();
    if (here && app.barrier.is_sealed()) || (!here && seen.leader.is_none()) {
        return Ok(None);
    }

    // The state of a node that has just started may lack its last head. A truncated stream that has grown past that
    // head would replace it unnoticed.
    if progress.submitted.is_none() {
        let caught_up = timeout(CATCH_UP_WAIT + node.margin(), node.read_point()).await;
        if !matches!(caught_up, Ok(Ok(_))) {
            return Err(Refusal::NotLeader.into());
        }
        if check_newest(worker, progress).is_err() {
            return Ok(None);
        }
    }

    let Some(head) = app.journal().signed_head().map_err(Refusal::internal)? else { return Ok(None) };
    match seen.leader {
        Some(leader) if !here => {
            let response =
                node_call::call_leader(worker, leader, &SUBMIT, Bytes::copy_from_slice(head.text.as_bytes())).await;
            if let Some(error) = error_for_status(response.map_or(NOT_LEADER, |response| response.status)) {
                return Err(error);
            }
        }
        _ => store(worker, app.cluster.node(), &head).await?,
    }

    Ok(Some(head.seq))
}

/// Node call that submits the head of a node's audit stream to the leader.
pub const SUBMIT: NodeCall = NodeCall {
    path: "/node/audit-head",
    handler: |worker, peer, text| {
        Box::pin(async move { NodeResponse::status(handle_submission(worker, peer, &text).await) })
    },
};

/// Status codes for a rejected head.
const FOREIGN: u16 = 403;
const CONTRADICTS: u16 = 409;
const OLDER: u16 = 410;
const FULL: u16 = 507;

fn error_for_status(status: u16) -> Option<HeadError> {
    match status {
        204 => None,
        FOREIGN => Some(HeadError::Foreign),
        CONTRADICTS => Some(HeadError::Contradicts),
        OLDER => Some(HeadError::Older),
        FULL => Some(HeadError::Full),
        _ => Some(HeadError::Refused(Refusal::NotLeader)),
    }
}

/// Handles a head submitted by `peer` and returns the status code.
async fn handle_submission(worker: &Worker, peer: u64, text: &[u8]) -> u16 {
    if !worker.app.barrier.node().is_leader() || worker.app.barrier.is_sealed() {
        return NOT_LEADER;
    }

    let Err(refused) = accept(worker, peer, text).await else { return 204 };
    let status = match refused {
        HeadError::Refused(_) => return NOT_LEADER,
        HeadError::Older => {
            tracing::debug!(peer, "an older head of a node's audit stream than the one that is known");
            return OLDER;
        }
        HeadError::Foreign => FOREIGN,
        HeadError::Contradicts => CONTRADICTS,
        HeadError::Full => FULL,
    };

    let peer = format!("{peer:016x}");
    tracing::error!(peer, reason = %refused, "the head of a node's audit stream was rejected: compare its files");
    status
}

/// On the leader, validates and stores the head sent by the member `peer`.
///
/// # Errors
/// [`HeadError`].
pub async fn accept(worker: &Worker, peer: u64, text: &[u8]) -> Result<(), HeadError> {
    // The node id comes from the connection's certificate, so a member can submit only heads of its own streams.
    let row = rows::node(worker.reader(), peer)?.ok_or(HeadError::Foreign)?;
    let text = std::str::from_utf8(text).map_err(|_| HeadError::Foreign)?;
    let head = SignedHead::read(text).map_err(|_| HeadError::Foreign)?;
    store(worker, row.node, &head).await
}

/// Stores the head of a stream of `node`.
///
/// # Errors
/// [`HeadError`].
pub async fn store(worker: &Worker, node: Id, head: &SignedHead) -> Result<(), HeadError> {
    let Some(incarnation) = incarnation_of(node, &head.stream) else { return Err(HeadError::Foreign) };
    let barrier = &worker.app.barrier;
    let request = Id::random(barrier.entropy());
    let (stored, _) = barrier
        .write(&worker.reader, request, &Vec::new, |draft| Ok::<_, Refusal>(put(draft, node, incarnation, head)))
        .await?;
    stored
}

/// Parses the incarnation from the name of a stream of `node`. Only the canonical name is accepted.
fn incarnation_of(node: Id, stream: &str) -> Option<u64> {
    let incarnation = stream.strip_prefix(&format!("{node}-"))?.parse().ok()?;
    (keyward_audit::stream_name(node, incarnation) == stream).then_some(incarnation)
}

fn put(draft: &mut Draft<'_>, node: Id, incarnation: u64, head: &SignedHead) -> Result<(), HeadError> {
    let key = key_of(&head.stream);
    let mut newest = None;
    for other in draft.keys_below(Table::Config, &key_of(&format!("{node}-")), None, HEADS_MAX)? {
        let Some(opened) = draft.get(Table::Config, &other)? else { continue };
        let (known, _) = decode(opened.body.expose())?;

        // The first stored head fixes the node's key. Otherwise a rewritten stream could be signed with a new one.
        if known.key != head.key {
            return Err(HeadError::Foreign);
        }

        newest = newest.max(incarnation_of(node, &known.stream));
        if other == key && head.seq < known.seq {
            return Err(HeadError::Older);
        }
        if other == key && head.seq == known.seq {
            return if head.hash == known.hash { Ok(()) } else { Err(HeadError::Contradicts) };
        }
    }

    // A superseded stream has ended. Its stored head is final, whatever its node submits later.
    let is_allowed = |newest: u64| (newest..=newest.saturating_add(INCARNATIONS_AHEAD_MAX)).contains(&incarnation);
    if !newest.is_none_or(is_allowed) {
        return Err(HeadError::Foreign);
    }
    ensure_capacity(draft, node, &key)?;

    let row = HeadRow { checkpoint: head.text.clone(), taken: draft.now() };
    Ok(Records::new(Table::Config).put(draft, &key, &row)?)
}

/// Ensures there is capacity for a head. If the table is full, evicts the oldest head of a former member.
///
/// A submission never evicts a current member's head, least of all the sender's: an attacker rewriting a stream could
/// otherwise push out the real head with forged ones.
fn ensure_capacity(draft: &mut Draft<'_>, node: Id, key: &[u8]) -> Result<(), HeadError> {
    if draft.exists(Table::Config, key)? {
        return Ok(());
    }

    let of = |node: Id| key_of(&format!("{node}-"));
    let mut keys = draft.keys_below(Table::Config, HEAD.as_bytes(), None, HEADS_MAX)?;
    if keys.iter().filter(|key| key.starts_with(&of(node))).count() >= HEADS_MAX_OF_ONE {
        return Err(HeadError::Full);
    }
    if keys.len() < HEADS_MAX {
        return Ok(());
    }

    let members: Vec<_> = rows::draft_nodes(draft)?.iter().map(|(_, row)| of(row.node)).chain([of(node)]).collect();
    keys.retain(|key| !members.iter().any(|member| key.starts_with(member)));
    let oldest = oldest(draft, keys)?.ok_or(HeadError::Full)?;
    Ok(draft.remove(Table::Config, &oldest)?)
}

/// Returns the key of the least recently updated head.
fn oldest(draft: &mut Draft<'_>, keys: Vec<Vec<u8>>) -> Result<Option<Vec<u8>>, Refusal> {
    let mut oldest = None;
    for key in keys {
        let Some(opened) = draft.get(Table::Config, &key)? else { continue };
        let taken = decode(opened.body.expose())?.1.taken;
        if oldest.as_ref().is_none_or(|(least, _)| taken < *least) {
            oldest = Some((taken, key));
        }
    }
    Ok(oldest.map(|(_, key)| key))
}
