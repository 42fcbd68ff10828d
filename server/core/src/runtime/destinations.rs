//! The hosts that a node may call for a tenant. Its administrator enters them, and does not operate the cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Uri;
use keyward_model::Table;
use keyward_node::config::Config;
use keyward_outbound::{Address, ClusterAddresses, Outage, Restriction};
use keyward_peers::{node, rows};
use keyward_state::error::storage;
use keyward_storage::Store;
use parking_lot::Mutex;

use crate::error::Refusal;
use crate::runtime::app::App;
use crate::runtime::state::{FromApp, NodeState};

/// Time after which the machine's own addresses are listed again.
pub const INTERFACES_TTL: Duration = Duration::from_secs(30);

struct ForTenants(Restriction);

/// The restriction of every connection to a host that was entered through the API; `None` for the tenant `default`.
pub fn restriction(app: &App) -> Option<Restriction> {
    (!app.tenant().is_default()).then(|| app.state::<ForTenants>().0.clone())
}

/// Checks an address against a restriction, as far as that needs no resolver.
///
/// # Errors
/// The reason, for a person.
pub fn check(restriction: Option<&Restriction>, address: &Address) -> Result<(), &'static str> {
    restriction.map_or(Ok(()), |it| it.check_host(address.host(), address.port())).map_err(Outage::text)
}

/// The addresses at which this node listens. An unspecified one comes with those of all interfaces.
///
/// # Errors
/// The interfaces cannot be listed.
pub fn listeners(config: &Config) -> Result<Vec<SocketAddr>, Refusal> {
    let mut all = Vec::new();
    for listener in config.all_listeners().map(|listen| listen.address).chain([node::address_from_config(config)]) {
        all.push(listener);
        if listener.ip().is_unspecified() {
            let interfaces = if_addrs::get_if_addrs()
                .map_err(|error| Refusal::internal(format!("cannot list the network interfaces: {error}")))?;
            all.extend(interfaces.iter().map(|found| SocketAddr::new(found.ip(), listener.port())));
        }
    }
    Ok(all)
}

/// Reads a URL or `host:port`.
pub fn host_and_port(address: &str) -> Option<(String, u16)> {
    let uri: Uri = address.parse().ok()?;
    let default_port = if uri.scheme_str() == Some("http") { 80 } else { 443 };
    Some((uri.host()?.to_owned(), uri.port_u16().unwrap_or(default_port)))
}

fn cluster_addresses(config: &Config, store: &Store) -> Result<ClusterAddresses, Refusal> {
    let cluster = &config.cluster;
    let mut addresses = ClusterAddresses::default();
    for listener in listeners(config)? {
        addresses.add_node(&listener.ip().to_string(), listener.port());
    }

    let members = rows::nodes(&store.reader().map_err(storage)?)?;
    let members = members.iter().flat_map(|(_, member)| [&member.node_address, &member.api_address]);
    let nodes = members.chain(&cluster.advertise).chain(&cluster.api_address).chain(&cluster.peers);
    for (host, port) in nodes.filter_map(|address| host_and_port(address)) {
        addresses.add_node(&host, port);
    }

    let balancers = config.enforcement.public_base_urls.iter().chain(&cluster.public_address);
    for (host, port) in balancers.filter_map(|url| host_and_port(url)) {
        addresses.add_balancer(&host, port);
    }
    Ok(addresses)
}

impl FromApp for ForTenants {
    fn from_app(app: &App) -> Self {
        let config = Arc::clone(&app.config);
        let store = app.store.clone();
        let generations = Arc::clone(app.barrier.generations());
        let cached = Mutex::new(None::<(u64, Instant, Arc<ClusterAddresses>)>);
        let current = move || {
            let mut cached = cached.lock();
            // Read first: a concurrent change then makes the addresses stale, never wrongly current.
            let generation = generations.of(Table::Config);
            let now = Instant::now();
            if !cached.as_ref().is_some_and(|(at, expiry, _)| *at == generation && now < *expiry) {
                let found = cluster_addresses(&config, &store)
                    .inspect_err(|error| tracing::warn!(%error, "no call is made for a tenant"));
                *cached = found.ok().map(|found| (generation, now + INTERFACES_TTL, Arc::new(found)));
            }
            cached.as_ref().map(|(_, _, addresses)| Arc::clone(addresses))
        };
        Self(Restriction::new(current, app.config.tenants.internal_addresses()))
    }
}

impl NodeState for ForTenants {
    fn is_shared() -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_addresses_are_urls_or_hosts_with_ports() {
        for (address, host, port) in [
            ("https://node1.example:8200", "node1.example", 8200),
            ("https://keyward.example/prefix/", "keyward.example", 443),
            ("http://localhost", "localhost", 80),
            ("node1.example:8201", "node1.example", 8201),
            ("10.0.0.7:8201", "10.0.0.7", 8201),
            ("[fd00::7]:8201", "[fd00::7]", 8201),
        ] {
            assert_eq!(host_and_port(address), Some((host.to_owned(), port)), "{address}");
        }
    }
}
