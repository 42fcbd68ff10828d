//! This node's address filter and client for outgoing calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::app::App;
use keyward_core::runtime::destinations::{INTERFACES_TTL, host_and_port, listeners};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use keyward_outbound::egress::{Client, Destination, Failure, FailureKind, Filter, Vetted};
use keyward_peers::rows;
use keyward_secrets::engines::external;
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Default)]
struct State {
    /// Each tenant has its own connections.
    client: Client,
    /// Counts changes of the rows that the filter is built from.
    generation: AtomicU64,
    cached: Mutex<Option<CachedFilter>>,
}

struct CachedFilter {
    /// For the tenant `default`, and for all others.
    filters: [Arc<Filter>; 2],
    generation: u64,
    expiry: Instant,
}

/// Returns the tenant's client.
pub fn client(app: &App) -> &Client {
    &app.state::<State>().client
}

/// Returns the settings of the address filter on this node. They are cached.
///
/// # Errors
/// The node is sealed, or its members, stores or interfaces cannot be listed.
pub fn filter(worker: &Worker) -> Result<Arc<Filter>, Refusal> {
    let state = worker.app.default_tenant().state::<State>();
    let index = usize::from(!worker.app.tenant().is_default());

    // Read first: a concurrent change then makes the new filter stale, never wrongly current.
    let generation = state.generation.load(Ordering::Acquire);
    let now = Instant::now();
    if let Some(cached) = state.cached.lock().as_ref().filter(|it| it.generation == generation && now < it.expiry) {
        return Ok(Arc::clone(&cached.filters[index]));
    }

    let own = build(&worker.for_default())?;
    let of_tenants = Filter { for_tenant: Some(worker.app.config.tenants.internal_addresses()), ..own.clone() };
    let filters = [own, of_tenants].map(Arc::new);
    let filter = Arc::clone(&filters[index]);
    *state.cached.lock() = Some(CachedFilter { filters, generation, expiry: now + INTERFACES_TTL });
    Ok(filter)
}

/// Resolves a destination and applies this node's filter. It opens no connection.
///
/// # Errors
/// As [`filter`], or the name does not resolve, or an address is refused.
pub async fn vet(worker: &Worker, destination: Destination<'_>) -> Result<Vetted, Refusal> {
    let filter = filter(worker)?;
    client(&worker.app).vet(&filter, destination).await.map_err(refusal)
}

/// Converts a failure into the error for the caller.
pub fn refusal(failure: Failure) -> Refusal {
    let problem = match failure.kind {
        FailureKind::Blocked => Problem::EGRESS_ADDRESS_BLOCKED,
        FailureKind::Connect => Problem::EGRESS_CONNECT_FAILED,
        FailureKind::Tls => Problem::EGRESS_TLS_FAILED,
        FailureKind::Timeout => Problem::EGRESS_TIMEOUT,
        FailureKind::Protocol => Problem::EGRESS_PROTOCOL_ERROR,
    };
    Refusal::explained(problem, failure.text)
}

/// Seals are files, shares and passphrases, so they have no address.
fn build(worker: &Worker) -> Result<Filter, Refusal> {
    let app = &worker.app;
    let config = &worker.app.config;
    let mut filter = Filter {
        is_development: app.is_development(),
        private_networks: config.egress.networks(),
        own_addresses: listeners(config)?,
        ..Filter::default()
    };

    let cluster = &config.cluster;
    let mut own: Vec<String> = [&cluster.advertise, &cluster.api_address, &config.backup.s3_endpoint]
        .into_iter()
        .flatten()
        .chain(&cluster.peers)
        .chain(&cluster.public_address)
        .chain(&config.enforcement.public_base_urls)
        .cloned()
        .collect();
    for (_, member) in rows::nodes(worker.reader())? {
        own.extend([member.node_address, member.api_address]);
    }

    for mount in worker.tables()?.mounts.iter() {
        own.extend(external::store_addresses(worker, mount)?);
    }

    for (host, port) in own.iter().filter_map(|address| host_and_port(address)) {
        filter.add_own(&host, port);
    }
    Ok(filter)
}

impl State {
    fn invalidate(&self) {
        self.generation.fetch_add(1, Ordering::Release);
    }
}

impl NodeState for State {
    fn on_seal(&self) {
        self.invalidate();
        *self.cached.lock() = None;
        self.client.close_idle();
    }

    fn on_row_change(&self, table: Table, _: &[u8]) {
        if matches!(table, Table::Config | Table::Mounts) {
            self.invalidate();
        }
    }

    fn on_snapshot(&self) {
        self.invalidate();
    }
}
