//! The HTTP server: one single-threaded runtime per worker, all listening on the same port (`SO_REUSEPORT`).
//!
//! A connection stays on its worker, and only requests that may be long cross threads. Each worker has its own reader,
//! audit buffer and session caches.

mod multiplexed;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request as HttpRequest, Response, Uri, Version, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use keyward_cluster::health::should_release;
use keyward_cluster::{join_server, unseal};
use keyward_core::error::Refusal;
use keyward_core::identity::sender;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::pep;
use keyward_core::pipeline::registry::Registry;
use keyward_core::request;
use keyward_core::request::evidence::DpopContext;
use keyward_core::request::upload::{Upload, is_relayed, is_upload};
use keyward_core::request::{Api, EarlyResponse, Head, Request, error_response, is_native};
use keyward_core::runtime::app::App;
use keyward_core::runtime::node_call;
use keyward_core::runtime::node_call::{NodeCall, NodeResponse};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_node::limits::{BodyReservation, ConnectionPermit, ReadMemory, RequestLimiter};
use keyward_node::socket::{self, Port};
use keyward_node::tls::Acceptor;
use keyward_node::tls::client::{CHAIN_BYTES_MAX, ClientCertificate};
use keyward_peers::leader_link::{FORWARDED_MAX, LINK_WINDOW_BYTES, LocalExecutor, REQUEST_WINDOW_BYTES};
use keyward_peers::listener::{AcceptedConnection, InboundConnection, MemberConnection};
use keyward_peers::rows;
use keyward_wire::response::{ApiResponse, Body, ResponseBody};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::server::TlsStream;

use self::multiplexed::serve_http2;
use super::plain;
use crate::forward::{self, RequestLine};
use crate::on_wake::OnWake;
use crate::request_meter::RequestMeter;
use crate::request_timer::RequestTimer;
use crate::serial::Mailbox;
use crate::socket::Socket;
use crate::spans::{self, RequestSpan};
use crate::tenant::Selection;
use crate::{authzen, console, dropped, empty, forwarded_for, pki_listener, proxy_protocol, routes, tenant};

/// Stack size of a worker thread. Futures live on the heap, and recursion depth is bounded. Unoptimised, Cedar needs
/// about 100 KiB for each level of an expression.
pub const WORKER_STACK_BYTES: usize = if cfg!(debug_assertions) { 32 << 20 } else { 2 << 20 };
/// Timeout for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept. There is no event for a file descriptor becoming free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Connections that may wait to be accepted, per worker.
const BACKLOG: i32 = 1024;
/// Time for in-flight requests to finish at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for checking that a link's peer is still a member.
const MEMBERSHIP_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The most bytes of a refused request that are read and thrown away.
const DISCARDED_BYTES_MAX: u64 = 1 << 30;
/// Maximum headers per request.
const HEADER_FIELDS_MAX: usize = 64;

/// The state that a worker needs to serve requests.
#[derive(Debug, Clone)]
pub struct ServeContext {
    /// The application.
    pub app: Arc<App>,
    /// Whether this worker also runs the background jobs. Exactly one does.
    pub runs_jobs: bool,
    /// Turns true when the server stops.
    pub stop: watch::Receiver<bool>,
}

/// The other end of a connection.
#[derive(Clone, Copy)]
struct Peer {
    /// Its address, or the one in the PROXY header of a trusted proxy.
    address: IpAddr,
    /// The index of the listener in the configuration.
    listener: usize,
}

/// The parts of a client's connection that its requests use.
struct Client {
    worker: Rc<Worker>,
    peer: Peer,
    permit: Rc<ConnectionPermit>,
    certificate: Option<Rc<ClientCertificate>>,
}

/// Binds one listening socket per worker, all on the same port. Port 0 picks a free one.
///
/// # Errors
/// The address is in use or not local.
pub fn bind(address: SocketAddr, workers: usize) -> io::Result<Vec<std::net::TcpListener>> {
    // Enable port sharing only once the first socket is listening. Otherwise a second server on the same address would
    // silently get some of the connections. This way it fails to bind, even if both start at the same time.
    let first = socket::listen(address, Port::Exclusive, BACKLOG)?;
    first.set_reuse_port(true)?;
    let first = std::net::TcpListener::from(first);
    let address = first.local_addr()?;
    let mut listeners = vec![first];
    while listeners.len() < workers {
        listeners.push(socket::listen(address, Port::Shared, BACKLOG)?.into());
    }
    Ok(listeners)
}

