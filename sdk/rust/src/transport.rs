//! HTTP exchanges with the nodes of a cluster, and the failover between them.

mod failure;
mod node;
mod request;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use keyward_api::error::Code;
use keyward_api::sdk::BIND_HEADER;
use keyward_model::{Clock as _, Entropy as _, OsEntropy, SecretBytes};
use keyward_sdk::DpopSigner;
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Response, Url};
use serde::de::DeserializeOwned;

use self::failure::{Effect, Failure};
use self::node::Node;
pub(crate) use self::request::{Repeat, Request, sensitive};
use crate::clock::{Deadline, Moment};
use crate::runtime::lock;
use crate::session::Token;
use crate::settings::Settings;
use crate::{Clock, Error, Result};

/// The longest body of a response.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The server asks for a nonce at first, and again after a change of leader.
const NONCE_RETRIES_MAX: usize = 2;
/// The server remembers an `Idempotency-Key` for ten minutes. A later retry would be a second change.
const KEY_LIFETIME: Duration = Duration::from_secs(540);

pub(crate) struct Transport {
    nodes: Vec<Node>,
    current: AtomicUsize,
    is_failing: AtomicBool,
    /// Counts the successes that followed a failed round.
    recoveries: AtomicU64,
    timeout: Duration,
    clock: Arc<dyn Clock>,
    signer: DpopSigner,
    binds_token: bool,
    nonce: Mutex<Option<String>>,
}

/// A successful response.
pub(crate) struct Reply<T> {
    pub(crate) body: T,
    pub(crate) sent: Sent,
}

/// The time at which a request was sent.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    /// For the age of the response.
    pub(crate) moment: Moment,
    /// For the order of the request and a purge.
    pub(crate) instant: Instant,
}

/// The state of one call over all its rounds.
#[derive(Default)]
pub(crate) struct Progress {
    /// No further address is tried after this time. The first round has no such limit.
    pub(crate) until: Option<Instant>,
    /// An attempt to change something failed, but may have had its effect.
    pub(crate) may_have_effect: bool,
    /// The end of the key of the first such attempt.
    key_end: Option<Deadline>,
    /// Another round would be unsafe or futile.
    pub(crate) is_over: bool,
}

impl Transport {
    pub(crate) fn new(settings: &Settings) -> Result<Self> {
        let nodes = Node::all(settings)?;
        let signer = settings.dpop_key.as_deref().map_or_else(DpopSigner::generate, DpopSigner::from_file);
        let mut random = [0; size_of::<usize>()];
        OsEntropy.fill(&mut random);

        Ok(Self {
            current: AtomicUsize::new(usize::from_le_bytes(random) % nodes.len()),
            nodes,
            is_failing: AtomicBool::new(false),
            recoveries: AtomicU64::new(0),
            timeout: settings.timeout,
            clock: Arc::clone(&settings.clock),
            signer: signer.map_err(Error::configuration)?,
            binds_token: settings.binds_token,
            nonce: Mutex::new(None),
        })
    }

    /// The position of the address in use.
    pub(crate) fn current(&self) -> usize {
        self.current.load(Relaxed)
    }

    pub(crate) fn recoveries(&self) -> u64 {
        self.recoveries.load(Relaxed)
    }

    /// Moves on from the address at `index`, unless another request has done so.
    pub(crate) fn leave(&self, index: usize) {
        self.current.compare_exchange(index, (index + 1) % self.nodes.len(), Relaxed, Relaxed).ok();
    }

    /// Tries each address once, until one gives a response that is not transient.
    pub(crate) async fn round<T: DeserializeOwned>(
        &self,
        request: &Request,
        token: Option<&Token>,
        progress: &mut Progress,
    ) -> Result<Reply<T>> {
        let mut index = self.current();
        let mut tried = 0;
        let mut untrusted = 0;
        let mut retry_after = None;
        loop {
            let now = Moment::of(&*self.clock);
            if progress.key_end.is_some_and(|end| end.has_passed(now)) {
                progress.is_over = true;
                return Err(Error::unavailable("a response was lost, and it is too late to repeat the request"));
            }

            let Failure { mut error, effect, is_final, is_untrusted } = match self.attempt(index, request, token).await
            {
                Ok(reply) => {
                    self.recoveries.fetch_add(self.is_failing.swap(false, Relaxed).into(), Relaxed);
                    return Ok(reply);
                }
                Err(failure) if failure.error.is_transient() => failure,
                Err(failure) => return Err(failure.error),
            };

            // A failure of the destination of a call says nothing about the node.
            if !error.code().and_then(Code::parse).is_some_and(Code::is_about_egress) {
                self.leave(index);
            }

            tried += 1;
            untrusted += usize::from(is_untrusted);
            retry_after = retry_after.max(error.0.retry_after);
            progress.may_have_effect |= effect == Effect::Possible && request.repeat != Repeat::Always;
            if progress.may_have_effect {
                progress.key_end.get_or_insert(now.after(KEY_LIFETIME));
            }

            progress.is_over = untrusted == self.nodes.len()
                || match request.repeat {
                    Repeat::Always => false,
                    Repeat::WithKey(_) => is_final,
                    Repeat::IfNotTaken => effect != Effect::NotTaken,
                };

            let is_late = progress.until.is_some_and(|until| Instant::now() >= until);
            if progress.is_over || is_late || tried == self.nodes.len() {
                self.is_failing.store(true, Relaxed);
                error.0.retry_after = retry_after;
                return Err(error);
            }

            index = (index + 1) % self.nodes.len();
        }
    }

