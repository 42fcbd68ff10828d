//! Lets the typed messages of Keyward's own routes take their parameters as loosely as Vault's routes do.

use std::borrow::Cow;

use keyward_api::Coercion;
use keyward_model::Timestamp;
use serde_json::{Map, Value};

use super::{Input, Params, Source, coerce};
use crate::json::Raw;

/// Vault's rules for a value of another type.
pub const COERCION: Coercion = Coercion {
    boolean: |json| coerce::bool(input(json)).ok(),
    integer: |json| coerce::int(input(json)).ok(),
    text: |json| coerce::string(input(json)).ok().map(Cow::into_owned),
    texts: |json| coerce::strings(input(json), coerce::ITEMS_MAX).ok(),
    pairs: |json| coerce::pairs(input(json)).ok(),
};

/// Parses a time as Vault's parameters do: RFC 3339 or Unix seconds.
pub fn parse_time(text: &str) -> Option<Timestamp> {
    coerce::time(Input::Query(&[text.to_owned()])).ok().flatten()
}

fn input(json: &str) -> Input<'_> {
    Input::Json(Raw::trusted(json))
}

impl Params<'_> {
    /// The parameters as a JSON object. A name that a query repeats becomes a list.
    pub fn to_json(&self) -> String {
        let value = |values: &Vec<String>| match values.as_slice() {
            [one] => Value::from(one.as_str()),
            many => Value::from(many),
        };
        match &self.source {
            Source::Nothing => "{}".to_owned(),
            Source::Body(object) => object.raw().text().to_owned(),
            Source::Query(pairs) => {
                let members: Map<_, _> = pairs.iter().map(|(name, values)| (name.clone(), value(values))).collect();
                Value::Object(members).to_string()
            }
        }
    }
}
