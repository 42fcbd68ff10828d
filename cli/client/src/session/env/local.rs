//! Discovery of local servers without variables: those that this user started, and the system service.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use keyward_platform::private;
use keyward_sdk::{Client, files, is_loopback, parse_address};
use reqwest::Url;

use super::{Environment, KnownServer};

const LOCAL_SERVER_FILE: &str = ".keyward-server";
/// The configuration of the system's service.
pub const SERVICE_CONFIG: &str = "/etc/keyward/keyward.toml";
/// While the service runs, its unit keeps a copy of the CA certificate here that every user can read.
const SERVICE_CA: &str = "/run/keyward/ca.pem";

/// The number of servers remembered besides the last one; a trial cluster runs three nodes on one machine.
const EARLIER_MAX: usize = 15;

/// Returns the server that a configuration file describes.
pub(crate) type ServerReader = fn(&Path) -> Option<LocalServer>;

/// The address and files of a local server, which records them in the home directory at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LocalServer {
    /// Its address.
    pub address: String,
    /// The certificate of its local CA.
    pub ca: Option<PathBuf>,
    /// The name to expect in its certificate, if that lacks the address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The key file that unseals it.
    pub key_file: Option<PathBuf>,
    /// Its data directory.
    pub data: Option<PathBuf>,
    /// Whether it was started with `--personal`.
    #[serde(default)]
    pub is_personal: bool,
    /// The configuration file that this was read from; `None` if it comes from the home directory.
    #[serde(skip)]
    pub config: Option<PathBuf>,
}

/// The content of the file in the home directory.
#[derive(serde::Serialize, serde::Deserialize)]
struct LocalServers {
    #[serde(flatten)]
    last: LocalServer,
    /// Those started before it at other addresses, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<LocalServer>,
}

impl LocalServer {
    /// The server of a configuration file. If the file cannot be used, only the default address is known.
    fn of_file(file: &Path, read: ServerReader) -> Self {
        let unknown = || Self { address: super::DEFAULT_ADDRESS.into(), ..Self::default() };
        let mut server = Self { config: Some(file.to_owned()), ..read(file).unwrap_or_else(unknown) };
        if server.is_service() && server.ca.as_ref().is_none_or(|ca| !ca.exists()) && Path::new(SERVICE_CA).exists() {
            server.ca = Some(SERVICE_CA.into());
        }
        server
    }

    /// Whether this is the system's service.
    pub fn is_service(&self) -> bool {
        self.config.as_deref() == Some(Path::new(SERVICE_CONFIG))
    }

    /// The file that this comes from, for messages.
    pub(crate) fn origin(&self) -> String {
        self.config.as_ref().map_or_else(|| format!("~/{LOCAL_SERVER_FILE}"), |file| file.display().to_string())
    }
}

/// The system service. Read from its configuration, not from a file that the server writes: the server's user must not
/// be able to choose which key file root's commands read, or where they send it.
fn service(read: ServerReader) -> Option<LocalServer> {
    let exists = keyward_platform::owner::IS_ETC_PROTECTED && fs::File::open(SERVICE_CONFIG).is_ok();
    exists.then(|| LocalServer::of_file(Path::new(SERVICE_CONFIG), read))
}

impl Environment {
    /// Lets configuration files be read, which only the full program can do.
    pub(crate) fn reading_servers_with(self, read_server: ServerReader) -> Self {
        Self { read_server, ..self }
    }

    /// Prefers the server of this configuration file to all others.
    pub(crate) fn name_local_server(&mut self, file: &Path) {
        self.named = Some(LocalServer::of_file(file, self.read_server));
    }

    /// The server to use if no address is given: the one that this user started last, else the system service.
    pub(crate) fn local_server(&self) -> Option<LocalServer> {
        self.named
            .clone()
            .or_else(|| self.local_servers().map(|known| known.last))
            .or_else(|| service(self.read_server))
    }

    /// The local server at `address`.
    pub(crate) fn local_server_at(&self, address: &Url) -> Option<LocalServer> {
        let started =
            self.local_servers().into_iter().flat_map(|known| std::iter::once(known.last).chain(known.earlier));
        // A running service owns the port, whatever was started there earlier.
        let service = service(self.read_server);
        let (running, stopped) = if Path::new(SERVICE_CA).exists() { (service, None) } else { (None, service) };
        let known = self.named.clone().into_iter().chain(running).chain(started).chain(stopped);
        let at = known.filter_map(|server| Some((distance(&server, address)?, server)));
        at.min_by_key(|(distance, _)| *distance).map(|(_, server)| server)
    }

    /// The local server that `client` calls. If its certificate has only the cluster's name, the client's URL has that too.
    pub fn local_server_of(&self, client: &Client) -> Option<LocalServer> {
        self.local_server_at(client.base()).or_else(|| {
            let server = self.local_server_at(&parse_address(&client.target().address).ok()?)?;
            // With another name, the address is a tunnel to another server, which must not get this one's key.
            (server.server_name.as_deref() == client.base().host_str()).then_some(server)
        })
    }

    /// Records a running local server. Best effort: without a home directory, clients need an explicit address.
    pub fn record_local_server(&self, server: &LocalServer) {
        let Some(folder) = self.own_folder() else { return };
        // The commands that follow, such as `operator unseal`, are meant for this server.
        if let Ok(Some(last)) = self.default_server() {
            self.remember_server(KnownServer { is_default: false, ..last }).ok();
        }

        let before =
            self.local_servers().into_iter().flat_map(|known| std::iter::once(known.last).chain(known.earlier));
        let is_other =
            |known: &LocalServer| known.address != server.address && known.ca.as_ref().is_none_or(|ca| ca.exists());
        let known = LocalServers { last: server.clone(), earlier: before.filter(is_other).take(EARLIER_MAX).collect() };
        let Ok(text) = serde_json::to_string(&known) else { return };
        let opened = private::open_or_create(&folder.join(LOCAL_SERVER_FILE));
        opened.and_then(|mut file| file.set_len(0).and_then(|()| file.write_all(text.as_bytes()))).ok();
    }

    fn local_servers(&self) -> Option<LocalServers> {
        let text = files::read_text(&self.own_folder()?.join(LOCAL_SERVER_FILE)).ok()?;
        serde_json::from_str(&text).ok()
    }
}

/// How closely `address` matches `server`: 0 for its own address, `None` for no match. Any loopback name with the same
/// port matches, but a closer match wins, because a server's public address may be a proxy with a different port.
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
