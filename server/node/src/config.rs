//! Server configuration in TOML. Each concern has its own table, unknown keys are rejected, and names include their
//! unit.

mod location;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{self, Path, PathBuf};

use educe::Educe;
use serde::{Deserialize, Deserializer, Serialize};
use toml::de::DeTable;

pub use self::location::Location;

mod audit;
mod backup;
mod egress;
mod flags;
mod listeners;
mod notifications;
mod outbound;
mod pdp;
mod public_address;
mod replica;
mod restrictions;
mod rotation;
mod seal;
mod seal_join;
mod settings;
mod telemetry;
mod tenants;
mod tickets;
mod units;

pub use self::audit::{
    Audit, AuditDevice, AuditHttp, AuditKafka, Compression, Durability, HttpFormat, Retention, SaslMechanism,
};
pub use self::backup::{AddressingStyle, Backup};
pub use self::egress::Egress;
pub use self::flags::Flags;
pub use self::listeners::{ForwardedFor, Network, ProxyProtocol};
pub use self::notifications::Notifications;
pub use self::outbound::Outbound;
pub use self::pdp::PdpMode;
pub use self::replica::Replica;
pub use self::restrictions::{BOUND_CLASS_DEFAULT, Restrictions};
pub use self::rotation::Rotation;
pub use self::seal::{Seal, SealKind};
pub use self::seal_join::{JoinTarget, Pem, SealJoin};
pub use self::telemetry::Telemetry;
pub use self::tenants::Tenants;
pub use self::tickets::TicketHookMode;
pub use self::units::{Age, ByteSize};

/// Default validity of a node certificate, in seconds.
pub const CERTIFICATE_S_DEFAULT: i64 = 86_400;
/// Maximum cluster size. A larger quorum costs more than it gains.
pub const MEMBERS_MAX: usize = 9;
/// Maximum idle timeout of a connection.
const IDLE_S_MAX: u64 = 86_400;

/// Maximum TTL of a grant.
pub const GRANT_TTL_S_MAX: u32 = 3600;
/// Maximum use count of a grant with limited uses.
pub const GRANT_USES_MAX: u32 = 10_000;
const AUDIENCE_BYTES_MAX: usize = 128;

/// Allowed validity of a node certificate: long enough to renew it, short enough to wait for it to expire.
const CERTIFICATE_S: std::ops::RangeInclusive<i64> = 10..=604_800;

/// The server configuration. Every field has a default, so an empty file is valid.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Data directory: state, log, audit, seal, certificates.
    #[educe(Default = "keyward-data")]
    pub data: PathBuf,
    /// Files with `initialize` blocks, by which an empty node founds and configures a cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub initialize: Vec<PathBuf>,
    /// The API listener.
    pub listen: Listen,
    /// Further API listeners. They inherit nothing from `listen`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<Listen>,
    /// The web console.
    pub console: Console,
    /// The seal that protects the root key.
    pub seal: Seal,
    /// The audit trail.
    pub audit: Audit,
    /// Traces.
    pub telemetry: Telemetry,
    /// Scheduled backups.
    pub backup: Backup,
    /// Requests to other services.
    pub outbound: Outbound,
    /// Calls that use a secret.
    pub egress: Egress,
    /// Secret version lifecycle.
    pub lifecycle: Lifecycle,
    /// Scheduled rotations and hooks.
    pub rotation: Rotation,
    /// Notifications by webhook.
    pub notifications: Notifications,
    /// Restrictions of tenants.
    pub tenants: Tenants,
    /// Read counts.
    pub usage: Usage,
    /// Request and connection limits.
    pub limits: Limits,
    /// Access controls on secrets in addition to ACL policies.
    pub enforcement: Enforcement,
    /// Cluster membership and advertised names.
    pub cluster: Cluster,
    /// The limits of a read replica.
    pub replica: Replica,
    /// The flags that the settings above were changed by.
    #[serde(skip)]
    pub flags: Flags,
}

