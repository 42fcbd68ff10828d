//! Writes the OpenAPI document from the declarations of the routes. Only this test compiles the derives of schemas.

mod frame;
mod operation;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Serialize;
use serde_json::{Value, json};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

use crate::schemas;

/// The parts of the document that come from routes.
#[derive(Default)]
pub(crate) struct Document {
    tags: Vec<Value>,
    /// The tag of the next routes.
    tag: &'static str,
    paths: Value,
    /// The schemas as they are derived.
    derived: BTreeMap<String, Value>,
    /// The schemas that replace derived ones, or have no type.
    published: BTreeMap<String, Value>,
    mistakes: Vec<String>,
}

impl Document {
    pub(crate) fn begin_tag(&mut self, name: &'static str, description: &str) {
        self.tag = name;
        if !name.is_empty() && self.tags.iter().all(|tag| tag["name"] != name) {
            self.tags.push(json!({ "name": name, "description": description }));
        }
    }

    /// Adds a schema with those of its fields, and returns a reference to it.
    pub(crate) fn add_schema<T: ToSchema>(&mut self) -> Value {
        self.add_derived(&T::name(), T::schema());
        self.add_schemas_of_fields::<T>();
        reference(&T::name())
    }

    /// Adds a schema that requires the fields that the default value sends, even where a client accepts fewer.
    pub(crate) fn add_response<T: ToSchema + Default + Serialize>(&mut self) {
        self.add_schema::<T>();
        self.published.extend([schemas::response::<T>()]);
    }

    fn add_schemas_of_fields<T: ToSchema>(&mut self) {
        let mut schemas = Vec::new();
        T::schemas(&mut schemas);
        for (name, schema) in schemas {
            self.add_derived(&name, schema);
        }
    }

    fn add_derived(&mut self, name: &str, schema: RefOr<Schema>) {
        let RefOr::T(schema) = schema else { return };
        let schema = json!(schema);
        if *self.derived.entry(name.to_owned()).or_insert_with(|| schema.clone()) != schema {
            self.mistakes.push(format!("two types are named {name}; give one `schema(as = …)`"));
        }
    }

    /// Returns the text, and the mistakes of the declarations. Members are sorted, so that every build gives the same.
    fn finish(mut self) -> (String, Vec<String>) {
        let derived = self.derived.into_iter().map(|(name, schema)| (name, schemas::as_published(schema, None)));
        let all = schemas::complete(derived.chain(self.published).chain(frame::schemas()).collect());

        let mut document = frame::document();
        document["tags"] = self.tags.into();
        document["paths"] = self.paths;
        document["components"]["schemas"] = json!(all);
        document.sort_all_objects();

        let mut pending = vec![&document];
        while let Some(value) = pending.pop() {
            if let Some(target) = value["$ref"].as_str()
                && document.pointer(&target[1..]).is_none()
            {
                self.mistakes.push(format!("{target} is not defined"));
            }
            pending.extend(value.as_array().into_iter().flatten());
            pending.extend(value.as_object().into_iter().flat_map(|members| members.values()));
        }

        self.mistakes.sort();
        self.mistakes.dedup();
        (format!("{document:#}\n"), self.mistakes)
    }
}

pub(crate) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

#[test]
fn the_document_is_up_to_date() {
    let mut document = Document::default();
    document.add_response::<crate::error::Problem>();
    document.add_response::<crate::error::ItemError>();
    crate::routes::describe(&mut document);
    let (text, mistakes) = document.finish();

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/openapi.json");
    if std::env::var_os("KEYWARD_BLESS").is_some() {
        fs::write(&path, &text).unwrap();
    }
    assert!(mistakes.is_empty(), "{mistakes:#?}");
    assert!(fs::read_to_string(&path).unwrap() == text, "run this test with KEYWARD_BLESS=1");
}
