//! Opens the proxy's ports, and writes the files that the program's clients need.

use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;

use keyward_model::{Clock as _, OsEntropy, SystemClock};

use super::authority::Authority;
use super::environment::Setup;
use super::listener::Listener;
use super::router::Router;
use super::{Failure, Format, Proxy};

/// The user name in the proxy's URL.
const USER: &str = "keyward";

pub(super) fn listen(
    router: Router,
    ports: Vec<TcpListener>,
    user: Option<u32>,
    authorities: &str,
) -> Result<Proxy, Failure> {
    // Otherwise the program could read the token in our environment and memory.
    keyward_platform::hide_process()?;
    let hosts = router.secrets.destinations().map(|(_, destination)| destination.host.as_str());
    let authority = Authority::new(hosts, SystemClock.now())?;
    let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, tcp.local_addr()?.port());
    let credentials = format!("{USER}:{}", Format::prefixed("").generate(&OsEntropy));

    let directory = tempfile::Builder::new().prefix("keyward-run-").tempdir()?;
    let path = directory.path();
    fs::set_permissions(path, Permissions::from_mode(if user.is_some() { 0o755 } else { 0o700 }))?;

    let setup = Setup {
        secrets: &router.secrets,
        gateways: &router.gateways,
        only: router.only,
        address,
        credentials: &credentials,
        directory: path.to_str().ok_or("the name of the temporary directory is not UTF-8")?,
        inherited: &|name| std::env::var_os(name),
    };
    for (name, content) in setup.files(authorities, &authority.pem()) {
        fs::write(path.join(name), content)?;
        fs::set_permissions(path.join(name), Permissions::from_mode(0o644))?;
    }
    let environment = setup.environment()?;

    // Only a sandbox needs the socket, and a long TMPDIR leaves no room for its name.
    let socket = path.join("proxy.sock");
    let unix = UnixListener::bind(&socket).ok();
    if unix.is_some() {
        fs::set_permissions(&socket, Permissions::from_mode(0o666))?;
    }

    let users = [keyward_platform::owner::caller_id(), 0].into_iter().chain(user).collect();
    Listener::new(router, authority, &credentials, users).spawn(tcp, address, unix, ports)?;
    Ok(Proxy { environment, _directory: directory })
}