    /// Sends a request once to the current address, and does not move on if it fails.
    pub(crate) async fn once<T: DeserializeOwned>(&self, request: &Request, token: &Token) -> Result<T> {
        let result = self.attempt(self.current(), request, Some(token)).await;
        result.map(|reply| reply.body).map_err(|failure| failure.error)
    }

    /// Opens an event stream at the address at `index`.
    pub(crate) async fn open(&self, index: usize, request: &Request, token: &Token) -> Result<Response> {
        match self.open_once(index, request, token).await {
            Err(error) if error.has_code(Code::USE_DPOP_NONCE) => self.open_once(index, request, token).await,
            result => result,
        }
    }

    async fn open_once(&self, index: usize, request: &Request, token: &Token) -> Result<Response> {
        let node = &self.nodes[index];
        let opening = async {
            let mut response = self.send(node, request, Some(token)).await?;
            let kind = response.headers().get("content-type");
            if response.status() == 200 && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream")) {
                return Ok(response);
            }
            let body = read_body(node, &mut response).await?;
            Err(Failure::of_response(node, &response, body.expose()))
        };
        let result = tokio::time::timeout(self.timeout, opening).await;
        result.unwrap_or_else(|_| Err(Failure::timeout(node))).map_err(|failure| failure.error)
    }

    async fn attempt<T: DeserializeOwned>(
        &self,
        index: usize,
        request: &Request,
        token: Option<&Token>,
    ) -> Result<Reply<T>, Failure> {
        let node = &self.nodes[index];
        let timeout = self.timeout + request.extra_time;
        let mut retries = 0;
        loop {
            match tokio::time::timeout(timeout, self.exchange(node, request, token)).await {
                Ok(Err(failure)) if failure.error.has_code(Code::USE_DPOP_NONCE) && retries < NONCE_RETRIES_MAX => {
                    retries += 1;
                }
                Ok(result) => return result,
                Err(_) => return Err(Failure::timeout(node)),
            }
        }
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        node: &Node,
        request: &Request,
        token: Option<&Token>,
    ) -> Result<Reply<T>, Failure> {
        let sent = Sent { moment: Moment::of(&*self.clock), instant: Instant::now() };
        let mut response = self.send(node, request, token).await?;
        let body = read_body(node, &mut response).await?;
        let json: &[u8] = if response.status() == 204 { b"null" } else { body.expose() };
        // The parser's error is dropped, because it can quote a value.
        match response.status().is_success().then(|| serde_json::from_slice(json)) {
            Some(Ok(body)) => Ok(Reply { body, sent }),
            _ => Err(Failure::of_response(node, &response, json)),
        }
    }

    async fn send(&self, node: &Node, request: &Request, token: Option<&Token>) -> Result<Response, Failure> {
        let url = node.url(&request.path);
        let mut headers = request.headers.clone();
        if let Repeat::WithKey(key) = &request.repeat {
            headers.insert("idempotency-key", sensitive(key, "the idempotency key")?);
        }

        match token {
            Some(token) if request.proves_key || self.binds_token => self.prove(request, &url, token, &mut headers)?,
            Some(token) => drop(headers.insert("x-vault-token", sensitive(token.text.expose(), "the token")?)),
            // Only a login has no token.
            None if self.binds_token => {
                headers.insert(BIND_HEADER, sensitive(self.signer.key().thumbprint(), "the thumbprint")?);
            }
            None => {}
        }

        let mut builder = node.http.request(request.method.clone(), url).headers(headers);
        if let Some(body) = &request.body {
            builder = builder.header("content-type", HeaderValue::from_static("application/json")).body(body.clone());
        }

        let response = Box::pin(builder.send()).await.map_err(|error| Failure::of_connection(node, &error))?;
        if let Some(nonce) = response.headers().get("dpop-nonce").and_then(|nonce| nonce.to_str().ok()) {
            *lock(&self.nonce) = Some(nonce.to_owned());
        }
        Ok(response)
    }

    fn prove(&self, request: &Request, url: &Url, token: &Token, headers: &mut HeaderMap) -> Result<()> {
        // The server compares `iat` with its own time, so an injected clock does not apply.
        let now = keyward_model::SystemClock.now();
        let nonce = lock(&self.nonce).clone();
        let token = token.text.expose();
        let proof =
            self.signer.key().prove(request.method.as_str(), url.as_str(), token, nonce.as_deref(), now, &OsEntropy);
        let authorization = keyward_api::Hidden::new(["DPoP ", token].concat());
        headers.insert("dpop", sensitive(&proof.map_err(Error::configuration)?, "the DPoP proof")?);
        headers.insert("authorization", sensitive(authorization.expose(), "the token")?);
        Ok(())
    }
}

async fn read_body(node: &Node, response: &mut Response) -> Result<SecretBytes, Failure> {
    if response.content_length().is_some_and(|length| length > RESPONSE_BYTES_MAX as u64) {
        return Err(Failure::too_long(node));
    }

    let mut body = SecretBytes::new(Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(|error| Failure::of_connection(node, &error))? {
        if body.expose().len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(Failure::too_long(node));
        }
        body.append(&chunk);
    }

    Ok(body)
}
