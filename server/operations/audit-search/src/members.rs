//! Calls the other members, and limits the work that a member does on its files.

use std::io;
use std::time::Duration;

use keyward_api::audit::search::Cause;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::node_call::{self, NodeCall};
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_peers::rows;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

/// Searches and checks that a node runs at a time.
const AUDIT_READERS_MAX: usize = 2;
/// The time for which a further one waits. Then the member is missing from the result; if all are, the caller gets 429.
const AUDIT_WAIT_MAX: Duration = Duration::from_secs(1);
/// Time for a member to answer on a fast network, including its wait. Beyond it, the member is reported as missing.
pub(crate) const AUDIT_ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Size limit of an answer.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// The numbers and names of all members.
pub(crate) fn all(worker: &Worker) -> Result<Vec<(u64, String)>, Refusal> {
    let cluster = &worker.app.cluster;
    let others = rows::nodes(worker.reader())?.into_iter().filter(|(number, _)| *number != cluster.number());
    let mut members: Vec<_> = others.map(|(number, row)| (number, row.name)).collect();
    members.push((cluster.number(), cluster.name().to_owned()));
    members.sort_unstable();
    Ok(members)
}

/// Calls another member.
pub(crate) async fn ask<T: DeserializeOwned>(
    worker: &Worker,
    member: u64,
    call: &NodeCall,
    query: &impl Serialize,
) -> Result<T, Cause> {
    ask_within(worker, member, call, query, AUDIT_ANSWER_TIMEOUT).await
}

/// Like [`ask`], with another timeout.
pub(crate) async fn ask_within<T: DeserializeOwned>(
    worker: &Worker,
    member: u64,
    call: &NodeCall,
    query: &impl Serialize,
    time_max: Duration,
) -> Result<T, Cause> {
    let body = serde_json::to_vec(query).map_err(|_| Cause::NoAnswer)?;
    let response = node_call::call_member(worker, member, call, body.into(), (time_max, ANSWER_BYTES_MAX));
    response.await.and_then(|response| response.parse()).unwrap_or(Err(Cause::NoAnswer))
}

struct Turns(Permits);

impl FromApp for Turns {
    fn from_app(app: &App) -> Self {
        Self(Permits::new(app, "audit readers", AUDIT_READERS_MAX))
    }
}

impl NodeState for Turns {}

/// Runs `read` on a thread for blocking work, when it is its turn.
pub(crate) async fn read_files<T: Send + 'static>(
    app: &App,
    read: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Cause> {
    let turn = timeout(AUDIT_WAIT_MAX, app.state::<Turns>().0.acquire()).await.map_err(|_| Cause::Busy)?;
    // The thread holds the turn, since it goes on if the caller goes away.
    let result = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        read()
    });
    result.await.map_err(io::Error::other).and_then(|result| result).map_err(|error| {
        tracing::warn!(error = %error, "the audit files cannot be read");
        Cause::Unreadable
    })
}
