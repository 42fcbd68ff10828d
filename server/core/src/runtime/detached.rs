//! Lets writes finish even if the client disconnects.
//!
//! A disconnect drops the connection's future. Work that may change state then continues in its own task on the same
//! thread, and a stopping worker waits for it.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::sync::Notify;

/// Tracks the requests of one thread that run to completion even if their client disconnects.
#[derive(Debug, Default)]
pub struct Begun {
    under_way: Cell<usize>,
    ended: Notify,
}

/// Counts one tracked request until it is dropped.
struct UnderWay(Rc<Begun>);

/// A future that is spawned as a task if dropped early. It is not spawned up front, because disconnects are rare and a
/// task costs more than polling inline.
#[must_use = "it begins when it is awaited, or dropped"]
pub struct Work<T: 'static>(Option<Pin<Box<dyn Future<Output = T>>>>);

impl<T> Future for Work<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Polling after completion stays pending forever, which the `Future` contract allows.
        let Some(work) = &mut self.0 else { return Poll::Pending };
        let ended = work.as_mut().poll(context);
        if ended.is_ready() {
            self.0 = None;
        }
        ended
    }
}

impl<T> Drop for Work<T> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take() {
            drop(tokio::task::spawn_local(work));
        }
    }
}

impl Begun {
    /// Runs `work` to completion, even if the returned future is dropped.
    pub fn run<T>(self: &Rc<Self>, work: impl Future<Output = T> + 'static) -> Work<T> {
        self.under_way.set(self.under_way.get() + 1);
        let under_way = UnderWay(Rc::clone(self));
        Work(Some(Box::pin(async move {
            let _under_way = under_way;
            work.await
        })))
    }

    /// Waits until all tracked work has finished.
    pub async fn all_ended(&self) {
        while self.under_way.get() > 0 {
            self.ended.notified().await;
        }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.under_way.set(self.0.under_way.get() - 1);
        self.0.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::runtime::{Builder, LocalOptions};

    use super::*;

    #[test]
    fn dropped_work_runs_to_completion() {
        let runtime = Builder::new_current_thread().build_local(LocalOptions::default()).unwrap();
        runtime.block_on(async {
            let (begun, done) = (Rc::new(Begun::default()), Rc::new(Cell::new(0)));
            for polled in [false, true, true] {
                let done = Rc::clone(&done);
                let mut work = begun.run(async move {
                    tokio::task::yield_now().await;
                    done.set(done.get() + 1);
                });
                if polled {
                    let first = poll_fn(|context| Poll::Ready(Pin::new(&mut work).poll(context))).await;
                    assert!(first.is_pending());
                }
            }
            begun.all_ended().await;
            assert_eq!(done.get(), 3);
            assert_eq!(begun.run(async { 7 }).await, 7);
            begun.all_ended().await;
        });
    }
}
