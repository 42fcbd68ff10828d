//! The relay (`POST /v1/execute/stream`): an HTTP exchange that the server completes with a secret, streamed in both
//! directions. Unlike the rest of the client it is asynchronous, and needs a Tokio runtime.

mod incoming;
mod outgoing;

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, EXPECT};
use keyward_api::error::Code;
use keyward_api::relay::{Destinations, DestinationsRequest, Frame, MEDIA_TYPE, PING_INTERVAL, RequestHead};
use keyward_api::routes::execute::{EXECUTE_STREAM, LIST_DESTINATIONS};
use keyward_model::Secret;
use tokio::sync::oneshot;

pub use self::incoming::RelayBody;
use self::outgoing::{Outgoing, Source};
use super::http_builder;
use crate::{Client, Error, Method};

/// The connection is dead when this many of the server's pings are missing.
const PINGS_MISSED_MAX: u32 = 3;

/// Relays requests through one server. Clones share their connections.
#[derive(Clone)]
pub struct Relay {
    http: reqwest::Client,
    client: Arc<Client>,
    /// With failover, a relay for each node.
    nodes: Arc<[Self]>,
}

impl Client {
    /// The destinations to which the caller may send a secret.
    ///
    /// # Errors
    /// As [`Client::put`]; the server refuses a caller who may not use the secret.
    pub fn destinations(&self, request: &DestinationsRequest) -> Result<Destinations, Error> {
        self.plain().call(&LIST_DESTINATIONS.with(request))
    }

    /// A relay with this client's address, TLS settings, token and DPoP key. It sends no request yet.
    ///
    /// # Errors
    /// As [`Client::with`].
    pub fn relay(&self) -> Result<Relay, Error> {
        let (builder, _) = http_builder(&self.target, &self.options)?;

        // A target that reads slowly stalls the upload for longer than the default allows.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(None);
        let http = builder
            .connect_timeout(self.target.timeout)
            .read_timeout(self.target.timeout.max(PING_INTERVAL * PINGS_MISSED_MAX))
            .build()
            .map_err(|error| Error::Local(format!("cannot set up HTTP: {error}")))?;

        let nodes = self.failover.iter().flat_map(|failover| failover.nodes.iter());
        let nodes = nodes.map(|(_, node)| self.through(node).relay()).collect::<Result<_, _>>()?;
        Ok(Relay { http, client: Arc::new(self.plain()), nodes })
    }
}

impl Relay {
    /// Sends a request, and returns the target's redacted response as soon as its head is there. `body` goes on being
    /// sent after that. Dropping the future or the response cancels the call. Nothing reaches the target twice.
    ///
    /// `body` is not read if `head.body_bytes` is 0. With `Expect` in `head`, it is first read when the server has
    /// permitted the call. The response has the [`ResponseHead`](keyward_api::relay::ResponseHead) as an extension,
    /// without its headers.
    ///
    /// # Errors
    /// [`Error::Refused`] if the server refuses the call or the target gives no answer, with the problem code;
    /// [`Error::Unreachable`] if the server does not respond.
    pub async fn send<B>(&self, head: &RequestHead, body: B) -> Result<http::Response<RelayBody>, Error>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let first = Frame::head(head).encode();
        let mut source = (head.body_bytes != Some(0)).then(|| Source::new(body));

        // The server may ask for a new DPoP nonce, and the body can be read only once.
        let mut may_retry = self.client.signer.is_some();
        let mut other_nodes = self.nodes.len().saturating_sub(1);
        let waits = may_retry || other_nodes > 0 || head.headers.contains_key(EXPECT);
        loop {
            let (sender, receiver) = oneshot::channel();
            let mut sender = Some(sender);
            let frames = match source {
                Some(_) => reqwest::Body::wrap(Outgoing::new(first.clone(), receiver)),
                None => [first.clone(), Frame::End.encode()].concat().into(),
            };

            let mut release = || sender.take().zip(source.take()).map(|(sender, source)| sender.send(source).is_ok());
            if !waits {
                release();
            }

            match self.open(frames).await {
                Ok(response) => {
                    release();
                    return RelayBody::read_head(Arc::clone(&self.client), response, head.method == "HEAD").await;
                }
                Err(Error::Refused(refusal)) if may_retry && refusal.is(Code::USE_DPOP_NONCE) => may_retry = false,
                Err(Error::Unreachable(failure)) if other_nodes > 0 && !failure.fault.may_have_sent() => {
                    other_nodes -= 1
                }
                Err(Error::Refused(refusal)) if other_nodes > 0 && refusal.is(Code::SEALED) => other_nodes -= 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the server's response if it permits the call.
    async fn open(&self, frames: reqwest::Body) -> Result<reqwest::Body, Error> {
        let Some(failover) = &self.client.failover else { return self.open_here(frames).await };
        let index = failover.current();
        let result = self.nodes[index].open_here(frames).await;
        match &result {
            Err(Error::Unreachable(_)) => failover.leave(index),
            Err(Error::Refused(refusal)) if refusal.status == 503 => failover.leave(index),
            _ => {}
        }

        result
    }

    async fn open_here(&self, frames: reqwest::Body) -> Result<reqwest::Body, Error> {
        let client = &*self.client;
        let url = client.url(Method::Post, EXECUTE_STREAM.declaration.path, &[])?;
        let credentials = client.credentials("POST", &url)?;
        let request = self.http.post(url).headers(client.extra.clone()).headers(credentials);
        let sent = request.header(CONTENT_TYPE, MEDIA_TYPE).body(frames).send().await;
        let response = sent.map_err(|error| client.unreachable(&error))?;
        client.keep_nonce(response.headers());

        let status = response.status().as_u16();
        let headers = response.headers().clone();
        if status == 200 && headers.get(CONTENT_TYPE).is_some_and(|kind| kind == MEDIA_TYPE) {
            return Ok(response.into());
        }

        let bytes = Secret::new(response.bytes().await.map_err(|error| client.unreachable(&error))?.to_vec());
        Err(match client.interpret(status, &headers, &bytes, Method::Post, EXECUTE_STREAM.declaration.path)? {
            Some(_) => Error::Unexpected("the body is not a relayed response".into()),
            None => client.no_route(Method::Post, EXECUTE_STREAM.declaration.path),
        })
    }
}
