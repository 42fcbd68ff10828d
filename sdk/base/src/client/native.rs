//! Tells Keyward from other servers, and sends the read of its native API.

use std::sync::Arc;

use keyward_api::status::SealStatus;
use serde_json::Value;

use crate::{Client, Error, Method, Options, Response};

/// The path of a read by URI, which is a `POST` that changes nothing.
pub(crate) const READ_PATH: &str = "secrets/read";

impl Client {
    /// Whether the server is Keyward. Clones share the answer.
    ///
    /// # Errors
    /// The server cannot answer at the moment.
    pub fn is_keyward(&self) -> Result<bool, Error> {
        if let Some(known) = self.is_keyward.get() {
            return Ok(*known);
        }

        // The token may have few uses, and a dry run must not show this request instead of its own.
        let options = Arc::new(Options { interceptor: None, ..Options::clone(&self.options) });
        let anonymous = Self { token: None, successor: Arc::default(), options, ..self.plain() };
        let is_keyward = match anonymous.get("sys/seal-status", &[]) {
            Ok(response) => {
                let status = response.and_then(|response| response.parse::<SealStatus>().ok());
                status.is_some_and(|status| status.keyward_version.is_some())
            }
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => false,
        };
        Ok(*self.is_keyward.get_or_init(|| is_keyward))
    }

    /// Sends a read by URI. It needs no idempotency key.
    pub(crate) fn send_read(&self, path: &str, body: &Value) -> Result<Response, Error> {
        self.with_step_up(|| self.try_send(Method::Post, path, &[], Some(body), None))?
            .ok_or_else(|| self.no_route(Method::Post, path))
    }
}

pub(super) fn is_read(method: Method, path: &str) -> bool {
    matches!(method, Method::Get | Method::List) || (method == Method::Post && path == READ_PATH)
}
