//! Turns for work that is slow by design: a password is hashed for tens of milliseconds, so that guessing is slow, too.
//!
//! It is done beside the event loops, by a few threads at once. Who waits gets a turn in the order of sources, not of requests:
//! ten thousand log-ins from one source keep another source waiting for one of them.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use super::lockout::party;
use crate::error::Refusal;

/// Requests of one source that wait for their turn at once. One more is refused with 429.
pub const WAITING_OF_A_SOURCE_MAX: usize = 64;
/// Requests that wait for their turn at once, of all sources. One more is refused with 503.
pub const WAITING_MAX: usize = 4096;

/// Who works, and who waits for that.
#[derive(Debug)]
pub struct Turns {
    at_once: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    working: usize,
    waiting: usize,
    of_source: BTreeMap<Ipv6Addr, VecDeque<oneshot::Sender<Turn>>>,
    /// Sources that wait, the next one first.
    order: VecDeque<Ipv6Addr>,
}

/// Leave to work. Others wait until it is dropped.
#[derive(Debug)]
pub struct Turn(Arc<Turns>);

impl Turns {
    /// So many work at once.
    pub fn new(at_once: usize) -> Arc<Self> {
        Arc::new(Self { at_once, state: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a turn.
    ///
    /// # Errors
    /// [`Refusal::TooMany`] if this source has too many that wait, [`Refusal::Unavailable`] if all together have.
    pub async fn take(self: &Arc<Self>, source: IpAddr) -> Result<Turn, Refusal> {
        let waits = {
            let mut state = self.lock();
            if state.working < self.at_once && state.waiting == 0 {
                state.working += 1;
                return Ok(Turn(Arc::clone(self)));
            }
            state.queue(party(source))?
        };
        waits.await.map_err(|_| Refusal::internal("a turn was lost"))
    }

    /// Hands a turn on, or takes it back where nobody waits.
    fn pass_on(self: &Arc<Self>) {
        let next = {
            let mut state = self.lock();
            let next = state.next();
            if next.is_none() {
                state.working -= 1;
            }
            next
        };
        if let Some(next) = next {
            // Who went away meanwhile drops the turn, and so passes it on.
            drop(next.send(Turn(Arc::clone(self))));
        }
    }
}

/// Does the work of a turn on a thread that no event loop runs on.
///
/// # Errors
/// [`Refusal::Internal`]: the work panicked, or the server stops.
pub async fn run<T: Send + 'static>(_: &Turn, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
    let done = tokio::task::spawn_blocking(work);
    done.await.map_err(|error| Refusal::internal(format!("slow work of a log-in failed: {error}")))
}

impl State {
    fn queue(&mut self, source: Ipv6Addr) -> Result<oneshot::Receiver<Turn>, Refusal> {
        let waiting = self.of_source.get(&source).map_or(0, VecDeque::len);
        if waiting >= WAITING_OF_A_SOURCE_MAX {
            return Err(Refusal::TooMany(1));
        }
        if self.waiting >= WAITING_MAX {
            return Err(Refusal::Unavailable("too many log-ins at once; try again in a moment".into()));
        }
        let (sender, receiver) = oneshot::channel();
        self.of_source.entry(source).or_default().push_back(sender);
        self.waiting += 1;
        if waiting == 0 {
            self.order.push_back(source);
        }
        Ok(receiver)
    }

    /// The next one that still waits.
    fn next(&mut self) -> Option<oneshot::Sender<Turn>> {
        while let Some(source) = self.order.pop_front() {
            let Some(queue) = self.of_source.get_mut(&source) else { continue };
            let next = queue.pop_front();
            self.waiting -= usize::from(next.is_some());
            if queue.is_empty() {
                self.of_source.remove(&source);
            } else {
                self.order.push_back(source);
            }
            if let Some(next) = next.filter(|next| !next.is_closed()) {
                return Some(next);
            }
        }
        None
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.pass_on();
    }
}

#[cfg(test)]
mod tests;
