//! The settings of the proxy's listeners: Unix or TCP, with or without TLS.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use keyward_sdk::Error;
use tokio::io::{AsyncRead, AsyncWrite};

use super::AutoAuthTokenUse;
use super::request::RequestChecks;
use crate::config::{Block, GROUPS, USERS};
use crate::file::Access;

pub(crate) struct Listener {
    pub(super) address: Address,
    /// The certificate and key files.
    pub(super) tls: Option<(PathBuf, PathBuf)>,
    pub(super) checks: RequestChecks,
}

pub(super) enum Address {
    Unix(PathBuf, Access),
    Tcp(SocketAddr),
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Listener {
    /// Reads a `listener` block. Returns `None` if its role is not to serve API requests.
    pub(super) fn read(mut block: Block, token_use: AutoAuthTokenUse) -> Result<Option<Self>, Error> {
        let kind = block.kind()?;
        if block.text("role")?.is_some_and(|role| role != "default") {
            block.warn("a `listener` with a `role` is not opened: the agent has no metrics".into());
            return Ok(None);
        }

        block.reject_unsupported(&["tls_require_and_verify_client_cert"], "use a Unix socket and its mode")?;
        if block.text("tls_min_version")?.as_deref() == Some("tls13") {
            return Err(block.invalid("tls_min_version", "is not supported: the agent accepts TLS 1.2 and 1.3"));
        }

        let text = block.required("address")?;
        let address = match kind.as_str() {
            "unix" => {
                let user = block.id(&["socket_user"], USERS)?;
                let group = block.id(&["socket_group"], GROUPS)?;
                let access = Access { mode: block.mode("socket_mode")?, user, group };
                Address::Unix(text.strip_prefix("unix://").unwrap_or(&text).into(), access)
            }
            "tcp" => Address::Tcp(socket(&text)?),
            _ => return Err(block.invalid("type", "must be `unix` or `tcp`")),
        };

        let tls = match (block.flag("tls_disable")?, block.path("tls_cert_file")?, block.path("tls_key_file")?) {
            (Some(true), ..) => None,
            (_, Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None, None) if kind == "unix" => None,
            _ => return Err(block.invalid("tls_cert_file", "and `tls_key_file` are needed, or `tls_disable = true`")),
        };

        let is_loopback = matches!(address, Address::Tcp(address) if address.ip().is_loopback());
        if kind == "tcp" && !is_loopback && token_use != AutoAuthTokenUse::Never {
            block.warn(format!(
                "any client that can reach {text} over the network has the permissions of the agent's token"
            ));
        }

        let needs_header = block.flag("require_request_header")?.unwrap_or(false);
        let may_quit = block.block("agent_api")?.flag("enable_quit")?.unwrap_or(false);
        let checks = RequestChecks { needs_header, may_quit, needs_local_host: is_loopback && tls.is_none() };
        Ok(Some(Self { address, tls, checks }))
    }
}

/// Resolves an address in Go's syntax, where an empty host means all interfaces. Prefers IPv4, because clients look for
/// `localhost` there.
fn socket(text: &str) -> Result<SocketAddr, Error> {
    let invalid = |why: &str| Error::Invalid(format!("cannot listen on `{text}`: {why}"));
    let whole = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.to_owned() };
    let found = whole
        .to_socket_addrs()
        .map_err(|error| invalid(&format!("not an address and port like 127.0.0.1:8200: {error}")))?;
    found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| invalid("the name has no address"))
}
