//! The task that serves one event stream, on its connection's thread. It ends on disconnect, when the token is no
//! longer valid, or after a maximum lifetime.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as Polling, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame};
use keyward_cedar::Sender;
use keyward_core::audit::record::AuditContext;
use keyward_core::audit::references;
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::token::Session;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::grants::rows::{holder, is_holder};
use keyward_core::request::Request;
use keyward_core::runtime::events::change::{BufferedChange, ChangeEvent, Kind};
use keyward_core::runtime::events::{Events, LogPosition};
use keyward_core::runtime::worker::Worker;
use keyward_policy::Operation;
use keyward_secrets::store::SecretStore;
use keyward_wire::response::{BoxError, Stream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

/// The ACL path for events. `read` allows events for all secrets, including those the caller may not see; `deny`
/// forbids watching.
const PATH: &str = "events";
/// Maximum lifetime of a stream.
const LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Heartbeat interval, so that both sides can detect a dead connection.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Minimum time between polls. Changes in between are batched, and the state thread need not wake a task that is
/// already awake.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// How long a send to the client may block.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum changes processed before yielding to other tasks.
const CHANGES_MAX: usize = 64;
/// Maximum chunks queued for the client.
const CHUNKS_MAX: usize = 2;

/// Parameters of a watch request.
#[derive(Debug, Default)]
pub(super) struct WatchParams {
    /// Matches this exact URI, or this prefix if it ends with a slash.
    pub(super) uri: Option<String>,
    /// The event kinds to report; empty means all.
    pub(super) kinds: Vec<Kind>,
    /// The client's `Last-Event-ID`.
    pub(super) after: Option<String>,
}

/// A message to the client.
#[derive(Debug)]
pub(super) enum Message<'a> {
    /// The current position, with no change to report.
    At(LogPosition),
    /// A change, with the secret's URI if the caller may see it.
    Change(LogPosition, &'a ChangeEvent, Option<String>),
    /// Changes may have been missed, so the client's cache may be stale.
    Resync(LogPosition),
}

/// Encodes a message for the wire.
pub(super) type Write = fn(&Message<'_>, &mut Vec<u8>);

struct Watcher {
    worker: Rc<Worker>,
    request: Request,
    /// The request's proof of possession.
    sender: Sender,
    audit_context: RefCell<AuditContext>,
    params: WatchParams,
    write: Write,
    _permit: StreamPermit,
}

/// One slot in a subject's stream limit, released on drop.
struct StreamPermit {
    worker: Rc<Worker>,
    subject: Vec<u8>,
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        events(&self.worker).release_stream(&self.subject);
    }
}

fn events(worker: &Worker) -> &Events {
    &worker.app.events
}

/// Starts streaming changes to the caller.
///
/// # Errors
/// The caller may not watch, or has too many open streams.
pub(super) fn watch(context: &Context<'_>, params: WatchParams, write: Write) -> Result<Stream, Refusal> {
    let (session, rights) = (context.session()?, context.rights()?);
    if rights.is_denied(Operation::Read, PATH) {
        return Err(Refusal::Denied);
    }
    let worker = context.worker.handle().ok_or_else(|| Refusal::internal("the serving thread has no worker handle"))?;
    let subject = holder(session).group().to_vec();
    if !events(&worker).acquire_stream(&subject) {
        return Err(Refusal::explained(Problem::RATE_LIMITED, "at most 5 event streams per caller and node"));
    }
    let permit = StreamPermit { worker: Rc::clone(&worker), subject };
    let (request, audit_context) = (context.request.without_body(), context.audit().clone());
    let watcher = Watcher {
        worker,
        request,
        sender: context.permit.sender().proof(),
        audit_context,
        params,
        write,
        _permit: permit,
    };
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    drop(tokio::task::spawn_local(async move {
        // An error from the token or this node ends the stream. The client learns the cause when it reconnects.
        drop(watcher.run(&sender).await.inspect_err(|refusal| tracing::debug!(error = %refusal, "event stream ended")));
    }));
    Ok(Box::pin(ChunkBody(receiver)))
}

impl Watcher {
    async fn run(self, sender: &mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        let events = events(&self.worker);
        let (mut notifier, end) = (events.notifier(), Instant::now() + LIFETIME);
        let (mut at, mut known) = match self.params.after.as_deref().map(LogPosition::parse) {
            None => (events.now(), true),
            Some(Some(position)) => (position, true),
            // Not an id that we issued, so the age of the client's cache is unknown.
            Some(None) => (events.now(), false),
        };
        let mut next_heartbeat = Instant::now();
        loop {
            if *notifier.borrow_and_update() {
                return Ok(());
            }
            let Some(session) = self.session()? else { return Ok(()) };
            let polled_at = Instant::now();
            let batch = events.after(at, CHANGES_MAX);
            let mut text = Vec::new();
            if batch.gap || !known {
                (self.write)(&Message::Resync(batch.upto), &mut text);
                known = true;
            }
            self.write_changes(&session, &batch.changes, &mut text)?;
            at = batch.upto;
            if text.is_empty() && next_heartbeat <= polled_at {
                (self.write)(&Message::At(at), &mut text);
            }
            if !text.is_empty() {
                next_heartbeat = polled_at + HEARTBEAT_INTERVAL;
                match timeout(SEND_TIMEOUT, sender.send(text.into())).await {
                    Ok(Ok(())) => {}
                    // The client disconnected or is too slow.
                    Ok(Err(_)) | Err(_) => return Ok(()),
                }
            }
            if batch.changes.len() == CHANGES_MAX {
                tokio::task::yield_now().await;
                continue;
            }
            let until = end.min(next_heartbeat).min(self.token_expiry(&session, polled_at));
            tokio::select! {
                notified = notifier.changed() => if notified.is_err() { return Ok(()) },
                () = sleep_until(until) => if Instant::now() >= end { return Ok(()) },
                () = sender.closed() => return Ok(()),
            }
            sleep_until(polled_at + POLL_INTERVAL_MIN).await;
        }
    }

    /// The session, if it is still allowed to watch.
    fn session(&self) -> Result<Option<Arc<Session>>, Refusal> {
        let session = self.request.token().map(|token| self.worker.session(token)).transpose()?.flatten();
        let Some(session) = session else { return Ok(None) };
        let is_open = self.worker.identity(&session)?.is_none_or(|identity| identity.enabled);
        let is_denied = self.worker.rights(&session)?.is_denied(Operation::Read, PATH);
        Ok(Some(session).filter(|_| is_open && !is_denied))
    }

    /// When the token expires.
    fn token_expiry(&self, session: &Session, now: Instant) -> Instant {
        let left = session.token.expires.map(|end| end.0.saturating_sub(self.worker.app.barrier.effective_now().0));
        left.and_then(|left| u64::try_from(left).ok())
            .map_or(now + LIFETIME, |left| now + Duration::from_nanos(left).min(LIFETIME))
    }

    fn write_changes(
        &self,
        session: &Arc<Session>,
        changes: &[Arc<BufferedChange>],
        text: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        if changes.is_empty() {
            return Ok(());
        }
        let authorizer = Authorizer::new(&self.worker, session, &self.request, self.sender, &self.audit_context);
        for change in changes {
            let Some(details) = change.event() else { continue };
            if (self.params.kinds.is_empty() || self.params.kinds.contains(&details.kind))
                && let Some(uri) = self.filter_change(authorizer, change, details)?
            {
                (self.write)(&Message::Change(change.position, details, uri), text);
            }
        }
        Ok(())
    }

    /// Returns `Some` if the change should be reported, with the URI if the caller may see it.
    fn filter_change(
        &self,
        authorizer: Authorizer<'_>,
        change: &BufferedChange,
        details: &ChangeEvent,
    ) -> Result<Option<Option<String>>, Refusal> {
        let uri = match (details.kind, details.grant) {
            (Kind::PolicyActivated, _) => return Ok(Some(None)),
            (Kind::LeaseRevoked, _) => {
                let is_own = change.is_lease_of(holder(authorizer.session()).group());
                return Ok((is_own && self.params.uri.is_none()).then_some(None));
            }
            (_, Some(id)) => {
                let grant = self.worker.grant_by_id(id)?;
                let Some(own) = grant.filter(|found| is_holder(authorizer.session(), &found.grant.holder)) else {
                    return Ok(None);
                };
                Some(own.grant.uri.clone())
            }
            _ => {
                let reference = details.reference.as_deref().unwrap_or_default();
                let secret = SecretStore::changed_secret(authorizer, change, reference)?;
                secret.map(|(mount, path)| references::uri(&format!("{}://", mount.scheme()), &mount.path, &path))
            }
        };
        let is_wanted = match (&uri, &self.params.uri) {
            (Some(_), None) => true,
            (Some(uri), Some(wanted)) if wanted.ends_with('/') => uri.starts_with(wanted.as_str()),
            (Some(uri), Some(wanted)) => uri.split(['#', '?']).next() == Some(wanted),
            (None, Some(_)) => false,
            (None, None) => authorizer.rights()?.allows(Operation::Read, PATH),
        };
        Ok(is_wanted.then_some(uri))
    }
}

/// A response body that yields the task's chunks.
struct ChunkBody(mpsc::Receiver<Bytes>);

impl Body for ChunkBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, polling: &mut Polling<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.0.poll_recv(polling).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}
