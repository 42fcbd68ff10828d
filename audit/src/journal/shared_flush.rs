//! Group commit: a background thread flushes once for all asynchronous appenders.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use super::{JournalError, Shared};

/// Appenders waiting for a flush. A ticket covers everything that was in the stream when it was issued.
#[derive(Debug, Default)]
pub(super) struct Queue {
    line: Mutex<Line>,
    /// Signalled when a ticket is issued or the journal is closing.
    called: Condvar,
}

#[derive(Debug, Default)]
struct Line {
    /// The newest ticket.
    drawn: u64,
    /// Highest ticket whose records are durable.
    durable: u64,
    waiting: Vec<(u64, Waker)>,
    stop: bool,
}

/// Future that resolves when the appended records are durable. Returned by
/// [`Journal::append_shared`](super::Journal::append_shared).
#[derive(Debug)]
#[must_use = "the records are not durable until this future resolves"]
pub struct Flushed {
    shared: Arc<Shared>,
    /// `None`: nothing to wait for.
    ticket: Option<u64>,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Line> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Issues a ticket covering the current contents of the stream.
    fn draw(&self) -> u64 {
        let mut line = self.lock();
        line.drawn += 1;
        self.called.notify_one();
        line.drawn
    }

    /// Wakes the flush thread to recheck its state.
    pub(super) fn call(&self) {
        // Hold the lock, or the notification could be lost between the thread's check and its wait.
        let _line = self.lock();
        self.called.notify_one();
    }

    /// Wakes waiters with tickets up to `last`. Releases the lock first, since woken tasks poll immediately.
    fn call_up<'a>(&'a self, mut line: MutexGuard<'a, Line>, last: u64) -> MutexGuard<'a, Line> {
        let (done, waiting): (Vec<_>, Vec<_>) =
            std::mem::take(&mut line.waiting).into_iter().partition(|(ticket, _)| *ticket <= last);
        line.waiting = waiting;
        if done.is_empty() {
            return line;
        }
        drop(line);
        done.into_iter().for_each(|(_, waker)| waker.wake());
        self.lock()
    }

    /// Stops the thread once there are no waiters.
    pub(super) fn stop(&self) {
        self.lock().stop = true;
        self.called.notify_one();
    }
}

impl Shared {
    /// Flushes for all waiters until the journal is closed. A failed flush wakes all of them immediately.
    pub(super) fn flush_for_all(&self) {
        let mut line = self.queue.lock();
        loop {
            let drawn = line.drawn;
            if self.poisoned.load(Ordering::Acquire) {
                line = self.queue.call_up(line, u64::MAX);
            } else if line.durable < drawn {
                drop(line);
                // Segments closed in the meantime were flushed on rotation.
                let segment = Arc::clone(&self.lock().segment);
                let flushed = self.sync_segment(&segment);
                line = self.queue.lock();
                if flushed.is_ok() {
                    line.durable = drawn;
                    line = self.queue.call_up(line, drawn);
                }
                continue;
            }
            if line.stop {
                return;
            }
            line = self.queue.called.wait(line).unwrap_or_else(PoisonError::into_inner);
        }
    }

    pub(super) fn ticket(self: &Arc<Self>) -> Flushed {
        Flushed { shared: Arc::clone(self), ticket: Some(self.queue.draw()) }
    }

    pub(super) fn no_ticket(self: &Arc<Self>) -> Flushed {
        Flushed { shared: Arc::clone(self), ticket: None }
    }
}

impl Future for Flushed {
    type Output = Result<(), JournalError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(own) = self.ticket else { return Poll::Ready(Ok(())) };
        let mut line = self.shared.queue.lock();
        if line.durable >= own {
            return Poll::Ready(Ok(()));
        }
        if let Err(error) = self.shared.check_poison() {
            return Poll::Ready(Err(error));
        }
        match line.waiting.iter_mut().find(|(ticket, _)| *ticket == own) {
            Some((_, waker)) => waker.clone_from(context.waker()),
            None => line.waiting.push((own, context.waker().clone())),
        }
        Poll::Pending
    }
}
