//! Secret values in messages. They are wiped on drop and never printed.

use std::fmt;

use keyward_model::{Secret, Wipe as _};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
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

/// Any JSON value of a secret, with the exact text of its numbers. It is wiped on drop and never printed.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretJson(Box<RawValue>);

impl SecretJson {
    /// The JSON of this value.
    pub fn of(value: &Value) -> Self {
        Self(serde_json::value::to_raw_value(value).unwrap_or_default())
    }

    /// The JSON in plaintext.
    pub fn expose(&self) -> &RawValue {
        &self.0
    }

    /// Reads an optional member for which null is a value like any other.
    pub(crate) fn present<'de, D: Deserializer<'de>>(member: D) -> Result<Option<Self>, D::Error> {
        Self::deserialize(member).map(Some)
    }
}

impl From<Box<RawValue>> for SecretJson {
    fn from(json: Box<RawValue>) -> Self {
        Self(json)
    }
}

impl fmt::Debug for SecretJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretJson(…)")
    }
}

impl Drop for SecretJson {
    fn drop(&mut self) {
        String::from(Box::<str>::from(std::mem::take(&mut self.0))).wipe();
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
