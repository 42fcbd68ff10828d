//! The leader's job: it records deadlines that have passed, and removes old accesses. No right depends on it, because
//! every step judges the deadlines itself.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use keyward_api::break_glass::{ID_PREFIX, State};
use keyward_approvals::Applied;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::rows::works;
use keyward_core::runtime::due::{Due, TenantJob, TenantRows, earliest};
use keyward_core::runtime::job::{self, COMMANDS_PER_RUN, JOB_INTERVAL, RunsOn};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;

use crate::emergency::Emergency;
use crate::notice::Notice;
use crate::rows::{self, OPEN};
use crate::{follow_up, metrics};

/// Seconds for which an ended access is kept, from its request.
const KEPT_S: i64 = 400 * 86_400;
/// The most reviewed accesses that are kept. The oldest go first.
const REVIEWED_KEPT_MAX: usize = 10_000;
/// The most rejected and lapsed requests that are kept of one person. They take no room from reviewed accesses. The
/// oldest requests go first.
const UNUSED_KEPT_PER_PERSON_MAX: usize = 50;
/// The same limit for everybody.
const UNUSED_KEPT_MAX: usize = 5000;
/// Seconds between two removals while accesses end, and while none do.
const SWEEP_INTERVALS_S: (i64, i64) = (60, 86_400);

/// The jobs of this crate.
pub static JOBS: &[TenantJob] = &[TenantJob {
    next_due,
    run: |worker, stop| Box::pin(job::repeat(worker, stop, "break-glass", (RunsOn::Leader, JOB_INTERVAL), step)),
}];

/// Tells the job of changed rows, so that it need not read any.
struct Changes {
    open_prefix: Vec<u8>,
    /// The earliest deadline; 0 if it is not known.
    wake_at: AtomicI64,
    /// Whether an access has ended since the last removal.
    has_ended: AtomicBool,
    swept_at: AtomicI64,
}

/// One bounded step of the job. It reads no row unless something is due or has changed.
///
/// # Errors
/// A row cannot be read or written.
pub async fn step(worker: &Worker) -> Result<(), Refusal> {
    let changes = worker.app.state::<Changes>();
    let now = worker.app.barrier.effective_now();
    if now.0 >= changes.wake_at.load(Ordering::SeqCst) {
        // Set before the rows are read, so that no change is missed.
        changes.wake_at.store(i64::MAX, Ordering::SeqCst);
        let next = record_deadlines(worker, now).await;
        changes.wake_at.fetch_min(next.as_ref().map_or(0, |at| at.0), Ordering::SeqCst);
        next?;
    }

    if now >= changes.next_sweep() {
        changes.has_ended.store(false, Ordering::SeqCst);
        changes.swept_at.store(now.0, Ordering::SeqCst);
        sweep(worker, now).await.inspect_err(|_| changes.has_ended.store(true, Ordering::SeqCst))?;
    }

    Ok(())
}

fn next_due(tenant: &TenantRows<'_>) -> Due {
    let removal = tenant.while_any(Table::Works, works::ENDED_EMERGENCIES)?.map(|_| match tenant.app {
        Some(app) => app.state::<Changes>().next_sweep(),
        None => tenant.every(SWEEP_INTERVALS_S.1),
    });
    earliest([OPEN.next_due(tenant, |open| open.deadline), Ok(removal)])
}

/// Returns the time at which there is more to do.
async fn record_deadlines(worker: &Worker, now: Timestamp) -> Result<Timestamp, Refusal> {
    let open = OPEN.all(&mut Applied::of(worker)?)?;
    let mut deadlines: Vec<_> = open.iter().filter_map(|open| Some((open.deadline?, open.name()))).collect();
    deadlines.sort_unstable();
    for (_, name) in deadlines.iter().take_while(|(at, _)| *at <= now).take(COMMANDS_PER_RUN) {
        record_deadline(worker, name).await?;
    }
    Ok(deadlines.first().map_or(Timestamp::MAX, |(at, _)| *at))
}

