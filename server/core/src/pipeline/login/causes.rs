//! Causes of failed logins. The caller gets the same error for all invalid credentials, plus a decision id. The cause
//! is logged and cached for `authz explain`.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyward_model::Timestamp;

use crate::authorization::decision;
use crate::error::Refusal;
use crate::pipeline::context::Context;
use crate::pipeline::login::Logins;

/// Maximum number of causes cached on a node. They are separate from policy denials, which unauthenticated callers must
/// not be able to evict.
const CAUSES_MAX: usize = 4096;
/// Maximum length of a cause, in characters.
const TEXT_CHARS_MAX: usize = 512;
/// Maximum number of log lines per second.
const LINES_PER_SECOND_MAX: u32 = 20;

/// One failed login.
#[derive(Clone, Debug)]
pub struct Cause {
    /// The decision's id.
    pub id: String,
    /// The arrival time of the request.
    pub at: Timestamp,
    /// The client's address.
    pub source: IpAddr,
    /// The mount path of the auth method.
    pub mount: String,
    /// The cause. Never contains a credential.
    pub text: String,
}

/// The most recent failed logins on this node.
#[derive(Default, Debug)]
pub struct Causes(Mutex<State>);

#[derive(Default, Debug)]
struct State {
    recent: VecDeque<Cause>,
    /// The current second, and the number of failures in it.
    second: (i64, u32),
}

impl Causes {
    /// Returns the cause with this decision id.
    pub fn find(&self, id: &str) -> Option<Cause> {
        self.lock().recent.iter().rev().find(|cause| cause.id == id).cloned()
    }

    /// Removes all causes.
    pub fn clear(&self) {
        self.lock().recent.clear();
    }

    /// Caches a cause and returns whether the log's rate limit allows a line for it.
    fn push(&self, cause: Cause, now: Timestamp) -> bool {
        let mut state = self.lock();
        if state.recent.len() >= CAUSES_MAX {
            state.recent.pop_front();
        }
        state.recent.push_back(cause);
        let before = if state.second.0 == now.seconds() { state.second.1 } else { 0 };
        state.second = (now.seconds(), before.saturating_add(1));
        before < LINES_PER_SECOND_MAX
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records why this login failed and returns `error`.
pub fn reject(context: &Context<'_>, error: Refusal, cause: &str) -> Refusal {
    record(context, cause);
    error
}

/// Records why this login failed.
pub fn record(context: &Context<'_>, cause: &str) {
    let (request, app) = (context.request, &context.worker.app);
    let cause = Cause {
        id: decision::id(request.id, request.received),
        at: request.received,
        source: request.source,
        mount: context.mount().map(|mount| mount.path.clone()).unwrap_or_default(),
        text: cause.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_control() { '?' } else { c }).collect(),
    };
    if app.state::<Logins>().causes.push(cause.clone(), app.barrier.now()) {
        let Cause { id, source, mount, text, .. } = &cause;
        tracing::warn!(decision = %id, %mount, %source, cause = %text, "login rejected");
    }
    context.update_audit(|audit_context| {
        audit_context.details.get_or_insert_default().decision_id = Some(cause.id.into())
    });
}