/// Address and TLS settings of the API listener.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Listen {
    /// Address and port of the API.
    #[serde(deserialize_with = "deserialize_address")]
    #[educe(Default = SocketAddr::from(([127, 0, 0, 1], 8200)))]
    pub address: SocketAddr,
    /// TLS mode.
    #[educe(Default = Tls::LocalCa)]
    pub tls: Tls,
    /// PEM file with the certificate chain, for `tls = "files"`.
    pub certificate: Option<PathBuf>,
    /// PEM file with its private key.
    pub key: Option<PathBuf>,
    /// Names and addresses in the certificate that a local CA issues, besides loopback and the listening address.
    pub names: Vec<String>,
    /// Threads that serve the API; 0 = one per core.
    pub workers: usize,
    /// Whether Prometheus metrics are served without a token, even while sealed.
    pub open_metrics: bool,
    /// The address at which verifiers reach this listener. If set, it serves only CRLs, OCSP and CA certificates.
    pub pki_url: Option<String>,
    /// Whether the TLS handshake requests a client certificate.
    #[educe(Default = true)]
    pub client_certificates: bool,
    /// PEM file with certificate authorities. If set, every client needs a certificate from one of them.
    pub client_ca_file: Option<PathBuf>,
    /// The oldest version of TLS that the API accepts.
    #[educe(Default = TlsVersion::Tls12)]
    pub tls_min_version: TlsVersion,
    /// The proxies that name the client in `X-Forwarded-For`.
    pub forwarded_for: ForwardedFor,
    /// The proxies that name the client in a PROXY header.
    pub proxy_protocol: ProxyProtocol,
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TlsVersion {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// TLS mode of the API listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    /// A local CA, created at first start, issues the certificate.
    LocalCa,
    /// An operator-provided certificate, read from files.
    Files,
    /// Plain HTTP on a loopback address. Other addresses require `plain_anywhere`.
    Plain,
    /// Plain HTTP on any address, for use behind a TLS-terminating proxy.
    PlainAnywhere,
}

/// Secret version lifecycle in the native API.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Lifecycle {
    /// How long a version stays `DISABLED` (or `PENDING`) before it may be destroyed. 0 on a development server.
    #[educe(Default = 7 * 86_400)]
    pub retention_min_s: u32,
}

/// The web console.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Console {
    /// Whether this node serves `/ui/`.
    #[educe(Default = true)]
    pub enabled: bool,
}

/// Read counts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Usage {
    /// Whether this node counts the reads of each secret by version and subject.
    #[educe(Default = true)]
    pub enabled: bool,
}

/// Request and connection limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Largest request body.
    #[educe(Default = 32 << 20)]
    pub body_bytes_max: usize,
    /// Largest header block.
    #[educe(Default = 64 << 10)]
    pub header_bytes_max: usize,
    /// Maximum concurrent connections; further ones are closed on accept.
    #[educe(Default = 10_000)]
    pub connections_max: usize,
    /// Timeout for a request's header block, from its first byte. For the first request on a connection, from when the
    /// connection is established.
    #[educe(Default = 60)]
    pub header_timeout_s: u64,
    /// Time an HTTP/1.1 connection may wait for its next request. HTTP/2 uses pings instead.
    #[educe(Default = 300)]
    pub idle_timeout_s: u64,
    /// Timeout for receiving a request body.
    #[educe(Default = 60)]
    pub body_timeout_s: u64,
    /// Maximum number of strings in a JSON body, including object keys.
    #[educe(Default = 65_536)]
    pub body_strings_max: u64,
    /// Requests per second per source address, above which the response is 429; 0 = no limit.
    pub source_rate_per_s: u32,
    /// Burst size per source address; 0 = same as the rate per second.
    #[educe(Default = 1_000)]
    pub source_burst: u32,
}

