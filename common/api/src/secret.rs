//! Secret values in messages. They are wiped on drop and never printed.

use std::fmt;

use keyward_model::{Secret, Wipe as _};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use subtle::ConstantTimeEq as _;

/// A secret text in a message or a row: wiped, never printed, compared in constant time.
pub struct Hidden(pub Secret<String>);

impl Hidden {
    /// Takes a text into custody.
    pub fn new(text: impl Into<String>) -> Self {
        Self(Secret::new(text.into()))
    }

    /// The text.
    pub fn expose(&self) -> &str {
        self.0.expose()
    }
}

impl Default for Hidden {
    fn default() -> Self {
        Self::new("")
    }
}

impl Clone for Hidden {
    fn clone(&self) -> Self {
        Self::new(self.expose())
    }
}

impl PartialEq for Hidden {
    fn eq(&self, other: &Self) -> bool {
        self.expose().as_bytes().ct_eq(other.expose().as_bytes()).into()
    }
}

impl Eq for Hidden {}

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for Hidden {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.expose())
    }
}

impl<'de> Deserialize<'de> for Hidden {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // A `String` asks for `deserialize_string`, where a request's text loses its byte-order mark.
        deserializer.deserialize_str(Verbatim)
    }
}

struct Verbatim;

impl Visitor<'_> for Verbatim {
    type Value = Hidden;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Hidden, E> {
        Ok(Hidden::new(text))
    }

    fn visit_string<E: serde::de::Error>(self, text: String) -> Result<Hidden, E> {
        Ok(Hidden::new(text))
    }
}

/// The keys and values of a secret: a JSON object whose strings are wiped on drop.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretData(Map<String, Value>);

impl SecretData {
    /// Takes ownership of the members.
    pub fn new(members: Map<String, Value>) -> Self {
        Self(members)
    }

    /// The members in plaintext.
    pub fn expose(&self) -> &Map<String, Value> {
        &self.0
    }
}

impl fmt::Debug for SecretData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretData(…)")
    }
}

impl Drop for SecretData {
    fn drop(&mut self) {
        self.0.values_mut().for_each(wipe);
    }
}

pub(crate) fn wipe(value: &mut Value) {
    match value {
        Value::String(text) => text.wipe(),
        Value::Array(items) => items.iter_mut().for_each(wipe),
        Value::Object(members) => members.values_mut().for_each(wipe),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
