//! Relays a WebSocket: after the handshake, the two bodies of the relay carry the bytes of the connection.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::Frame;
use hyper::upgrade::OnUpgrade;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use keyward_api::relay::RequestHead;
use keyward_sdk::{Error, Relay, RelayBody};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::{Body, Failure};

/// The most bytes that are read from the program at once.
const READ_BYTES: usize = 32 << 10;
/// The wait for the program to close its side. Closing a socket with unread data would discard the last frames.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest reason in a close frame.
const REASON_BYTES_MAX: usize = 123;
/// Status codes of RFC 6455, section 7.4.1.
const POLICY_VIOLATION: u16 = 1008;
const UNEXPECTED_CONDITION: u16 = 1011;

/// Sends the handshake and returns its response. `broken` reports an error after that.
pub(super) async fn open(
    relay: &Relay,
    mut head: RequestHead,
    program: OnUpgrade,
    broken: impl Fn(Error) -> Failure + Send + 'static,
) -> Result<Response<Body>, Error> {
    head.body_bytes = None;
    let (sender, upload) = channel();
    let (parts, body) = relay.send(&head, upload).await?.into_parts();
    if parts.status != StatusCode::SWITCHING_PROTOCOLS {
        return Ok(Response::from_parts(parts, body.map_err(broken).boxed_unsync()));
    }
    tokio::spawn(join(program, sender, body, broken));
    Ok(Response::from_parts(parts, Empty::new().map_err(Failure::from).boxed_unsync()))
}

fn channel() -> (mpsc::Sender<Bytes>, UnsyncBoxBody<Bytes, Infallible>) {
    let (sender, mut receiver) = mpsc::channel::<Bytes>(1);
    let frames = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Frame::data).map(Ok::<_, Infallible>);
    (sender, StreamBody::new(frames).boxed_unsync())
}

async fn join(program: OnUpgrade, sender: mpsc::Sender<Bytes>, mut body: RelayBody, broken: impl Fn(Error) -> Failure) {
    let Ok(program) = program.await else { return };
    let (mut reader, mut writer) = tokio::io::split(TokioIo::new(program));
    let mut upload = pin!(async move {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        while reader.read_buf(&mut buffer).await.is_ok_and(|count| count > 0) {
            sender.send(Bytes::copy_from_slice(&buffer)).await.ok();
            buffer.clear();
        }
    });

    let mut download = pin!(async move {
        while let Some(frame) = body.frame().await {
            match frame {
                Ok(frame) => writer.write_all(&frame.into_data().unwrap_or_default()).await?,
                Err(error) => {
                    let close = close_frame(&error);
                    drop(broken(error));
                    writer.write_all(&close).await?;
                    break;
                }
            }
            writer.flush().await?;
        }
        writer.shutdown().await
    });
    tokio::select! {
        () = &mut upload => { download.await.ok(); }
        _ = &mut download => { tokio::time::timeout(CLOSE_WAIT_MAX, upload).await.ok(); }
    }
}

/// Empty unless the server sent the error: only then is the connection known to be between two frames.
fn close_frame(error: &Error) -> Vec<u8> {
    let Error::Refused(refusal) = error else { return Vec::new() };
    let status = if refusal.status < 500 { POLICY_VIOLATION } else { UNEXPECTED_CONDITION };
    let code = refusal.details.codes.code.as_deref().unwrap_or_default();
    let mut reason = format!("keyward: {code}: {}", refusal.errors.join("; "));
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    [&[0x88, reason.len() as u8 + 2][..], &status.to_be_bytes(), reason.as_bytes()].concat()
}
