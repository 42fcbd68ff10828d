//! A request to a route, as every client encodes it and reads its response.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Declaration, Opaque, Route};
use crate::{ParseError, parse, secret};

/// A request whose response is an `Out`.
pub struct Call<Out> {
    /// The request.
    pub request: EncodedRequest,
    response: PhantomData<fn() -> Out>,
}

/// A request without the type of its response. The texts of its body are wiped on drop.
pub struct EncodedRequest {
    /// Its route.
    pub route: Declaration,
    /// The texts of the wildcards, not escaped.
    pub wildcards: Vec<String>,
    /// The parameters of the query, not escaped.
    pub query: Vec<(String, String)>,
    /// The JSON body.
    pub body: Option<Value>,
}

/// The input of a route that has both a query and a body.
pub struct WithQuery<Query, Body> {
    /// The query.
    pub query: Query,
    /// The body.
    pub body: Body,
}

/// The input of a route: a message, or a [`WithQuery`].
pub trait Input {
    /// Returns the query and the body. Null stands for none.
    fn encode(&self, has_body: bool) -> (Value, Value);
}

impl<T: Serialize> Input for T {
    fn encode(&self, has_body: bool) -> (Value, Value) {
        let message = to_json(self);
        if has_body { (Value::Null, message) } else { (message, Value::Null) }
    }
}

impl<Query: Serialize, Body: Serialize> Input for WithQuery<Query, Body> {
    fn encode(&self, _: bool) -> (Value, Value) {
        (to_json(&self.query), to_json(&self.body))
    }
}

/// Only a [`SecretJson`](crate::SecretJson) that a `Value` cannot hold fails. The server then misses a required member.
fn to_json(message: &impl Serialize) -> Value {
    serde_json::to_value(message).unwrap_or_default()
}

impl<In: Input, Out> Route<In, Out> {
    /// A request with this input.
    pub fn with(&self, input: &In) -> Call<Out> {
        self.at([], input)
    }
}

impl<In: Input, Out, const N: usize> Route<In, Out, N> {
    /// A request with these texts for the wildcards, and this input.
    pub fn at(&self, wildcards: [&str; N], input: &In) -> Call<Out> {
        let (query, body) = input.encode(self.declaration.method.has_body());
        Call { request: EncodedRequest::new(self.declaration, &wildcards, query, body), response: PhantomData }
    }
}

impl<Out, const N: usize> Route<Opaque, Out, N> {
    /// A request whose body the caller adds.
    pub fn upload(&self, wildcards: [&str; N]) -> Call<Out> {
        let request = EncodedRequest::new(self.declaration, &wildcards, Value::Null, Value::Null);
        Call { request, response: PhantomData }
    }
}

impl<Query: Serialize, Out> Route<WithQuery<Query, Opaque>, Out> {
    /// A request with this query, whose body the caller adds.
    pub fn upload_with(&self, query: &Query) -> Call<Out> {
        let request = EncodedRequest::new(self.declaration, &[], to_json(query), Value::Null);
        Call { request, response: PhantomData }
    }
}

impl<Out> Call<Out> {
    /// The same request, where its input decides which of several forms the response has.
    pub(crate) fn narrowed<Form>(self) -> Call<Form> {
        Call { request: self.request, response: PhantomData }
    }
}

impl<Out: DeserializeOwned> Call<Out> {
    /// Reads the body of a success, which is null if there was none.
    ///
    /// # Errors
    /// A required field is missing, or a field has the wrong type.
    pub fn read(&self, body: &Value) -> Result<Out, ParseError> {
        parse(self.request.message_in(body))
    }
}

impl EncodedRequest {
    fn new(route: Declaration, wildcards: &[&str], query: Value, body: Value) -> Self {
        let members = if let Value::Object(members) = query { members } else { serde_json::Map::new() };
        let query = members.into_iter().filter_map(|(name, value)| Some((name, query_value(value)?))).collect();
        let body = match body {
            Value::Null if route.method.has_body() && route.request_media_type.is_none() => {
                Some(Value::Object(serde_json::Map::new()))
            }
            Value::Null => None,
            body => Some(body),
        };
        Self { route, wildcards: wildcards.iter().map(|text| (*text).to_owned()).collect(), query, body }
    }

    /// The path, not escaped.
    pub fn path(&self) -> String {
        self.route.fill(&mut |index, _| self.wildcards[index].clone())
    }

    /// The query, as the clients take it.
    pub fn query_pairs(&self) -> Vec<(&str, &str)> {
        self.query.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// The part of a response that is the route's message.
    pub fn message_in<'a>(&self, body: &'a Value) -> &'a Value {
        match self.route.status {
            // A warning can give such a response a body.
            204 => &Value::Null,
            _ if self.route.has_envelope => &body["data"],
            _ => body,
        }
    }
}

impl Drop for EncodedRequest {
    fn drop(&mut self) {
        self.body.iter_mut().for_each(secret::wipe);
    }
}

/// A list is separated by commas. Null and an empty list are left out.
fn query_value(value: Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text),
        Value::Array(items) if items.is_empty() => None,
        Value::Array(items) => Some(items.into_iter().filter_map(query_value).collect::<Vec<_>>().join(",")),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_method_places_the_input() {
        let input = json!({ "all": true, "after": null, "types": ["a", "b"], "none": [] });
        let read = Route::<Value, (), 1>::get("sys/people/*").at(["ann"], &input).request;
        assert_eq!(read.path(), "sys/people/ann");
        assert_eq!((read.query_pairs(), &read.body), (vec![("all", "true"), ("types", "a,b")], &None));

        let write = Route::<Value, ()>::post("grants").with(&input).request;
        assert_eq!((write.query.len(), &write.body), (0, &Some(input)));
        assert_eq!(Route::<(), ()>::post("grants").with(&()).request.body, Some(json!({})));
    }

    #[test]
    fn only_a_route_among_vaults_paths_has_the_envelope() {
        assert_eq!(Route::<(), u8>::get("sys/count").with(&()).read(&json!({ "data": 3 })), Ok(3));
        assert_eq!(Route::<(), u8>::get("count").with(&()).read(&json!(3)), Ok(3));
        assert_eq!(Route::<(), ()>::post("sys/reset").with(&()).read(&json!({ "warnings": ["late"] })), Ok(()));
    }
}
