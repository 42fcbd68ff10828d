//! Derives the schemas of the OpenAPI document from the messages. Only this test compiles the derives.

mod composed;

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use utoipa::openapi::schema::AdditionalProperties;
use utoipa::openapi::{KnownFormat, ObjectBuilder, OneOfBuilder, Ref, RefOr, Schema, SchemaFormat, Type};
use utoipa::{OpenApi, PartialSchema, ToSchema};

use crate::execute;

/// The types of their fields are included.
#[derive(OpenApi)]
#[openapi(components(schemas()))]
struct Messages;

/// Responses whose schemas require the fields that their default value sends, even where a client accepts fewer.
const RESPONSES: &[fn() -> (String, Value)] = &[];

/// Parts of requests that responses repeat. Their schemas stay open, so that generated clients accept later releases.
const ALSO_IN_RESPONSES: &[&str] = &[
    "Canary",
    "EgressRule",
    "EgressTls",
    "Generator",
    "Hooks",
    "Period",
    "PolicyChange",
    "PolicyTest",
    "RotationTicket",
    "ScheduleSettings",
    "SqlStatement",
    "SshArgument",
    "SshCommand",
];

/// Declares the schema of a field that is a `String` in Rust, so that a client accepts later values.
macro_rules! text_schema {
    ($name:ident, $description:literal, $keyword:literal: $value:tt) => {
        pub(crate) enum $name {}

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                let schema = json!({ "type": "string", "description": $description, $keyword: $value });
                serde_json::from_value(schema).unwrap()
            }
        }

        impl ToSchema for $name {}
    };
}

text_schema!(HttpScheme, "The scheme of a URL.", "enum": ["http", "https"]);
text_schema!(Decision, "A decision.", "enum": ["allow", "deny"]);
text_schema!(PolicyLanguage, "The language of a document.", "enum": ["json", "cedar"]);
text_schema!(
    RuleAction,
    "An action on a secret. The default is `read`, or `issue_lease` for a database role.",
    "enum": [
        "read", "read_metadata", "list", "write", "rotate", "promote", "delete", "undelete", "destroy", "owner_update",
        "administer", "use", "issue_lease", "renew_lease", "revoke_lease", "break_glass"
    ]
);
text_schema!(Purpose, "The purpose, for rules and the audit log.", "pattern": "^[a-z][a-z0-9-]{1,63}$");
text_schema!(
    GrantAction,
    "The action of a grant. The default is `read`, or `issue_lease` for a database role.",
    "enum": ["read", "use", "issue_lease"]
);

/// Lets a type refer to a schema in [`composed`] or in `server/src/api/rest/openapi/`.
macro_rules! described_as {
    ($name:ident) => {
        pub(crate) enum $name {}
        described_as!($name, stringify!($name));
    };
    ($type:ty, $name:expr) => {
        impl PartialSchema for $type {
            fn schema() -> RefOr<Schema> {
                Ref::from_schema_name($name).into()
            }
        }

        impl ToSchema for $type {
            fn name() -> Cow<'static, str> {
                $name.into()
            }
        }
    };
}

described_as!(execute::Execute, "ExecuteRequest");
described_as!(execute::Sign, "Signature");

/// Adds the schemas that no route declares, and opens those that responses repeat.
pub(crate) fn complete(mut schemas: BTreeMap<String, Value>) -> BTreeMap<String, Value> {
    schemas.extend(RESPONSES.iter().map(|derive| derive()).chain(composed::schemas()));
    for (name, schema) in Messages::openapi().components.unwrap().schemas {
        let RefOr::T(schema) = schema else { continue };
        schemas.entry(name).or_insert_with(|| as_published(json!(schema), None));
    }

    composed::add_unions(&mut schemas);
    composed::add_item_bounds(&mut schemas);
    for name in ALSO_IN_RESPONSES {
        schemas.get_mut(*name).unwrap().as_object_mut().unwrap().remove("additionalProperties");
    }
    schemas
}

