//! The configuration: TOML, one table per concern, unknown keys refused, units in the names.

mod location;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{self, Path, PathBuf};

use serde::{Deserialize, Deserializer, Serialize};
use toml::de::DeTable;

pub use self::location::Location;

mod backup;
mod settings;

pub use self::backup::Backup;

/// How long a node's certificate is good for, unless the configuration says otherwise.
pub const LEAF_S: i64 = 86_400;
/// Members that a cluster can have: a majority of more costs more than it gives.
pub const MEMBERS_MAX: usize = 9;
/// The longest that a connection may be idle.
const IDLE_S_MAX: u64 = 86_400;

/// The longest that a grant holds.
pub const GRANT_TTL_S_MAX: u32 = 3600;
/// Most uses of a grant that has a number of them.
pub const GRANT_USES_MAX: u32 = 10_000;
const AUDIENCE_BYTES_MAX: usize = 128;

/// How long a node's certificate may be good for: time to renew it, and no longer than one wants to wait for its end.
const CERTIFICATE_S: std::ops::RangeInclusive<i64> = 10..=604_800;

/// Everything that can be set. Every member has a default, so that an empty file is a whole configuration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// The data folder: state, log, audit, seal, certificates.
    pub data: PathBuf,
    /// Where to listen.
    pub listen: Listen,
    /// What opens the root key.
    pub seal: Seal,
    /// The audit trail.
    pub audit: Audit,
    /// Scheduled backups.
    pub backup: Backup,
    /// The life of versions.
    pub lifecycle: Lifecycle,
    /// Bounds.
    pub limits: Limits,
    /// What decides about secrets, beside ACL policies.
    pub enforcement: Enforcement,
    /// The node among its peers, and names that clients are told.
    pub cluster: Cluster,
}

/// Where to listen and with which certificate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Listen {
    /// Address and port of the API.
    #[serde(deserialize_with = "address_from")]
    pub address: SocketAddr,
    /// TLS, or plain HTTP where that is said.
    pub tls: Tls,
    /// PEM file with the certificate chain, for `tls = "files"`.
    pub certificate: Option<PathBuf>,
    /// PEM file with its private key.
    pub key: Option<PathBuf>,
    /// Names and addresses in the certificate that a local CA issues, besides loopback and the listening address.
    pub names: Vec<String>,
    /// Threads that serve the API; 0 = one per core.
    pub workers: usize,
    /// Whether the numbers for Prometheus are told without a token, also while sealed.
    pub open_metrics: bool,
    /// Whether the TLS handshake asks for a client certificate. It never demands one.
    pub client_certificates: bool,
}

/// Which certificate the API shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    /// A local CA is made at the first start and issues the certificate.
    LocalCa,
    /// A certificate of one's own, from files.
    Files,
    /// Plain HTTP. Refused on other than loopback addresses unless it is said a second time with `plain_anywhere`.
    Plain,
    /// Plain HTTP on any address: for a listener behind a proxy that ends TLS.
    PlainAnywhere,
}

/// What opens the root key at start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Seal {
    /// Which seal a new installation gets.
    pub kind: SealKind,
    /// The key file; default `seal/key` in the data folder.
    pub key_file: Option<PathBuf>,
    /// Whether this node gives the root key to members that people unseal, when they start, and asks for it itself.
    pub peer_unseal: bool,
}

/// Kinds of seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SealKind {
    /// A key in a file, read at start: the server unseals itself.
    KeyFile,
    /// Shares of a key, given by people.
    Shamir,
    /// A passphrase, given by a person.
    Passphrase,
}

impl SealKind {
    /// The name that `seal-status` shows.
    pub fn name(self) -> &'static str {
        match self {
            Self::KeyFile => "keyfile",
            Self::Shamir => "shamir",
            Self::Passphrase => "passphrase",
        }
    }
}

/// The audit trail.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Audit {
    /// When a record counts as written.
    pub durability: Durability,
    /// Size at which a segment ends.
    pub segment_bytes: u64,
    /// Where every record goes once more, one a line: a file that only grows, or `stdout`.
    pub stream: Option<PathBuf>,
}

/// When an audit record counts as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// On the disk: survives a power cut.
    Fsync,
    /// In the kernel: survives a crash of the server, not of the machine.
    Kernel,
}

/// The life of versions on the native face.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Lifecycle {
    /// How long a version stays `DISABLED` (or `PENDING`) before it may be destroyed. A development server has 0.
    pub retention_min_s: u32,
}

