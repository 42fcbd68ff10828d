//! The frames to the caller, and the clock that notices silence.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body::Frame as HttpFrame;
use http_body_util::StreamBody;
use keyward_api::relay::{Frame, PING_INTERVAL};
use keyward_core::runtime::cancellation::Cancellation;
use keyward_wire::response::Stream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// Frames queued for the connection. The queue is short, so that a slow caller slows the target.
const FRAMES_MAX: usize = 2;

/// The sending end of a response.
pub(super) struct Channel {
    sender: mpsc::Sender<Bytes>,
    cancellation: Cancellation,
    /// The last time that data moved, in either direction.
    moved: Cell<Instant>,
    /// The last time that a frame was queued.
    sent: Cell<Instant>,
}

impl Channel {
    /// Returns a channel, and the body of the response that it feeds.
    pub(super) fn open(cancellation: Cancellation) -> (Self, Stream) {
        let (sender, mut receiver) = mpsc::channel(FRAMES_MAX);
        let frames = stream::poll_fn(move |context| receiver.poll_recv(context));
        let body = StreamBody::new(frames.map(|frame| Ok(HttpFrame::data(frame))));
        let now = Instant::now();
        (Self { sender, cancellation, moved: Cell::new(now), sent: Cell::new(now) }, Box::pin(body))
    }

    /// Queues a frame, and waits for room. If the caller is gone, [`Channel::closed`] tells.
    pub(super) async fn send(&self, frame: &Frame) {
        drop(self.sender.send(frame.encode()).await);
        self.note_progress();
        self.sent.set(self.moved.get());
    }

    /// Notes that data has moved.
    pub(super) fn note_progress(&self) {
        self.moved.set(Instant::now());
    }

    /// Returns when the caller has disconnected.
    pub(super) async fn closed(&self) {
        tokio::select! {
            () = self.sender.closed() => {}
            () = self.cancellation.wait() => {}
        }
    }

    /// Notes that the caller has disconnected.
    pub(super) fn close(&self) {
        self.cancellation.cancel();
    }

    /// Returns when no data has moved for `idle_max`. Until then it sends pings, which keep proxies from closing the
    /// connection, and fail if the caller is gone.
    pub(super) async fn idle(&self, idle_max: Duration) {
        loop {
            sleep_until((self.moved.get() + idle_max).min(self.sent.get() + PING_INTERVAL)).await;
            let now = Instant::now();
            if now >= self.moved.get() + idle_max {
                return;
            }
            if now >= self.sent.get() + PING_INTERVAL {
                drop(self.sender.try_send(Frame::Ping.encode()));
                self.sent.set(now);
            }
        }
    }
}
