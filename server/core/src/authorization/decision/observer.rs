//! Tells a feature of the requests that rules decide. Filters of listings and hypothetical questions are left out.

use crate::identity::token::Session;
use crate::request::Request;
use crate::request::access::AccessRequest;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The inputs of one decision.
#[derive(Clone, Copy, Debug)]
pub struct ObservedDecision<'a> {
    /// The caller.
    pub session: &'a Session,
    /// The request.
    pub request: &'a Request,
    /// The access.
    pub question: &'a AccessRequest<'a>,
    /// Whether an ACL policy allows it.
    pub acl_allows: bool,
    /// Whether an ACL policy has `deny`.
    pub acl_denies: bool,
}

/// Receives each decision, on the thread of its request.
#[derive(Clone, Copy, Debug)]
pub struct DecisionObserver(pub fn(&Worker, ObservedDecision<'_>));

impl DecisionObserver {
    /// Installs the observer on a new node, before its first request.
    pub fn install(self, app: &App) {
        app.set_state(self);
    }

    pub(crate) fn notify(
        worker: &Worker,
        session: &Session,
        request: &Request,
        question: &AccessRequest<'_>,
        (acl_allows, acl_denies): (bool, bool),
    ) {
        (worker.app.state::<Self>().0)(worker, ObservedDecision { session, request, question, acl_allows, acl_denies });
    }
}

impl Default for DecisionObserver {
    fn default() -> Self {
        Self(|_, _| {})
    }
}

impl NodeState for DecisionObserver {
    fn is_shared() -> bool {
        true
    }
}