/// Bounds, each with its unit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Largest request body.
    pub body_bytes_max: usize,
    /// Largest header block.
    pub header_bytes_max: usize,
    /// Connections at once; more are closed when they come.
    pub connections_max: usize,
    /// Time for a request's header block to arrive, from its first byte on; of the first one of a connection from the moment
    /// on in which that is there.
    pub header_timeout_s: u64,
    /// How long an HTTP/1.1 connection may wait for its next request. With HTTP/2 pings decide.
    pub idle_timeout_s: u64,
    /// Time for a request's body to arrive.
    pub body_timeout_s: u64,
    /// Texts in a JSON body, names of members included.
    pub body_strings_max: u64,
    /// Requests per second from one source address, over which they get 429; 0 = no limit.
    pub source_rate_per_s: u32,
    /// How many requests one source may send at once before it is held to the rate; 0 = as many as the rate per second.
    pub source_burst: u32,
}

/// What decides about secrets, beside ACL policies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Enforcement {
    /// Whether the guards refuse that ask for a second factor, a bound sender or a ticket. Without it they are only counted.
    pub strict: bool,
    /// The mounts whose secrets may be used. Without a list that is every mount; an empty one allows none.
    pub tenant_allowed_mounts: Option<Vec<String>>,
    /// Seconds that a grant holds, where its request does not say.
    pub grant_ttl_default: u32,
    /// How often a grant can be used, where its request does not say.
    pub grant_max_uses_default: u32,
    /// The URLs under which clients reach the API, for proofs of a sender's key, which name one. Without a list these are the
    /// names in the certificate and `cluster.api_address`.
    pub public_base_urls: Vec<String>,
    /// The audience of grants. A grant is good in a cluster with the same one.
    pub secrets_audience: String,
    /// The folder below which mounts of type `yaml` have their files. Without one there are no such mounts.
    pub yaml_vault_path: Option<PathBuf>,
    /// The folder below which mounts of type `file` have theirs.
    pub file_mount_path: Option<PathBuf>,
}

/// The node among its peers, and names that clients are told.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// Shown as `cluster_name`.
    pub name: String,
    /// What people call this node; default the host's name.
    pub node_name: Option<String>,
    /// Where other nodes are listened for; default the address of the API with the next port. Nothing listens there as
    /// long as the node is alone and no join token was made.
    #[serde(deserialize_with = "maybe_address_from")]
    pub listen: Option<SocketAddr>,
    /// Host and port under which other nodes reach this one; default where it listens.
    pub advertise: Option<String>,
    /// URL under which clients and other nodes reach the API of this one; default where it listens.
    pub api_address: Option<String>,
    /// Host and node port of all nodes that become one cluster by themselves, with this one's `advertise` among them.
    pub peers: Vec<String>,
    /// The file with the secret by which `peers` know each other.
    pub secret_file: Option<PathBuf>,
    /// How long a node that joined must have kept up before it votes.
    pub settle_s: u64,
    /// How long a node that was let in may take to come up; after that it is a member no more.
    pub arrive_s: u64,
    /// How old a stale answer may be at most, whatever the request takes. A token that was revoked meanwhile still reads at
    /// a node that is cut off for so long.
    pub stale_max_s: u64,
    /// How long a node's certificate is good for. It is renewed at two thirds of that.
    pub certificate_s: i64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data: PathBuf::from("keyward-data"),
            listen: Listen::default(),
            seal: Seal::default(),
            audit: Audit::default(),
            backup: Backup::default(),
            lifecycle: Lifecycle::default(),
            limits: Limits::default(),
            enforcement: Enforcement::default(),
            cluster: Cluster::default(),
        }
    }
}

impl Default for Listen {
    fn default() -> Self {
        Self {
            address: SocketAddr::from(([127, 0, 0, 1], 8200)),
            tls: Tls::LocalCa,
            certificate: None,
            key: None,
            names: Vec::new(),
            workers: 0,
            open_metrics: false,
            client_certificates: true,
        }
    }
}

impl Default for Seal {
    fn default() -> Self {
        Self { kind: SealKind::KeyFile, key_file: None, peer_unseal: false }
    }
}

impl Default for Audit {
    fn default() -> Self {
        Self { durability: Durability::Fsync, segment_bytes: 64 << 20, stream: None }
    }
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self { retention_min_s: 7 * 86_400 }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body_bytes_max: 32 << 20,
            header_bytes_max: 64 << 10,
            connections_max: 10_000,
            header_timeout_s: 60,
            idle_timeout_s: 300,
            body_timeout_s: 60,
            body_strings_max: 65_536,
            source_rate_per_s: 0,
            source_burst: 1_000,
        }
    }
}

