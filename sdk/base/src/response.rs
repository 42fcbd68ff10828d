//! Successful responses.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Error;

/// A response with a status below 300, or a 404 that carries data.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The JSON body as the server sent it; null if there was none, and [no warning](crate::Client::on_warning).
    pub body: Value,
    /// For a read that has asked: the seconds for which an offline copy of the value may be used, if one is permitted.
    pub offline_s: Option<u32>,
}

/// The response of one of Keyward's own routes.
pub struct Reply<Out> {
    /// The route's message.
    pub message: Out,
    /// The response as the server sent it, with its warnings.
    pub response: Response,
}

impl Response {
    /// The whole body as a message of [`keyward_api`].
    ///
    /// # Errors
    /// A required field is missing, or a field has the wrong type.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        Ok(keyward_api::parse(&self.body)?)
    }

    /// The `data` of the envelope.
    ///
    /// # Errors
    /// As [`Response::parse`].
    pub fn parse_data<T: DeserializeOwned>(&self) -> Result<T, Error> {
        Ok(keyward_api::parse(&self.body["data"])?)
    }

    /// The `data` of the envelope; `None` if it is missing or not a `T`.
    pub fn data<T: DeserializeOwned>(&self) -> Option<T> {
        self.parse_data().ok().flatten()
    }
}

/// Omits the body, which may hold secrets.
impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Response").field("status", &self.status).finish_non_exhaustive()
    }
}
