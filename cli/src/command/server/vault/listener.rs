//! Translates the `listener` of Vault's configuration.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use keyward_node::config::{Config, Tls};

use super::address;
use super::settings::{Settings, refuse};
use crate::error::CliError;

/// The values that Keyward's configuration allows.
const BODY_BYTES: RangeInclusive<u64> = 1024..=256 << 20;
const TIMEOUT_S: RangeInclusive<u64> = 1..=86_400;

/// Settings that decide who may connect or what a caller reaches, with what ignoring them would do.
const UNSAFE_TO_IGNORE: [(&str, &str); 3] = [
    ("x_forwarded_for_authorized_addrs", PROXIED),
    ("proxy_protocol_behavior", PROXIED),
    ("chroot_namespace", "Keyward has no namespaces, so callers would reach everything"),
];
const PROXIED: &str = "bound addresses and the audit log would see the proxy instead of the caller, and callers could \
                       go around the proxy\nremove it if that is acceptable";

/// Uses the first TCP listener.
pub(super) fn translate(settings: &mut Settings, config: &mut Config) -> Result<(), CliError> {
    let mut blocks = settings.blocks("listener.tcp").into_iter();
    let Some(mut block) = blocks.next() else { return refuse("the configuration needs a `listener \"tcp\"` block") };
    for mut other in blocks {
        let address = other.take(&key("address")).unwrap_or_default();
        tracing::warn!("only the first `listener \"tcp\"` is used, not the one with the `address` \"{address}\"");
    }
    if let Some((name, why)) = UNSAFE_TO_IGNORE.into_iter().find(|(name, _)| block.take(&key(name)).is_some()) {
        return refuse(&format!("`{name}` is not supported: {why}"));
    }
    let mut socket = |name| block.take(&key(name)).map(|text| address::socket(&key(name), &text)).transpose();
    config.listen.address = socket("address")?.unwrap_or(config.listen.address);
    config.cluster.listen = socket("cluster_address")?;
    config.listen.open_metrics = block.flag(&key("telemetry.unauthenticated_metrics_access"))?;
    limits(&mut block, config)?;
    tls(&mut block, config)?;
    settings.put_back(block);
    Ok(())
}

fn limits(block: &mut Settings, config: &mut Config) -> Result<(), CliError> {
    let limits = &mut config.limits;
    if let Some(size) = block.number(&key("max_request_size"))? {
        // A negative size means no limit.
        let size = nearest("max_request_size", u64::try_from(size).unwrap_or(u64::MAX), &BODY_BYTES);
        limits.body_bytes_max = usize::try_from(size).unwrap_or(limits.body_bytes_max);
    }
    for (name, limit) in [
        ("http_read_header_timeout", &mut limits.header_timeout_s),
        ("http_read_timeout", &mut limits.body_timeout_s),
        ("http_idle_timeout", &mut limits.idle_timeout_s),
    ] {
        if let Some(seconds) = block.seconds(&key(name))? {
            *limit = nearest(name, seconds, &TIMEOUT_S);
        }
    }
    Ok(())
}

fn tls(block: &mut Settings, config: &mut Config) -> Result<(), CliError> {
    let listen = &mut config.listen;
    if block.flag(&key("tls_disable"))? {
        listen.tls = Tls::PlainAnywhere;
        return Ok(());
    }
    if block.flag(&key("tls_require_and_verify_client_cert"))? {
        return refuse(
            "`tls_require_and_verify_client_cert` is not supported\nlet a proxy in front demand certificates",
        );
    }
    if block.take(&key("tls_min_version")).as_deref() == Some("tls13") {
        return refuse("`tls_min_version = \"tls13\"` is not supported: the server accepts TLS 1.2 and 1.3");
    }
    listen.tls = Tls::Files;
    listen.client_certificates = !block.flag(&key("tls_disable_client_certs"))?;
    listen.certificate = block.take(&key("tls_cert_file")).map(PathBuf::from);
    listen.key = block.take(&key("tls_key_file")).map(PathBuf::from);
    if listen.certificate.is_none() || listen.key.is_none() {
        return refuse("the listener needs `tls_cert_file` and `tls_key_file`, or `tls_disable = true`");
    }
    Ok(())
}

/// Returns the allowed value that is nearest to the given one.
fn nearest(name: &str, given: u64, allowed: &RangeInclusive<u64>) -> u64 {
    let value = given.clamp(*allowed.start(), *allowed.end());
    if value != given {
        tracing::warn!("`{name}` is taken as {value}, the nearest value that Keyward allows");
    }
    value
}

fn key(name: &str) -> String {
    format!("listener.tcp.{name}")
}