impl Default for Enforcement {
    fn default() -> Self {
        Self {
            strict: false,
            tenant_allowed_mounts: None,
            grant_ttl_default: 300,
            grant_max_uses_default: 1,
            public_base_urls: Vec::new(),
            secrets_audience: "keyward.secrets".into(),
            yaml_vault_path: None,
            file_mount_path: None,
        }
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            name: "keyward".into(),
            node_name: None,
            listen: None,
            advertise: None,
            api_address: None,
            peers: Vec::new(),
            secret_file: None,
            settle_s: 10,
            arrive_s: 3600,
            stale_max_s: 60,
            certificate_s: LEAF_S,
        }
    }
}

/// Why a configuration is not taken.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The text is not TOML, or has a name or value that does not fit. Says the line.
    #[error("{0}")]
    Text(String),
    /// The values do not go together. The text begins with the full name of the setting that has to change.
    #[error("{0}")]
    Value(String),
}

impl Config {
    /// Reads a configuration and checks it.
    ///
    /// # Errors
    /// [`ConfigError`] with the place and what to do.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let table = DeTable::parse(text).map_err(|error| ConfigError::Text(settings::not_toml(text, &error)))?;
        let mut config: Self =
            toml::from_str(text).map_err(|error| ConfigError::Text(settings::explain(text, &table, &error)))?;
        if settings::line_of(text, &table, "limits.idle_timeout_s").is_none() {
            // Once this one setting was for both: who raised it did so for a load balancer that keeps its connections.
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

    /// Checks what the types alone do not.
    ///
    /// # Errors
    /// [`ConfigError::Value`] with what to do.
    pub fn check(&self) -> Result<(), ConfigError> {
        let wrong = |text: String| Err(ConfigError::Value(text));
        if self.listen.tls == Tls::Plain && !self.listen.address.ip().is_loopback() {
            return wrong(format!(
                "listen.tls = \"plain\" on {}: everybody on the way can read secrets and tokens\n\
                 use \"local_ca\" or \"files\", or \"plain_anywhere\" if a proxy in front ends TLS",
                self.listen.address
            ));
        }
        if self.listen.tls == Tls::Files && (self.listen.certificate.is_none() || self.listen.key.is_none()) {
            return wrong("listen.tls = \"files\" needs listen.certificate and listen.key (PEM files)".into());
        }
        if !(1024..=256 << 20).contains(&self.limits.body_bytes_max) {
            return wrong("limits.body_bytes_max must be between 1024 and 268435456".into());
        }
        if !(8 << 10..=1 << 20).contains(&self.limits.header_bytes_max) {
            return wrong("limits.header_bytes_max must be between 8192 and 1048576".into());
        }
        if self.limits.header_timeout_s == 0 || self.limits.body_timeout_s == 0 {
            return wrong("limits.header_timeout_s and limits.body_timeout_s must be at least 1".into());
        }
        if !(1..=IDLE_S_MAX).contains(&self.limits.idle_timeout_s) {
            return wrong("limits.idle_timeout_s must be between 1 and 86400".into());
        }
        if !(1000..=1 << 20).contains(&self.limits.body_strings_max) {
            return wrong("limits.body_strings_max must be between 1000 and 1048576".into());
        }
        self.backup.check(&self.data).map_err(ConfigError::Value)?;
        self.enforcement.check().map_err(ConfigError::Value)?;
        if let Some(folder) = &self.enforcement.file_mount_path {
            let inside = |path: &Path| path::absolute(path).ok().zip(path::absolute(folder).ok());
            let inside = |path: &Path| inside(path).is_none_or(|(path, folder)| path.starts_with(folder));
            if inside(&self.data) || inside(&self.key_file()) || self.cluster.secret_file.as_deref().is_some_and(inside)
            {
                return wrong(format!(
                    "enforcement.file_mount_path = \"{}\" has the server's own data or key below it: give it a folder for secrets \
                     alone",
                    folder.display()
                ));
            }
        }
        if !CERTIFICATE_S.contains(&self.cluster.certificate_s) {
            return wrong("cluster.certificate_s must be from 10 to 604800".into());
        }
        if self.cluster.settle_s > 3600 {
            return wrong("cluster.settle_s must be at most 3600".into());
        }
        if let Some(address) = &self.cluster.advertise
            && !is_host_and_port(address)
        {
            return wrong(format!("cluster.advertise = \"{address}\" must be host:port"));
        }
        self.cluster.check_peers().map_err(ConfigError::Value)?;
        if let Some(name) = &self.cluster.node_name
            && !is_node_name(name)
        {
            return wrong("cluster.node_name must be 1 to 64 of letters, digits, `.`, `-` and `_`".into());
        }
        if self.audit.segment_bytes < 1 << 20 {
            return wrong("audit.segment_bytes must be at least 1048576".into());
        }
        if self.audit.stream.as_ref().is_some_and(|path| path.file_name().is_none()) {
            return wrong("audit.stream must be a file, or \"stdout\"".into());
        }
        Ok(())
    }

    /// The key file of the key-file seal.
    pub fn key_file(&self) -> PathBuf {
        self.seal.key_file.clone().unwrap_or_else(|| self.data.join("seal").join("key"))
    }
}

impl Cluster {
    fn check_peers(&self) -> Result<(), String> {
        if self.peers.len() > MEMBERS_MAX {
            return Err(format!("cluster.peers can list at most {MEMBERS_MAX} nodes"));
        }
        for (place, peer) in self.peers.iter().enumerate() {
            if !is_host_and_port(peer) || self.peers[..place].contains(peer) {
                return Err(format!("cluster.peers has \"{peer}\": list each node once, as host:port"));
            }
        }
        match (self.peers.is_empty(), &self.secret_file) {
            (false, None) => Err("cluster.peers needs cluster.secret_file, by which the nodes know each other".into()),
            (true, Some(_)) => Err("cluster.secret_file needs cluster.peers, the list of all nodes".into()),
            _ => Ok(()),
        }
    }
}

impl Enforcement {
    fn check(&self) -> Result<(), String> {
        if !(1..=GRANT_TTL_S_MAX).contains(&self.grant_ttl_default) {
            return Err(format!("enforcement.grant_ttl_default must be from 1 to {GRANT_TTL_S_MAX}"));
        }
        if !(1..=GRANT_USES_MAX).contains(&self.grant_max_uses_default) {
            return Err(format!("enforcement.grant_max_uses_default must be from 1 to {GRANT_USES_MAX}"));
        }
        let fits =
            |text: &str| (1..=AUDIENCE_BYTES_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
        if !fits(&self.secrets_audience) {
            return Err("enforcement.secrets_audience must be 1 to 128 visible ASCII characters".into());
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

/// An address and port; a name is looked up. Where it has addresses of both kinds, this is one of IPv4: clients look for
/// `localhost` there.
///
/// # Errors
/// It is none, or the name is not known.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    let found = text.to_socket_addrs();
    let found: Vec<_> =
        found.map_err(|error| format!("not an address and port like 127.0.0.1:8200: {error}"))?.collect();
    let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
    first.copied().ok_or_else(|| "the name has no address".to_owned())
}

fn address_from<'de, D: Deserializer<'de>>(from: D) -> Result<SocketAddr, D::Error> {
    address(&String::deserialize(from)?).map_err(serde::de::Error::custom)
}

fn maybe_address_from<'de, D: Deserializer<'de>>(from: D) -> Result<Option<SocketAddr>, D::Error> {
    address_from(from).map(Some)
}

/// Whether this is a host (a name, an IPv4 address, or an IPv6 address in brackets) with a port other than 0.
pub fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host_is_one = match bracketed {
        Some(host) => host.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host.len() <= 253
                && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
        }
    };
    host_is_one && port.parse::<u16>().is_ok_and(|port| port != 0)
}

/// Whether a host with a port is one that every machine takes for itself.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether a node can be called so: 1 to 64 letters, digits, dots, dashes and underscores.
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
    fn a_file_that_knows_one_timeout_for_heads_and_idle_connections_holds_on() {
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
    fn unknown_and_unfit_values_are_refused() {
        for (text, why) in [
            ("dta = \"x\"", "no setting `dta`"),
            ("[listen]\naddress = \"0.0.0.0:8200\"\ntls = \"plain\"", "plain_anywhere"),
            ("[listen]\ntls = \"files\"", "listen.certificate"),
            ("[limits]\nbody_bytes_max = 1", "between"),
            ("[limits]\nbody_strings_max = 999", "between 1000 and 1048576"),
            ("[limits]\nidle_timeout_s = 0", "between 1 and 86400"),
            ("[seal]\nkind = \"magic\"", "key_file"),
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
            ("[backup]\ndestination = \"keyward-data/backups\"", "inside the data folder"),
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
    fn a_configuration_reads_back() {
        let text = toml::to_string(&Config::default()).unwrap();
        assert_eq!(Config::parse(&text).unwrap(), Config::default());
    }
}
