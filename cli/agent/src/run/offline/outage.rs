//! Tells an outage from a denial, and stops waiting for a server that is silent.

use std::sync::PoisonError;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use keyward_api::error::Code;
use keyward_sdk::{Client, Error, Fault, Setting, Unreachable};

use super::OfflineCopy;
use crate::run::fetch::Value;
use crate::token::has_token_ended;

/// The time in which some node must say that it can serve. Most elections take less.
const PATIENCE: Duration = Duration::from_secs(4);
/// A machine waits twice: for the login in its lines, and for `run`.
const MACHINE_PATIENCE: Duration = Duration::from_millis(2300);
/// The time before the nodes are asked, or asked again. Most requests take less.
const PAUSE: Duration = Duration::from_millis(250);
/// The same after one was healthy.
const HEALTHY_PAUSE: Duration = Duration::from_secs(2);
/// The time for which a node is asked before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(100);
/// How soon the wait for a request notices an outage.
const POLL: Duration = Duration::from_millis(20);
/// After a failed login, the time in which another node must say that it can serve.
pub(in crate::run) const HEALTH_TIMEOUT: Duration = Duration::from_millis(1500);

/// What the result of a read says about the copy of its secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// It may be used for this many seconds.
    Permitted(u32),
    /// The secret is denied, gone, or no longer permitted offline.
    Refused,
    /// The caller is disabled.
    Blocked,
    /// The token has expired, or was revoked or blocked. The server does not say which.
    TokenEnded,
    /// The server has not decided.
    Unknown,
}

impl Meaning {
    pub(super) fn of(result: &Result<Value, Error>) -> Self {
        match result {
            Ok(value) => value.offline_s.map_or(Self::Refused, Self::Permitted),
            Err(Error::Refused(refusal)) if refusal.is(Code::ENTITY_DISABLED) => Self::Blocked,
            // These have the status of an ended token.
            Err(Error::Refused(refusal)) if refusal.is(Code::NEEDS_BOUND_TOKEN) || refusal.missing().is_some() => {
                Self::Refused
            }
            Err(error) if has_token_ended(error) => Self::TokenEnded,
            Err(Error::NotFound(..)) => Self::Refused,
            Err(Error::Refused(refusal)) if is_decision(refusal.status) => Self::Refused,
            Err(_) => Self::Unknown,
        }
    }
}

/// Whether a status can be the server's decision about a read. The login page of a network, a proxy that wants a
/// password, and a rate limit say nothing about the caller's rights.
const fn is_decision(status: u16) -> bool {
    matches!(status, 400..=499) && !matches!(status, 407 | 408 | 421 | 429)
}

/// Whether no node could serve: there is no connection, or a node or a proxy has answered with a 5xx status.
pub fn is_outage(error: &Error) -> bool {
    matches!(error, Error::Unreachable(_)) || matches!(error, Error::Refused(refusal) if refusal.status >= 500)
}

impl OfflineCopy {
    /// Returns the first of `nodes` to say that it can serve. Each has a short head start, so one question is usually
    /// enough. If none does, the time since `began` counts towards the next [`OfflineCopy::unless_down`].
    pub fn first_healthy(&self, began: Instant, nodes: impl Iterator<Item = (Setting, Client)>) -> Option<Setting> {
        let time = self.patience().saturating_sub(PAUSE);
        let (sender, answers) = channel();
        for (node, client) in nodes {
            let sender = sender.clone();
            thread::Builder::new()
                .spawn(move || sender.send(client.has_healthy_node(time).then_some(node)).is_ok())
                .ok();
            if let Ok(Some(node)) = answers.recv_timeout(HEAD_START) {
                return Some(node);
            }
        }
        drop(sender);

        while let Ok(answer) = answers.recv_timeout(time.saturating_sub(began.elapsed())) {
            if answer.is_some() {
                return answer;
            }
        }
        *self.down_since.lock().unwrap_or_else(PoisonError::into_inner) = Some(began);
        None
    }

    /// Waits for `work` for as long as a node is healthy, so that a slow server or a rate limit is no outage.
    ///
    /// # Errors
    /// `work` fails, or no node is healthy.
    pub fn unless_down<T: Send + 'static>(
        &self,
        client: &Client,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let since = self.down_since.lock().unwrap_or_else(PoisonError::into_inner).take();
        let end = since.unwrap_or_else(Instant::now) + self.patience();
        let result = begin(work)?;

        // The nodes are asked in another thread, so that a late answer does not hold up the result.
        let (_waiting, done) = channel();
        let asker = client.plain();
        let watch = begin(move || wait_for_outage(&asker, end, &done))?;
        loop {
            match result.recv_timeout(POLL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) if watch.try_recv().is_err() => {}
                Err(_) => return result.try_recv().unwrap_or_else(|_| Err(silence(client))),
            }
        }
    }

    const fn patience(&self) -> Duration {
        if self.login.is_some() { PATIENCE } else { MACHINE_PATIENCE }
    }
}

/// Returns when no node has been healthy until `end`, or when the sender of `done` is dropped. Each healthy answer
/// moves the end.
fn wait_for_outage(client: &Client, mut end: Instant, done: &Receiver<()>) {
    let left_until = |end: Instant| end.saturating_duration_since(Instant::now());
    let mut pause = PAUSE;
    while done.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) && Instant::now() < end {
        if client.has_healthy_node(left_until(end)) {
            pause = HEALTHY_PAUSE;
            end = Instant::now() + HEALTHY_PAUSE + PATIENCE;
        } else {
            pause = PAUSE.min(left_until(end));
        }
    }
}

/// Waits for `work` at most for this time.
pub(super) fn within<T: Send + 'static>(
    time: Duration,
    client: &Client,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    begin(work)?.recv_timeout(time).unwrap_or_else(|_| Err(silence(client)))
}

/// A request cannot be cancelled, so its thread is left to end by itself.
fn begin<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<Receiver<T>, Error> {
    let (sender, result) = sync_channel(1);
    let started = thread::Builder::new().spawn(move || sender.send(work()).is_ok());
    started.map(|_| result).map_err(|error| Error::Local(format!("cannot start a thread: {error}")))
}

fn silence(client: &Client) -> Error {
    let address = &client.target().address;
    Error::Unreachable(Box::new(Unreachable {
        address: address.value.clone(),
        origin: address.origin.clone(),
        fault: Fault::Timeout,
        authority: client.options().authority.clone(),
        proxy: None,
    }))
}
