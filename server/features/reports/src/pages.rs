//! Pages of a report. A result of more than one page stays in the memory of the node that made it, so that further
//! pages cost no scan and belong to the same result. Other nodes fetch them from there.

mod basis;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyward_api::reports::Summary;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;
use keyward_core::runtime::app::App;
use keyward_core::runtime::node_call::{self, NodeCall, NodeResponse};
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use keyward_usage::Subject;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

pub(crate) use self::basis::Basis;
use crate::output::Encoded;

/// Seconds for which a result is kept.
const KEPT_S: i64 = 600;
/// The most results that a node keeps, for all tokens and for one. The principal's oldest goes first, or else the
/// oldest of all.
const KEPT_MAX: usize = 256;
const KEPT_PER_TOKEN_MAX: usize = 8;
/// The most bytes that a node keeps beside the newest result, counted without compression. The oldest go first.
const KEPT_BYTES_MAX: usize = 128 << 20;
/// A page ends with the row that reaches this size.
const PAGE_BYTES_MAX: usize = 32 << 20;
/// Time for another member to send a page on a fast network.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

const GONE: &str = "`after` is not the `next` of a page of this report and token, or its result is no longer kept, or \
                    the token's rights have changed: ask for the first page again";

/// The call by which a member asks another for a page of a result that it keeps.
pub const PAGE: NodeCall =
    NodeCall { path: "/node/report-page", handler: |worker, _, body| Box::pin(async move { respond(worker, &body) }) };

/// The token and the route that may read a result.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The token's row key.
    pub(crate) token: [u8; 32],
    pub(crate) report: String,
}

#[derive(Serialize, Deserialize)]
struct PageRequest {
    owner: Owner,
    id: Id,
    from: usize,
    limit: usize,
}

struct CachedReport {
    id: Id,
    owner: Owner,
    session: Arc<Session>,
    basis: Basis,
    until: Timestamp,
    report: Encoded,
}

struct Results {
    /// The oldest first.
    kept: Mutex<VecDeque<Arc<CachedReport>>>,
    bytes: Share,
}

impl FromApp for Results {
    fn from_app(app: &App) -> Self {
        Self { kept: Mutex::default(), bytes: Share::new(app, "results of reports", KEPT_BYTES_MAX) }
    }
}

impl NodeState for Results {
    fn on_seal(&self) {
        self.kept.lock().clear();
    }

    fn is_in_use(&self, app: &App) -> bool {
        let kept = self.kept.lock();
        kept.back().is_some_and(|newest| app.barrier.now() < newest.until)
    }
}

/// The JSON of the first page. Keeps the result if there are more. The basis is from before the report was made.
pub(crate) fn first(
    worker: &Worker,
    (owner, session, basis): (Owner, &Arc<Session>, Basis),
    mut report: Encoded,
    limit: usize,
) -> Result<Vec<u8>, Refusal> {
    report.summary = Summary { report: owner.report.clone(), ..report.summary };
    let barrier = &worker.app.barrier;
    let id = Id::random(worker.app.barrier.entropy());
    let (page, has_more) = render(worker, &report, id, 0, limit)?;
    let mut results = results(worker);
    if !has_more {
        return Ok(page);
    }

    // A seal before the lock was taken has already cleared the results.
    if barrier.is_sealed() {
        return Err(Refusal::Sealed);
    }

    let is_own = |kept: &Arc<CachedReport>| kept.owner.token == owner.token;
    if results.iter().filter(|kept| is_own(kept)).count() >= KEPT_PER_TOKEN_MAX
        && let Some(oldest) = results.iter().position(is_own)
    {
        results.remove(oldest);
    }

    let subject = Subject::of(worker, session).id();
    let bytes =
        |results: &VecDeque<Arc<CachedReport>>| results.iter().map(|kept| kept.report.rows.bytes()).sum::<usize>();
    let bytes_max = worker.app.state::<Results>().bytes.limit(bytes(&results) + report.rows.bytes());
    while results.len() >= KEPT_MAX || bytes(&results) > bytes_max {
        // A subject with many tokens displaces its own results first.
        let own = results.iter().position(|kept| Subject::of(worker, &kept.session).id() == subject);
        results.remove(own.unwrap_or(0));
    }

    let session = Arc::clone(session);
    let until = barrier.now().plus_seconds(KEPT_S);
    results.push_back(Arc::new(CachedReport { id, owner, session, basis, until, report }));
    Ok(page)
}