/// Access controls on secrets in addition to ACL policies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Enforcement {
    /// Whether to reject requests that violate a guard requiring a second factor, a bound sender or a ticket. Otherwise
    /// violations are only counted.
    pub strict: bool,
    /// A second name of the tenant `default`, for `X-Tenant-Id` and the claims of access tokens.
    pub tenant_id: Option<String>,
    /// Mounts whose secrets may be used. Unset allows every mount; an empty list allows none.
    pub tenant_allowed_mounts: Option<Vec<String>>,
    /// Default TTL of a grant, in seconds.
    #[educe(Default = 300)]
    pub grant_ttl_default: u32,
    /// Default use count of a grant.
    #[educe(Default = 1)]
    pub grant_max_uses_default: u32,
    /// Public URLs of the API, checked against the URL in a sender's proof of possession. Defaults to the names in the
    /// certificate and `cluster.api_address`.
    pub public_base_urls: Vec<String>,
    /// Audience of grants and access tokens. They are valid in a cluster with the same audience.
    #[educe(Default = "keyward.secrets")]
    pub secrets_audience: String,
    /// Whether the scopes of a token limit it.
    #[educe(Default = true)]
    pub enforce_scopes: bool,
    /// The class from which a value needs a token that is bound to a key. Unset is 3 for access tokens with `strict`.
    pub require_bound_tokens_class: Option<u8>,
    /// Whether a change that can widen access needs such a token, or a root token.
    pub require_bound_administration: bool,
    /// Whether an unbound access token can request grants only once.
    pub bearer_jti_single_use: bool,
    /// Base directory for mounts of type `yaml`. If unset, such mounts are unavailable.
    pub yaml_vault_path: Option<PathBuf>,
    /// Base directory for mounts of type `file`.
    pub file_mount_path: Option<PathBuf>,
    /// Evaluations per second that one caller of the AuthZEN API may ask of this node; 0 = no limit.
    #[educe(Default = 2000)]
    pub authzen_rate_per_s: u32,
    /// Evaluations that such a caller may ask at once.
    #[educe(Default = 4000)]
    pub authzen_burst: u32,
    /// Whether emergency access can be requested and used.
    #[educe(Default = true)]
    pub break_glass_enabled: bool,
    /// A ticket must begin with one of these. If empty, any id or URL is well-formed.
    pub ticket_prefixes: Vec<String>,
    /// The URL that confirms tickets with `strict`.
    pub ticket_hook: Option<String>,
    /// Whether a well-formed ticket counts with `strict` if no hook answers.
    #[educe(Default = TicketHookMode::Strict)]
    pub ticket_hook_mode: TicketHookMode,
    /// A file with the value of the hook's `Authorization` header.
    pub ticket_hook_authorization_file: Option<PathBuf>,
    /// The certificate authorities of the hook, instead of the system's.
    pub ticket_hook_ca_file: Option<PathBuf>,
    /// The identifier of a remote AuthZEN decision point.
    pub pdp_url: Option<String>,
    /// Its part in decisions. Unset is `remote_guarded` if there is a `pdp_url`.
    pub pdp_mode: Option<PdpMode>,
    /// Further hosts that its metadata may name as endpoints.
    pub pdp_allowed_hosts: Vec<String>,
    /// Its certificate authorities, instead of the system's.
    pub pdp_ca_file: Option<PathBuf>,
    /// The client certificate that it is shown.
    pub pdp_cert_file: Option<PathBuf>,
    /// The key of that certificate.
    pub pdp_key_file: Option<PathBuf>,
    /// The OAuth token endpoint that issues access tokens for it.
    pub pdp_token_url: Option<String>,
    /// The client id at that endpoint.
    pub pdp_client_id: Option<String>,
    /// A file with the client secret.
    pub pdp_client_secret_file: Option<PathBuf>,
    /// The `scope` of the token request.
    pub pdp_token_scope: Option<String>,
    /// The `audience` of the token request.
    pub pdp_token_audience: Option<String>,
    /// A file with a static key, or with the whole value of `Authorization`.
    pub pdp_authorization_file: Option<PathBuf>,
    /// Whether ids are percent-encoded; by default only for a store of OpenFGA.
    pub pdp_escape_ids: Option<bool>,
    /// Whether questions have the caller's groups, and the secret's owner and class.
    pub pdp_send_attributes: bool,
    /// Seconds for which clients may cache a value whose permit states no time.
    pub pdp_cache_ttl_s: u32,
    /// Seconds for which one of its denials is cached; 0 is not at all.
    #[educe(Default = 5)]
    pub negative_cache_ttl_s: u32,
    /// Whether a missing scope is only recorded.
    pub shadow_scopes: bool,
}

