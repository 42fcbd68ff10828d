//! The state that all workers of a node share, as one tenant sees it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use keyward_audit::Journal;
use keyward_model::Timestamp;
use keyward_node::config::{Config, Tls};
use keyward_node::limits::RequestLimiter;
use keyward_node::metrics::{Counter, Decisions, Traffic};
use keyward_node::tls::Acceptors;
use keyward_peers::Cluster;
use keyward_state::tenant::Tenant;
use keyward_state::{Barrier, seal};
use keyward_storage::{Reader, Store};

use crate::audit::write_recorder::WriteRecorder;
use crate::error::Refusal;
use crate::error::failure::Failure;
use crate::metrics::Metrics;
use crate::runtime::events::Events;
use crate::runtime::observer::Observed;
use crate::runtime::state::{NodeState, NodeStates};
use crate::runtime::tenants::{LoadedTenants, TenantRuntime};

/// The state that all workers share. A feature adds no field here: it implements [`NodeState`].
///
/// Each tenant has its own barrier and states. The other fields are the same for all.
pub struct App {
    /// Encrypted reads and writes.
    pub barrier: Arc<Barrier>,
    /// This node's view of the cluster.
    pub cluster: Arc<Cluster>,
    /// Recent changes, for watchers.
    pub events: Arc<Events>,
    pub(super) states: Arc<NodeStates>,
    pub(super) tenants: Arc<LoadedTenants>,
    /// `None` for the tenant `default`.
    pub(super) guest: Option<TenantRuntime>,
    /// The configuration.
    pub config: Arc<Config>,
    /// The state database, for more readers.
    pub store: Store,
    /// When the node started.
    pub started: Timestamp,
    /// Serialises keyring rotations.
    pub rotating: Arc<tokio::sync::Mutex<()>>,
    /// Limits before parsing.
    pub gate: Arc<RequestLimiter>,
    /// The metrics of requests.
    pub metrics: Arc<Metrics>,
    /// Counters of traffic between nodes.
    pub traffic: Arc<Traffic>,
    /// Counters of rule decisions.
    pub decisions: Arc<Decisions>,
    /// Counts integrity errors in this node's data. After the first, the node gives up leadership.
    pub damage: Arc<Counter>,
    /// TLS of the listeners.
    pub tls: Acceptors,
    /// Whether requests are refused because the audit sinks are down or too far behind.
    pub is_audit_stopped: Arc<AtomicBool>,
    /// The result of [`is_weaker`](super::enforcement::is_weaker) in the lowest bit, and its generation above that.
    pub(super) weaker_at: AtomicU64,
    journal: Arc<Journal>,
    pub(super) write_recorder: Arc<WriteRecorder>,
    pub(super) failure: Arc<Failure>,
}

impl App {
    /// Assembles the shared state.
    pub fn new(barrier: Arc<Barrier>, cluster: Arc<Cluster>, observed: Observed, config: Config, store: Store) -> Self {
        let started = barrier.now();
        let gate = Arc::new(RequestLimiter::new(&config.limits));
        let Observed { states, tenants, events, write_recorder: outcomes } = observed;

        Self {
            barrier,
            cluster,
            events,
            states,
            tenants,
            guest: None,
            config: Arc::new(config),
            store,
            started,
            rotating: Arc::default(),
            gate,
            metrics: Arc::clone(outcomes.metrics()),
            traffic: Arc::default(),
            decisions: Arc::default(),
            damage: Arc::default(),
            tls: Acceptors::default(),
            is_audit_stopped: Arc::default(),
            weaker_at: AtomicU64::new(0),
            journal: Arc::clone(outcomes.journal()),
            failure: Arc::clone(outcomes.failure()),
            write_recorder: outcomes,
        }
    }

    /// Assembles the state of another tenant.
    pub(super) fn for_guest(&self, guest: TenantRuntime, barrier: Barrier, config: Arc<Config>) -> Self {
        Self {
            barrier: Arc::new(barrier),
            states: Arc::default(),
            guest: Some(guest),
            config,
            cluster: Arc::clone(&self.cluster),
            events: Arc::clone(&self.events),
            tenants: Arc::clone(&self.tenants),
            store: self.store.clone(),
            started: self.started,
            rotating: Arc::clone(&self.rotating),
            gate: Arc::clone(&self.gate),
            metrics: Arc::clone(&self.metrics),
            traffic: Arc::clone(&self.traffic),
            decisions: Arc::clone(&self.decisions),
            damage: Arc::clone(&self.damage),
            tls: self.tls.clone(),
            is_audit_stopped: Arc::clone(&self.is_audit_stopped),
            weaker_at: AtomicU64::new(0),
            journal: Arc::clone(&self.journal),
            write_recorder: Arc::clone(&self.write_recorder),
            failure: Arc::clone(&self.failure),
        }
    }

