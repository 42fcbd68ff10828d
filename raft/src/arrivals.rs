//! Batched delivery of command outcomes and read points to the threads that wait for them.
//!
//! Waking a task from another thread costs a system call. The waiters of a batch belong to only a few threads, so the
//! results are sent as one message per thread and dispatched there, where waking a task is almost free.

use tokio::sync::{mpsc, oneshot};

/// Delivers one batch of results to its waiters.
type Deal = Box<dyn FnOnce() + Send>;

/// The queue through which one thread receives its results. Clones share the queue.
#[derive(Clone, Debug)]
pub struct Arrivals(mpsc::UnboundedSender<Deal>);

/// The receiving end of a [`CompletionQueue`]. It delivers results on the waiting thread.
pub struct Dealer(mpsc::UnboundedReceiver<Deal>);

impl Arrivals {
    /// Creates a queue for one thread. That thread must run the dispatcher as a task while it waits for results.
    pub fn new() -> (Self, Dealer) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self(sender), Dealer(receiver))
    }

    fn bring<T: Send + 'static>(&self, parcel: Vec<(oneshot::Sender<T>, T)>) {
        // If the dispatcher is gone, deliver from this thread.
        if let Err(mpsc::error::SendError(deal)) = self.0.send(Box::new(|| tell_each(parcel))) {
            deal();
        }
    }
}

impl Dealer {
    /// Runs until the last clone of the [`CompletionQueue`] is dropped.
    pub async fn run(mut self) {
        while let Some(deal) = self.0.recv().await {
            deal();
        }
    }
}

impl std::fmt::Debug for Dealer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompletionDispatcher").finish_non_exhaustive()
    }
}

fn tell_each<T>(parcel: Vec<(oneshot::Sender<T>, T)>) {
    for (sender, answer) in parcel {
        sender.send(answer).ok(); // the receiver may have been dropped
    }
}

/// The sending end for one result. Dropping it closes the receiver.
pub(crate) struct Waiter<T> {
    sender: oneshot::Sender<T>,
    arrivals: Option<Arrivals>,
}

impl<T> Waiter<T> {
    /// Creates a waiter and its receiver. The result is delivered through `completions`, if given.
    pub(crate) fn new(arrivals: Option<&Arrivals>) -> (Self, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, arrivals: arrivals.cloned() }, receiver)
    }
}

/// Delivers many results, waking each thread once.
pub(crate) fn tell_all<T: Send + 'static>(told: impl IntoIterator<Item = (Waiter<T>, T)>) {
    let mut parcels: Vec<(Arrivals, Vec<_>)> = Vec::new();
    for (Waiter { sender, arrivals }, answer) in told {
        let Some(arrivals) = arrivals else {
            sender.send(answer).ok();
            continue;
        };
        match parcels.iter_mut().find(|(place, _)| place.0.same_channel(&arrivals.0)) {
            Some((_, parcel)) => parcel.push((sender, answer)),
            None => parcels.push((arrivals, vec![(sender, answer)])),
        }
    }
    for (arrivals, parcel) in parcels {
        arrivals.bring(parcel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn delivers_results_with_and_without_a_dispatcher() {
        let (arrivals, dealer) = Arrivals::new();
        let (elsewhere, gone) = Arrivals::new();
        drop(gone);
        let places = [Some(&arrivals), Some(&elsewhere), None];
        let (waiters, waiting): (Vec<_>, Vec<_>) = (0..9).map(|n| Waiter::new(places[n % 3])).unzip();
        tell_all(waiters.into_iter().zip(0..));
        drop(arrivals);
        let mut dealer = Some(dealer);
        for (n, mut waiting) in waiting.into_iter().enumerate().rev() {
            if n % 3 == 0
                && let Some(dealer) = dealer.take()
            {
                assert!(waiting.try_recv().is_err(), "the result is delivered by the dispatcher");
                dealer.run().await;
            }
            assert_eq!(waiting.try_recv(), Ok(n));
        }
    }
}