/// Serves on the current thread until stopped, then lets in-flight requests finish. `sockets` has one for each
/// listener, in the order of the configuration.
///
/// # Errors
/// Creating the runtime, registering the socket or opening the state database fails.
pub fn run(serving: &ServeContext, sockets: Vec<std::net::TcpListener>) -> io::Result<()> {
    let (runtime, worker) = Worker::with_runtime(Arc::clone(&serving.app), WORKER_STACK_BYTES)?;
    let sides = Rc::clone(&worker.sides);
    sides.allow(WORKER_STACK_BYTES);
    let served = runtime.block_on(accept(serving.clone(), worker, sockets));

    // The runtimes end side by side, because the blocking work of one may wait for a task of another.
    let threads = sides.close();
    drop(runtime);
    for thread in threads {
        drop(thread.join());
    }
    served
}

async fn accept(serving: ServeContext, worker: Rc<Worker>, sockets: Vec<std::net::TcpListener>) -> io::Result<()> {
    let sockets = sockets.into_iter().map(TcpListener::from_std).collect::<io::Result<Vec<_>>>()?;
    let mut turn = 0;
    let tasks = Rc::clone(&worker.tasks);
    let mut node_connections = serving.app.cluster.register_worker();

    if serving.runs_jobs {
        let registry = Registry::of(&worker.app);
        drop(registry.start_tenant_jobs(&worker, &serving.stop));
        for job in registry.jobs.iter().copied().flatten() {
            drop(keyward_core::runtime::job::spawn((job.run)(Rc::clone(&worker), serving.stop.clone())));
        }
    }

    let mut stop = serving.stop.clone();
    let graceful = GracefulShutdown::new();
    loop {
        let (mut stream, peer) = tokio::select! {
            accepted = accept_next(&sockets, &mut turn) => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Out of descriptors, or the peer is gone already: neither is a reason to stop serving.
                    tracing::warn!(error = %error, "a connection could not be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            },
            Some(inbound) = node_connections.recv() => {
                drop(tokio::task::spawn_local(serve_node_connection(Rc::clone(&worker), inbound, graceful.watcher())));
                continue;
            }
            _ = stop.wait_for(|stop| *stop) => break,
        };

        let Some(permit) = serving.app.gate.acquire_connection().map(Rc::new) else { continue };
        // On `[::]`, IPv4 clients have IPv4-mapped addresses.
        let mut peer = Peer { address: peer.ip().to_canonical(), listener: turn };

        let watcher = graceful.watcher();
        let serving = serving.clone();
        let worker = Rc::clone(&worker);
        let task_permit = Rc::clone(&permit);
        let task = tokio::task::spawn_local(async move {
            drop(stream.set_nodelay(true));
            keyward_platform::set_send_timeout(&stream, send_timeout_ms(&serving.app)).ok();

            let config = &serving.app.config;
            let proxies = &config.listener(peer.listener).proxy_protocol;
            if !proxies.trusted.is_empty() {
                let timeout = Duration::from_secs(config.limits.header_timeout_s);
                match Box::pin(proxy_protocol::client(proxies, &mut stream, peer.address, timeout)).await {
                    Ok(client) => peer.address = client,
                    Err(error) => return dropped::log(&serving.app, peer.address, &error),
                }
            }

            let mut client = Client { worker, peer, permit: task_permit, certificate: None };
            match serving.app.tls.get(peer.listener) {
                None => serve_http1(client, stream, serving.stop.clone(), watcher).await,
                Some(acceptor) => {
                    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls_handshake(acceptor, stream)).await {
                        Ok(Ok(stream)) => {
                            let session = stream.get_ref().1;
                            client.certificate =
                                session.peer_certificates().and_then(ClientCertificate::new).map(Rc::new);
                            if session.alpn_protocol() == Some(b"h2") {
                                serve_http2(Rc::new(client), stream, serving.stop.clone(), watcher).await;
                            } else {
                                serve_http1(client, stream, serving.stop.clone(), watcher).await;
                            }
                        }
                        Ok(Err(error)) => tracing::debug!(error = %error, "TLS handshake failed"),
                        Err(_) => tracing::debug!("TLS handshake took too long"),
                    }
                }
            }
        });

        permit.set_abort_handle(task.abort_handle());
    }

    // New connections are refused and event streams end first, so that the wait is only for running requests.
    drop(sockets);
    serving.app.events.stop();
    let all_ended = async {
        graceful.shutdown().await;
        tasks.wait_idle().await;
        worker.sides.wait_idle(&serving.app).await;
    };
    drop(tokio::time::timeout(STOP_TIMEOUT, all_ended).await);
    Ok(())
}