/// Cluster membership and advertised names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// Shown as `cluster_name`.
    #[educe(Default = "keyward")]
    pub name: String,
    /// Display name of this node; defaults to the host name.
    pub node_name: Option<String>,
    /// Listen address for other nodes; defaults to the API address with the next port. Not bound while this is the
    /// only node and no join token has been created.
    #[serde(deserialize_with = "deserialize_optional_address")]
    pub listen: Option<SocketAddr>,
    /// Host and port at which other nodes reach this one; defaults to the listen address.
    pub advertise: Option<String>,
    /// URL at which clients and other nodes reach this node's API; defaults to the listen address.
    pub api_address: Option<String>,
    /// URL at which people and machines reach the cluster. Invitations and the lines of machines have it.
    pub public_address: Option<String>,
    /// The `advertise` addresses (`host:port`) of all nodes that form a cluster automatically, including this node's.
    pub peers: Vec<String>,
    /// Further addresses at which the leader invites an empty node, if one appears. Initialisation does not need them.
    pub optional_peers: Vec<String>,
    /// File with the shared secret by which `peers` authenticate each other.
    pub secret_file: Option<PathBuf>,
    /// Set if nodes may join by proving the seal.
    #[serde(skip)]
    pub seal_join: Option<SealJoin>,
    /// Time a new node must stay caught up before it becomes a voter.
    #[educe(Default = 10)]
    pub settle_s: u64,
    /// Silence after which a leader is considered lost; by default it follows the measured round trips.
    pub leader_timeout_ms: Option<u64>,
    /// Time an admitted node has to come online before it is removed.
    #[educe(Default = 3600)]
    pub arrive_s: u64,
    /// Silence of a read replica after which a rotation of the node CA goes on without it.
    #[educe(Default = 3600)]
    pub replica_wait_s: u64,
    /// Maximum age of a stale read, regardless of what the request allows. A partitioned node accepts a revoked token
    /// for reads for up to this long.
    #[educe(Default = 60)]
    pub stale_max_s: u64,
    /// Validity of a node certificate. It is renewed after two thirds of that time.
    #[educe(Default = CERTIFICATE_S_DEFAULT)]
    pub certificate_s: i64,
}

/// An invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The text is not valid TOML, or has an invalid key or value. The message includes the line.
    #[error("{0}")]
    Text(String),
    /// The values are invalid or inconsistent. The message starts with the full name of the setting to change.
    #[error("{0}")]
    Value(String),
}

