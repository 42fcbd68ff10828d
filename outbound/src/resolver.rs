//! Host name resolution, restricted to allowed addresses.

use std::net::{IpAddr, SocketAddr};

use crate::Outage;
use crate::address::{is_local_name, is_loopback, may_connect};

/// Resolves a host with the system resolver and removes forbidden addresses.
///
/// # Errors
/// The name does not resolve, or no address is allowed.
pub(crate) async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, Outage> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return may_connect(ip).map(|()| vec![(ip, port).into()]).map_err(|_| Outage::ForbiddenAddress);
    }
    let found = tokio::net::lookup_host((host, port)).await.map_err(|_| Outage::UnknownName)?;
    let local = is_local_name(host);
    let is_allowed = |ip| if local { is_loopback(ip) } else { may_connect(ip).is_ok() };
    let allowed: Vec<_> = found.filter(|address| is_allowed(address.ip())).collect();
    if allowed.is_empty() { Err(Outage::ForbiddenAddress) } else { Ok(allowed) }
}