/// Accepts a connection, and sets `turn` to the index of its socket. Sockets take turns, so that a busy one does not
/// block the others.
async fn accept_next(sockets: &[TcpListener], turn: &mut usize) -> io::Result<(TcpStream, SocketAddr)> {
    poll_fn(|context| {
        for _ in sockets {
            *turn = (*turn + 1) % sockets.len();
            if let Poll::Ready(accepted) = sockets[*turn].poll_accept(context) {
                return Poll::Ready(accepted);
            }
        }
        Poll::Pending
    })
    .await
}

/// The time after which the kernel closes a connection whose client takes no data. hyper has no timeout for writes, so
/// such a client would keep its connection and buffers forever. A relayed call reaches its own timeout first.
fn send_timeout_ms(app: &App) -> u32 {
    let seconds = app.config.limits.idle_timeout_s.saturating_add(app.config.egress.stream_idle_timeout_s);
    u32::try_from(seconds.saturating_mul(1000)).unwrap_or(u32::MAX)
}

/// Performs a TLS handshake, or rejects a plain HTTP client with an explanation.
async fn tls_handshake(acceptor: &Acceptor, mut stream: TcpStream) -> io::Result<TlsStream<Socket>> {
    if plain::is_plain_http(&stream).await? {
        plain::reject(&mut stream).await?;
        return Err(io::Error::other("received plain HTTP"));
    }
    acceptor.accept(Socket(stream)).await
}

/// Serves an inbound connection on the node port.
async fn serve_node_connection(worker: Rc<Worker>, inbound: InboundConnection, watcher: Watcher) {
    let Some(trust) = worker.app.cluster.trust() else { return };
    match inbound.admit(&trust, &worker.app.cluster.slots).await {
        Ok(AcceptedConnection::Joining(connection)) => join_server::serve(&worker, connection).await,
        Ok(AcceptedConnection::Sealed(connection)) => unseal::peer_server::serve(&worker, connection).await,
        Ok(AcceptedConnection::Forwarding(connection)) => serve_forwarded(worker, connection, watcher).await,
        Err(error) => tracing::debug!(error = %error, "a connection to the node port was closed"),
    }
}

/// Serves the requests that another node forwards to this one as leader.
async fn serve_forwarded(worker: Rc<Worker>, connection: MemberConnection, watcher: Watcher) {
    let MemberConnection { peer, stream, slot: permit, .. } = connection;
    let head_bytes_max = worker.app.config.limits.header_bytes_max.saturating_add(CHAIN_BYTES_MAX);
    let mut builder = http2::Builder::new(LocalExecutor);
    builder
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(head_bytes_max).unwrap_or(u32::MAX).saturating_mul(2))
        .max_concurrent_streams(FORWARDED_MAX)
        .initial_connection_window_size(LINK_WINDOW_BYTES)
        .initial_stream_window_size(REQUEST_WINDOW_BYTES)
        .keep_alive_interval(Duration::from_secs(30));

    let service = service_fn(|request| {
        let worker = Rc::clone(&worker);
        async move {
            let span = RequestSpan::from_node(&worker, &request);
            let response = span.scope(pin!(handle_forwarded(&worker, peer, request))).await;
            Ok::<_, std::convert::Infallible>(span.end(response))
        }
    });

    // Membership is checked again while the link lasts, so that a removed node cannot go on forwarding.
    let removed = async {
        while !matches!(rows::is_removed(worker.reader(), peer), Ok(true)) {
            tokio::time::sleep(MEMBERSHIP_CHECK_INTERVAL).await;
        }
    };

    tokio::select! {
        () = removed => tracing::debug!("closed the link from a removed node"),
        served = watcher.watch(builder.serve_connection(TokioIo::new(stream), service)) => {
            drop(served.inspect_err(|error| tracing::debug!(error = %error, "a link from another node ended")));
        }
    }
    drop(permit);
}

