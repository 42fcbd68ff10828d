//! Schemas that share members. Their types are flat, because serde cannot refuse unknown fields beside a flattened one.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use utoipa::PartialSchema;

use super::as_published;
use crate::{error, execute};

/// The schemas by name.
pub(super) fn schemas() -> BTreeMap<String, Value> {
    let mut all = Schemas::default();
    all.add_calls();
    all.add_errors();

    all.schemas
}

/// Adds the unions. The variants of each are the schemas that have a constant for its tag, and `word` in their name.
pub(super) fn add_unions(schemas: &mut BTreeMap<String, Value>) {
    for (name, word, tag, description) in [
        ("ExecuteRequest", "Execution", "connector", "A call."),
        ("Signature", "Signature", "type", "The secret signs the request and is not sent."),
    ] {
        let mut variants = Vec::new();
        let mut mapping = Map::new();
        for (variant, schema) in schemas.iter().filter(|(variant, _)| variant.contains(word)) {
            let own = schema.pointer("/allOf/1").unwrap_or(schema);
            if let Some([Value::String(value)]) = own["properties"][tag]["enum"].as_array().map(Vec::as_slice) {
                variants.push(reference(variant));
                mapping.insert(value.clone(), reference(variant)["$ref"].clone());
            }
        }

        let discriminator = json!({ "propertyName": tag, "mapping": mapping });
        let schema = json!({ "description": description, "oneOf": variants, "discriminator": discriminator });
        schemas.insert(name.into(), schema);
    }
}

/// Adds the bounds of the items of lists, which the derive cannot express.
pub(super) fn add_item_bounds(schemas: &mut BTreeMap<String, Value>) {
    for name in ["RelayRequestHead", "RelayResponseHead"] {
        let pair = &mut schemas.get_mut(name).unwrap()["properties"]["headers"]["items"];
        pair["minItems"] = json!(2);
        pair["maxItems"] = json!(2);
    }
}

#[derive(Default)]
struct Schemas {
    schemas: BTreeMap<String, Value>,
    /// The members of each schema, with those of its base.
    members: BTreeMap<String, Vec<String>>,
}

impl Schemas {
    fn add_calls(&mut self) {
        let mut options = Part::of::<execute::Unparsed>().without(&["connector", "request"]).requiring(&["slots"]);
        options.members["grants"]["additionalProperties"]["format"] = json!("password");
        options.members["timeout_ms"]["format"] = json!("int32");
        self.add("ExecuteOptions", "The members of a call that all connectors share.", &options);

        for connector in ["Http", "Sql", "Ldap", "Ssh"] {
            let mut call = Part::default().tagged("connector", &connector.to_lowercase()).requiring(&["request"]);
            call.members.insert("request".into(), reference(&format!("{connector}Call")));
            self.add(&format!("{connector}Execution"), "A call with its secrets.", &call.extending("ExecuteOptions"));
        }

        self.add("AwsSignature", "AWS Signature Version 4.", &Part::of::<execute::AwsV4>().tagged("type", "aws-v4"));
        self.add("HmacSignature", "An HMAC in a header.", &Part::of::<execute::Hmac>().tagged("type", "hmac"));
        self.add(
            "StepResult",
            "The result of a step, given by exactly one member.",
            &Part::of_variants::<execute::StepAnswer>(),
        );

        self.add(
            "BatchAnswer",
            "The results of the steps.",
            &Part::of::<execute::BatchAnswer>().requiring(&["results"]),
        );
        self.add("HttpBody", "A body, given by exactly one member.", &Part::of_variants::<execute::Body>());
        self.schemas.get_mut("HttpBody").unwrap()["additionalProperties"] = json!(false);
    }

    fn add_errors(&mut self) {
        let problem =
            Part::of::<error::Problem>().requiring(&["type", "title", "status", "code", "request_id", "retryable"]);
        self.add("Refused", "An error response (RFC 9457).", &problem);
        let item = Part::of::<error::ItemError>().requiring(&["index", "code", "status"]);
        self.add("RefusedItem", "A rejected item of a batch.", &item);
    }

    fn add(&mut self, name: &str, description: &str, part: &Part) {
        let mut names = part.base.and_then(|base| self.members.get(base)).cloned().unwrap_or_default();
        let mut own = part.members.clone();
        own.retain(|member, _| !names.contains(member));
        names.extend(own.keys().cloned());

        let mut schema = json!({ "type": "object", "properties": own });
        if !part.required.is_empty() {
            schema["required"] = json!(part.required);
        }
        if let Some(base) = part.base {
            schema = json!({ "allOf": [reference(base), schema] });
        }

        schema["description"] = json!(description);
        self.schemas.insert(name.into(), schema);
        self.members.insert(name.into(), names);
    }
}

/// Some members of a type.
#[derive(Default)]
struct Part {
    members: Map<String, Value>,
    required: Vec<&'static str>,
    base: Option<&'static str>,
}

impl Part {
    fn of<T: PartialSchema>() -> Self {
        let schema = as_published(json!(T::schema()), Some(&json!({})));
        Self { members: properties(&schema), ..Self::default() }
    }

    /// One member for each variant of an enum.
    fn of_variants<T: PartialSchema>() -> Self {
        let schema = json!(T::schema());
        let members = schema["oneOf"].as_array().unwrap().iter().flat_map(properties).collect();
        Self { members, ..Self::default() }
    }

    fn shared_with(&self, other: &Self) -> Self {
        let mut members = self.members.clone();
        members.retain(|name, _| other.members.contains_key(name));
        Self { members, ..Self::default() }
    }

    fn only(mut self, names: &[&str]) -> Self {
        self.members.retain(|name, _| names.contains(&name.as_str()));
        assert_eq!(self.members.len(), names.len(), "the type lacks one of {names:?}");
        self
    }

    fn without(mut self, names: &[&str]) -> Self {
        self.members.retain(|name, _| !names.contains(&name.as_str()));
        self
    }

    fn requiring(mut self, names: &[&'static str]) -> Self {
        self.required.extend(names);
        self
    }

    /// Adds the member by which a union tells its variants apart.
    fn tagged(mut self, tag: &'static str, value: &str) -> Self {
        self.members.insert(tag.into(), json!({ "type": "string", "enum": [value] }));
        self.requiring(&[tag])
    }

    fn extending(self, base: &'static str) -> Self {
        Self { base: Some(base), ..self }
    }
}

fn properties(schema: &Value) -> Map<String, Value> {
    schema["properties"].as_object().unwrap().clone()
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}