impl Config {
    /// Reads a configuration and checks it.
    ///
    /// # Errors
    /// [`ConfigError`] with the location and a suggested fix.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        Self::parse_with(text, Flags::default())
    }

    /// Like [`Config::parse`], with flags that override the file.
    ///
    /// # Errors
    /// [`ConfigError`] with the location and a suggested fix.
    pub fn parse_with(text: &str, mut flags: Flags) -> Result<Self, ConfigError> {
        let mut table = DeTable::parse(text).map_err(|error| ConfigError::Text(settings::not_toml(text, &error)))?;
        flags.take_from_file(text, table.get_mut())?;

        let mut config = Self::deserialize(toml::de::Deserializer::from(table.clone()))
            .map_err(|error| ConfigError::Text(settings::explain(text, &table, &error)))?;
        config.apply_flags(flags)?;

        if settings::line_of(text, &table, "limits.idle_timeout_s").is_none() {
            // `header_timeout_s` used to cover idle connections too. Operators raised it for load balancers that hold
            // connections open.
            let limits = &mut config.limits;
            limits.idle_timeout_s = limits.idle_timeout_s.max(limits.header_timeout_s).min(IDLE_S_MAX);
        }

        config.check().map_err(|error| {
            let why = error.to_string();
            let line = why.split_whitespace().next().and_then(|name| settings::line_of(text, &table, name));
            line.map_or(error, |line| ConfigError::Text(format!("line {line}: {why}")))
        })?;
        Ok(config)
    }

    /// Validates constraints that the types do not express.
    ///
    /// # Errors
    /// [`ConfigError::Value`] with a suggested fix.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.check_values().map_err(ConfigError::Value)
    }

    fn check_values(&self) -> Result<(), String> {
        self.check_listeners()?;
        if !(1024..=256 << 20).contains(&self.limits.body_bytes_max) {
            return Err("limits.body_bytes_max must be between 1024 and 268435456".into());
        }
        if !(8 << 10..=1 << 20).contains(&self.limits.header_bytes_max) {
            return Err("limits.header_bytes_max must be between 8192 and 1048576".into());
        }
        if self.limits.header_timeout_s == 0 || self.limits.body_timeout_s == 0 {
            return Err("limits.header_timeout_s and limits.body_timeout_s must be at least 1".into());
        }
        if !(1..=IDLE_S_MAX).contains(&self.limits.idle_timeout_s) {
            return Err("limits.idle_timeout_s must be between 1 and 86400".into());
        }
        if !(1000..=1 << 20).contains(&self.limits.body_strings_max) {
            return Err("limits.body_strings_max must be between 1000 and 1048576".into());
        }

        self.seal.check()?;
        if !self.initialize.is_empty() && matches!(self.seal.kind, SealKind::Shamir | SealKind::Passphrase) {
            return Err("initialize needs a key file or a key service in seal.kind".into());
        }

        self.backup.check(&self.data)?;
        self.outbound.check()?;
        self.egress.check()?;
        self.rotation.check()?;
        self.notifications.check()?;
        self.tenants.check()?;
        self.replica.check()?;
        self.telemetry.check()?;
        self.enforcement.check()?;

        if let Some(folder) = &self.enforcement.file_mount_path {
            let inside = |path: &Path| path::absolute(path).ok().zip(path::absolute(folder).ok());
            let inside = |path: &Path| inside(path).is_none_or(|(path, folder)| path.starts_with(folder));
            if inside(&self.data) || inside(&self.key_file()) || self.cluster.secret_file.as_deref().is_some_and(inside)
            {
                return Err(format!(
                    "enforcement.file_mount_path = \"{}\" has the server's own data or key below it: give it a folder for secrets \
                     alone",
                    folder.display()
                ));
            }
        }

        if !CERTIFICATE_S.contains(&self.cluster.certificate_s) {
            return Err("cluster.certificate_s must be from 10 to 604800".into());
        }
        if self.cluster.leader_timeout_ms.is_some_and(|ms| !(500..=10_000).contains(&ms)) {
            return Err("cluster.leader_timeout_ms must be from 500 to 10000".into());
        }
        if self.cluster.settle_s > 3600 {
            return Err("cluster.settle_s must be at most 3600".into());
        }
        if let Some(address) = &self.cluster.advertise
            && !is_host_and_port(address)
        {
            return Err(format!("cluster.advertise = \"{address}\" must be host:port"));
        }

        self.cluster.check_peers()?;
        self.check_public_address()?;
        if let Some(name) = &self.cluster.node_name
            && !is_node_name(name)
        {
            return Err("cluster.node_name must be 1 to 64 of letters, digits, `.`, `-` and `_`".into());
        }
        if self.audit.archive && self.backup.destination.is_none() {
            return Err("audit.archive needs backup.destination, to which it copies the audit files".into());
        }
        self.audit.check()
    }

    /// The key file of the key-file seal.
    pub fn key_file(&self) -> PathBuf {
        let in_data = self.data.join("seal").join("key");
        let outside = self.seal.new_key_file.as_ref().filter(|_| matches!(in_data.try_exists(), Ok(false)));
        self.seal.key_file.as_ref().or(outside).cloned().unwrap_or(in_data)
    }
}