/// Handles one forwarded request. The forwarding node has applied the limits, and identifies the client in internal
/// headers.
async fn handle_forwarded(worker: &Rc<Worker>, peer: u64, mut request: HttpRequest<Incoming>) -> Response<Body> {
    if let Some(call) = Registry::of(&worker.app).calls.iter().find(|call| call.path == request.uri().path()) {
        return handle_node_call(worker, peer, call, request).await;
    }

    let head = request.method() == Method::HEAD;
    let Some((source, id)) = forward::origin(request.headers_mut()) else {
        tracing::warn!(peer, "forwarded request lacks valid forwarding headers");
        return ApiResponse::empty(node_call::NOT_LEADER).into_response(Id::ZERO, head);
    };

    worker.app.traffic.received.increment();
    let via = forward::via(request.headers_mut());
    let api = if via.is_some() || is_native(request.uri().path()) { Api::Native } else { Api::Vault };

    let (mut parts, body) = request.into_parts();
    let selection = match tenant::select(worker, &mut parts.uri, &mut parts.headers).await {
        Ok(selection) => selection,
        Err(Refusal::NotLeader) => return ApiResponse::empty(node_call::NOT_LEADER).into_response(id, head),
        Err(refusal) => return rejection(&refusal, id, api, head),
    };
    let worker = selection.worker.as_ref().unwrap_or(worker);

    let is_authenticated = has_token(worker, &parts.headers, source);
    let evidence = forward::evidence(via.as_ref().unwrap_or(&parts.method), &mut parts.headers);
    let certificate = forward::certificate(&mut parts.headers);
    let complete = |mut request: Request| {
        request.dpop = evidence;
        request.certificate = certificate;
        if let Some(via) = via {
            request = request.via_router(via);
        }
        Rc::new(request)
    };

    match read(worker, (&mut parts, body), id, source, is_authenticated, Head::read, complete).await {
        Ok(request) => forward::handle_forwarded(worker, peer, &request).await,
        Err(EarlyResponse::Refused(refusal)) => {
            rejection(&pep::reject_malformed(worker, id, source, api, refusal).await, id, api, head)
        }
        // The forwarding node would have rejected this.
        Err(_) => rejection(&Refusal::MalformedSilent, id, api, head),
    }
}

/// Handles an internal call from another node.
async fn handle_node_call(
    worker: &Worker,
    peer: u64,
    call: &NodeCall,
    request: HttpRequest<Incoming>,
) -> Response<Body> {
    spans::describe_call(call);
    let name = request.headers().get(node_call::TENANT_HEADER).map(|name| name.to_str().unwrap_or_default());
    let tenant = name.map(|name| worker.for_tenant(name).ok().flatten());
    let reply = match (Limited::new(request.into_body(), node_call::BYTES_MAX).collect().await, tenant) {
        (Err(_), _) => NodeResponse::status(413),
        (Ok(_), Some(None)) => NodeResponse::status(503),
        (Ok(body), tenant) => {
            (call.handler)(tenant.flatten().as_deref().unwrap_or(worker), peer, body.to_bytes()).await
        }
    };

    let mut response = Response::new(Body::new(reply.body));
    *response.status_mut() =
        http::StatusCode::from_u16(reply.status).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    response
}

/// Serves an HTTP/1 connection. A stopping worker waits until `_watcher` is dropped.
async fn serve_http1<S>(client: Client, mut stream: S, mut stop: watch::Receiver<bool>, _watcher: Watcher)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    if !exchange_http1(&client, &mut stream, &mut stop).await {
        return;
    }

    // Closing a socket with unread data resets it. A client that is still sending would never read its refusal.
    let time_max = Duration::from_secs(client.worker.app.config.limits.body_timeout_s);
    let mut rest = (&mut stream).take(DISCARDED_BYTES_MAX);
    let mut sink = tokio::io::sink();
    tokio::select! {
        _ = tokio::time::timeout(time_max, tokio::io::copy(&mut rest, &mut sink)) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

/// Answers the requests of an HTTP/1 connection. Returns whether it ended with the refusal of a request with a body.
async fn exchange_http1<S>(client: &Client, stream: &mut S, stop: &mut watch::Receiver<bool>) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let limits = &client.worker.app.config.limits;
    let header_timeout = Duration::from_secs(limits.header_timeout_s);
    let timer = RequestTimer::new(header_timeout, Duration::from_secs(limits.idle_timeout_s));

    let has_refused_body = Cell::new(false);
    let mailbox = Mailbox::<HttpRequest<Incoming>, Response<Body>>::new();
    let handler = RefCell::new(Box::pin(async {
        loop {
            let request = mailbox.receive().await;
            let has_body = !request.body().is_end_stream();
            let response = respond(client, request).await;
            has_refused_body.set(has_body && response.status().as_u16() >= 400);
            let is_last = should_release(&client.worker, response.status().as_u16());
            mailbox.send(if is_last { closing(response) } else { response });
        }
    }));
    // Detached here, because hyper reads again before it polls the handler.
    let service = service_fn(|request| mailbox.call(&handler, detached(request)));

    let mut builder = http1::Builder::new();
    builder
        .timer(timer.clone())
        .header_read_timeout(header_timeout)
        .max_buf_size(limits.header_bytes_max.max(8192))
        .max_headers(HEADER_FIELDS_MAX)
        .half_close(false);

    let mut connection = pin!(builder.serve_connection(TokioIo::new(timer.observe(stream)), service));
    let mut stopped = pin!(stop.wait_for(|stop| *stop));
    let mut stops = OnWake::default();
    let mut is_stopping = false;

    let served = poll_fn(|context| {
        if !is_stopping && stops.poll(context, |context| stopped.as_mut().poll(context)).is_ready() {
            is_stopping = true;
            connection.as_mut().graceful_shutdown();
        }
        connection.as_mut().poll(context)
    });
    if let Err(error) = timer.run(served).await {
        tracing::debug!(error = %error, "a connection ended early");
        return false;
    }
    has_refused_body.get()
}

