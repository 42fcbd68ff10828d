//! A connection. Whoever sends a request over it also moves its bytes: a task of its own would cost as much as the request.

use std::future::{Future as _, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use keyward_model::SecretBytes;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::address::Address;
use crate::{Outage, body, outage, resolver};

/// How long a connection may take to be made. With several addresses, another one has its turn after it.
const CONNECT_MAX: Duration = Duration::from_millis(1500);

/// TCP, or TLS over it.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

type Driver = http1::Connection<TokioIo<Box<dyn Stream>>, Full<Bytes>>;

/// A connection over which one request is sent at a time.
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// `None` once it is closed.
    driver: Option<Driver>,
    /// When an answer last came.
    pub(crate) used: Instant,
}

/// What came over a connection.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: SecretBytes,
}

impl Connection {
    /// Connects to one of the addresses that the host has.
    pub(crate) async fn open(address: &Address, tls: &Arc<ClientConfig>) -> Result<Self, Outage> {
        let opening = async {
            let places = resolver::resolve(address.host(), address.port()).await?;
            let each = CONNECT_MAX / u32::try_from(places.len()).unwrap_or(u32::MAX);
            for place in places {
                if let Ok(Ok(stream)) = timeout(each, TcpStream::connect(place)).await {
                    return Self::over(stream, address, tls).await;
                }
            }
            Err(Outage::Unreachable)
        };
        timeout(CONNECT_MAX, opening).await.unwrap_or(Err(Outage::Unreachable))
    }

    async fn over(stream: TcpStream, address: &Address, tls: &Arc<ClientConfig>) -> Result<Self, Outage> {
        stream.set_nodelay(true).map_err(|_| Outage::Unreachable)?;
        let stream: Box<dyn Stream> = if address.is_https() {
            let name = ServerName::try_from(address.host().to_owned()).map_err(|_| Outage::UnknownName)?;
            let secured = TlsConnector::from(Arc::clone(tls)).connect(name, stream).await;
            Box::new(secured.map_err(|error| outage::of_handshake(&error))?)
        } else {
            Box::new(stream)
        };
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(|_| Outage::Closed)?;
        Ok(Self { sender, driver: Some(driver), used: Instant::now() })
    }

    /// Whether another request can be sent. What the service did meanwhile is noticed here.
    pub(crate) fn is_open(&mut self) -> bool {
        drive(&mut self.driver, &mut Context::from_waker(Waker::noop()));
        self.driver.is_some() && self.sender.is_ready()
    }

    /// Sends a request and reads the whole answer, of at most `most` bytes. The error says whether the request was surely not sent.
    pub(crate) async fn ask(
        &mut self,
        request: http::Request<Full<Bytes>>,
        most: usize,
    ) -> Result<Answer, (Outage, bool)> {
        let sent = self.sender.try_send_request(request);
        let exchange = async {
            let answer = sent.await.map_err(|mut error| {
                let unsent = error.take_message().is_some();
                (outage::of_exchange(error.error()), unsent)
            })?;
            let (head, incoming) = answer.into_parts();
            let body = body::collect(incoming, most).await.map_err(|outage| (outage, false))?;
            Ok(Answer { status: head.status, headers: head.headers, body })
        };
        let (mut exchange, driver) = (pin!(exchange), &mut self.driver);
        let answer = poll_fn(|context| {
            drive(driver, context);
            exchange.as_mut().poll(context)
        });
        let answer = answer.await;
        self.used = Instant::now();
        answer
    }
}

/// Moves what can be moved.
fn drive(driver: &mut Option<Driver>, context: &mut Context<'_>) {
    if driver.as_mut().is_some_and(|driver| Pin::new(driver).poll(context).is_ready()) {
        *driver = None;
    }
}
