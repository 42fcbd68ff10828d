//! Parses server and proxy addresses, and applies the TLS server name.

use reqwest::Url;

use crate::Setting;
use crate::error::Error;

/// Parses an address as a URL.
///
/// # Errors
/// It is not an `http` or `https` URL.
pub fn parse_address(address: &Setting) -> Result<Url, Error> {
    let bad = || {
        Error::Invalid(format!(
            "`{}` (from {}) is not an address like https://host:8200",
            address.value, address.origin
        ))
    };
    let url: Url = address.value.parse().map_err(|_| bad())?;
    if url.host_str().is_none() || !matches!(url.scheme(), "http" | "https") {
        return Err(bad());
    }
    Ok(url)
}

/// Returns whether the URL's host is a loopback address or `localhost`.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Parses a proxy address.
pub(super) fn parse_proxy(proxy: &Setting) -> Result<reqwest::Proxy, Error> {
    let url: Option<Url> = proxy.value.parse().ok().filter(|url: &Url| matches!(url.scheme(), "http" | "https"));
    url.and_then(|url| reqwest::Proxy::all(url).ok()).ok_or_else(|| {
        Error::Invalid(format!("`{}` must be the address of an HTTP proxy, like http://host:3128", proxy.origin))
    })
}

/// Returns the host and port as written in the URL.
pub(super) fn authority_of(base: &Url) -> String {
    let port = base.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}{port}", base.host_str().unwrap_or_default())
}

/// Replaces the URL's host with the name expected in the server's certificate.
pub(super) fn set_name(base: &mut Url, name: &Setting) -> Result<(), Error> {
    let bad = || Error::Invalid(format!("`{}` must be a host name, not `{}`", name.origin, name.value));
    if name.value.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok() {
        return Err(bad());
    }
    base.set_host(Some(&name.value)).map_err(|_| bad())
}

/// The spelling of an address in stored logins. The path counts, because a proxy may serve several servers on one host.
pub fn stored_address(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    let host = if host == "localhost" { "127.0.0.1" } else { host };
    let port = url.port_or_known_default().unwrap_or_default();
    format!("{}://{host}:{port}{}", url.scheme(), url.path().trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(value: &str) -> Setting {
        Setting { value: value.into(), origin: "--address".into() }
    }

    #[test]
    fn rejects_invalid_addresses_and_detects_loopback() {
        for bad in ["", "host:8200", "ftp://host", "127.0.0.1:8200"] {
            assert!(matches!(parse_address(&found(bad)), Err(Error::Invalid(_))), "{bad}");
        }
        assert!(parse_address(&found("https://[::1]:8200")).is_ok());
        assert!(is_loopback(&parse_address(&found("https://[::1]:8200")).unwrap()));
        assert!(!is_loopback(&parse_address(&found("https://10.0.0.1")).unwrap()));
    }
}
