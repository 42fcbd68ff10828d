//! The relay: one HTTP exchange of an unchanged program, streamed through the server in both directions.
//!
//! Both bodies of `POST /v1/execute/stream` are sequences of [`Frame`]s: a head, data, perhaps trailers, and an end. A
//! sequence without its end frame is broken. The server responds with 200 as soon as the call is permitted, before it
//! reads the data or sends anything, and reports later failures in an error frame.
//!
//! A `GET` with `Upgrade: websocket` and no `body_bytes` opens a WebSocket: after status 101, the data are its bytes.

mod fields;
mod frame;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub use self::frame::{Frame, FrameError, HEAD_BYTES_MAX, PREFIX_BYTES, Parser, head_length};
use crate::Hidden;

/// The media type of a sequence of frames.
pub const MEDIA_TYPE: &str = "application/vnd.keyward.relay";
/// The server sends a [`Frame::Ping`] after this much silence.
pub const PING_INTERVAL: Duration = Duration::from_secs(15);

/// The first frame of a request: the program's request without its body, and the secrets that it may use.
#[skip_serializing_none]
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RelayRequestHead))]
pub struct RequestHead {
    /// The secrets by slot name. If the head has the placeholders of some, the others take part only if their rules allow a
    /// value in the body. One that takes no part is still redacted if it has a rule for the host and port.
    pub slots: BTreeMap<String, Slot>,
    /// The method.
    pub method: String,
    /// The absolute URL, with path and query as the program sent them.
    pub url: String,
    /// The program's headers, as pairs of name and value. The server drops those that describe a connection.
    #[serde(default, with = "fields")]
    #[cfg_attr(test, schema(value_type = Vec<crate::schemas::HeaderField>))]
    pub headers: HeaderMap,
    /// The length of the body: 0 if there is none, `None` if it is not known in advance.
    pub body_bytes: Option<u64>,
    /// The purpose, for rules and the audit.
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
}

/// A secret, and the text that stands for it in the program's request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RelaySlot))]
pub struct Slot {
    /// The URI of the secret, with its key.
    pub uri: String,
    /// The text that the program has instead of the value.
    pub placeholder: String,
    /// The handle of a grant for `use`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub grant: Option<Hidden>,
}

/// The first frame of a response: the target's status and redacted headers.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RelayResponseHead))]
pub struct ResponseHead {
    /// The id of the call in the audit.
    pub execution_id: String,
    /// The target's status.
    pub status: u16,
    /// Pairs of name and value. `Content-Length` is there only if it is right for the data that follows, or for `HEAD`.
    #[serde(default, with = "fields")]
    #[cfg_attr(test, schema(value_type = Vec<crate::schemas::HeaderField>))]
    pub headers: HeaderMap,
}

/// The reason why a permitted call failed or broke off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = RelayFailure))]
pub struct Failure {
    /// The HTTP status that belongs to the code.
    #[cfg_attr(test, schema(required = true))]
    pub status: u16,
    /// The problem code, such as `EGRESS_TIMEOUT`.
    #[cfg_attr(test, schema(required = true))]
    pub code: String,
    /// A sentence for people. It has no text of the target.
    #[cfg_attr(test, schema(required = true))]
    pub detail: String,
}

/// Asks where the caller may send a secret.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct DestinationsRequest {
    /// The URI of the secret, with or without a key.
    pub uri: String,
    /// The purpose of the later calls.
    #[cfg_attr(test, schema(value_type = Option<crate::schemas::Purpose>))]
    pub purpose: Option<String>,
    /// Asks for each destination's `fault`.
    pub check: Option<Check>,
}

/// Asks for each destination's `fault`: the reason why every relayed call there would fail now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DestinationCheck))]
pub struct Check {
    /// The handle of the grant that they present. It loses no use.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Password))]
    pub grant: Option<Hidden>,
    /// Whether the calls have further secrets, so that this one may be a short user name.
    pub has_other_secrets: bool,
}

/// The permitted destinations of a secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = DestinationList))]
pub struct Destinations {
    /// One for each HTTP rule of the secret under which the caller may use it. Empty if the secret has no HTTP rule.
    pub destinations: Vec<Destination>,
}

/// The part of an egress rule that a proxy needs to select requests. The server decides each request again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = HttpDestination))]
pub struct Destination {
    /// The id of the rule.
    pub rule: String,
    /// `https` or `http`.
    #[cfg_attr(test, schema(value_type = crate::schemas::HttpScheme))]
    pub scheme: String,
    /// A name in lower case, `*.` and a name, or an IP address without brackets.
    pub host: String,
    /// The port.
    #[cfg_attr(test, schema(minimum = 1, maximum = 65535))]
    pub port: u16,
    /// The methods; empty means any.
    pub methods: Vec<String>,
    /// The start of the path: it ends in `/`, or at the end of a segment.
    pub path_prefix: String,
    /// The places for the value, such as `header:authorization` or `sign:aws-v4`.
    pub placements: Vec<String>,
    /// The reason why every relayed call there would fail now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub fault: Option<Failure>,
}

impl Destination {
    /// Whether this is a destination at `host` and `port`.
    pub fn is_at(&self, host: &str, port: u16) -> bool {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_host = match self.host.strip_prefix("*.") {
            Some(parent) => {
                host.split_once('.').is_some_and(|(label, rest)| !label.is_empty() && rest.eq_ignore_ascii_case(parent))
            }
            None => host.eq_ignore_ascii_case(&self.host),
        };
        is_host && port == self.port
    }

    /// Whether the rule covers a request to its host. `path` has no query.
    pub fn covers(&self, method: &str, path: &str) -> bool {
        let is_below = |rest: &str| self.path_prefix.ends_with('/') || rest.is_empty() || rest.starts_with('/');
        (self.methods.is_empty() || self.methods.iter().any(|listed| listed == method))
            && path.strip_prefix(self.path_prefix.as_str()).is_some_and(is_below)
    }
}

/// Without URL and headers, which may hold the program's own secrets.
impl fmt::Debug for RequestHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestHead").field("method", &self.method).finish_non_exhaustive()
    }
}

/// Without headers.
impl fmt::Debug for ResponseHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseHead").field("status", &self.status).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn headers_keep_their_bytes_and_repetitions() {
        let mut head = RequestHead::default();
        head.headers.append("a", HeaderValue::from_bytes(b"\xe4\xff").unwrap());
        head.headers.append("a", HeaderValue::from_static(""));
        let text = serde_json::to_string(&head).unwrap();
        assert!(text.contains(r#""headers":[["a","äÿ"],["a",""]]"#), "{text}");
        assert_eq!(serde_json::from_str::<RequestHead>(&text).unwrap().headers, head.headers);
        for bad in [r#"["a","€"]"#, r#"["a","x\r\nb: y"]"#, r#"["a b","x"]"#] {
            assert!(serde_json::from_str::<RequestHead>(&text.replace(r#"["a",""]"#, bad)).is_err(), "{bad}");
        }
    }

    #[test]
    fn destination_matches_whole_labels_and_segments() {
        let host = "*.example.com".into();
        let path_prefix = "/v1".into();
        let destination =
            Destination { host, port: 443, path_prefix, methods: vec!["GET".into()], ..Default::default() };
        assert!(destination.is_at("A.example.com", 443) && !destination.is_at("a.example.com", 80));
        assert!(["example.com", ".example.com", "a.b.example.com"].iter().all(|host| !destination.is_at(host, 443)));
        assert!(destination.covers("GET", "/v1") && destination.covers("GET", "/v1/a"));
        assert!(!destination.covers("GET", "/v10") && !destination.covers("PUT", "/v1"));
    }
}
