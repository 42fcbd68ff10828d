//! The schemas that the derive cannot give, and the form in which all are published. Only tests compile this.

pub(crate) mod union;

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value, json};
use utoipa::openapi::schema::AdditionalProperties;
use utoipa::openapi::{ArrayBuilder, KnownFormat, ObjectBuilder, OneOfBuilder, RefOr, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

/// Enums that are an object with exactly one member. Generators handle optional members better than a union without a tag.
const WITH_ONE_MEMBER: &[&str] = &["HttpBody", "StepResult"];

/// Parts of requests that responses repeat. Their schemas stay open, so that generated clients accept later releases.
const ALSO_IN_RESPONSES: &[&str] = &[
    "AwsSignature",
    "Canary",
    "EgressRule",
    "EgressTls",
    "Generator",
    "HmacSignature",
    "Hooks",
    "ImportSource",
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

text_schema!(GrantHandle, "The handle of a grant.", "format": "password");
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

/// The name and the value of a header.
pub(crate) enum HeaderField {}

impl PartialSchema for HeaderField {
    fn schema() -> RefOr<Schema> {
        let pair = ArrayBuilder::new().items(String::schema()).min_items(Some(2)).max_items(Some(2));
        pair.description(Some("The name and the value of a header.")).into()
    }
}

impl ToSchema for HeaderField {}

/// The derive cannot describe a map whose values can be null.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct OptionalResources(Option<crate::engines::Resources>);

/// Flattens the enums with one member, and opens the schemas that responses repeat.
pub(crate) fn complete(mut schemas: BTreeMap<String, Value>) -> BTreeMap<String, Value> {
    for name in WITH_ONE_MEMBER {
        let schema = schemas.get_mut(*name).unwrap();
        let variants = schema["oneOf"].as_array().unwrap().iter();
        let members: Map<_, _> = variants.flat_map(|it| it["properties"].as_object().unwrap().clone()).collect();
        *schema = json!({ "type": "object", "description": schema["description"], "properties": members });
    }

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
