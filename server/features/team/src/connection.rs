//! The public address, the nodes and the CA, which people and machines need on their own computers.

use std::net::IpAddr;

use keyward_api::connection::{self, Connection};
use keyward_api::routes::team::GET_CONNECTION;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::runtime::app::App;
use keyward_core::runtime::destinations::host_and_port;
use keyward_wire::response::ApiResponse;

pub(crate) fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let own = context.worker.app.address();
    let used = context.input(&GET_CONNECTION)?.address;
    respond(&GET_CONNECTION, &describe(context, used.as_deref().unwrap_or(&own))?)
}

/// `used` is the address at which the caller has reached the server.
pub(crate) fn describe(context: &Context<'_>, used: &str) -> Result<Connection, Refusal> {
    let app = &context.worker.app;
    let mut nodes = App::voter_addresses(context.reader())?;
    let address = address_for_others(app, used.trim_end_matches('/'), &nodes);
    let is_public = app.config.public_address() == Some(address.as_str()) && !connection::is_for_pods(&address);

    // Only this node's certificate is known here. If it has just the cluster's name, so do the others.
    let has_tls = app.tls.get(0).is_some();
    let shares_certificate = app.config.public_address().is_some() && has_tls && !is_certified(app, &app.address());

    // A client on another machine cannot reach a node by a local address.
    nodes.retain(|node| is_local(&address) || !is_local(node));
    nodes.dedup();
    let server_name = if shares_certificate && nodes.len() > 1 { shared_name(app, &address) } else { None };

    // The list helps only if it offers a choice, and if the client can verify the nodes in it.
    if nodes.len() < 2 || (shares_certificate && server_name.is_none()) {
        nodes.clear();
    }

    let (ca, ca_sha256) = app.tls.root().map(|root| (root.pem(), root.fingerprint())).unzip();
    Ok(Connection { address, is_public, nodes, server_name, ca, ca_sha256 })
}

/// Whether a certificate of this node is for the host of the address.
pub(crate) fn is_certified(app: &App, address: &str) -> bool {
    host_and_port(address).is_some_and(|(host, _)| app.tls.covers(&host))
}

/// The host of `address`, if that leads straight to the nodes. DNS also sends clients to a node that is sealed or cut
/// off, so they need the others' addresses; a load balancer or a Service chooses by itself.
fn shared_name(app: &App, address: &str) -> Option<String> {
    let (host, port) = host_and_port(address)?;
    let listen = &app.config.listen;
    let has_proxy = !listen.forwarded_for.trusted.is_empty() || !listen.proxy_protocol.trusted.is_empty();
    let is_direct = port == listen.address.port() && !has_proxy && !connection::is_for_pods(address);

    (is_direct && app.tls.covers(&host)).then_some(host)
}

fn address_for_others(app: &App, used: &str, nodes: &[String]) -> String {
    let Some(public) = app.config.public_address() else { return derived_address(app, used) };
    let is_usable = !app.tls.lack_public_name(&app.config);
    if is_usable && !connection::is_for_pods(public) {
        return public.to_owned();
    }

    // The chart knows only its Service, so an address that also works outside Kubernetes is kept.
    let derived = derived_address(app, used);
    let is_one_node = is_local(&derived) || derived == app.address() || nodes.contains(&derived);
    match (is_one_node, is_usable) {
        (false, _) => derived,
        (true, true) => public.to_owned(),
        (true, false) => certified_address(app).unwrap_or(derived),
    }
}

/// The caller's address is known to work, so it is replaced only if others cannot or should not use it.
fn derived_address(app: &App, used: &str) -> String {
    let declared = app.config.enforcement.public_base_urls.iter().map(|url| url.trim_end_matches('/'));
    let declared: Vec<_> = declared.filter(|url| !url.contains('*') && !is_local(url)).collect();
    if !is_local(used) && (declared.is_empty() || declared.contains(&used)) {
        return used.to_owned();
    }

    let configured = declared.first().copied().or(app.config.cluster.api_address.as_deref());
    match configured {
        Some(address) => address.trim_end_matches('/').to_owned(),
        None => listener_address(app).unwrap_or_else(|| used.to_owned()),
    }
}

fn listener_address(app: &App) -> Option<String> {
    if app.config.listen.address.ip().is_loopback() {
        return None;
    }
    Some(app.address()).filter(|address| !is_local(address)).or_else(|| certified_address(app))
}

/// The listener's address, by a name in its certificate.
fn certified_address(app: &App) -> Option<String> {
    let listen = &app.config.listen;
    let preferred = listen.names.iter().filter(|name| app.tls.covers(name)).cloned();
    let certified = preferred.chain(app.tls.get(0)?.names());

    // A name without a dot, such as that of a container, means nothing on other machines.
    let names = certified.filter(|name| name.contains('.') && !name.contains('*'));
    names.map(|name| format!("https://{name}:{}", listen.address.port())).find(|address| !is_local(address))
}

/// Whether the URL leads each client to its own machine.
fn is_local(url: &str) -> bool {
    let (host, _) = host_and_port(url).unwrap_or_default();
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}
