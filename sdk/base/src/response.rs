//! Successful responses.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_json::Value;

/// A response with a status below 300, or a 404 that carries data.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The JSON body as the server sent it; null if there was none, and [no warning](crate::Client::on_warning).
    pub body: Value,
}

impl Response {
    /// The whole body as a message of [`keyward_api`].
    pub fn decode<T: DeserializeOwned + Default>(&self) -> T {
        keyward_api::decode(&self.body)
    }

    /// The `data` of the envelope; `None` if it is missing or not a `T`.
    pub fn data<T: DeserializeOwned>(&self) -> Option<T> {
        keyward_api::decode(&self.body["data"])
    }
}

/// Omits the body, which may hold secrets.
impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Response").field("status", &self.status).finish_non_exhaustive()
    }
}