impl Cluster {
    fn check_peers(&self) -> Result<(), String> {
        if self.peers.len() > MEMBERS_MAX {
            return Err(format!("cluster.peers can list at most {MEMBERS_MAX} nodes"));
        }

        for (index, peer) in self.peers.iter().enumerate() {
            if !is_host_and_port(peer) || self.peers[..index].contains(peer) {
                return Err(format!("cluster.peers has \"{peer}\": list each node once, as host:port"));
            }
        }

        if self.optional_peers.len() > MEMBERS_MAX
            || self.optional_peers.iter().any(|peer| self.peers.is_empty() || !is_host_and_port(peer))
        {
            return Err(format!("cluster.optional_peers needs cluster.peers, and lists up to {MEMBERS_MAX} host:port"));
        }

        match (self.peers.is_empty(), &self.secret_file) {
            (false, None) => {
                Err("cluster.peers needs cluster.secret_file, which the nodes use to authenticate each other".into())
            }
            (true, Some(_)) => Err("cluster.secret_file needs cluster.peers, the list of all nodes".into()),
            _ => Ok(()),
        }
    }
}

impl Enforcement {
    fn check(&self) -> Result<(), String> {
        self.check_tickets()?;
        self.check_pdp()?;
        self.check_tenant_id()?;
        if !(1..=GRANT_TTL_S_MAX).contains(&self.grant_ttl_default) {
            return Err(format!("enforcement.grant_ttl_default must be from 1 to {GRANT_TTL_S_MAX}"));
        }
        if !(1..=GRANT_USES_MAX).contains(&self.grant_max_uses_default) {
            return Err(format!("enforcement.grant_max_uses_default must be from 1 to {GRANT_USES_MAX}"));
        }

        let is_valid =
            |text: &str| (1..=AUDIENCE_BYTES_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
        if !is_valid(&self.secrets_audience) {
            return Err("enforcement.secrets_audience must be 1 to 128 visible ASCII characters".into());
        }
        if self.strict && !self.enforce_scopes {
            return Err("enforcement.enforce_scopes must be true with enforcement.strict".into());
        }
        if self.require_bound_tokens_class.is_some_and(|class| class > 4) {
            return Err("enforcement.require_bound_tokens_class must be from 0 to 4".into());
        }

        for name in self.tenant_allowed_mounts.iter().flatten() {
            let name = name.trim_end_matches('/');
            if name.is_empty() || name.contains('*') {
                return Err(format!(
                    "enforcement.tenant_allowed_mounts has \"{name}\": give the whole name of each mount, like \"secret\""
                ));
            }
        }

        for url in &self.public_base_urls {
            let host = url.strip_prefix("https://").or_else(|| {
                url.strip_prefix("http://").filter(|host| is_loopback(host) || is_loopback(&format!("{host}:80")))
            });
            if !host.is_some_and(|host| !host.is_empty() && !host.contains(['/', '?', '#', '@', ' '])) {
                return Err(format!(
                    "enforcement.public_base_urls has \"{url}\": each must be https:// with a host, and a port where it is not \
                     443, like \"https://keyward.example:8200\""
                ));
            }
        }

        Ok(())
    }
}

/// Parses an address and port, resolving host names. Prefers IPv4, where clients expect `localhost`.
///
/// # Errors
/// The text is invalid, or the name does not resolve.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    let found = text.to_socket_addrs();
    let found: Vec<_> =
        found.map_err(|error| format!("not an address and port like 127.0.0.1:8200: {error}"))?.collect();
    let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
    first.copied().ok_or_else(|| "the name has no address".to_owned())
}

