//! The hash chain of an audit stream. Each hash covers the previous one, so removing or changing a single event is
//! detectable.

use aws_lc_rs::digest::{Context, SHA256};

/// The hash before the first event of the stream: `SHA-256("keyward:audit:genesis:v1" 00 stream)`.
pub fn genesis(stream: &str) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    hash.update(b"keyward:audit:genesis:v1\0");
    hash.update(stream.as_bytes());
    finish(hash)
}

/// The hash of the next event: `SHA-256("keyward:audit:event:v1" 00 prev event)`.
///
/// `event` is the event's canonical JSON (RFC 8785) without `hash` and `prev`. It may be split into any number of
/// slices.
pub fn next(prev: &[u8; 32], event: &[&[u8]]) -> [u8; 32] {
    let mut hash = Context::new(&SHA256);
    hash.update(b"keyward:audit:event:v1\0");
    hash.update(prev);
    for part in event {
        hash.update(part);
    }
    finish(hash)
}

fn finish(hash: Context) -> [u8; 32] {
    let mut digest = [0; 32];
    digest.copy_from_slice(hash.finish().as_ref());
    digest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_answers() {
        let start = genesis("n1-0001");
        assert_eq!(hex::encode(start), "ee1de7185bcd1060081f62db8ce84a3df91310a7da3eda3139ada872355ad099");
        let event: &[u8] = br#"{"decision":"PERMIT","event":"SECRET_PERMIT","seq":1,"stream":"n1-0001","v":1}"#;
        let expected = "227e7a9f34cbd5e19f052fe67dbaecb766f4b2957cbd16bea6939d6ad81a8012";
        assert_eq!(hex::encode(next(&start, &[event])), expected);
        assert_eq!(hex::encode(next(&start, &[&event[..7], &[], &event[7..]])), expected);
    }
}
