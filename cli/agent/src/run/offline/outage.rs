//! Tells an outage from a denial, and stops waiting for a server that is silent.

use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use keyward_api::error::Code;
use keyward_sdk::{Client, Error, Fault, Unreachable};

use crate::run::fetch::Value;
use crate::token::has_token_ended;

/// The time after which the nodes are asked whether one can serve. Most elections take less.
const PATIENCE: Duration = Duration::from_secs(2);
/// The time in which a healthy node answers that question.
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

/// Waits for `work` for as long as a node is healthy, so that a slow server or a rate limit is no outage.
///
/// # Errors
/// `work` fails, or no node is healthy.
pub fn unless_down<T: Send + 'static>(
    client: &Client,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let result = begin(work)?;
    loop {
        match result.recv_timeout(PATIENCE) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Timeout) if client.has_healthy_node(HEALTH_TIMEOUT) => {}
            Err(_) => return result.try_recv().unwrap_or_else(|_| Err(silence(client))),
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
