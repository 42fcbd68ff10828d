//! A request body of any size. It is read only by its endpoint, after the request was permitted.

use std::cell::Cell;
use std::io::{self, Read};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http::{Method, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::error::Refusal;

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
pub struct Upload(Cell<Option<Incoming>>);

/// Whether a request has such a body.
pub fn is_upload(method: &Method, uri: &Uri) -> bool {
    matches!(*method, Method::POST | Method::PUT) && PATHS.contains(&uri.path())
}

impl Upload {
    /// Keeps `body` unread.
    pub fn new(body: Incoming) -> Self {
        Self(Cell::new(Some(body)))
    }

    /// The body; `None` the second time.
    pub fn take(&self) -> Option<Incoming> {
        self.0.take()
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
                self.0.set(Some(body));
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
