//! Servers on this machine, which commands find without variables: those that this user started, and the system's service.

use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{self, Path, PathBuf};

use keyward_node::config::Config;
use keyward_node::config::Tls;
use keyward_node::files;
use keyward_sdk::is_loopback;
use reqwest::Url;

use super::Environment;

const LOCAL_SERVER_FILE: &str = ".keyward-server";
/// The configuration of the system's service.
const SERVICE_CONFIG: &str = "/etc/keyward/keyward.toml";
/// While the service runs, its unit keeps a copy of the CA certificate here that every user can read.
const SERVICE_CA: &str = "/run/keyward/ca.pem";

/// Servers that are remembered beside the last one: a cluster to try has three nodes on one machine.
const EARLIER_MAX: usize = 15;

/// Address and files of a server on this machine. A server leaves this in the home directory when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct LocalServer {
    /// Its address.
    pub(crate) address: String,
    /// The certificate of its own authority.
    pub(crate) ca: Option<PathBuf>,
    /// The key file that opens it.
    pub(crate) key_file: Option<PathBuf>,
    /// Its data folder.
    pub(crate) data: Option<PathBuf>,
    /// The configuration file that this was read from; `None` if it comes from the home directory.
    #[serde(skip)]
    pub(crate) config: Option<PathBuf>,
}

/// What the file in the home directory holds.
#[derive(serde::Serialize, serde::Deserialize)]
struct LocalServers {
    #[serde(flatten)]
    last: LocalServer,
    /// Those started before it at other addresses, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<LocalServer>,
}

impl LocalServer {
    /// How clients on this machine reach a server. The name that others use may mean nothing here, or lead to a proxy; only
    /// a certificate of one's own may be for that name alone.
    pub(crate) fn of(config: &Config) -> Self {
        let listens = config.listen.address;
        let ip = match listens.ip() {
            // The unspecified address cannot be connected to, and no certificate is for it.
            ip if ip.is_unspecified() && ip.is_ipv4() => Ipv4Addr::LOCALHOST.into(),
            ip if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        let socket = SocketAddr::new(ip, listens.port());
        let address = match (config.listen.tls, &config.cluster.api_address) {
            (Tls::Files, Some(address)) => address.clone(),
            (Tls::Files | Tls::LocalCa, _) => format!("https://{socket}"),
            (Tls::Plain | Tls::PlainAnywhere, _) => format!("http://{socket}"),
        };
        let ca = (config.listen.tls == Tls::LocalCa).then(|| config.data.join("tls").join("ca.pem"));
        Self {
            address,
            ca: ca.map(|path| fs::canonicalize(&path).unwrap_or(path)),
            key_file: path::absolute(config.key_file()).ok(),
            data: path::absolute(&config.data).ok(),
            config: None,
        }
    }

    /// The server of a configuration file. If the file cannot be used, only the default address is known.
    fn of_file(file: &Path) -> Self {
        let config = files::read_text(file).ok().and_then(|text| Config::parse(&text).ok());
        let unknown = || Self { address: super::DEFAULT_ADDRESS.into(), ..Self::default() };
        let mut server = Self { config: Some(file.to_owned()), ..config.as_ref().map_or_else(unknown, Self::of) };
        if server.is_service() && server.ca.as_ref().is_none_or(|ca| !ca.exists()) && Path::new(SERVICE_CA).exists() {
            server.ca = Some(SERVICE_CA.into());
        }
        server
    }

    /// Whether this is the system's service.
    pub(crate) fn is_service(&self) -> bool {
        self.config.as_deref() == Some(Path::new(SERVICE_CONFIG))
    }

    /// The file that this comes from, for messages.
    pub(crate) fn origin(&self) -> String {
        self.config.as_ref().map_or_else(|| format!("~/{LOCAL_SERVER_FILE}"), |file| file.display().to_string())
    }
}

/// The system's service. WHY from its configuration and not from a file that the server writes: the server's user must not
/// choose which key file root's commands read, or where they send it.
fn service() -> Option<LocalServer> {
    fs::File::open(SERVICE_CONFIG).is_ok().then(|| LocalServer::of_file(Path::new(SERVICE_CONFIG)))
}

impl Environment {
    /// Prefers the server of this configuration file to all others.
    pub(crate) fn name_local_server(&mut self, file: &Path) {
        self.named = Some(LocalServer::of_file(file));
    }

    /// The server to ask if no address is given: the one that this user started last, else the system's service.
    pub(crate) fn local_server(&self) -> Option<LocalServer> {
        self.named.clone().or_else(|| self.local_servers().map(|known| known.last)).or_else(service)
    }

    /// The server on this machine that answers at `address`.
    pub(crate) fn local_server_at(&self, address: &Url) -> Option<LocalServer> {
        let started =
            self.local_servers().into_iter().flat_map(|known| std::iter::once(known.last).chain(known.earlier));
        // A running service has the port, whatever was started there earlier.
        let (running, stopped) = if Path::new(SERVICE_CA).exists() { (service(), None) } else { (None, service()) };
        let known = self.named.clone().into_iter().chain(running).chain(started).chain(stopped);
        let at = known.filter_map(|server| Some((distance(&server, address)?, server)));
        at.min_by_key(|(distance, _)| *distance).map(|(_, server)| server)
    }

    /// Leaves word of a server that runs here. Best effort: without a home directory clients must be told.
    pub(crate) fn leave_local_server(&self, server: &LocalServer) {
        let Some(home) = &self.home else { return };
        let before =
            self.local_servers().into_iter().flat_map(|known| std::iter::once(known.last).chain(known.earlier));
        let is_other =
            |known: &LocalServer| known.address != server.address && known.ca.as_ref().is_none_or(|ca| ca.exists());
        let known = LocalServers { last: server.clone(), earlier: before.filter(is_other).take(EARLIER_MAX).collect() };
        let Ok(text) = serde_json::to_string(&known) else { return };
        let path = home.join(LOCAL_SERVER_FILE);
        let written = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
        written.and_then(|mut file| file.write_all(text.as_bytes())).ok();
    }

    fn local_servers(&self) -> Option<LocalServers> {
        let text = fs::read_to_string(self.home.as_ref()?.join(LOCAL_SERVER_FILE)).ok()?;
        serde_json::from_str(&text).ok()
    }
}

/// How well `address` names `server`, 0 for its own address; `None` if it does not lead there. One port of this machine is
/// one server, by whatever name of the loopback interface it is reached, unless another server is known to be nearer: the
/// name that others use may be that of a proxy, whose port is not the server's.
fn distance(server: &LocalServer, address: &Url) -> Option<u8> {
    let known = server.address.parse::<Url>().ok()?;
    if known.scheme() != address.scheme() || known.port_or_known_default() != address.port_or_known_default() {
        return None;
    }
    match (is_loopback(&known), is_loopback(address)) {
        _ if known.host_str() == address.host_str() => Some(0),
        (true, true) => Some(1),
        (false, true) => Some(2),
        (_, false) => None,
    }
}
