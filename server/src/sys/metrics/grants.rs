//! Metrics of grants.
//!
//! Only the encrypted row says whether a grant is active. A scrape counts one page of rows itself. If there are more,
//! it reports the last result of a slow count in the background, and starts the next.

use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::metrics::{Label, Replay, Totals};
use keyward_core::pipeline::grants::GrantState;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_policy::grant::GrantStatus;
use keyward_state::tenant::Tenant;

use super::{Collector, Gauges};

/// Rows that are decrypted at once, which takes about a millisecond.
pub(super) const PAGE_ROWS: usize = 200;
/// The pause before each further page.
const PAUSE: Duration = Duration::from_millis(40);

#[derive(Default)]
struct ActiveGrants {
    last: AtomicU64,
    is_counting: AtomicBool,
}

impl NodeState for ActiveGrants {}

impl Collector {
    pub(super) fn grants(&mut self, worker: &Worker, totals: &Totals, gauges: &Gauges) {
        let events = worker.app.state::<GrantState>().counts.all();
        self.counters_by("event", "grant_events", "Grants issued and presented, by outcome", events);
        let replays = Replay::ALL.iter().map(|&kind| (kind.name(), totals.count(|shard| Some(&shard.replays[kind]))));
        self.counters_by("kind", "grant_replays", "Requests that repeated the issue or the use of a grant", replays);

        // If the node is sealed or the state unreadable, other metrics report it.
        let active = active(worker).ok().map(|count| ([("tenant", Tenant::DEFAULT.name())], count + gauges.grants));
        self.gauges("grants_active", "Grants that can be used", active);

        let commits = totals.distribution(|shard| Some(&shard.grant_commits));
        self.histograms(
            "grant_use_commit_seconds",
            "Time to commit a use of a grant",
            [([("protocol", "A")], commits)],
        );
    }
}

fn active(worker: &Worker) -> Result<u64, Refusal> {
    let state = worker.app.state::<ActiveGrants>();
    let (first, after) = count_page(worker, None)?;
    let Some(after) = after else {
        state.last.store(first, Ordering::Relaxed);
        return Ok(first);
    };

    if let Some(worker) = worker.handle()
        && !state.is_counting.swap(true, Ordering::Relaxed)
    {
        drop(tokio::task::spawn_local(count_rest(worker, first, after)));
    }

    Ok(state.last.load(Ordering::Relaxed).max(first))
}

async fn count_rest(worker: Rc<Worker>, first: u64, after: Vec<u8>) {
    let state = worker.app.state::<ActiveGrants>();
    if let Ok(rest) = count_after(&worker, Some(after)).await {
        state.last.store(first + rest, Ordering::Relaxed);
    }
    state.is_counting.store(false, Ordering::Relaxed);
}

/// Slowly counts the active grants of the pages that follow a result of [`count_page`].
pub(in crate::sys) async fn count_after(worker: &Worker, mut after: Option<Vec<u8>>) -> Result<u64, Refusal> {
    let mut count = 0;
    while after.is_some() {
        tokio::time::sleep(PAUSE).await;
        let (more, next) = count_page(worker, after.as_deref())?;
        count += more;
        after = next;
    }
    Ok(count)
}

/// Counts the active grants of a page, and returns the key after which the next page starts.
pub(in crate::sys) fn count_page(worker: &Worker, after: Option<&[u8]>) -> Result<(u64, Option<Vec<u8>>), Refusal> {
    let (grants, next) = worker.grants_of(None, after, PAGE_ROWS)?;
    let now = worker.app.barrier.effective_now();
    Ok((grants.iter().filter(|(_, grant)| grant.status(now) == GrantStatus::Active).count() as u64, next))
}