fn deserialize_address<'de, D: Deserializer<'de>>(from: D) -> Result<SocketAddr, D::Error> {
    address(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

fn deserialize_optional_address<'de, D: Deserializer<'de>>(from: D) -> Result<Option<SocketAddr>, D::Error> {
    deserialize_address(from).map(Some)
}

/// Whether this is a host (a name, an IPv4 address, or an IPv6 address in brackets) with a port other than 0.
pub fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host_is_valid = match bracketed {
        Some(host) => host.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host.len() <= 253
                && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
        }
    };
    host_is_valid && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Whether the host of a `host:port` is a loopback address or `localhost`.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether `text` is a valid node name: 1 to 64 letters, digits, dots, dashes and underscores.
pub fn is_node_name(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_file_is_the_default() {
        assert_eq!(Config::parse("").unwrap(), Config::default());
    }

    #[test]
    fn idle_timeout_defaults_to_raised_header_timeout() {
        let idle = |text: &str| Config::parse(text).unwrap().limits.idle_timeout_s;
        for (limits, idle_s) in [
            ("", 300),
            ("header_timeout_s = 10", 300),
            ("header_timeout_s = 3600", 3600),
            ("header_timeout_s = 1000000", 86_400),
            ("header_timeout_s = 3600\nidle_timeout_s = 60", 60),
        ] {
            assert_eq!(idle(&format!("[limits]\n{limits}")), idle_s, "{limits}");
        }
    }

    #[test]
    fn rejects_unknown_keys_and_invalid_values() {
        for (text, why) in [
            ("dta = \"x\"", "no setting `dta`"),
            ("[listen]\naddress = \"0.0.0.0:8200\"\ntls = \"plain\"", "plain_anywhere"),
            ("[listen]\ntls = \"files\"", "listen.certificate"),
            ("[limits]\nbody_bytes_max = 1", "between"),
            ("[limits]\nbody_strings_max = 999", "between 1000 and 1048576"),
            ("[limits]\nidle_timeout_s = 0", "between 1 and 86400"),
            ("[seal]\nkind = \"magic\"", "key_file"),
            ("[seal]\nkind = \"aws_kms\"", "line 2: seal.kind = \"aws_kms\" needs the section [seal.aws_kms]"),
            ("[seal]\nprobe_interval_s = 0", "from 1 to 86400"),
            ("[cluster]\nadvertise = \"node1\"", "host:port"),
            ("[cluster]\nadvertise = \"::1:8201\"", "host:port"),
            ("[cluster]\nnode_name = \"a b\"", "node_name"),
            ("[cluster]\npeers = [\"a:1\"]", "needs cluster.secret_file"),
            ("[cluster]\nsecret_file = \"s\"", "needs cluster.peers"),
            ("[cluster]\nsecret_file = \"s\"\npeers = [\"a\"]", "line 3: cluster.peers"),
            ("[cluster]\nsecret_file = \"s\"\npeers = [\"a:1\", \"a:1\"]", "each node once"),
            ("[audit]\nstream = \"\"", "audit.stream"),
            ("[backup]\nkeep = 3", "backup.destination is missing"),
            ("[backup]\ndestination = \"gs://bucket\"", "s3://bucket/prefix"),
            ("[backup]\ndestination = \"s3://bucket/../other\"", "s3://bucket/prefix"),
            ("[backup]\ndestination = \"keyward-data/backups\"", "inside the data directory"),
            ("[backup]\ndestination = \"/b\"\ninterval_s = 0", "line 3: backup.interval_s"),
            ("[enforcement]\ngrant_ttl_default = 3601", "from 1 to 3600"),
            ("[enforcement]\ngrant_max_uses_default = 0", "from 1 to 10000"),
            ("[enforcement]\ntenant_allowed_mounts = [\"*\"]", "whole name"),
            ("[enforcement]\npublic_base_urls = [\"http://keyward.example\"]", "https://"),
            ("data = \"/srv/keyward/data\"\n[enforcement]\nfile_mount_path = \"/srv/keyward\"", "for secrets alone"),
            ("[enforcement]\nfile_mount_path = \".\"", "for secrets alone"),
            ("[enforcement]\npublic_base_urls = [\"https://keyward.example/v1\"]", "https://"),
        ] {
            let error = Config::parse(text).unwrap_err().to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn config_round_trips() {
        let text = toml::to_string(&Config::default()).unwrap();
        assert_eq!(Config::parse(&text).unwrap(), Config::default());
    }
}
