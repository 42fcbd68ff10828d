//! Clients that share a few credentials, and race to use and revoke them on different nodes.

use std::sync::{Arc, Mutex};

use super::requests::{self, Request, Target, span};
use crate::session::{Outcome, Reply, Session};
use crate::workload::Context;
use crate::workloads::oracles::Verdict;
use crate::workloads::oracles::access::{self, Event, Fact, Terms};

/// The number of newest credentials that clients choose from.
const SHARED: usize = 5;
/// The number of uses that race on one node.
const RACERS: usize = 3;

/// A token, grant, account or other thing that gives access.
pub(crate) trait Credential: Send + Sync {
    fn terms(&self) -> Terms;

    /// Uses it once. Returns `None` if the attempt had no effect and revealed nothing.
    ///
    /// Concurrent attempts with the same `key` are copies of one request. A credential may ignore that.
    fn present(&self, session: &mut Session, target: &Target, key: Option<u64>) -> Option<Event>;

    /// A request that ends it if it succeeds.
    fn revocation(&self) -> &Request;

    /// Asks the server for the number of uses.
    fn count(&self, _session: &mut Session) -> Option<Event> {
        None
    }
}

/// A credential that one request presents.
pub(crate) struct Bearer {
    pub(crate) terms: Terms,
    pub(crate) request: Request,
    /// A part of every successful response.
    pub(crate) proof: String,
    /// The status of a denial.
    pub(crate) denial: u16,
    pub(crate) revocation: Request,
}

impl Credential for Bearer {
    fn terms(&self) -> Terms {
        self.terms
    }

    fn present(&self, session: &mut Session, target: &Target, _: Option<u64>) -> Option<Event> {
        let reply = self.request.send(session, target, &[]);
        let fact = match reply.answer() {
            Some(response) if response.status == 200 && response.text().contains(&self.proof) => {
                Fact::Granted { left: None }
            }
            Some(response) if response.status == self.denial => Fact::Denied,
            Some(response) if response.status == 429 => return None,
            Some(_) => {
                requests::unexpected(session, &reply);
                return None;
            }
            // A token loses its use before the request runs, so even a request that failed may have taken one.
            None if was_sent(&reply) => Fact::MaybeUsed,
            None => return None,
        };
        Some(Event::new(span(&reply), fact))
    }

    fn revocation(&self) -> &Request {
        &self.revocation
    }
}

fn was_sent(reply: &Reply) -> bool {
    reply.response.is_some() || reply.call.outcome == Outcome::Unknown
}

/// A credential and its history.
pub(crate) struct Tracked<C> {
    pub(crate) credential: C,
    events: Mutex<Vec<Event>>,
}

impl<C: Credential> Tracked<C> {
    pub(crate) fn note(&self, event: Option<Event>) -> Option<Fact> {
        self.events.lock().unwrap().extend(event);
        event.map(|event| event.fact)
    }

    pub(crate) fn present(&self, session: &mut Session, target: &Target) -> Option<Fact> {
        self.note(self.credential.present(session, target, None))
    }

    /// Uses it on each of `targets` at once.
    pub(crate) fn race(&self, session: &mut Session, targets: &[Target], key: Option<u64>) {
        session.race(targets, |session, target| self.note(self.credential.present(session, target, key)));
    }

    /// Revokes it, and returns whether that was acknowledged.
    pub(crate) fn revoke(&self, session: &mut Session) -> bool {
        let reply = self.credential.revocation().send_near(session);
        let fact = if requests::success(&reply).is_some() { Fact::Revoked } else { Fact::MaybeRevoked };
        self.note(was_sent(&reply).then(|| Event::new(span(&reply), fact))) == Some(Fact::Revoked)
    }

    fn has_ended(&self) -> bool {
        self.events.lock().unwrap().iter().any(|event| matches!(event.fact, Fact::Revoked | Fact::Denied))
    }

    /// Uses it until it is denied, or once if its uses are not limited. Returns `None` if the cluster does not answer.
    fn settle(&self, session: &mut Session) -> Option<()> {
        self.note(self.credential.count(session));
        let terms = self.credential.terms();
        for _ in 0..=terms.limit.unwrap_or(0) {
            let fact = requests::insist(session, &format!("the use of a {}", terms.kind), |session| {
                let target = session.any_target();
                self.present(session, &target).filter(|fact| *fact != Fact::MaybeUsed)
            })?;
            if fact == Fact::Denied {
                break;
            }
        }
        Some(())
    }
}

/// The credentials of one round.
pub(crate) struct Pool<C>(Mutex<Vec<Arc<Tracked<C>>>>);

impl<C> Default for Pool<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C: Credential> Pool<C> {
    /// A pool of credentials that [`Pool::check`] has returned.
    pub(crate) fn of(earlier: Vec<Arc<Tracked<C>>>) -> Self {
        Self(Mutex::new(earlier))
    }

    /// Adds a credential whose issue was acknowledged.
    pub(crate) fn add(&self, credential: C) -> Arc<Tracked<C>> {
        let tracked = Arc::new(Tracked { credential, events: Mutex::default() });
        self.0.lock().unwrap().push(Arc::clone(&tracked));
        tracked
    }

    /// Issues, uses or revokes one credential.
    pub(crate) fn step(&self, session: &mut Session, issue: impl FnOnce(&mut Session) -> Option<C>) {
        let chosen = {
            let all = self.0.lock().unwrap();
            all.iter().rev().nth(session.rng.below(SHARED as u64) as usize).cloned()
        };
        let Some(tracked) = chosen.filter(|tracked| !tracked.has_ended() || session.rng.below(3) == 0) else {
            if let Some(credential) = issue(session) {
                self.add(credential);
            }
            return;
        };
        let (near, is_limited) = (requests::near(session), tracked.credential.terms().limit.is_some());
        match session.rng.below(10) {
            // Each node may have cached the credential, and one may be cut off.
            0..2 => {
                if tracked.revoke(session) {
                    let everywhere: Vec<_> = session.targets().into_iter().chain(session.replica()).collect();
                    tracked.race(session, &everywhere, None);
                }
            }
            2..6 if is_limited => {
                let targets = if session.rng.below(3) == 0 { session.targets() } else { vec![near; RACERS] };
                let key = (session.rng.below(3) == 0).then(|| session.rng.next_u64());
                tracked.race(session, &targets, key);
            }
            _ => {
                tracked.present(session, &near);
            }
        }
    }

    /// Uses up the round's credentials, judges their histories, and returns them.
    pub(crate) fn check(&mut self, context: &Context<'_>, verdict: &mut Verdict) -> Vec<Arc<Tracked<C>>> {
        let (all, mut session) = (std::mem::take(self.0.get_mut().unwrap()), context.session());
        all.iter().try_for_each(|tracked| tracked.settle(&mut session));
        for tracked in &all {
            let events = tracked.events.lock().unwrap();
            access::check(tracked.credential.terms(), &events, requests::has_steady_clock(context), verdict);
        }
        all
    }
}
