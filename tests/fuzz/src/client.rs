//! The input of the command line: documents, and the responses of a server.

// The load generator is a binary without a library.
#[path = "../../bench/src/response.rs"]
#[expect(dead_code, reason = "hyper parses HTTP/2")]
mod bench;

use http::HeaderValue;
use keyward_api::events::EventDetails;
use keyward_api::kv::SecretMetadata;
use keyward_api::mounts::MountTable;
use keyward_api::replay::Replay;
use keyward_api::token::TokenInfo;
use keyward_api::{Envelope, parse, warnings};
use keyward_sdk::ErrorDetails;
use keyward_sdk::files::document;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;

use crate::finish;

/// Fuzzes files of JSON in each encoding. An error does not quote them.
pub(crate) fn document(bytes: &[u8]) {
    if let Err(error) = document::object(bytes, "f") {
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

pub(crate) fn documents() -> Vec<Vec<u8>> {
    let text = "\u{feff}{\"a\": \"hunter2\",\r\n \"hunter2\": [1.5, \"😀\"]}";
    let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    vec![text.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)]
}

/// Fuzzes the decoding of responses, and of their header of warnings.
pub(crate) fn api_response(bytes: &[u8]) {
    warning_header(bytes);
    let Ok(body) = serde_json::from_slice::<Value>(bytes) else { return };
    let envelope = parse::<Envelope<TokenInfo>>(&body).unwrap_or_default();
    let _limits = (envelope.auth.map(|auth| auth.limits()), envelope.data.map(|token| token.limits()));
    drop([400, 401, 403, 404, 409, 500, 503].map(|status| ErrorDetails::of_body(status, &body)));
    drop(parse::<Replay>(&body).map(|replay| replay.lines(3)));
    drop((parse::<MountTable>(&body), parse::<SecretMetadata>(&body)));
    drop(parse::<EventDetails>(&body).map(|event| event.path()));
}

/// A warning that is too short to be truncated reads back as it was written.
fn warning_header(bytes: &[u8]) {
    drop(warnings::decode(bytes));
    let text = String::from_utf8_lossy(bytes);
    let mut header = HeaderValue::from_static("first");
    warnings::append(&mut header, &text);
    if (1..600).contains(&text.trim().len()) {
        assert_eq!(warnings::decode(header.as_bytes()), ["first", text.trim()]);
    }
}

pub(crate) fn api_responses() -> Vec<Vec<u8>> {
    let token = json!({"ttl": 60, "lease_duration": 60, "renewable": true, "policies": ["a"], "meta": {"a": null}});
    [
        json!({"auth": token, "data": token, "warnings": ["a"], "lease_id": ""}),
        json!({"errors": ["permission denied", 1]}),
        json!({"status": 400, "title": "a", "code": "B", "detail": "c", "errors": [{"index": 1, "code": "D"}]}),
        json!({"secret/": {"type": "kv", "options": {"version": "2"}, "config": {"max_lease_ttl": 1}}}),
        json!({"current_version": 2, "versions": {"2": {"destroyed": true}, "x": 1}, "custom_metadata": {"a": 1}}),
        json!({"type": "alias_moved", "uri": "keyward+kv2://secret/a", "version": 1, "alias": "next"}),
    ]
    .map(|body| body.to_string().into_bytes())
    .into()
}

/// Fuzzes the load generator's reader of HTTP. A response that it accepts is the same in two parts.
pub(crate) fn bench_response(bytes: &[u8]) {
    let mut reader = bench::Reader::new();
    let Ok(whole) = finish(reader.next(&mut &bytes[..])) else { return };
    assert!(reader.token().is_none_or(|token| token.expose().len() < bytes.len()));
    assert!(whole.body_bytes < bytes.len());
    let (start, end) = bytes.split_at(bytes.len() / 2);
    assert_eq!(finish(bench::Reader::new().next(&mut start.chain(end))).ok(), Some(whole));
}

pub(crate) fn bench_responses() -> Vec<Vec<u8>> {
    [
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a\r\n{}\r\n0\r\n\r\n",
        "HTTP/1.1 204 No Content\r\n\r\n",
    ]
    .map(Vec::from)
    .into()
}