/// Handles a client's request, with its span and its metrics.
async fn respond(client: &Client, mut request: HttpRequest<Incoming>) -> Response<Body> {
    let exchange = authzen::Exchange::begin(&mut request);
    let span = RequestSpan::from_client(&client.worker, &request);
    let mut meter = RequestMeter::start(&client.worker, request.method());
    let is_console = console::serves(&client.worker.app, &request);
    let (mut parts, body) = request.into_parts();
    // Pinned here, so that the large future is not moved into its scope.
    let response = span.scope(pin!(handle(client, &mut parts, body, is_console, &mut meter))).await;
    let response = authzen::Exchange::finish(exchange, response);
    meter.status = response.status().as_u16();
    span.end(response)
}

/// Copies the target and header values of a bodyless request out of the connection's read buffer. While that buffer is
/// referenced, hyper allocates another to detect a disconnect: 8 KiB per request, wiped afterwards. Requests with a
/// body are left alone, because the body references the buffer too.
fn detached<B: hyper::body::Body>(mut request: HttpRequest<B>) -> HttpRequest<B> {
    if !request.body().is_end_stream() {
        return request;
    }

    let target = request.uri().path_and_query().filter(|_| request.uri().authority().is_none());
    let target_bytes = target.map_or(0, |target| target.as_str().len());
    let values = request.headers().values().map(HeaderValue::len);
    let mut block = BytesMut::with_capacity(target_bytes + values.sum::<usize>());
    if let Some(target) = target {
        block.extend_from_slice(target.as_str().as_bytes());
        if let Ok(copy) = PathAndQuery::from_maybe_shared(block.split().freeze()) {
            *request.uri_mut() = Uri::from(copy);
        }
    }

    for value in request.headers_mut().values_mut() {
        block.extend_from_slice(value.as_bytes());
        if let Ok(copy) = HeaderValue::from_maybe_shared(block.split().freeze()) {
            *value = copy;
        }
    }

    request
}

