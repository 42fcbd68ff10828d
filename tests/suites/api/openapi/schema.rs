//! A validator for the part of JSON Schema that the document uses.
//!
//! It is stricter than the standard: an object with `properties` has no other members. The document leaves responses
//! open, so that generated clients accept later releases, but it must list what this release sends.

use serde_json::{Map, Value, json};

use super::{list, resolve};

/// The keywords that [`errors`] checks and, from `description` on, those that it ignores.
const KEYWORDS: &str = "type enum format minimum maximum items minItems maxItems properties required \
                        additionalProperties oneOf allOf description example discriminator pattern propertyNames";

/// Panics unless `value` fits `schema`.
#[track_caller]
pub(super) fn check(schema: &Value, value: &Value, name: &str) {
    let errors = errors(schema, value, name);
    assert!(errors.is_empty(), "{errors:#?}\nin {value}");
}

/// Like [`check`], with one of the document's named schemas.
#[track_caller]
pub(super) fn check_named(name: &str, value: &Value) {
    check(&json!({ "$ref": format!("#/components/schemas/{name}") }), value, name);
}

fn errors(schema: &Value, value: &Value, at: &str) -> Vec<String> {
    let schema = resolve(schema);
    for keyword in schema.as_object().unwrap_or_else(|| panic!("{at} has no schema")).keys() {
        assert!(KEYWORDS.split(' ').any(|known| known == keyword), "{at}: the validator lacks `{keyword}`");
    }
    if let Some(choices) = schema["oneOf"].as_array() {
        let results: Vec<_> = choices.iter().map(|choice| errors(choice, value, at)).collect();
        return match results.iter().filter(|errors| errors.is_empty()).count() {
            0 => results.concat(),
            1 => Vec::new(),
            _ => vec![format!("{at} fits several schemas")],
        };
    }
    if let Some(keyword) = violated_keyword(schema, value) {
        return vec![format!("{at} violates `{keyword}`")];
    }
    match value {
        Value::Object(members) => member_errors(schema, members, at),
        Value::Array(items) if schema["items"].is_object() => {
            let items = items.iter().enumerate();
            items.flat_map(|(index, item)| errors(&schema["items"], item, &format!("{at}[{index}]"))).collect()
        }
        _ => Vec::new(),
    }
}

fn violated_keyword(schema: &Value, value: &Value) -> Option<&'static str> {
    let has_type = |name: &Value| match name.as_str().unwrap() {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("unknown type {other}"),
    };
    let is_typed = match &schema["type"] {
        Value::Null => true,
        Value::Array(names) => names.iter().any(has_type),
        name => has_type(name),
    };
    let (number, count) = (value.as_f64(), value.as_array().map(|items| items.len() as f64));
    let is_ordered = |low: Option<f64>, high: Option<f64>| low.zip(high).is_none_or(|(low, high)| low <= high);
    let checks = [
        ("type", is_typed),
        ("allOf", schema["allOf"].is_null() || value.is_object()),
        ("enum", schema["enum"].as_array().is_none_or(|values| values.contains(value))),
        ("format", schema["format"].as_str().zip(value.as_str()).is_none_or(|(name, text)| has_format(name, text))),
        ("minimum", is_ordered(schema["minimum"].as_f64(), number)),
        ("maximum", is_ordered(number, schema["maximum"].as_f64())),
        ("minItems", is_ordered(schema["minItems"].as_f64(), count)),
        ("maxItems", is_ordered(count, schema["maxItems"].as_f64())),
    ];
    checks.into_iter().find(|(_, holds)| !holds).map(|(keyword, _)| keyword)
}

fn has_format(name: &str, text: &str) -> bool {
    match name {
        "date-time" => keyward_model::Timestamp::parse_rfc3339(text).is_some(),
        "uuid" => keyward_model::Id::from_uuid(text).is_some(),
        _ => true,
    }
}

fn member_errors(schema: &Value, members: &Map<String, Value>, at: &str) -> Vec<String> {
    let parts = parts(schema);
    let required = parts.iter().flat_map(|part| list(&part["required"])).filter_map(Value::as_str);
    let missing = required.filter(|name| !members.contains_key(*name));
    let mut found: Vec<_> = missing.map(|name| format!("{at}.{name} is missing")).collect();
    let is_closed = parts.iter().any(|part| part["properties"].is_object());
    for (name, value) in members {
        let listed = parts.iter().find_map(|part| part["properties"].get(name));
        match listed.or_else(|| schema.get("additionalProperties").filter(|rest| rest.is_object())) {
            Some(schema) => found.extend(errors(schema, value, &format!("{at}.{name}"))),
            None if is_closed => found.push(format!("{at}.{name} is not documented")),
            None => {}
        }
    }
    found
}

/// A schema and all those that it includes with `allOf`.
fn parts(schema: &Value) -> Vec<&Value> {
    let schema = resolve(schema);
    list(&schema["allOf"]).iter().flat_map(parts).chain([schema]).collect()
}

#[test]
fn the_validator_finds_each_kind_of_difference() {
    let schema = json!({ "allOf": [
        { "$ref": "#/components/schemas/Destination" },
        { "properties": {
            "times": { "type": "array", "maxItems": 1, "items": { "type": ["string", "null"], "format": "date-time" } },
            "counts": { "additionalProperties": { "oneOf": [{ "type": "integer" }, { "type": "null" }] } },
        } },
    ] });
    let valid = json!({ "connector": "ssh", "host": "a", "port": 22, "times": [null], "counts": { "a": 1 } });
    check(&schema, &valid, "it");
    for (name, value, error) in [
        ("extra", json!(1), "it.extra is not documented"),
        ("host", json!(null), "it.host violates `type`"),
        ("connector", json!("ftp"), "it.connector violates `enum`"),
        ("port", json!(0), "it.port violates `minimum`"),
        ("port", json!(65536), "it.port violates `maximum`"),
        ("times", json!([null, null]), "it.times violates `maxItems`"),
        ("times", json!(["today"]), "it.times[0] violates `format`"),
        ("counts", json!({ "a": 1.5 }), "it.counts.a violates `type`"),
    ] {
        let mut changed = valid.clone();
        changed[name] = value;
        assert_eq!(errors(&schema, &changed, "it").first().map(String::as_str), Some(error));
    }
    assert_eq!(errors(&schema, &json!({ "connector": "ssh", "host": "a" }), "it"), ["it.port is missing"]);
}