    /// The tenant's instance of `T`, or the node's if it is shared. It is created on first use.
    pub fn state<T: NodeState>(&self) -> &T {
        let owner = if T::is_shared() { self.default_tenant() } else { self };
        owner.states.get_or_insert_with(|| T::from_app(owner))
    }

    /// Like [`App::state`], if the instance was used before.
    pub fn existing_state<T: NodeState>(&self) -> Option<&T> {
        if T::is_shared() { self.default_tenant() } else { self }.states.get()
    }

    /// Sets the node's instance of `T`. Must come before its first use.
    pub(crate) fn set_state<T: NodeState>(&self, state: T) {
        let mut unused = Some(state);
        self.states.get_or_insert_with(|| unused.take().unwrap_or_else(|| T::from_app(self)));
        assert!(unused.is_none(), "the state was used before it was set");
    }

    /// Sets the TLS acceptors of the API.
    pub fn with_tls(self, tls: Acceptors) -> Self {
        Self { tls, ..self }
    }

    /// The region of this node if it is a read replica: empty if it has no named one. `None` on a voter.
    pub fn region(&self) -> Option<&str> {
        self.cluster.region()
    }

    /// Whether this node is a read replica. It is known from the start, also while sealed, and does not change.
    pub fn is_replica(&self) -> bool {
        self.region().is_some()
    }

    /// Whether there are keys and a root token.
    pub fn is_initialised(&self) -> bool {
        self.store.reader().ok().and_then(|reader| seal::installation(&reader).ok()).flatten().is_some()
    }

    /// The audit journal.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Returns the audit's public verification key, in hex.
    pub fn audit_key(&self) -> String {
        hex::encode(self.journal.public_key())
    }

    /// Returns the API address of this node.
    pub fn address(&self) -> String {
        if let Some(address) = &self.config.cluster.api_address {
            return address.clone();
        }
        let plain = matches!(self.config.listen.tls, Tls::Plain | Tls::PlainAnywhere);
        format!("{}://{}", if plain { "http" } else { "https" }, self.config.listen.address)
    }

    /// Returns the API addresses of all members but read replicas.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn voter_addresses(reader: &Reader) -> Result<Vec<String>, Refusal> {
        let members = keyward_peers::rows::nodes(&reader.with_scope(Tenant::DEFAULT.scope()))?;
        let voters = members.iter().filter(|(_, member)| !member.is_replica());
        Ok(voters.map(|(_, member)| member.reachable_api_address()).collect())
    }

    /// Checks that audit records can be written. Called before a write is proposed, since its outcome must be recorded
    /// too.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`].
    pub fn audit_ready(&self) -> Result<(), Refusal> {
        if self.write_recorder.has_backlog() { Err(Refusal::AuditUnavailable) } else { Ok(()) }
    }

    /// Retries pending audit records. Returns `false` if some are still pending.
    pub fn catch_up_audit(&self) -> bool {
        self.write_recorder.retry_backlog()
    }

    /// Returns whether audit records of writes are pending, without retrying them.
    pub fn has_audit_backlog(&self) -> bool {
        self.write_recorder.has_backlog()
    }

    /// Blocks changes to this node's state until the guard is dropped.
    #[doc(hidden)]
    pub fn hold_state(&self) -> impl Drop {
        self.write_recorder.block_apply()
    }

    /// Counts the error if it is an integrity error in this node's data.
    pub fn note_damage(&self, refusal: &Refusal) {
        if !matches!(refusal, Refusal::Integrity(_)) {
            return;
        }
        if self.damage.get() == 0 && !self.barrier.node().is_alone() {
            tracing::error!(
                "data of this node is damaged: it will not be the leader until its next start; replace it with a new \
                 node (`keyward operator join-token -replace=NODE`)"
            );
        }
        self.damage.increment();
    }

    /// Stops the node with this reason.
    pub fn fail(&self, reason: &str) {
        self.failure.stop(reason);
    }

    /// Whether [`App::fail`] was called.
    pub fn has_failed(&self) -> bool {
        self.failure.happened()
    }

    /// Seals the node, dropping its keys and decrypted caches, and writes the pending audit rollups.
    pub fn seal(&self) {
        self.barrier.seal();
        self.events.clear();
        self.tenants.seal();
        self.states.each().for_each(NodeState::on_seal);
        self.write_rollups();
    }
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("App").finish_non_exhaustive()
    }
}
