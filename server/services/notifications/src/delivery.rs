//! Delivers the queues: at least once, by the leader, with one task for each channel.
//!
//! A message leaves its queue only after the receiver has accepted it, so a new leader repeats at most one call for
//! each channel. Failures are counted in memory, and a new leader tries at once.

use std::cell::RefCell;
use std::time::Duration;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::runtime::due::TenantJob;
use keyward_core::runtime::job::RunsOn;
use keyward_core::runtime::queue::{Items, Key, Outcome, Work};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_model::{SecretBytes, Table};
use keyward_state::Draft;

use crate::channel;
use crate::notification::Notification;
use crate::queue::{self, Message};
use crate::webhook::{Failure, Kind, Receivers};

/// Time for one call, besides the time to resolve its host name.
const CALL_MAX: Duration = Duration::from_secs(15);
/// The statuses that may be about one body. A firewall in front of a receiver responds with 403 to some users' text.
const REJECTIONS: [u16; 4] = [400, 403, 413, 422];
/// Rejections in a row after which a message is given up, provided that the channel accepts another.
const REJECTIONS_MAX: u32 = 5;

/// The job that delivers notifications.
pub const JOB: TenantJob = TenantJob { next_due: queue::next_due, run: |worker, stop| WORK.job(worker, stop) };

/// The channels that have messages.
pub static WORK: Work = Work {
    name: "notifications",
    on: RunsOn::ResumedLeader,
    items: Items::Listed(waiting),
    group_max: usize::MAX,
    run: |worker, key| Box::pin(run(worker, key)),
};

pub(crate) static CHANNELS: Kind = Kind {
    noun: "channel",
    setting: "notifications.destinations",
    destinations: |app| app.config.notifications.destinations.as_slice(),
    default_destinations: &["*"],
    timeout: CALL_MAX,
};

/// This node's calls, by the key of the channel's row.
#[derive(Default)]
pub(crate) struct Deliveries(pub(crate) Receivers);

fn waiting(worker: &Worker) -> Result<Vec<Key>, Refusal> {
    let keys: Vec<_> = queue::load(worker)?.iter().filter(|it| it.has_work()).map(|it| channel::key(it.id)).collect();
    // New settings or a successful test end the delay.
    for key in keys.iter().filter(|key| worker.app.state::<Deliveries>().0.of(key).last_error.is_none()) {
        WORK.reset(worker, key);
    }
    Ok(keys)
}

async fn run(worker: &Worker, key: &[u8]) -> Result<Outcome, Refusal> {
    let queue = queue::load(worker)?.into_iter().find(|queue| Some(queue.id) == channel::id_of(key));
    let Some(queue) = queue else { return Ok(Outcome::Done) };
    let Err(failure) = drain(worker, queue.id).await else { return Ok(Outcome::Done) };
    let mut receivers = worker.app.state::<Deliveries>().0.lock();
    let calls = receivers.entry(key.to_vec()).or_default();
    if calls.last_error.replace(failure.cause.clone()).is_none() {
        let channel = queue.name.as_str();
        let cause = failure.cause.as_str();
        tracing::warn!(channel, cause, "a notification was not delivered and will be retried");
        WORK.reset(worker, key);
    }

    calls.rejections = if is_rejection(&failure) { calls.rejections.saturating_add(1) } else { 0 };
    Ok(Outcome::Retry(i64::try_from(failure.retry_after.as_secs()).unwrap_or(i64::MAX)))
}

