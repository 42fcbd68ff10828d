//! The deserializer of messages. `serde_json` splits the text; this adds the place of an error and the meaning of null.

use std::collections::VecDeque;
use std::fmt;

use keyward_model::text::without_mark;
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer, StringDeserializer};
use serde::de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{Coercion, Null, ParseError};

/// The members of a request that keep a byte-order mark although they are strings. They are signed or sent on, or name
/// a stored thing: without its mark, the name of a variable would be that of another.
const VERBATIM_MEMBERS: [&str; 7] = ["after", "key", "keys", "message", "name", "path", "value"];

/// One JSON value.
#[derive(Clone, Copy)]
pub(super) struct Reader<'de> {
    pub(super) text: &'de str,
    pub(super) null: Null,
    pub(super) coercion: Option<&'static Coercion>,
    pub(super) coercion_of_members: Option<&'static Coercion>,
    /// Whether a `String` keeps its byte-order mark.
    pub(super) is_verbatim: bool,
    /// The member that has chosen the type, and is no field of it.
    pub(super) tag: Option<&'static str>,
}

impl<'de> Reader<'de> {
    /// The reader of a request without coercion.
    pub(super) fn new(text: &'de str, null: Null) -> Self {
        Self { text: text.trim(), null, coercion: None, coercion_of_members: None, is_verbatim: false, tag: None }
    }

    fn read<T: Deserialize<'de>>(self, what: &'static str) -> Result<T, ParseError> {
        serde_json::from_str(self.text).map_err(|_| ParseError::expected(what))
    }

    fn inner(self, value: &'de RawValue) -> Self {
        Self { text: value.get(), coercion: self.coercion_of_members, coercion_of_members: None, tag: None, ..self }
    }

    fn boolean(self) -> Result<bool, ParseError> {
        const WHAT: &str = "true or false";
        let Some(coercion) = self.coercion else { return self.read(WHAT) };
        (coercion.boolean)(self.text).ok_or_else(|| ParseError::expected(WHAT))
    }

    fn unsigned(self) -> Result<u64, ParseError> {
        self.integer("a whole number from 0")
    }

    fn signed(self) -> Result<i64, ParseError> {
        self.integer("a whole number")
    }

    fn number(self) -> Result<f64, ParseError> {
        self.read("a number")
    }

    fn integer<T: Deserialize<'de> + TryFrom<i64>>(self, what: &'static str) -> Result<T, ParseError> {
        let Some(coercion) = self.coercion else { return self.read(what) };
        let number = (coercion.integer)(self.text).and_then(|number| T::try_from(number).ok());
        number.map_or_else(|| self.read(what), Ok)
    }

    fn string(self) -> Result<String, ParseError> {
        const WHAT: &str = "a string";
        let Some(coercion) = self.coercion else { return self.read(WHAT) };
        (coercion.text)(self.text).ok_or_else(|| ParseError::expected(WHAT))
    }

    /// A string without the byte-order mark of the file that it came from.
    fn unmarked(self) -> Result<String, ParseError> {
        let mut text = self.string()?;
        if !self.is_verbatim {
            let length = text.len() - without_mark(&text).len();
            text.replace_range(..length, "");
        }
        Ok(text)
    }

    /// The items of a coerced list; `None` for a list of anything but strings, which is read as it is.
    fn coerced_strings(self) -> Result<Option<Vec<String>>, ParseError> {
        let has_other_items = self.text.strip_prefix('[').is_some_and(|rest| !rest.trim_start().starts_with('"'));
        let Some(coercion) = self.coercion.filter(|_| !has_other_items) else { return Ok(None) };
        (coercion.texts)(self.text).map(Some).ok_or_else(|| ParseError::expected("a list of at most 1000 strings"))
    }

    fn json(self) -> serde_json::Deserializer<serde_json::de::StrRead<'de>> {
        serde_json::Deserializer::from_str(self.text)
    }

    fn is_absent(self) -> bool {
        self.null == Null::Absent && self.text == "null"
    }

    fn elements(self) -> Result<Elements<'de>, ParseError> {
        let elements: Vec<&RawValue> = self.read("a list")?;
        Ok(Elements(elements.into_iter().map(|element| self.inner(element)).collect()))
    }

    /// The members of an object. Those that are not in `fields` come first, so that a misspelt name is the first error.
    fn members(self, fields: &'static [&'static str]) -> Result<Members<'de>, ParseError> {
        let mut members = VecDeque::new();
        if self.is_absent() {
            return Ok(Members(members));
        }

        let mut known = Vec::new();
        for (name, value) in self.json().deserialize_map(InOrder).map_err(|_| ParseError::expected("an object"))? {
            if self.tag == Some(name.as_str()) {
                continue;
            }
            let field = fields.iter().copied().find(|field| *field == name);
            // The entries of a map are data.
            let is_verbatim = self.is_verbatim || field.is_none_or(|field| VERBATIM_MEMBERS.contains(&field));
            let member = Member { name, field, value: Self { is_verbatim, ..self.inner(value) } };
            if field.is_none() {
                members.push_back(member);
            } else if !member.value.is_absent() {
                known.push(member);
            }
        }

        members.extend(known);
        Ok(Members(members))
    }
}

