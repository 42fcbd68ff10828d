//! Counts the open streams of a node.

use std::collections::HashMap;
use std::rc::Rc;

use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::token::Session;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use parking_lot::Mutex;

/// Most streams of one token on a node. Pods and forked workers may share a token.
pub const TOKEN_STREAMS_MAX: usize = 1024;
/// A node has one stream for this many of its connections. A client needs a connection for its stream and another for
/// its requests, and the third is left for callers without a stream. Further streams get 429.
const CONNECTIONS_PER_STREAM: usize = 3;

/// The open streams of this node.
struct Streams {
    node_max: usize,
    counts: Mutex<HashMap<Owner, usize>>,
}

/// A unit whose streams are limited.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Owner {
    Token([u8; 32]),
    Entity(Id),
    /// A tenant other than `default`.
    Tenant(Id),
    Node,
}

/// One open stream, counted until it is dropped.
pub(super) struct StreamPermit {
    worker: Rc<Worker>,
    owners: Vec<Owner>,
}

impl FromApp for Streams {
    fn from_app(app: &App) -> Self {
        // The limit of connections is already cut to the number of file descriptors.
        let node_max = app.config.limits.connections_max / CONNECTIONS_PER_STREAM;
        Self { node_max, counts: Mutex::default() }
    }
}

impl NodeState for Streams {
    fn is_shared() -> bool {
        true
    }
}

impl Streams {
    /// The limit of an owner, and the message beyond it.
    fn limit(&self, owner: Owner) -> (usize, &'static str) {
        let share = self.node_max - self.node_max / 4;
        match owner {
            Owner::Token(_) => (TOKEN_STREAMS_MAX.min(share), "this token has too many event streams on this node"),
            Owner::Entity(_) => (share, "this entity has too many event streams on this node"),
            Owner::Tenant(_) => (self.node_max.div_ceil(2), "this tenant has too many event streams on this node"),
            Owner::Node => (self.node_max, "this node has too many event streams: raise `limits.connections_max`"),
        }
    }
}

impl StreamPermit {
    /// Counts a stream of `session`.
    ///
    /// # Errors
    /// `RATE_LIMITED`: its token, its entity, its tenant or the node is at the limit.
    pub(super) fn acquire(worker: &Rc<Worker>, session: &Session) -> Result<Self, Refusal> {
        let tenant = Some(worker.app.tenant()).filter(|it| !it.is_default()).map(|it| Owner::Tenant(it.id()));
        let owners =
            [Some(Owner::Token(session.key)), session.token.entity.map(Owner::Entity), tenant, Some(Owner::Node)];
        let owners: Vec<Owner> = owners.into_iter().flatten().collect();
        let streams = worker.app.state::<Streams>();

        let mut counts = streams.counts.lock();
        for owner in &owners {
            let (limit, message) = streams.limit(*owner);
            if counts.get(owner).copied().unwrap_or(0) >= limit {
                return Err(Refusal::explained(Problem::RATE_LIMITED, message));
            }
        }

        owners.iter().for_each(|owner| *counts.entry(*owner).or_default() += 1);
        Ok(Self { worker: Rc::clone(worker), owners })
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        let mut counts = self.worker.app.state::<Streams>().counts.lock();
        for owner in &self.owners {
            if let Some(count) = counts.remove(owner).filter(|count| *count > 1) {
                counts.insert(*owner, count - 1);
            }
        }
    }
}