/// The JSON of the page that follows `after`.
pub(crate) async fn later(worker: &Worker, owner: Owner, after: &str, limit: usize) -> Result<Vec<u8>, Refusal> {
    let (node, id, from) = position(after).ok_or(Refusal::malformed(GONE))?;
    let wanted = PageRequest { owner, id, from, limit };
    if node == worker.app.cluster.number() {
        return find(worker, &wanted);
    }
    let body = serde_json::to_vec(&wanted).map_err(Refusal::internal)?;
    match node_call::call_member(worker, node, &PAGE, body.into(), (FETCH_TIMEOUT, 2 * PAGE_BYTES_MAX)).await {
        Some(NodeResponse { status: 200, body }) => Ok(body.into()),
        _ => Err(Refusal::malformed(GONE)),
    }
}

fn respond(worker: &Worker, body: &Bytes) -> NodeResponse {
    let page = serde_json::from_slice(body).ok().and_then(|wanted| find(worker, &wanted).ok());
    page.map_or(NodeResponse::status(404), |page| NodeResponse { status: 200, body: page.into() })
}

fn find(worker: &Worker, wanted: &PageRequest) -> Result<Vec<u8>, Refusal> {
    let kept = results(worker).iter().find(|kept| kept.id == wanted.id && kept.owner == wanted.owner).cloned();
    let kept = kept.ok_or(Refusal::malformed(GONE))?;
    // The rows were chosen by the token's rights at that time, so a change of those ends the result.
    if Basis::of(worker, &kept.session)? != kept.basis {
        return Err(Refusal::malformed(GONE));
    }
    Ok(render(worker, &kept.report, wanted.id, wanted.from, wanted.limit)?.0)
}

/// The results that have not expired.
fn results(worker: &Worker) -> MutexGuard<'_, VecDeque<Arc<CachedReport>>> {
    let mut results = worker.app.state::<Results>().kept.lock();
    let now = worker.app.barrier.now();
    results.retain(|kept| kept.until > now);
    results
}

/// Returns a page as a [`Report`](keyward_api::reports::Report), and whether another follows.
fn render(worker: &Worker, report: &Encoded, id: Id, from: usize, limit: usize) -> Result<(Vec<u8>, bool), Refusal> {
    let Some((start, ends)) = report.rows.offsets.get(from..).and_then(<[usize]>::split_first) else {
        return Err(Refusal::malformed(GONE));
    };

    let count = ends.len().min(limit).min(ends.partition_point(|end| end - start < PAGE_BYTES_MAX) + 1);
    let rows = ends.iter().take(count).next_back().map_or(0..0, |end| *start..end - 1);
    let has_more = count < ends.len();
    let next = has_more.then(|| format!("\"{}.{}.{}\"", worker.app.cluster.number(), id.to_uuid(), from + count));
    let mut page = serde_json::to_vec(&report.summary).map_err(Refusal::internal)?;
    // The rows are JSON already, so they are spliced in before the summary's closing brace.
    page.pop();

    let tail = format!("],\"next\":{}}}", next.as_deref().unwrap_or("null"));
    page.extend_from_slice(b",\"rows\":[");
    page.reserve_exact(rows.len() + tail.len());
    report.rows.copy(rows, &mut page).map_err(Refusal::internal)?;
    page.extend_from_slice(tail.as_bytes());
    Ok((page, has_more))
}

/// Parses a `next` into the number of a node, the id of its result, and the index of a row.
fn position(text: &str) -> Option<(u64, Id, usize)> {
    let (node, rest) = text.split_once('.')?;
    let (id, from) = rest.split_once('.')?;
    Some((node.parse().ok()?, Id::from_uuid(id)?, from.parse().ok()?))
}
