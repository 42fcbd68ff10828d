//! The state of the channels, for the API and the metrics. Only the leader knows of failures.

use keyward_api::notifications::ChannelStatus;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;

use crate::channel;
use crate::delivery::{Deliveries, WORK};
use crate::queue::{self, Queue};

/// All channels, sorted by name.
///
/// # Errors
/// The node is sealed, or a row cannot be read.
pub fn channels(worker: &Worker) -> Result<Vec<ChannelStatus>, Refusal> {
    let mut queues = queue::load(worker)?;
    queues.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    queues.iter().filter(|queue| !queue.is_deleted()).map(|queue| of(worker, queue)).collect()
}

/// The calls of this node that succeeded, and those that failed.
pub fn calls(app: &App) -> (u64, u64) {
    let deliveries = &app.state::<Deliveries>().0;
    (deliveries.succeeded.get(), deliveries.failed.get())
}

pub(crate) fn of(worker: &Worker, queue: &Queue) -> Result<ChannelStatus, Refusal> {
    let channel = channel::load(worker, queue.id)?;
    let now = worker.app.barrier.now();
    let key = channel::key(queue.id);

    // Another leader may have delivered what this node could not.
    let last_error = worker.app.state::<Deliveries>().0.of(&key).last_error.filter(|_| queue.has_work());
    let time = |at: Timestamp| at.rounded_to_second().rfc3339();
    let age_s = |at: Timestamp| u64::try_from(now.seconds() - at.seconds()).unwrap_or(0);

    Ok(ChannelStatus {
        signing_key: None,
        name: queue.name.clone(),
        origin: channel.origin(),
        format: channel.format.name().to_owned(),
        events: queue.events.clone(),
        previous_key_until: channel
            .previous_keys
            .iter()
            .map(|(_, until)| *until)
            .filter(|at| now < *at)
            .max()
            .map(time),
        ca_cert: channel.ca_cert,
        queued: queue.len(),
        oldest_seconds: queue.oldest(worker)?.map_or(0, age_s),
        dropped: queue.dropped,
        retry_at: WORK.retry_at(worker, &key).filter(|_| last_error.is_some()).map(time),
        last_error,
    })
}
