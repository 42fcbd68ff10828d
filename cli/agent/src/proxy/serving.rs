//! Opens the proxy's listeners, and serves their connections.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use keyward_sdk::{Client, Error};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, UnixListener, UnixSocket};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use super::listener::{Address, Listener, Stream};
use super::request::{Quit, RequestChecks, handle};
use super::{AutoAuthTokenUse, Proxy, Settings, recheck, revalidate};
use crate::daemon::spawn;
use crate::file::Access;
use crate::state::State;

/// Maximum connections per listener. Further connections wait.
const CONNECTIONS_MAX: usize = 256;
/// How long a connection may be idle before a request.
const IDLE_MAX: Duration = Duration::from_secs(30);
const SOCKET_MODE: u32 = 0o600;

enum Bound {
    Unix(UnixListener),
    Tcp(TcpListener),
}

/// Starts the listeners. Unix socket paths are added to `created`.
pub(crate) fn start(
    runtime: &Handle,
    state: &Arc<State>,
    client: &Client,
    settings: Settings,
    created: &mut Vec<PathBuf>,
) -> Result<(), Error> {
    if settings.listeners.is_empty() {
        return Ok(());
    }

    // The agent's client certificate can log in, so it is presented only if the auto-auth token is shared too.
    let client = if settings.token_use == AutoAuthTokenUse::Never { client.anonymous()? } else { client.plain() };
    if state.cache.is_some() {
        for task in [recheck::run, revalidate::run] {
            let client = client.plain();
            spawn(state, move |state| task(state, &client));
        }
    }

    let proxy = Arc::new(Proxy { state: Arc::clone(state), client, token_use: settings.token_use });
    let _entered = runtime.enter();
    settings.listeners.into_iter().try_for_each(|listener| listener.start(&proxy, created))
}

impl Listener {
    /// Starts listening. The path of a Unix socket is added to `created`.
    fn start(self, proxy: &Arc<Proxy>, created: &mut Vec<PathBuf>) -> Result<(), Error> {
        let tls = self.tls.as_ref().map(acceptor).transpose().map_err(Error::Local)?;
        let bound = match &self.address {
            Address::Unix(path, access) => {
                let bound =
                    bind(path, *access, created).map_err(|error| Error::file(path, "cannot listen on", &error))?;
                tracing::info!("listening on {}", path.display());
                Bound::Unix(bound)
            }
            Address::Tcp(address) => {
                let bound = std::net::TcpListener::bind(address).and_then(|bound| {
                    bound.set_nonblocking(true)?;
                    tracing::info!("listening on {}", bound.local_addr()?);
                    TcpListener::from_std(bound)
                });
                Bound::Tcp(bound.map_err(|error| Error::Local(format!("cannot listen on {address}: {error}")))?)
            }
        };
        tokio::spawn(self.accept(bound, tls, Arc::clone(proxy)));
        Ok(())
    }

    async fn accept(self, bound: Bound, mut tls: Option<TlsAcceptor>, proxy: Arc<Proxy>) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let accepted: io::Result<Box<dyn Stream>> = match &bound {
                Bound::Unix(bound) => bound.accept().await.map(|(stream, _)| Box::new(stream) as _),
                Bound::Tcp(bound) => bound.accept().await.map(|(stream, _)| {
                    stream.set_nodelay(true).ok();
                    Box::new(stream) as _
                }),
            };
            let Ok(stream) = accepted.inspect_err(|error| tracing::warn!("cannot accept a connection: {error}")) else {
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            };

            // Pick up a renewed certificate immediately; ignore a partly written one.
            tls = self.tls.as_ref().and_then(|files| acceptor(files).ok()).or(tls);
            let served = serve(stream, tls.clone(), Arc::clone(&proxy), self.checks);

            tokio::spawn(async move {
                served.await;
                drop(permit);
            });
        }
    }
}

async fn serve(mut stream: Box<dyn Stream>, tls: Option<TlsAcceptor>, proxy: Arc<Proxy>, checks: RequestChecks) {
    if let Some(tls) = tls {
        let Ok(Ok(secured)) = tokio::time::timeout(IDLE_MAX, tls.accept(stream)).await else { return };
        stream = Box::new(secured);
    }

    let quits = Arc::new(AtomicBool::new(false));
    let service = service_fn(|request| {
        let proxy = Arc::clone(&proxy);
        let quits = Arc::clone(&quits);
        async move {
            let response = handle(proxy, checks, request).await?;
            quits.fetch_or(response.extensions().get::<Quit>().is_some(), Ordering::Relaxed);
            Ok::<_, Infallible>(response)
        }
    });

    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
    builder.serve_connection(TokioIo::new(stream), service).await.ok();

    // Only now, so that the client has its response.
    if quits.load(Ordering::Relaxed) {
        proxy.state.quit.notify_one();
    }
}

/// Binds a Unix socket. Its mode and owner are set before it accepts connections.
fn bind(path: &Path, access: Access, created: &mut Vec<PathBuf>) -> io::Result<UnixListener> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    let is_dead = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;

    // A killed agent leaves its socket behind. One that still answers is not taken over.
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err_and(is_dead) {
        fs::remove_file(path)?;
    }

    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    created.push(path.to_owned());
    fs::set_permissions(path, Permissions::from_mode(access.mode.unwrap_or(SOCKET_MODE)))?;
    if access.user.is_some() || access.group.is_some() {
        chown(path, access.user, access.group)?;
    }
    socket.listen(1024)
}

fn acceptor((certificate, key): &(PathBuf, PathBuf)) -> Result<TlsAcceptor, String> {
    let unusable = |path: &Path, error: &dyn std::fmt::Display| format!("cannot use `{}`: {error}", path.display());
    let read = |path: &Path| keyward_sdk::files::read(path).map_err(|error| unusable(path, &error));
    let chain = CertificateDer::pem_slice_iter(&read(certificate)?).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| unusable(certificate, &error))?;
    let private = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|error| unusable(key, &error))?;
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, private));
    Ok(Arc::new(config.map_err(|error| unusable(certificate, &error))?).into())
}