macro_rules! scalars {
    ($visit:ident, $read:ident, $($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParseError> {
            visitor.$visit(self.$read()?)
        }
    )+};
}

impl<'de> Deserializer<'de> for Reader<'de> {
    type Error = ParseError;

    scalars!(visit_bool, boolean, deserialize_bool);
    scalars!(visit_u64, unsigned, deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    scalars!(visit_i64, signed, deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    scalars!(visit_f64, number, deserialize_f32 deserialize_f64);
    scalars!(visit_string, unmarked, deserialize_string);
    scalars!(visit_string, string, deserialize_str);
    serde::forward_to_deserialize_any!(char bytes byte_buf unit unit_struct tuple tuple_struct identifier);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParseError> {
        self.json().deserialize_any(visitor).map_err(ParseError::custom)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParseError> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParseError> {
        if self.text == "null" && self.null != Null::Invalid { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    /// Only `serde_json` can make a `RawValue`, which asks for this. Messages use `#[serde(transparent)]` instead.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ParseError> {
        if name == crate::nullable::OR_NULL {
            return visitor.visit_newtype_struct(Self { null: Null::OnlyInOption, ..self });
        }
        if name == crate::outcome::ACCEPTED {
            let read = match self.coercion.and_then(|coercion| (coercion.boolean)(self.text)) {
                Some(is_all) => visitor.visit_bool(is_all),
                None => self.deserialize_any(visitor),
            };
            return read.map_err(|_| ParseError::expected(crate::outcome::ACCEPTED_FORMS));
        }
        self.json().deserialize_newtype_struct(name, visitor).map_err(ParseError::custom)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParseError> {
        match self.coerced_strings()? {
            Some(strings) => visitor.visit_seq(SeqDeserializer::new(strings.into_iter())),
            None => visitor.visit_seq(self.elements()?),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ParseError> {
        // The values of an object need not be strings, so each is coerced to the type that the map wants.
        let object = Self { coercion_of_members: self.coercion.or(self.coercion_of_members), ..self };
        match self.coercion.filter(|_| !self.text.starts_with('{')).and_then(|coercion| (coercion.pairs)(self.text)) {
            Some(pairs) => visitor.visit_map(MapDeserializer::new(pairs.into_iter())),
            None => visitor.visit_map(object.members(&[])?),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ParseError> {
        // PHP and Lua write an empty object as `[]`, and earlier releases accept that in rotations and schedules.
        if self.null == Null::OnlyInOption && self.text == "[]" {
            return visitor.visit_map(Members(VecDeque::new()));
        }
        visitor.visit_map(self.members(fields)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ParseError> {
        match self.members(&[]) {
            Ok(members) if members.0.len() == 1 => visitor.visit_enum(MapAccessDeserializer::new(members)),
            _ => visitor.visit_enum(StringDeserializer::new(self.read("a string")?)),
        }
    }
}

struct Elements<'de>(VecDeque<Reader<'de>>);

impl<'de> SeqAccess<'de> for Elements<'de> {
    type Error = ParseError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ParseError> {
        let Some(element) = self.0.pop_front() else { return Ok(None) };
        seed.deserialize(element).map(Some).map_err(|error| error.within("*"))
    }
}

struct Members<'de>(VecDeque<Member<'de>>);

struct Member<'de> {
    name: String,
    /// The name as the type declares it. The keys of a map are input, so errors leave them out.
    field: Option<&'static str>,
    value: Reader<'de>,
}

impl<'de> MapAccess<'de> for Members<'de> {
    type Error = ParseError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ParseError> {
        let Some(member) = self.0.front_mut() else { return Ok(None) };
        seed.deserialize(StringDeserializer::new(std::mem::take(&mut member.name))).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ParseError> {
        let Some(member) = self.0.pop_front() else { return Err(ParseError::expected("an object")) };
        seed.deserialize(member.value).map_err(|error| error.within(member.field.unwrap_or("*")))
    }
}

/// Collects the members of an object in the sender's order.
struct InOrder;

impl<'de> Visitor<'de> for InOrder {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
