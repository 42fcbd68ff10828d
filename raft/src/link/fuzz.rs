//! The entry point for fuzzing.

use std::io::Cursor;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::io::AsyncReadExt as _;

use super::frame::{Frame, Kind, Wire};
use super::message::{self, Hello, HelloResponse, InstallResult, Offer, OfferResponse};
use crate::Candidacy;

/// Reads arbitrary `bytes` as the frames of a link, and returns how many of them are valid messages.
///
/// # Panics
/// The frames depend on how the bytes arrive, or a message changes when it is encoded again.
pub fn fuzz_frames(bytes: &[u8]) -> usize {
    let whole = frames(bytes, bytes.len());
    for split in [3, 9, bytes.len() / 2] {
        assert_eq!(frames(bytes, split.min(bytes.len())), whole);
    }
    whole.iter().filter_map(decode).count()
}

/// The frames up to the first error, if the bytes arrive in two parts.
fn frames(bytes: &[u8], split: usize) -> Vec<Frame> {
    let (first, second) = bytes.split_at(split);
    let input = Cursor::new(first.to_vec()).chain(Cursor::new(second.to_vec()));
    let mut wire = Wire::new(Box::new(tokio::io::join(input, tokio::io::sink())));
    std::iter::from_fn(|| wire.next().now_or_never()?.ok()).collect()
}

fn decode(Frame { kind, is_response, body, .. }: &Frame) -> Option<()> {
    let encoded = match (kind, is_response) {
        (Kind::Append, false) => {
            // A membership has several encodings.
            let (request, is_leader) = message::decode_append(body)?;
            let again = message::decode_append(&Bytes::from(message::encode_append(&request, is_leader)));
            assert_eq!(again.map(|(again, _)| again.entries), Some(request.entries));
            return Some(());
        }
        (Kind::Hello, false) => {
            assert!(body.starts_with(&Hello::decode(body)?.encode()));
            return Some(());
        }
        (Kind::Vote | Kind::PreVote, false) => message::encode_vote(&message::decode_vote(body)?),
        (Kind::Vote | Kind::PreVote, true) => message::encode_vote_response(&message::decode_vote_response(body)?),
        (Kind::Transfer, false) => message::encode_transfer(&message::decode_transfer(body)?),
        (Kind::Transfer, true) => message::encode_transfer_response(message::decode_transfer_response(body)?.as_ref()),
        (Kind::Sums, false) => message::encode_sums(&message::decode_sums(body)?),
        (Kind::Offer, false) => Offer::decode(body)?.encode(),
        (Kind::Offer, true) => OfferResponse::decode(body)?.encode(),
        (Kind::Chunk, false) => message::decode_chunk(body).map(|(at, chunk)| message::encode_chunk(at, &chunk))?,
        (Kind::Finish, true) => InstallResult::decode(body)?.encode(),
        (Kind::Hello, true) => return HelloResponse::decode(body).map(drop),
        (Kind::Append, true) => return message::decode_append_response(body).map(drop),
        (Kind::ReadPoint, false) => return message::decode_read_request(body).map(drop),
        (Kind::ReadPoint, true) => return message::decode_read_point(body).map(drop),
        (Kind::Sums, true) => return message::decode_mismatch(body).map(drop),
        (Kind::Candidacy, true) => return Candidacy::decode(body).map(drop),
        _ => return None,
    };
    assert_eq!(encoded, body.as_ref(), "{kind:?} has two encodings");
    Some(())
}
