//! The job queue of the state machine thread, which stays responsive to shutdown while waiting for disk space.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};

use keyward_storage::{Position, StoreError};
use openraft::storage::EntryResponder;
use tokio::sync::oneshot;

use crate::snapshot::SnapshotData;
use crate::types::{SnapshotMeta, Types};

/// Delay between attempts to apply entries on a full disk.
const FULL_RETRY: Duration = Duration::from_millis(200);

/// The channel that receives a job's result.
pub(crate) type ResultSender<T> = oneshot::Sender<io::Result<T>>;

/// A job for the state machine thread.
pub(crate) enum Job {
    Apply(Vec<EntryResponder<Types>>, ResultSender<()>),
    /// Advances the snapshot, given the most recently observed durable position of the state.
    AdvanceSnapshot(Result<Option<Position>, StoreError>, ResultSender<(SnapshotMeta, SnapshotData)>),
    Install(SnapshotMeta, SnapshotData, ResultSender<()>),
    Stop(ResultSender<()>),
}

/// The receiving end of the job queue.
pub(crate) struct Jobs {
    queue: Receiver<Job>,
    /// Jobs received while another job was waiting.
    deferred: VecDeque<Job>,
}

impl Jobs {
    /// Wraps `queue`.
    pub(crate) fn new(queue: Receiver<Job>) -> Self {
        Self { queue, deferred: VecDeque::new() }
    }

    /// Blocks until the next job. Returns `None` once all senders are dropped.
    pub(crate) fn next(&mut self) -> Option<Job> {
        self.deferred.pop_front().or_else(|| self.queue.recv().ok())
    }

    /// Returns whether the thread should abandon its current job and stop.
    pub(crate) fn is_stopping(&mut self) -> bool {
        loop {
            match self.queue.try_recv() {
                Ok(stop @ Job::Stop(_)) => {
                    self.deferred.push_front(stop);
                    return true;
                }
                Ok(job) => self.deferred.push_back(job),
                Err(TryRecvError::Empty) => return false,
                Err(TryRecvError::Disconnected) => return true,
            }
        }
    }

    /// Waits one retry interval for disk space. Returns `false` if the thread should stop instead.
    pub(crate) fn wait_for_space(&mut self) -> bool {
        let until = Instant::now() + FULL_RETRY;
        loop {
            match self.queue.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(stop @ Job::Stop(_)) => {
                    self.deferred.push_front(stop);
                    return false;
                }
                Ok(job) => self.deferred.push_back(job),
                Err(RecvTimeoutError::Timeout) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
    }
}
