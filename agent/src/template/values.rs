//! Conversions between JSON, bytes and template values. Emulates two Go string types that the engine lacks: binary
//! strings and `json.Number`.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::Value;
use keyward_api::SecretData;
use serde_json::Value as Json;

/// Offset that maps bytes from 0x80 in binary data to the last Unicode code points, which are for private use.
const BYTE_ZERO: u32 = 0x10_ff00;

/// Per-render information about strings.
#[derive(Default)]
pub(super) struct Values {
    /// Strings that represent numbers in a secret, keyed by address. Like Go's `json.Number`, they print and compare as
    /// text, and serialise as JSON numbers.
    numbers: BTreeMap<usize, Arc<str>>,
    has_binary: bool,
}

impl Values {
    /// Converts the `data` of a response.
    pub(super) fn convert_secret(&mut self, data: &SecretData) -> Value {
        let mut number = |number: &serde_json::Number| {
            let text: Arc<str> = number.to_string().into();
            self.numbers.insert(text.as_ptr().addr(), Arc::clone(&text));
            Value::String(text)
        };
        map(data.expose().iter().map(|(name, value)| (name.as_str(), convert(value, &mut number))))
    }

    pub(super) fn json(&self, value: &Value) -> Json {
        match value {
            Value::Nil | Value::Function(_) => Json::Null,
            Value::Bool(is) => (*is).into(),
            Value::Int(number) => (*number).into(),
            Value::Uint(number) => (*number).into(),
            Value::Float(number) => (*number).into(),
            Value::String(text) if self.numbers.contains_key(&text.as_ptr().addr()) => text.parse().unwrap_or_default(),
            Value::String(text) => (**text).into(),
            Value::List(items) => items.iter().map(|item| self.json(item)).collect(),
            Value::Map(members) => members.iter().map(|(name, value)| (&**name, self.json(value))).collect(),
        }
    }

    /// Encodes arbitrary bytes as a string.
    pub(super) fn text(&mut self, bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).unwrap_or_else(|error| {
            self.has_binary = true;
            let placeholder =
                |byte: &u8| char::from_u32(u32::from(*byte) + if byte.is_ascii() { 0 } else { BYTE_ZERO });
            error.as_bytes().iter().filter_map(placeholder).collect()
        })
    }

    /// Decodes a string to the bytes it represents.
    pub(super) fn bytes(&self, text: &str) -> Vec<u8> {
        if !self.has_binary {
            return text.into();
        }
        let mut bytes = Vec::with_capacity(text.len());
        for c in text.chars() {
            match u32::from(c).checked_sub(BYTE_ZERO).and_then(|byte| u8::try_from(byte).ok()) {
                Some(byte @ 0x80..) => bytes.push(byte),
                _ => bytes.extend(c.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        bytes
    }
}

/// Converts JSON, keeping numbers as numeric values.
pub(super) fn from_json(json: &Json) -> Value {
    convert(json, &mut |number| {
        number.as_i64().map_or_else(|| number.as_f64().map_or(Value::Nil, Value::Float), Value::Int)
    })
}

pub(super) fn map<'a>(members: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    Value::Map(Arc::new(members.into_iter().map(|(name, value)| (name.into(), value)).collect()))
}

fn convert(json: &Json, number: &mut dyn FnMut(&serde_json::Number) -> Value) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(is) => Value::Bool(*is),
        Json::Number(found) => number(found),
        Json::String(text) => Value::String(text.as_str().into()),
        Json::Array(items) => Value::List(items.iter().map(|item| convert(item, number)).collect()),
        Json::Object(members) => map(members.iter().map(|(name, value)| (name.as_str(), convert(value, number)))),
    }
}