/// Handles one client request.
async fn handle(
    client: &Client,
    parts: &mut Parts,
    body: Incoming,
    is_console: bool,
    meter: &mut RequestMeter<'_>,
) -> Response<Body> {
    let Client { worker, peer, permit, certificate } = client;
    let id = Id::random(worker.app.barrier.entropy());
    let head = parts.method == Method::HEAD;

    let router = Registry::of(&worker.app).router(parts.uri.path());
    if router.is_some() {
        meter.family = RouteFamily::Api;
    } else if is_console {
        meter.family = RouteFamily::Console;
    }

    let api_of = |uri: &Uri| if router.is_some() || is_native(uri.path()) { Api::Native } else { Api::Vault };
    let api = api_of(&parts.uri);

    let proxies = &worker.app.config.listener(peer.listener).forwarded_for;
    let forwarded = forwarded_for::client(proxies, peer.address, &parts.headers);
    let (source, certificate) = match forwarded {
        // The certificate is the proxy's, and must not let its clients log in.
        Ok(Some(client)) => (client, None),
        Ok(None) | Err(_) => (peer.address, certificate.clone()),
    };

    // The rate is checked first, so that it also limits the audit records of malformed requests.
    if let Err(seconds) = worker.app.gate.check_rate(source) {
        return rejection(&Refusal::TooMany(seconds), id, api, head);
    }
    if let Err(why) = forwarded {
        let refusal = pep::reject_malformed(worker, id, source, api, Refusal::malformed(why)).await;
        return rejection(&refusal, id, api, head);
    }

    if head_bytes(parts) > worker.app.config.limits.header_bytes_max {
        // The same response as hyper's own.
        return closing(empty(http::StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE));
    }

    let is_for_pki = worker.app.config.listener(peer.listener).pki_url.is_some();
    if is_for_pki {
        if router.is_some() || is_console {
            return rejection(&Refusal::Absent, id, api, head);
        }
        pki_listener::strip(&mut parts.headers);
    }

    let namespace = request::first_header(&parts.headers, &request::NAMESPACE).filter(|name| !name.is_empty()).cloned();
    let address = || sender::address(&worker.app, peer.listener, &parts.uri, &parts.headers);
    let evidence = DpopContext::find(&parts.method, &parts.headers, address);

    let was_sealed = worker.app.barrier.is_sealed();
    // The console selects a tenant for each of its own requests.
    let selection = if is_console {
        Ok(Selection::default())
    } else {
        tenant::select(worker, &mut parts.uri, &mut parts.headers).await
    };
    let selection = match selection {
        Ok(selection) => selection,
        Err(refusal) => return rejection(&refusal, id, api, head),
    };
    let worker = selection.worker.as_ref().unwrap_or(worker);
    let api = if selection.has_prefix() { api_of(&parts.uri) } else { api };

    // Do this before reading and handling the request, so that an authenticated client waiting for a result is not
    // evicted.
    let is_authenticated = permit.protect_if(|| has_token(worker, &parts.headers, source));
    let head_of = if router.is_some() || is_console { Head::routed } else { Head::read };

    // Only another node may set the internal headers, which name the client's address and certificate.
    forward::strip(&mut parts.headers);
    let complete = |mut request: Request| {
        request.listener = peer.listener;
        request.was_sealed.set(was_sealed);
        request.dpop = evidence;
        request.certificate = certificate;
        Rc::new(request)
    };
    let mut parsed = read(worker, (&mut *parts, body), id, source, is_authenticated, head_of, complete).await;

    if is_for_pki {
        match pki_listener::admit(worker, parsed.ok()) {
            Ok(request) => parsed = Ok(request),
            Err(refusal) => return rejection(&refusal, id, api, head),
        }
    }

    let line = RequestLine { method: std::mem::take(&mut parts.method), uri: std::mem::take(&mut parts.uri) };
    let mut response = match parsed {
        Ok(request) => match router {
            None if is_console => Box::pin(console::dispatch(worker, &line, &request)).await,
            None => forward::dispatch(worker, &line, meter.follow(request)).await,
            Some(router) => Box::pin(routes::dispatch(worker, router, &line, &request)).await,
        },
        Err(EarlyResponse::Unprintable) => {
            drop(pep::reject_malformed(worker, id, source, api, Refusal::MalformedSilent).await);
            return empty(http::StatusCode::BAD_REQUEST);
        }
        Err(EarlyResponse::BadEscape) => {
            drop(pep::reject_malformed(worker, id, source, api, Refusal::MalformedSilent).await);
            return bad_request(head);
        }
        Err(EarlyResponse::NotApi) => {
            rejection(&pep::reject_malformed(worker, id, source, api, Refusal::Absent).await, id, api, head)
        }
        Err(EarlyResponse::Redirect(location)) => redirect(selection.location(location), id, &line.method),
        Err(EarlyResponse::Refused(refusal)) => {
            rejection(&pep::reject_malformed(worker, id, source, api, refusal).await, id, api, head)
        }
    };

    if let Some(ReadMemory::Held(memory)) = meter.request.as_ref().map(|request| request.read_memory.take()) {
        response.body_mut().keep_until_sent(memory);
    } else if let Some(reservation) =
        response.body().whole().and_then(|body| worker.app.gate.response_reservation(body.len()))
    {
        response.body_mut().keep_until_sent(reservation);
    }
    if let Some(namespace) = namespace {
        response.headers_mut().insert(&request::NAMESPACE, namespace);
    }
    response
}

/// Whether `headers` contain a token that is valid for `source`.
fn has_token(worker: &Worker, headers: &HeaderMap, source: IpAddr) -> bool {
    let session = request::token(headers).and_then(|token| worker.session(token).ok().flatten());
    session.is_some_and(|session| session.token.allows_source(source))
}

/// The exact size of the request line and headers in HTTP/1.1 form. hyper checks its limit only between reads, so what
/// it accepts depends on how the bytes arrive.
fn head_bytes(parts: &Parts) -> usize {
    let target = parts.uri.path_and_query().map_or(1, |target| target.as_str().len());
    let fields = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4);
    parts.method.as_str().len() + target + 12 + fields.sum::<usize>()
}

