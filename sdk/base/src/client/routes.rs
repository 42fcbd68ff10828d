//! Calls Keyward's own routes by their declarations.

use keyward_api::route::{Call, EncodedRequest};
use serde::de::DeserializeOwned;

use crate::{Client, Error, Reply, Response};

impl Client {
    /// Sends a request to one of [`keyward_api::routes`], and returns its message.
    ///
    /// # Errors
    /// As [`Client::send`]; [`Error::Refused`] for a 404, and [`Error::Unexpected`] for another message.
    pub fn call<Out: DeserializeOwned>(&self, call: &Call<Out>) -> Result<Out, Error> {
        Ok(call.read(&self.send_encoded(&call.request)?.body)?)
    }

    /// Like [`Client::call`], and also returns the response as the server sent it.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn call_for_reply<Out: DeserializeOwned>(&self, call: &Call<Out>) -> Result<Reply<Out>, Error> {
        let response = self.send_encoded(&call.request)?;
        Ok(Reply { message: call.read(&response.body)?, response })
    }

    /// Like [`Client::call`], but `None` for a 404 without a message.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn find<Out: DeserializeOwned>(&self, call: &Call<Out>) -> Result<Option<Out>, Error> {
        Ok(self.find_encoded(&call.request)?.map(|response| call.read(&response.body)).transpose()?)
    }

    /// Sends a request without reading its message, which a wrapped response lacks.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub fn send_encoded(&self, request: &EncodedRequest) -> Result<Response, Error> {
        self.find_encoded(request)?.ok_or_else(|| self.no_route(request.route.method, &request.path()))
    }

    /// Like [`Client::send_encoded`], but `None` for a 404 without a message.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub fn find_encoded(&self, request: &EncodedRequest) -> Result<Option<Response>, Error> {
        self.send(request.route.method, &request.path(), &request.query_pairs(), request.body.as_ref())
    }
}