/// Writes the next transition of an access, if its deadline has passed.
pub(crate) async fn record_deadline(worker: &Worker, name: &str) -> Result<(), Refusal> {
    let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
    let decide = |draft: &mut Draft<'_>| {
        let Some(mut emergency) = OPEN.get(draft, name)? else { return Ok(None) };
        if !emergency.pass_deadline(draft.now()) {
            return Ok(None);
        }
        let notice = match emergency.state {
            State::Lapsed => Notice::Lapsed,
            State::Closed => Notice::Closed,
            _ => Notice::Overdue,
        };
        notice.write(draft, &audit, &emergency, None).map(|()| Some(notice))
    };
    if let (Some(notice), _) = worker.write(&audit, decide).await? {
        metrics::count(worker, notice);
    }
    Ok(())
}

/// Removes the ended accesses that are too old or too many.
async fn sweep(worker: &Worker, now: Timestamp) -> Result<(), Refusal> {
    let mut kept = RetentionCounts::default();
    let mut after = None;
    loop {
        let mut page = rows::ended(worker, after)?;
        page.emergencies.retain(|emergency| !kept.admits(emergency, now));
        if !page.emergencies.is_empty() {
            let mut audit = AuditContext::for_server(&worker.app.barrier);
            audit.set(EventKind::SysConfig, "", "");
            audit.object = Some("old emergency accesses");
            let remove = |draft: &mut Draft<'_>| {
                page.emergencies.iter().try_for_each(|emergency| {
                    follow_up::forget(draft, emergency)?;
                    rows::remove_ended(draft, emergency.id)
                })
            };
            worker.write(&RefCell::new(audit), remove).await?;
        }

        after = page.next;
        if after.is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

/// The accesses that a removal has kept so far, newest first.
#[derive(Default)]
struct RetentionCounts {
    reviewed: usize,
    unused: usize,
    unused_by_person: HashMap<Id, usize>,
}

impl RetentionCounts {
    fn admits(&mut self, emergency: &Emergency, now: Timestamp) -> bool {
        let take = |count: &mut usize, max: usize| {
            *count += 1;
            *count <= max
        };
        if now >= emergency.created.plus_seconds(KEPT_S) {
            return false;
        }
        if emergency.state == State::Reviewed {
            return take(&mut self.reviewed, REVIEWED_KEPT_MAX);
        }

        take(self.unused_by_person.entry(emergency.requester.owner()).or_default(), UNUSED_KEPT_PER_PERSON_MAX)
            && take(&mut self.unused, UNUSED_KEPT_MAX)
    }
}

impl Changes {
    fn next_sweep(&self) -> Timestamp {
        let interval_s = if self.has_ended.load(Ordering::SeqCst) { SWEEP_INTERVALS_S.0 } else { SWEEP_INTERVALS_S.1 };
        Timestamp(self.swept_at.load(Ordering::SeqCst)).plus_seconds(interval_s)
    }
}

impl Default for Changes {
    fn default() -> Self {
        Self {
            open_prefix: keyward_approvals::rows::key(ID_PREFIX),
            wake_at: AtomicI64::new(0),
            has_ended: AtomicBool::new(true),
            swept_at: AtomicI64::new(0),
        }
    }
}

impl NodeState for Changes {
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Works && key.starts_with(&self.open_prefix) {
            self.wake_at.store(0, Ordering::SeqCst);
        } else if table == Table::Works && key.starts_with(works::ENDED_EMERGENCIES) {
            self.has_ended.store(true, Ordering::SeqCst);
        }
    }

    fn on_snapshot(&self) {
        self.wake_at.store(0, Ordering::SeqCst);
        self.has_ended.store(true, Ordering::SeqCst);
    }

    // A restore replaces the rows of a sealed node.
    fn on_seal(&self) {
        self.on_snapshot();
    }
}