/// The value of a new version.
pub(crate) fn new_value() -> Schema {
    text_or_object("A string is stored under the key `value`.")
}

/// The value of a rotation.
pub(crate) fn rotated_value() -> Schema {
    text_or_object("A string for one key, or the keys that change. By default it is generated.")
}

fn text_or_object(description: &str) -> Schema {
    let text =
        ObjectBuilder::new().schema_type(Type::String).format(Some(SchemaFormat::KnownFormat(KnownFormat::Password)));
    let object = ObjectBuilder::new().additional_properties(Some(AdditionalProperties::FreeForm(true)));
    Schema::OneOf(OneOfBuilder::new().item(text).item(object).description(Some(description)).build())
}

pub(crate) fn response<T: ToSchema + Default + Serialize>() -> (String, Value) {
    let mut schema = json!(T::schema());
    // A flattened part comes first, and has its own schema.
    let own = if schema["allOf"].is_array() { &mut schema["allOf"][1] } else { &mut schema };
    *own = as_published(own.take(), Some(&json!(T::default())));
    (T::name().into_owned(), schema)
}

/// A request, which refuses unknown fields, omits a `None`. A response has null there, unless it says `nullable = false` or
/// its `default` value omits the field. A field that can be omitted takes null only if its description mentions null.
pub(crate) fn as_published(mut schema: Value, default: Option<&Value>) -> Value {
    let is_request = schema["additionalProperties"] == false;
    let mut required = schema["required"].as_array().cloned().unwrap_or_default();
    for (name, field) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        let description = field["description"].as_str().unwrap_or_default().to_owned();
        let plain = without_null(field);
        let is_always_sent = default.map_or(plain.is_some() && !is_request, |default| default.get(name).is_some());
        if is_always_sent && !required.contains(&json!(name)) {
            required.push(json!(name));
        }

        // The description of an optional reference is beside the reference.
        let takes_null = |plain: &Value| plain["description"].as_str().unwrap_or(&description).contains("null");
        if let Some(plain) = plain.filter(|plain| !is_always_sent && !takes_null(plain)) {
            *field = plain;
        }

        if let Some(mut values) = listed_values(&description) {
            values.extend(without_null(field).map(|_| Value::Null));
            field["enum"] = values.into();
        }

        // A `usize` has no format, and generators would choose 32 bits.
        if field["type"] == "integer" && field["format"].is_null() {
            field["format"] = json!("int64");
        }

        // Generators drop the members of an object unless it is declared open.
        if field["type"] == "object" && field["properties"].is_null() && field["additionalProperties"].is_null() {
            field["additionalProperties"] = json!(true);
        }
        let field = field.as_object_mut().unwrap();

        // Rust's default is often not the value that the server then uses.
        field.remove("default");

        // A `u32` does not fit into `int32`.
        let is_small =
            field.get("maximum").and_then(Value::as_f64).is_some_and(|maximum| maximum <= f64::from(i32::MAX));
        if !is_small && field.get("format").is_some_and(|format| format == "int32") {
            field["format"] = json!("int64");
        }
    }

    if !required.is_empty() {
        schema["required"] = required.into();
    }
    schema
}

/// `None` if the field cannot be null.
fn without_null(field: &Value) -> Option<Value> {
    if field["type"][1] == "null" {
        let mut plain = field.clone();
        plain["type"] = field["type"][0].clone();
        return Some(plain);
    }
    let choices = field["oneOf"].as_array()?;
    let is_null = |choice: &Value| choice["type"] == "null";
    choices.iter().find(|choice| !is_null(choice)).filter(|_| choices.iter().any(is_null)).cloned()
}

/// The values after "One of" or "Always". Such a field is a string in Rust, so that a client accepts later values.
fn listed_values(description: &str) -> Option<Vec<Value>> {
    let (_, list) = description.split_once("One of `").or_else(|| description.split_once("Always `"))?;
    Some(list.strip_suffix("`.")?.split('`').step_by(2).map(Value::from).collect())
}
