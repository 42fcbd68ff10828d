//! Keeps copies of the other members' files, so that their counts outlast them. The copy of a removed member spreads to
//! all nodes, also to those that join later.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{Job, RunsOn, repeat};
use keyward_core::runtime::node_call::{self, NodeCall, NodeResponse};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use keyward_peers::rows;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::folder::{self, Folder, Mark, Update};
use crate::indexer::{Indexer, Position};
use crate::node::{SAVE_INTERVAL, run_blocking};
use crate::{members, tenants};

/// Seconds for which a member passes counted requests to the leader after a hand-over. It must be removed within them.
const HAND_OVER_S: i64 = 10;
/// The time and size limits of a list of tenants.
const LIST_LIMITS: (Duration, usize) = (Duration::from_secs(2), 16 << 20);
/// The same for the files of one tenant.
const FILES_LIMITS: (Duration, usize) = (Duration::from_secs(60), 1 << 30);

/// The call by which a member copies an index from another.
pub const COPY: NodeCall = NodeCall { path: "/node/index", handler: |worker, _, body| Box::pin(respond(worker, body)) };

pub(crate) const JOB: Job = Job {
    name: "copies of read counts",
    run: |worker, mut stop| {
        Box::pin(async move {
            let schedule = (RunsOn::EveryNode, SAVE_INTERVAL);
            let copying = repeat(worker, stop.clone(), "copies of read counts", schedule, copy_all);
            // A stop does not wait for a silent member.
            tokio::select! {
                () = copying => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        })
    },
};

/// The start of a node, and the number of its writes since then.
type Revision = (Timestamp, u64);

#[derive(Serialize, Deserialize)]
enum Question {
    List { after: Option<Revision>, is_leaving: bool },
    Files(Id, Mark),
}

#[derive(Serialize, Deserialize)]
struct List {
    /// `None` if the node has no copy.
    position: Option<Position>,
    revision: Revision,
    tenants: Vec<Id>,
}

#[derive(Default)]
pub(crate) struct Copies {
    /// By member, the revision that its copy has. Locked while that copy is written.
    revisions: Mutex<HashMap<u64, Arc<tokio::sync::Mutex<Option<Revision>>>>>,
    /// By member, the number of removals at which its copies of removed members were last compared.
    compared: Mutex<HashMap<u64, usize>>,
    /// Locked during every use of the files of a copy.
    pub(crate) files: Mutex<()>,
    /// The end of this node's hand-over in nanoseconds, or 0.
    handed_over_until: AtomicI64,
}

/// The folder of all copies.
pub(crate) fn all(app: &App) -> PathBuf {
    app.state::<Indexer>().root.join("members")
}

pub(crate) fn root(app: &App, member: u64) -> PathBuf {
    all(app).join(format!("{member:016x}"))
}

pub(crate) fn is_handed_over(app: &App) -> bool {
    let until = app.state::<Copies>().handed_over_until.load(Ordering::SeqCst);
    until != 0 && app.barrier.now().0 < until
}

/// Completes the copy of a member that is about to be removed. A failure becomes a gap.
pub(crate) async fn take_over(worker: &Worker, member: u64) {
    let has_index = sources(worker).is_ok_and(|sources| sources.contains(&member));
    // The first pass leaves little for the second, which has a time limit.
    if has_index && copy(worker, member, member, false).await.is_some() {
        // It may have the only complete copy of a member that left just before it.
        copy_removed(worker, member).await;
        copy(worker, member, member, true).await;
    }
}

/// Gets the copies that the leader has taken over, without waiting for the next turn of the job.
pub(crate) async fn follow_leader(worker: &Worker) {
    let leader = worker.app.barrier.node().leadership().borrow().leader;
    if let Some(leader) = leader
        && sources(worker).is_ok_and(|sources| sources.contains(&leader))
    {
        copy_removed(worker, leader).await;
    }
}

/// The other members.
fn sources(worker: &Worker) -> Result<Vec<u64>, Refusal> {
    let mut nodes = rows::nodes(worker.reader())?;
    nodes.retain(|(number, _)| *number != worker.app.cluster.number());
    Ok(nodes.into_iter().map(|(number, _)| number).collect())
}

async fn copy_all(worker: &Worker) -> Result<(), Refusal> {
    let copying = sources(worker)?.into_iter().map(|source| async move {
        if !worker.app.is_replica() {
            copy(worker, source, source, false).await;
        }
        copy_removed(worker, source).await;
    });
    join_all(copying).await;
    Ok(())
}

/// Takes the better copies of removed members from `source`, once after each removal.
async fn copy_removed(worker: &Worker, source: u64) -> Option<()> {
    let removals = rows::removals(worker.reader()).ok()?;
    let compared = &worker.app.state::<Copies>().compared;
    if compared.lock().get(&source) != Some(&removals.len()) {
        for &(removed, _) in &removals {
            copy(worker, source, removed, false).await?;
        }
        compared.lock().insert(source, removals.len());
    }
    Some(())
}

/// Updates the copy of the index of `owner` from `source`; `None` after a failure.
async fn copy(worker: &Worker, source: u64, owner: u64, is_leaving: bool) -> Option<()> {
    let app = &worker.app;
    let revision = Arc::clone(app.state::<Copies>().revisions.lock().entry(owner).or_default());
    let mut revision = revision.lock().await;
    let began = app.barrier.now();
    let list: List = ask(worker, source, (owner, Question::List { after: *revision, is_leaving }), LIST_LIMITS).await?;
    let Some(mut position) = list.position else { return Some(()) };
    let copied_until = Position::load(&root(app, owner)).and_then(|known| known.history.saved);
    if source == owner {
        // On this node's clock, like the time of a removal. A restart ends a hand-over.
        let is_same_run = revision.is_some_and(|(start, _)| start == list.revision.0);
        let earlier = if is_same_run { copied_until } else { None };
        position.history.saved = earlier.max(Some(began.plus_seconds(if is_leaving { HAND_OVER_S } else { 0 })));
    } else if position.history.saved <= copied_until {
        return Some(());
    }

    // A node that lags would take the files of a new tenant for those of a deleted one, and remove them.
    if tenants::existing(app, list.tenants.clone()).ok()? != list.tenants {
        return None;
    }

    for tenant in list.tenants {
        let folder = Folder::of(&root(app, owner), tenant);
        let known = folder.end().ok()?;
        let update: Update = ask(worker, source, (owner, Question::Files(tenant, known)), FILES_LIMITS).await?;
        write(app, move |_| folder.copy(known, &update)).await?;
    }

    write(app, move |app| position.store(&root(app, owner))).await?;
    *revision = Some(list.revision);
    Some(())
}

async fn write(app: &Arc<App>, work: impl FnOnce(&App) -> io::Result<()> + Send + 'static) -> Option<()> {
    let written = run_blocking(app, |app| {
        let _files = app.state::<Copies>().files.lock();
        work(app)
    });
    written.await.inspect_err(|error| tracing::warn!(error = %error, "cannot copy the read counts of a member")).ok()
}

async fn ask<T: DeserializeOwned>(
    worker: &Worker,
    source: u64,
    question: (u64, Question),
    limits: (Duration, usize),
) -> Option<T> {
    let body = postcard::to_vec(&question).ok()?;
    let response = node_call::call_member(worker, source, &COPY, body.into(), limits).await;
    postcard::from_bytes(&response.filter(|response| response.status == 200)?.body).ok()
}

async fn respond(worker: &Worker, body: Bytes) -> NodeResponse {
    let Ok((owner, question)) = postcard::from_bytes::<(u64, Question)>(&body) else {
        return NodeResponse::status(400);
    };
    members::response(Ok(run_blocking(&worker.app, move |app| answer(app, owner, &question)).await.ok()))
}

fn answer(app: &App, owner: u64, question: &Question) -> io::Result<Vec<u8>> {
    let indexer = app.state::<Indexer>();
    let copies = app.state::<Copies>();
    let is_own = owner == app.cluster.number();
    let root = if is_own { indexer.root.clone() } else { root(app, owner) };
    let encoded = match *question {
        Question::List { after, is_leaving } if is_own && app.config.usage.enabled => {
            if is_leaving {
                copies.handed_over_until.store(app.barrier.now().plus_seconds(HAND_OVER_S).0, Ordering::SeqCst);
            }
            let position = Some(indexer.catch_up(app)?);
            let writes = indexer.writes.lock();
            let tenants = match after {
                Some((start, count)) if start == app.started => writes.tenants_after(count),
                _ => folder::tenants(&root)?,
            };
            let tenants = tenants::existing(app, tenants)?;
            postcard::to_vec(&List { position, revision: (app.started, writes.count), tenants })
        }
        Question::List { .. } => {
            let position = Position::load(&root);
            let tenants = tenants::existing(app, folder::tenants(&root)?)?;
            postcard::to_vec(&List { position, revision: Revision::default(), tenants })
        }
        Question::Files(tenant, known) => {
            let _files = copies.files.lock();
            let writes = indexer.writes.lock();
            let folder = Folder::of(&root, tenant);
            let update = folder.read_after(known)?;
            drop(writes);
            postcard::to_vec(&update)
        }
    };
    encoded.map_err(io::Error::other)
}

impl NodeState for Copies {
    fn is_shared() -> bool {
        true
    }
}