fn closing(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Escapes the slashes in a request to a mount's OCSP responder. Many clients do not, and base64 may contain `//`.
fn escape_ocsp_request(worker: &Worker, path: &str) -> Option<Uri> {
    let tables = worker.tables().ok()?;
    let (mount, below) = tables.mounts.resolve(path.strip_prefix("/v1/")?)?;
    let encoded = below.strip_prefix("ocsp/")?.trim_start_matches('/').replace('/', "%2F");
    let engine = Registry::of(&worker.app).engine(&mount.kind)?;
    if !engine.families().any(|(endpoint, _)| endpoint.is_published && endpoint.pattern == "ocsp/**") {
        return None;
    }
    format!("/v1/{}ocsp/{encoded}", mount.path).parse().ok()
}

/// Parses the method and target.
type ReadHead = fn(&Method, &Uri) -> Result<Head, EarlyResponse>;

/// Reads head and body within the limits. `is_authenticated` says whether the request has a valid token. `complete`
/// adds what the connection knows and moves the request, which is large, to the heap.
async fn read(
    worker: &Worker,
    (parts, body): (&mut Parts, Incoming),
    id: Id,
    source: IpAddr,
    is_authenticated: bool,
    head: ReadHead,
    complete: impl FnOnce(Request) -> Rc<Request>,
) -> Result<Rc<Request>, EarlyResponse> {
    let limits = &worker.app.config.limits;
    let gate = &worker.app.gate;
    let mut reservation = gate.body_reservation(is_authenticated);
    let timeout = Duration::from_secs(limits.body_timeout_s);
    let too_slow = |_| Refusal::malformed("the body took too long to arrive");

    if parts.version == Version::HTTP_11 && parts.headers.get_all(header::HOST).iter().count() != 1 {
        return Err(Refusal::malformed("a request must have exactly one Host header").into());
    }

    let body = if body.is_end_stream() {
        Bytes::new()
    } else if is_upload(&parts.method, &parts.uri) {
        let head = head(&parts.method, &parts.uri)?;
        let now = worker.app.barrier.now();
        let request = head.with_body(id, now, std::mem::take(&mut parts.headers), Bytes::new(), source)?;
        return Ok(complete(request.with_upload(Upload::new(body), parts.uri.query().unwrap_or_default())));
    } else if is_relayed(&parts.method, &parts.uri) {
        let upload = Upload::new(body);
        let first = Box::pin(tokio::time::timeout(timeout, upload.read_head(gate, &mut reservation))).await;
        let first = first.map_err(too_slow)??;
        let first = request::arn::resolve(worker.app.barrier.tenant().name(), &mut parts.uri, first);
        let first = keyward_core::pipeline::short_paths::resolve(worker, parts, first);
        let head = head(&parts.method, &parts.uri)?;
        let now = worker.app.barrier.now();
        let request =
            head.with_body(id, now, std::mem::take(&mut parts.headers), first, source)?.with_reservation(reservation);
        return Ok(complete(request.with_upload(upload, parts.uri.query().unwrap_or_default())));
    } else {
        let bytes_max = limits.body_bytes_max.min(gate.body_bytes_max());
        if body.size_hint().lower() > bytes_max as u64 {
            return Err(Refusal::TooLarge.into());
        }
        tokio::time::timeout(timeout, collect(body, bytes_max, gate, &mut reservation)).await.map_err(too_slow)??
    };

    let body = request::arn::resolve(worker.app.barrier.tenant().name(), &mut parts.uri, body);
    let body = keyward_core::pipeline::short_paths::resolve(worker, parts, body);

    let mut parsed = head(&parts.method, &parts.uri);
    if matches!(parsed, Err(EarlyResponse::Redirect(_)))
        && parts.method == Method::GET
        && let Some(escaped) = escape_ocsp_request(worker, parts.uri.path())
    {
        parsed = head(&parts.method, &escaped);
    }

    let head = parsed?.with_strings_max(limits.body_strings_max);
    let request = head.with_body(id, worker.app.barrier.now(), std::mem::take(&mut parts.headers), body, source)?;
    Ok(complete(request.with_reservation(reservation)))
}

/// Reads a body of at most `bytes_max`. Memory is reserved as data arrives, so a declared length alone blocks no other
/// request.
async fn collect(
    mut body: Incoming,
    bytes_max: usize,
    gate: &RequestLimiter,
    reservation: &mut BodyReservation,
) -> Result<Bytes, Refusal> {
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Refusal::malformed("the body could not be read"))?;
        let Ok(chunk) = frame.into_data() else { continue };
        let bytes = whole.len() + chunk.len();
        if bytes > bytes_max {
            return Err(Refusal::TooLarge);
        }
        if !reservation.grow_to(bytes) {
            gate.rejected.bodies.increment();
            return Err(Refusal::unavailable("too many request bodies are in flight; try again"));
        }
        whole.extend_from_slice(&chunk);
    }

    Ok(whole.freeze())
}