/// Sends messages until none is left, a call fails, or this node may no longer send.
async fn drain(worker: &Worker, id: u64) -> Result<(), Failure> {
    let mut has_reported = false;
    while WORK.on.permits(worker) {
        // The receiver would get the same message again and again if its delivery cannot be stored.
        worker.app.audit_ready()?;

        let Some(queue) = queue::load(worker)?.into_iter().find(|queue| queue.id == id) else { break };
        if queue.is_deleted() {
            write(worker, EventKind::SysConfig, |draft| queue::clear(draft, id)).await?;
            continue;
        }

        // Once in a run, so that reports of a lasting flood do not displace the messages.
        if queue.dropped > queue.reported && queue.urgent.is_empty() && !has_reported {
            let notice = Notification::new("channel.dropped", "Notifications were lost because the queue was full");
            let notice = notice.field("count", queue.dropped - queue.reported);
            send_notice(worker, id, &notice, format!("msg_{id:x}_{}", queue.dropped)).await?;
            write(worker, EventKind::EgressResult, |draft| queue::note_reported(draft, id, queue.dropped)).await?;
            has_reported = true;
            continue;
        }

        let Some((position, message)) = queue.next(worker)? else { break };
        let rejections = worker.app.state::<Deliveries>().0.of(&channel::key(id)).rejections;
        let is_lost = match send(worker, id, &message).await {
            Ok(_) => false,
            // A channel that rejects the notice, too, has a wrong setting, and keeps its messages.
            Err(failure) if is_rejection(&failure) && rejections >= REJECTIONS_MAX - 1 => {
                let notice = Notification::new("channel.dropped", "A notification was lost because it was rejected");
                let notice = notice.field("count", 1).field("event", &message.event);
                send_notice(worker, id, &notice, format!("{}_dropped", message.id)).await.map(|()| true)?
            }
            Err(failure) => return Err(failure),
        };
        write(worker, EventKind::EgressResult, |draft| queue::remove(draft, id, position, is_lost)).await?;
        worker.app.state::<Deliveries>().note_success(id);
    }

    Ok(())
}

async fn send_notice(worker: &Worker, channel: u64, notice: &Notification, id: String) -> Result<(), Failure> {
    let barrier = &worker.app.barrier;
    send(worker, channel, &Message { id, ..Message::new(notice, barrier.now(), barrier.entropy()) }).await?;
    worker.app.state::<Deliveries>().note_success(channel);
    Ok(())
}

/// Makes one call and counts it. Returns the status of a 2xx response.
pub(crate) async fn send(worker: &Worker, id: u64, message: &Message) -> Result<u16, Failure> {
    let app = &worker.app;
    let receivers = &worker.app.state::<Deliveries>().0;
    let call = async {
        let channel = channel::load(worker, id)?;
        let key = channel::key(id);
        let client = receivers.client(app, &CHANNELS, &key, channel.url.expose(), channel.ca_cert.as_deref())?;
        let message = channel.format.with_names(worker, message);
        let body = SecretBytes::new(channel.format.render(&message, &app.address()).to_string().into_bytes());
        client.send(app, (&channel.key, &channel.previous_keys), &message.id, body).await
    };
    let counters = &app.default_tenant().state::<Deliveries>().0;
    call.await.inspect(|_| counters.succeeded.increment()).inspect_err(|_| counters.failed.increment())
}

async fn write(
    worker: &Worker,
    kind: EventKind,
    decide: impl FnMut(&mut Draft<'_>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut audit = AuditContext::for_server(&worker.app.barrier);
    audit.set(kind, "administer", "notifications");
    audit.object = Some("notification");
    worker.write(&RefCell::new(audit), decide).await.map(drop).inspect_err(|refusal| worker.app.note_damage(refusal))
}

/// Whether the receiver objects to the body, so that another one may succeed.
fn is_rejection(failure: &Failure) -> bool {
    failure.status.is_some_and(|status| REJECTIONS.contains(&status.as_u16()))
}

impl Deliveries {
    /// Ends the delay after earlier failures.
    pub(crate) fn note_success(&self, id: u64) {
        if let Some(calls) = self.0.lock().get_mut(&channel::key(id)) {
            (calls.last_error, calls.rejections) = (None, 0);
        }
    }
}

impl NodeState for Deliveries {
    fn on_seal(&self) {
        self.0.lock().clear();
    }

    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Works && channel::id_of(key).is_some() {
            self.0.lock().remove(key);
        }
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}
