//! Compiles rules off the event loops, a bounded number of requests at a time.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::shared_limit::{Permit, Permits};
use crate::runtime::state::{FromApp, NodeState};

/// Most requests in one queue, including the one that runs. One more is refused with 429.
const QUEUED_MAX: usize = 32;

/// The queues of a tenant. There are two, so that callers who may only validate cannot hold up a rollback.
#[derive(Debug)]
pub struct Compiler {
    /// For requests that change nothing.
    pub validations: Queue,
    /// For drafts, activations and rollbacks.
    pub changes: Queue,
}

/// Admits one request at a time, in order of arrival.
#[derive(Debug)]
pub struct Queue {
    queued: Arc<Semaphore>,
    running: Permits,
}

/// Permission to compile. The next request waits until this is dropped.
#[derive(Debug)]
pub struct CompilePermit(Arc<(OwnedSemaphorePermit, Permit)>);

impl Queue {
    fn new(running: Permits) -> Self {
        Self { queued: Arc::new(Semaphore::new(QUEUED_MAX)), running }
    }

    /// Waits until the requests before this one are done.
    ///
    /// # Errors
    /// [`Refusal::TooMany`] if the queue is full.
    pub async fn acquire(&self) -> Result<CompilePermit, Refusal> {
        let queued = Arc::clone(&self.queued).try_acquire_owned().map_err(|_| Refusal::TooMany(1))?;
        Ok(CompilePermit(Arc::new((queued, self.running.acquire().await))))
    }
}

impl CompilePermit {
    /// Runs `work` on a thread of its own.
    ///
    /// # Errors
    /// [`Refusal::Internal`] if the work panicked or the server is stopping.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
        // The thread holds the permit, too: it goes on when the client disconnects.
        let held = Arc::clone(&self.0);
        let done = tokio::task::spawn_blocking(move || {
            let _held = held;
            work()
        });
        done.await.map_err(|error| Refusal::internal(format!("compiling rules failed: {error}")))
    }
}

impl FromApp for Compiler {
    fn from_app(app: &App) -> Self {
        let queue = |name| Queue::new(Permits::new(app, name, 1));
        Self { validations: queue("validations of rules"), changes: queue("changes of rules") }
    }
}

impl NodeState for Compiler {}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn a_full_queue_refuses_and_abandoned_work_keeps_its_permit() {
        let queue = Queue::new(Permits::whole(1));
        let mut context = Context::from_waker(Waker::noop());
        let (finish, finished) = mpsc::channel();
        let permit = queue.acquire().await.unwrap();
        assert!(Box::pin(permit.run(move || finished.recv())).as_mut().poll(&mut context).is_pending());
        drop(permit);

        let mut waiting: Vec<_> = (1..QUEUED_MAX).map(|_| Box::pin(queue.acquire())).collect();
        assert!(waiting.iter_mut().all(|request| request.as_mut().poll(&mut context).is_pending()));
        assert!(matches!(Box::pin(queue.acquire()).as_mut().poll(&mut context), Poll::Ready(Err(Refusal::TooMany(_)))));
        finish.send(()).unwrap();
        for request in waiting {
            request.await.unwrap();
        }
    }
}
