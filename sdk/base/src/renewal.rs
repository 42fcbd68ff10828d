//! The loop that keeps a token alive. The schedule is in [`keyward_api::renewal`].

use std::ops::ControlFlow;
use std::time::Duration;

use keyward_api::auth::Auth;
use keyward_api::error::Code;
use keyward_api::renewal::{Lease, RenewAfter};
use keyward_model::OsEntropy;

use crate::time::{Backoff, jitter, now, pause};
use crate::{Client, Error};

/// How a token is renewed. Times are those of [`now`].
#[derive(Clone)]
pub struct Renewer {
    /// The share of the TTL after which the token is renewed.
    pub after: RenewAfter,
    /// Whether to renew up to a quarter earlier, so that clients which started together spread their requests.
    pub jitter: bool,
    /// The delays after transient failures.
    pub backoff: Backoff,
    /// Whether to stop once a renewal shortens the lease, for a caller that can log in again.
    pub stops_at_max_ttl: bool,
}

/// Why the renewals ended.
#[derive(Debug)]
pub enum Ended {
    /// The token still works, but cannot be extended or is no longer wanted.
    Replace,
    /// The server no longer accepts the token.
    Revoked,
    /// The server rejected the renewal for another reason.
    Failed(Error),
}

/// Hooks into [`Renewer::run`]. `()` only sleeps between renewals.
pub trait Observer {
    /// Blocks until `due` at the latest, or ends the renewals. After an early return it is called again.
    fn wait(&mut self, due: Duration) -> ControlFlow<Ended> {
        pause(due.saturating_sub(now()));
        ControlFlow::Continue(())
    }

    /// The renewal sent at `sent_at` succeeded.
    fn renewed(&mut self, _auth: &Auth, _sent_at: Duration) {}

    /// A renewal failed, and is retried after `delay`.
    fn retrying(&mut self, _error: &Error, _delay: Duration) {}
}

impl Observer for () {}

impl Renewer {
    /// The lease given by a login or renewal that was sent at `sent_at`.
    pub fn lease(&self, auth: &Auth, sent_at: Duration) -> Lease {
        let mut lease = Lease::new(sent_at, auth.lease_duration.unwrap_or(0), auth.renewable == Some(true), self.after);
        if self.jitter && lease.ttl.is_some() {
            lease.renew_at = sent_at + jitter(lease.renew_at - sent_at, &OsEntropy);
        }
        lease
    }

    /// Renews the client's token whenever `lease` is due, and updates `lease`. Blocks until that is no longer possible.
    pub fn run(mut self, client: &Client, lease: &mut Lease, observer: &mut impl Observer) -> Ended {
        self.backoff.reset();
        loop {
            if let ControlFlow::Break(ended) = observer.wait(lease.renew_at) {
                return ended;
            }

            let sent_at = now();
            if sent_at < lease.renew_at {
                continue;
            }
            if !lease.renewable {
                return Ended::Replace;
            }

            match client.renew_self() {
                Ok(auth) => {
                    let mut renewed = self.lease(&auth, sent_at);
                    if renewed.ttl.is_none() {
                        return Ended::Replace;
                    }
                    observer.renewed(&auth, sent_at);
                    renewed.renewable &= !(self.stops_at_max_ttl && renewed.is_shorter_than(lease));
                    *lease = renewed;
                    self.backoff.reset();
                }
                Err(error) if error.is_invalid_token() => return Ended::Revoked,
                Err(error) if error.is_transient() => {
                    let delay = lease.retry(now(), self.backoff.fail(&OsEntropy));
                    // Such a replica renews nothing, but serves logins. The server rounds a token's end down.
                    let is_last_try = lease.renew_at + Duration::from_secs(1) >= lease.expires_at;
                    if self.stops_at_max_ttl && is_last_try && is_from_cut_off_replica(&error) {
                        return Ended::Replace;
                    }
                    observer.retrying(&error, delay);
                }
                Err(error) => return Ended::Failed(error),
            }
        }
    }
}

fn is_from_cut_off_replica(error: &Error) -> bool {
    matches!(error, Error::Refused(refusal) if refusal.is(Code::REPLICA_CUT_OFF))
}
