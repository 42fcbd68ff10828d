//! A request that owns all its parts, so that it can be sent again after a failure.

use std::time::Duration;

use bytes::Bytes;
use keyward_api::route::Call;
use keyward_model::{Id, OsEntropy, SecretBytes};
use reqwest::Method;
use reqwest::header::{HeaderMap, HeaderValue};
use serde::Serialize;

use crate::{Error, Result};

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// The path below `/v1/`, without escapes.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Option<Bytes>,
    pub(crate) repeat: Repeat,
    /// Whether the request carries a DPoP proof.
    pub(crate) proves_key: bool,
    /// Added to the client's timeout.
    pub(crate) extra_time: Duration,
}

/// The condition under which a failed request is sent again.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Repeat {
    Always,
    /// With this `Idempotency-Key`.
    WithKey(String),
    /// Only if the server has certainly not begun to work on it.
    IfNotTaken,
}

impl Request {
    pub(crate) fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: HeaderMap::new(),
            body: None,
            repeat: Repeat::Always,
            proves_key: false,
            extra_time: Duration::ZERO,
        }
    }

    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    pub(crate) fn post(path: impl Into<String>, body: &impl Serialize) -> Result<Self> {
        // The serializer's message is dropped, because it can quote a value.
        let invalid = |_| Error::configuration("the data cannot be written as JSON");
        let mut json = SecretBytes::new(Vec::new());
        serde_json::to_writer(&mut json, body).map_err(invalid)?;
        Ok(Self { body: Some(Bytes::from_owner(Wiped(json))), ..Self::new(Method::POST, path) })
    }

    /// A request to one of Keyward's own routes that has a body and no query.
    pub(crate) fn to_route<Out>(call: &Call<Out>) -> Result<Self> {
        let request = &call.request;
        Ok(Self { method: request.route.method.http(), ..Self::post(request.path(), &request.body)? })
    }

    /// Gives the request a new `Idempotency-Key`.
    pub(crate) fn with_key(self) -> Self {
        Self { repeat: Repeat::WithKey(Id::random(&OsEntropy).to_uuid()), ..self }
    }
}

/// A header value that is not printed, and is wiped when it is dropped. `name` describes it in the error.
pub(crate) fn sensitive(text: &str, name: &str) -> Result<HeaderValue> {
    let invalid = || Error::configuration(format!("{name} has a character that a header cannot have"));
    // `HeaderValue` itself accepts bytes outside ASCII.
    if !text.is_ascii() {
        return Err(invalid());
    }

    let bytes = Bytes::from_owner(Wiped(SecretBytes::new(text.as_bytes().to_vec())));
    let mut value = HeaderValue::from_maybe_shared(bytes).map_err(|_| invalid())?;
    value.set_sensitive(true);
    Ok(value)
}

struct Wiped(SecretBytes);

impl AsRef<[u8]> for Wiped {
    fn as_ref(&self) -> &[u8] {
        self.0.expose()
    }
}