fn rejection(refusal: &Refusal, id: Id, api: Api, head: bool) -> Response<Body> {
    let reply = match api {
        Api::Native | Api::Translated => error_response::problem(id, false, refusal),
        Api::Vault => error_response::vault_error(false, refusal),
    };
    let response = reply.into_response(id, head);
    if *refusal == Refusal::TooLarge { closing(response) } else { response }
}

fn redirect(location: String, id: Id, method: &Method) -> Response<Body> {
    let page = format!("<a href=\"{}\">Temporary Redirect</a>.\n\n", escape_html(&location)).into_bytes();
    let mut response =
        ApiResponse::new(307, ResponseBody::Redirect(location, page)).into_response(id, *method == Method::HEAD);
    if !matches!(*method, Method::GET | Method::HEAD) {
        *response.body_mut() = Body::default();
        response.headers_mut().remove(header::CONTENT_TYPE);
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    response
}

/// The response of Go's HTTP server to a malformed request.
fn bad_request(head: bool) -> Response<Body> {
    let page = ResponseBody::Text("text/plain; charset=utf-8", b"400 Bad Request".to_vec());
    closing(ApiResponse::new(400, page).into_response(Id::ZERO, head))
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;").replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    #[test]
    fn workers_share_a_port_and_servers_do_not() {
        let workers = bind("127.0.0.1:0".parse().unwrap(), 3).unwrap();
        let address = workers[0].local_addr().unwrap();
        assert!(workers.iter().all(|worker| worker.local_addr().unwrap() == address));
        assert_eq!(bind(address, 2).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(workers);
        assert_eq!(bind(address, 2).unwrap().len(), 2);
    }

    #[test]
    fn only_one_concurrently_starting_server_gets_the_port() {
        let address = bind("127.0.0.1:0".parse().unwrap(), 1).unwrap()[0].local_addr().unwrap();
        let start = Barrier::new(4);
        for _ in 0..200 {
            let bound: Vec<_> = thread::scope(|scope| {
                let server = || {
                    start.wait();
                    let bound = bind(address, 2);
                    start.wait();
                    bound.is_ok()
                };
                let servers = [(); 4].map(|()| scope.spawn(server));
                servers.into_iter().map(|server| server.join().unwrap()).collect()
            });
            assert_eq!(bound.into_iter().filter(|bound| *bound).count(), 1);
        }
    }

    #[tokio::test]
    async fn plain_http_on_tls_port_gets_400() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let dir = tempfile::tempdir().unwrap();
        let acceptor = Acceptor::from_config(&keyward_node::config::Listen::default(), dir.path(), 0).unwrap().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(b"PUT /v1/secret/data/a HTTP/1.1\r\nHost: a\r\n\r\n{}").await.unwrap();
        let server = async { tls_handshake(&acceptor, listener.accept().await.unwrap().0).await };
        let requested = async {
            let mut reply = String::new();
            client.read_to_string(&mut reply).await.unwrap();
            drop(client);
            reply
        };
        let (refused, reply) = tokio::join!(server, requested);
        assert!(refused.is_err());
        assert!(reply.starts_with("HTTP/1.0 400 Bad Request\r\n"), "{reply}");
        assert!(reply.ends_with("\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"), "{reply}");
    }

    #[test]
    fn detached_request_is_equal_and_releases_the_buffer() {
        for target in ["/v1/secret/data/a%2Fb?version=2", "/", "http://host:1/v1/x?list=true", "*"] {
            let mut buffer = BytesMut::with_capacity(1024);
            let mut part = |text: &str| {
                buffer.extend_from_slice(text.as_bytes());
                buffer.split().freeze()
            };
            let request = HttpRequest::builder()
                .uri(Uri::from_maybe_shared(part(target)).unwrap())
                .header("x-vault-token", HeaderValue::from_maybe_shared(part("s.abc")).unwrap())
                .header("accept", HeaderValue::from_maybe_shared(part("a")).unwrap())
                .header("accept", HeaderValue::from_maybe_shared(part("b\u{e4}")).unwrap())
                .header("empty", HeaderValue::from_static(""))
                .body(Body::default())
                .unwrap();
            let uri = request.uri().to_string();
            let headers = request.headers().clone();
            let request = detached(request);
            assert_eq!((request.uri().to_string(), request.headers()), (uri, &headers));
            drop(headers);
            // Absolute-form targets are rare, so they are not copied.
            assert_eq!(buffer.try_reclaim(1024), !target.contains("host"), "{target}");
        }
    }
}
