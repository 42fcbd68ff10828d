use std::io::Write as _;
use std::sync::Arc;

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};
use md5::{Digest as _, Md5};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use crate::{Corrupt, Decoder, Hits, Redactor, Replacement, Stream, is_too_short};

const SECRET: &str = "sk/live+Zq9 <&>\"'\\%41é😀 0123456789";
const MARKER: &str = "[REDACTED:key]";

fn redactor(value: &str) -> Arc<Redactor> {
    Arc::new(Redactor::builder().add("key", value.as_bytes()).build())
}

fn redacted(value: &str, text: &str) -> String {
    redactor(value).redact_text(text, &mut Hits::default())
}

fn streamed(redactor: &Arc<Redactor>, replacement: Replacement, text: &[u8], size: usize) -> (Vec<u8>, Hits) {
    let (mut stream, mut output) = (Stream::new(Arc::clone(redactor), replacement), Vec::new());
    text.chunks(size).for_each(|chunk| stream.push(chunk, &mut output));
    stream.finish(&mut output);
    (output, stream.hits().clone())
}

fn percent(text: &str, kept: impl Fn(u8) -> bool) -> String {
    text.bytes().map(|byte| if kept(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

fn url(text: &str) -> String {
    percent(text, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

fn json(text: &str) -> String {
    let quoted = serde_json::to_string(text).unwrap();
    quoted[1..quoted.len() - 1].to_owned()
}

fn unicode_escapes(text: &str) -> String {
    text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect()
}

fn escaped(text: &str, special: &str, escape: impl Fn(char) -> String) -> String {
    text.chars().map(|c| if special.contains(c) { escape(c) } else { c.to_string() }).collect()
}

/// The encodings of `value`, each of which is replaced completely.
fn encodings(value: &str) -> Vec<Vec<u8>> {
    let pairs = |separator| value.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(separator);
    let html = value.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;");
    let mut texts = vec![
        value.to_owned(),
        STANDARD.encode(value),
        URL_SAFE_NO_PAD.encode(value),
        pairs(""),
        pairs(":").to_uppercase(),
        pairs(" "),
        url(value),
        url(value).replace("%20", "+"),
        url(value).replace("%2F", "/").replace("%2B", "%2b"),
        percent(value, |_| false).to_lowercase(),
        json(value).replace('/', "\\/"),
        json(value).replace('<', "\\u003C").replace('&', "\\u0026"),
        unicode_escapes(value),
        html.replace('\'', "&#39;"),
        escaped(value, "&<>\"'é", |c| format!("&#x{:X};", u32::from(c))),
        escaped(value, "\\\"' &<>", |c| format!("\\{c}")),
        STANDARD.encode(url(value)),
        STANDARD.encode(percent(value, |_| false)),
        url(&STANDARD.encode(value)),
    ];
    let sha = [&digest::SHA1_FOR_LEGACY_USE_ONLY, &digest::SHA256, &digest::SHA512];
    let sha = sha.map(|algorithm| digest::digest(algorithm, value.as_bytes()).as_ref().to_vec());
    for digest in sha.into_iter().chain([Md5::digest(value).to_vec()]) {
        texts.extend([hex::encode(&digest), STANDARD.encode(&digest)]);
    }
    let twice: Vec<_> = texts.iter().flat_map(|text| [json(text), unicode_escapes(text), url(text)]).collect();
    let utf16 = [u16::to_le_bytes, u16::to_be_bytes].map(|order| value.encode_utf16().flat_map(order).collect());
    texts.into_iter().chain(twice).map(String::into_bytes).chain(utf16).collect()
}

#[test]
fn every_encoding_is_replaced_however_it_is_split() {
    let redactor = redactor(SECRET);
    for encoded in encodings(SECRET) {
        let text = [b"(", encoded.as_slice(), b")"].concat();
        for size in [1, 2, 3, 7, text.len()] {
            let (output, hits) = streamed(&redactor, Replacement::Marker, &text, size);
            let case = format!("{} in chunks of {size}", text.escape_ascii());
            assert_eq!(output.escape_ascii().to_string(), format!("({MARKER})"), "{case}");
            assert_eq!(hits.of("key"), 1, "{case}");
        }
    }
}

#[test]
fn wrapped_base64_is_found_at_every_offset() {
    let redactor = redactor(SECRET);
    for (offset, (width, line_end)) in (0..120).flat_map(|offset| [(offset, (64, "\n")), (offset, (76, "\r\n"))]) {
        let encoded = STANDARD.encode(format!("{}{SECRET}...", ".".repeat(offset)));
        let lines: Vec<_> = encoded.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap()).collect();
        for text in [lines.join(line_end), json(&lines.join(line_end))] {
            let (output, hits) = streamed(&redactor, Replacement::SameLength, text.as_bytes(), 5);
            assert_eq!((hits.total(), output.len()), (1, text.len()), "{text}");
            assert!(output.iter().filter(|byte| **byte == b'*').count() > SECRET.len() - 4, "{text}");
        }
    }
}

#[test]
fn lines_and_the_trimmed_value_are_replaced() {
    let key = "-----BEGIN-----\r\nfirst line of the key\r\nshort\r\n  second line of the key\r\n";
    assert_eq!(redacted(key, "a second line of the key, short"), format!("a {MARKER}, short"));
    assert_eq!(redacted(key, key), format!("{MARKER}\r\n"));
    assert_eq!(redacted(" 0123456789abc\n", "=0123456789abc."), format!("={MARKER}."));
    assert!(is_too_short(b"  0123456789a \n") && !is_too_short(b"0123456789ab"));
}

#[test]
fn overlapping_values_leave_nothing() {
    let redactor = Redactor::builder().add("a", b"one-two-three-four").add("b", b"three-four-five-six").build();
    let mut hits = Hits::default();
    assert_eq!(redactor.redact(b"one-two-three-four-five-six!", &mut hits), b"[REDACTED:a][REDACTED:b]!");
    assert_eq!(hits.iter().collect::<Vec<_>>(), [("a", 1), ("b", 1)]);
    assert_eq!(redacted("abcdefghijkl", "abcdefghijklabcdefghijkl"), MARKER.repeat(2));
}

#[test]
fn only_a_tail_that_begins_a_pattern_is_held() {
    let (mut stream, mut output) = (Stream::new(redactor(SECRET), Replacement::Marker), Vec::new());
    // Every character ends a line once, so some of them begin a pattern.
    for line in
        (b' '..=b'~').flat_map(|last| ["\n", "\r\n", "\n\n"].map(|end| format!("data: {}{end}", char::from(last))))
    {
        output.clear();
        stream.push(line.as_bytes(), &mut output);
        assert_eq!(output, line.as_bytes(), "{line:?}");
    }
    output.clear();
    stream.push(b"the key: sk/li", &mut output);
    assert_eq!(output, b"the key: ");
    stream.push(b"mit!", &mut output);
    assert_eq!(output, b"the key: sk/limit!");
}

#[test]
fn json_strings_names_and_numbers_are_redacted() {
    let mut value = json!({"list": ["a 123456789012345"], "123456789012345": 123_456_789_012_345_u64, "other": 1});
    let mut hits = Hits::default();
    redactor("123456789012345").redact_json(&mut value, &mut hits);
    assert_eq!(value, json!({"list": [format!("a {MARKER}")], MARKER: MARKER, "other": 1}));
    assert_eq!(hits.total(), 3);
}

#[test]
fn a_search_that_costs_too_much_withholds_the_rest() {
    let redactor = redactor(&format!("{}b", "a".repeat(16_000)));
    let text = format!("start {} end", "a".repeat(100_000));
    let (output, hits) = streamed(&redactor, Replacement::Marker, text.as_bytes(), 50_000);
    let output = String::from_utf8(output).unwrap();
    assert!(output.len() < 1_000 && output.ends_with(&MARKER.repeat(3)), "{output}");
    assert_eq!(hits.total(), 3);
    // Backslashes have several readings each, which must not multiply.
    let backslashes = "\\".repeat(24);
    assert_eq!(redacted(&backslashes, &format!("({})", json(&backslashes))), format!("({MARKER})"));
}

/// Brotli with uncompressed meta-blocks (RFC 7932, section 9.2), since the workspace has no encoder.
fn brotli(data: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (number, block) in data.chunks(1 << 16).enumerate() {
        let header = (u32::try_from(block.len() - 1).unwrap() << 3 | 1 << 19) << u32::from(number == 0);
        encoded.extend([&header.to_le_bytes()[..3], block].concat());
    }
    encoded.push(3);
    encoded
}

fn compressed(data: &[u8]) -> [(&'static str, Vec<u8>); 5] {
    let gzip = |data: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(data).and_then(|()| encoder.finish()).unwrap()
    };
    let (mut zlib, mut raw) =
        (ZlibEncoder::new(Vec::new(), Compression::fast()), DeflateEncoder::new(Vec::new(), Compression::fast()));
    let (first, second) = data.split_at(data.len() / 2);
    [
        ("gzip", gzip(data)),
        ("identity, X-GZIP", [gzip(first), gzip(second)].concat()),
        ("deflate", zlib.write_all(data).and_then(|()| zlib.finish()).unwrap()),
        ("deflate", raw.write_all(data).and_then(|()| raw.finish()).unwrap()),
        ("br", brotli(data)),
    ]
}

fn decoded(coding: &str, body: &[u8], size: usize) -> Result<Vec<Vec<u8>>, Corrupt> {
    let (mut decoder, mut pieces) = (Decoder::new([coding.as_bytes()]).unwrap(), Vec::new());
    for chunk in body.chunks(size) {
        decoder.feed(chunk);
        while let Some(piece) = decoder.next_piece()? {
            pieces.push(piece);
        }
    }
    decoder.finish().map(|()| pieces)
}

#[test]
fn bodies_are_decoded_in_bounded_pieces() {
    let data = vec![b'0'; 1 << 20];
    for (coding, body) in compressed(&data) {
        let pieces = decoded(coding, &body, body.len()).unwrap();
        assert!(pieces.concat() == data && pieces.iter().all(|piece| piece.len() < 100 * 1024), "{coding}");
        assert_eq!(decoded(coding, &body[..body.len() - 1], 999).err(), Some(Corrupt), "{coding}, cut");
        assert_eq!(decoded(coding, &[&body, &b"more"[..]].concat(), 999).err(), Some(Corrupt), "{coding}, longer");
        assert_eq!(decoded(coding, b"", 1), Ok(Vec::new()), "{coding}, empty");
    }
    for codings in [&["zstd"][..], &["gzip, br"], &["gzip", "gzip"]] {
        assert!(Decoder::new(codings.iter().map(|name| name.as_bytes())).is_none(), "{codings:?}");
    }
}

#[test]
fn a_flushed_event_is_decoded_at_once() {
    let (mut encoder, mut decoder) =
        (GzEncoder::new(Vec::new(), Compression::fast()), Decoder::new([&b"gzip"[..]]).unwrap());
    for event in ["data: 1\n\n", "data: 2\n\n"] {
        encoder.write_all(event.as_bytes()).and_then(|()| encoder.flush()).unwrap();
        decoder.feed(&std::mem::take(encoder.get_mut()));
        assert_eq!(decoder.next_piece(), Ok(Some(event.into())));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_echo_never_passes(
        value in "[!-~]([ -~]|[%&\\\\;é€😀]){10,60}[!-~]",
        (before, after) in ("[ -~]{0,40}", "[ -~]{0,40}"),
        (encoding, coding, size) in (any::<prop::sample::Index>(), 0..5_usize, 1..50_usize),
    ) {
        let redactor = redactor(&value);
        let encoded = encoding.get(&encodings(&value)).clone();
        let text = [before.as_bytes(), &encoded, after.as_bytes()].concat();
        let (name, body) = &compressed(&text)[coding];
        let (mut stream, mut output) = (Stream::new(Arc::clone(&redactor), Replacement::SameLength), Vec::new());
        decoded(name, body, size).unwrap().iter().for_each(|piece| stream.push(piece, &mut output));
        stream.finish(&mut output);
        let echo = &output[before.len()..][..encoded.len()];
        prop_assert!(echo.iter().all(|byte| *byte == b'*' || MARKER.as_bytes().contains(byte)), "{}", echo.escape_ascii());
        prop_assert!(stream.hits().total() > 0 && output.len() == text.len());
    }

    #[test]
    fn chunks_give_the_same_result_as_the_whole_text(
        value in "[ab%\\\\&;2 ]{4,8}",
        text in "([ab%\\\\&;2+\r\n]|%25|%61|\\\\u0062|&amp;|YW|Fh|61|62:){0,80}",
        size in 1..9_usize,
    ) {
        let (redactor, mut hits) = (redactor(&value), Hits::default());
        let text = text.replacen('+', &value, 2);
        let whole = redactor.redact(text.as_bytes(), &mut hits);
        prop_assert_eq!(hits.total() == 0, whole == text.as_bytes());
        prop_assert_eq!(streamed(&redactor, Replacement::Marker, text.as_bytes(), size), (whole, hits));
    }
}
