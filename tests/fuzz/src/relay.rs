//! The frames of the relay.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use keyward_api::relay::{Failure, Frame, FrameError, Parser, RequestHead, head_length};

/// Parses frames. The result does not depend on how the bytes are split, and survives being written and read again.
pub fn relay_frames(bytes: &[u8]) {
    let (frames, ended) = parse(bytes, bytes.len().max(1));
    for size in [1, 7] {
        assert_eq!(parse(bytes, size), (frames.clone(), ended));
    }
    let written: Vec<u8> = frames.iter().flat_map(Frame::encode).collect();
    assert_eq!(parse(&written, 64).0, frames);
    if let Some(Frame::Head(head)) = frames.first() {
        assert_eq!(head_length(bytes), Ok(Some(head.len())));
        drop(serde_json::from_slice::<RequestHead>(head));
    }
}

/// The frames, with adjacent data joined, and whether they are complete.
fn parse(bytes: &[u8], size: usize) -> (Vec<Frame>, Result<bool, FrameError>) {
    let (mut parser, mut frames) = (Parser::default(), Vec::new());
    for piece in bytes.chunks(size) {
        let mut piece = Bytes::copy_from_slice(piece);
        loop {
            match (parser.next(&mut piece), frames.last_mut()) {
                (Ok(Some(Frame::Data(more))), Some(Frame::Data(last))) => {
                    *last = [&last[..], &more[..]].concat().into()
                }
                (Ok(Some(frame)), _) => frames.push(frame),
                (Ok(None), _) => break,
                (Err(error), _) => return (frames, Err(error)),
            }
        }
    }
    (frames, Ok(parser.has_ended()))
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", HeaderValue::from_static("0"));
    let head = Frame::head(&RequestHead { method: "POST".into(), headers: headers.clone(), ..RequestHead::default() });
    let data = Frame::Data("some data".into());
    let failure = Failure { status: 504, code: "EGRESS_TIMEOUT".into(), detail: "no answer".into() };
    let sequences = [
        vec![head.clone(), data.clone(), Frame::Ping, data.clone(), Frame::Trailers(headers), Frame::End],
        vec![Frame::Ping, head, data, Frame::Error(failure)],
    ];
    sequences.iter().map(|frames| frames.iter().flat_map(Frame::encode).collect()).collect()
}
