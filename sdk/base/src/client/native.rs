//! Tells Keyward from other servers, and sends the read of its native API.

use std::sync::Arc;

use keyward_api::reads::{ReadRequest, SecretValue};
use keyward_api::routes::secrets::READ_SECRET;
use keyward_api::status::SealStatus;

use crate::{Client, Error, Method, Options, Reply};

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
    pub(crate) fn send_read(&self, request: &ReadRequest) -> Result<Reply<SecretValue>, Error> {
        let call = READ_SECRET.with(request);
        let route = call.request.route;
        let sent =
            self.with_step_up(|| self.try_send(route.method, route.path, &[], call.request.body.as_ref(), None))?;
        let response = sent.ok_or_else(|| self.no_route(route.method, route.path))?;
        Ok(Reply { message: call.read(&response.body)?, response })
    }
}

pub(super) fn is_read(method: Method, path: &str) -> bool {
    matches!(method, Method::Get | Method::List) || (method == Method::Post && path == READ_SECRET.declaration.path)
}
