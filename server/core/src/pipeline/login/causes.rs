//! Why log-ins were refused. The caller gets one answer for all wrong credentials, and the id of the decision; the cause goes to
//! the log, and is kept for `authz explain`.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyward_model::Timestamp;

use crate::authorization::decision;
use crate::error::Refusal;
use crate::pipeline::context::Context;
use crate::pipeline::login::Logins;

/// Causes that a node keeps. They are apart from refusals by policy, which callers without a token must not push out.
const KEPT_MAX: usize = 4096;
/// Characters of one cause.
const TEXT_CHARS_MAX: usize = 512;
/// Lines in the log each second.
const LINES_PER_SECOND_MAX: u32 = 20;

/// One refused log-in.
#[derive(Clone, Debug)]
pub struct Cause {
    /// The decision's id.
    pub id: String,
    /// When the request came in.
    pub at: Timestamp,
    /// Where it came from.
    pub source: IpAddr,
    /// The path of the method.
    pub mount: String,
    /// What was wrong. It never holds a credential.
    pub text: String,
}

/// The last refused log-ins of this node.
#[derive(Default, Debug)]
pub struct Causes(Mutex<State>);

#[derive(Default, Debug)]
struct State {
    kept: VecDeque<Cause>,
    /// The current second, and the refusals in it.
    second: (i64, u32),
}

impl Causes {
    /// The one with this id.
    pub fn find(&self, id: &str) -> Option<Cause> {
        self.lock().kept.iter().rev().find(|cause| cause.id == id).cloned()
    }

    /// Forgets all.
    pub fn clear(&self) {
        self.lock().kept.clear();
    }

    /// Keeps a cause, and says whether the log has room for it.
    fn keep(&self, cause: Cause, now: Timestamp) -> bool {
        let mut state = self.lock();
        if state.kept.len() >= KEPT_MAX {
            state.kept.pop_front();
        }
        state.kept.push_back(cause);
        let before = if state.second.0 == now.seconds() { state.second.1 } else { 0 };
        state.second = (now.seconds(), before.saturating_add(1));
        before < LINES_PER_SECOND_MAX
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Notes why this log-in fails, and gives `answer` back.
pub fn refuse(context: &Context<'_>, answer: Refusal, cause: &str) -> Refusal {
    note(context, cause);
    answer
}

/// Notes why this log-in fails.
pub fn note(context: &Context<'_>, cause: &str) {
    let (request, app) = (context.request, &context.worker.app);
    let cause = Cause {
        id: decision::id(request.id, request.received),
        at: request.received,
        source: request.source,
        mount: context.mount().map(|mount| mount.path.clone()).unwrap_or_default(),
        text: cause.chars().take(TEXT_CHARS_MAX).map(|c| if c.is_control() { '?' } else { c }).collect(),
    };
    if app.state::<Logins>().causes.keep(cause.clone(), app.barrier.now()) {
        let Cause { id, source, mount, text, .. } = &cause;
        tracing::warn!(decision = %id, %mount, %source, cause = %text, "a log-in was refused");
    }
    context.note(|facts| facts.details.get_or_insert_default().decision_id = Some(cause.id.into()));
}
