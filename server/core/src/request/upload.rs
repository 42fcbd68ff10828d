//! A request body of any size. It is read only by its endpoint, after the request was permitted.

use std::cell::Cell;
use std::io::{self, Read};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use http::{Method, Uri};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use keyward_api::relay;
use keyward_api::routes::execute::EXECUTE_STREAM;
use keyward_node::limits::{BodyReservation, RequestLimiter};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::error::{Problem, Refusal};

/// The paths that accept an upload. Their parameters are in the query.
const PATHS: [&str; 4] = [
    "/v1/sys/restore",
    "/v1/sys/restore/secrets",
    "/v1/sys/storage/raft/snapshot",
    "/v1/sys/storage/raft/snapshot-force",
];
/// Idle timeout of an upload.
const STALL_MAX: Duration = Duration::from_secs(60);
/// How long the rest of a rejected body is drained. Most clients read the response only after sending everything.
const DISCARD_MAX: Duration = Duration::from_secs(30);
/// Chunks queued between the connection and the reading thread.
const CHUNKS_MAX: usize = 16;

/// A body that is still on its connection.
pub struct Upload {
    body: Cell<Option<Incoming>>,
    /// Bytes that arrived together with the head of a relayed request.
    ahead: Cell<Bytes>,
}

/// Whether a request has such a body.
pub fn is_upload(method: &Method, uri: &Uri) -> bool {
    matches!(*method, Method::POST | Method::PUT) && PATHS.contains(&uri.path())
}

/// Whether a request is for the relay. Its body is a head, which is read at once, and an upload.
pub fn is_relayed(method: &Method, uri: &Uri) -> bool {
    *method == Method::POST && uri.path().strip_prefix("/v1/") == Some(EXECUTE_STREAM.declaration.path)
}

impl Upload {
    /// Keeps `body` unread.
    pub fn new(body: Incoming) -> Self {
        Self { body: Cell::new(Some(body)), ahead: Cell::default() }
    }

    /// Reads the first frame of a relayed request, and returns its JSON. The other frames stay unread.
    ///
    /// # Errors
    /// The body does not begin with a head, or there is no memory for it.
    pub async fn read_head(&self, gate: &RequestLimiter, reservation: &mut BodyReservation) -> Result<Bytes, Refusal> {
        let malformed = || Refusal::malformed("the body must begin with a frame that holds the head of the request");
        let mut read = BytesMut::new();
        loop {
            let length = relay::head_length(&read).map_err(|error| match error {
                relay::FrameError::TooLarge => Refusal::Problem(Problem::PAYLOAD_TOO_LARGE),
                _ => malformed(),
            })?;
            let wanted = relay::PREFIX_BYTES + length.unwrap_or_default();
            if read.len() == wanted && length.is_some() {
                return Ok(read.freeze().slice(relay::PREFIX_BYTES..));
            }

            let chunk = std::future::poll_fn(|context| self.poll_chunk(context)).await;
            let mut chunk = chunk.and_then(Result::ok).ok_or_else(malformed)?;
            read.extend_from_slice(&chunk.split_to(chunk.len().min(wanted - read.len())));
            self.ahead.set(chunk);

            if !reservation.grow_to(read.len()) {
                gate.rejected.bodies.increment();
                return Err(Refusal::unavailable("too many request bodies are in flight; try again"));
            }
        }
    }

    /// The next bytes of the body, which may be none; `None` at its end.
    pub fn poll_chunk(&self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, hyper::Error>>> {
        let ahead = self.ahead.take();
        if !ahead.is_empty() {
            return Poll::Ready(Some(Ok(ahead)));
        }
        let Some(mut body) = self.take() else { return Poll::Ready(None) };
        let polled = Pin::new(&mut body).poll_frame(context);
        if matches!(polled, Poll::Pending | Poll::Ready(Some(Ok(_)))) {
            self.body.set(Some(body));
        }
        Poll::Ready(ready!(polled).map(|frame| frame.map(|frame| frame.into_data().unwrap_or_default())))
    }

    /// The body; `None` the second time.
    pub fn take(&self) -> Option<Incoming> {
        self.body.take()
    }

    /// Runs `work` on a blocking thread to read the body.
    ///
    /// # Errors
    /// The error of `work`, or the body was already forwarded to a node that was not the leader.
    pub async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut dyn Read) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let mut body = self.take().ok_or(Refusal::NotLeader)?;
        let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
        let task = tokio::task::spawn_blocking(move || work(&mut ChunkReader { receiver, chunk: Bytes::new() }));

        loop {
            let chunk = match timeout(STALL_MAX, body.frame()).await {
                Ok(None) => break,
                Ok(Some(Ok(frame))) => Ok(frame.into_data().unwrap_or_default()),
                Ok(Some(Err(_))) | Err(_) => Err(io::Error::other("the upload broke off or stalled")),
            };
            let failed = chunk.is_err();
            if sender.send(chunk).await.is_err() || failed {
                self.body.set(Some(body));
                break;
            }
        }

        drop(sender);
        task.await.map_err(|error| Refusal::internal(format!("upload: {error}")))?
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let (Some(mut body), Ok(runtime)) = (self.take(), tokio::runtime::Handle::try_current()) {
            let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
            drop(runtime.spawn(async { timeout(DISCARD_MAX, discard).await }));
        }
    }
}

struct ChunkReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    chunk: Bytes,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = self.receiver.blocking_recv() else { return Ok(0) };
            self.chunk = chunk?;
        }
        (&mut self.chunk).reader().read(buffer)
    }
}
