//! The parameters of Keyward's own routes. Only tests compile the schemas of messages, so they come from the document.

use std::collections::HashMap;
use std::sync::LazyLock;

use keyward_api::route::Declaration;
use serde_json::{Value, json};

use super::Parameter;
use crate::api::rest::DOCUMENT;

static BY_ROUTE: LazyLock<HashMap<(&str, &str), Vec<Parameter>>> = LazyLock::new(|| {
    let document: Value = serde_json::from_str(DOCUMENT).unwrap_or_default();
    let routes = keyward_api::routes::all().filter(|route| route.is_among_vaults);
    routes.map(|route| (key(route), read(&document, route))).collect()
});

/// The members of the query or the body of a route among Vault's paths.
pub fn parameters(route: &Declaration) -> &'static [Parameter] {
    BY_ROUTE.get(&key(route)).map_or(&[], Vec::as_slice)
}

fn key(route: &Declaration) -> (&'static str, &'static str) {
    (route.method.name(), route.path)
}

fn read(document: &Value, route: &Declaration) -> Vec<Parameter> {
    let operation = &document["paths"][route.template()][route.method.http().as_str().to_lowercase()];
    let query = list(&operation["parameters"]).filter(|it| it["in"] == "query" && it["name"] != "list");
    let query = query.filter_map(|it| Some((it["name"].as_str()?, &it["schema"], it)));

    let body = resolve(document, &operation["requestBody"]["content"][route.method.content_type()]["schema"]);
    let parts = list(&body["allOf"]).map(|part| resolve(document, part)).chain([body]);
    let members = parts.filter_map(|part| part["properties"].as_object()).flatten();
    let members = members.map(|(name, schema)| (name.as_str(), schema, schema));

    let parameter = |(name, schema, described): (&str, &Value, &Value)| {
        let kind = type_name(document, schema);
        let description = described["description"].as_str().unwrap_or_default().replace('\n', " ");
        let mut shown = json!({ "type": kind, "description": description, "x-keyward-support": "served" });
        if kind == "array" {
            shown["items"] = json!({ "type": type_name(document, &schema["items"]) });
        }
        Parameter { name: name.to_owned(), kind: kind.to_owned(), schema: shown }
    };
    query.chain(members).map(parameter).collect()
}

/// The first type but null.
fn type_name<'a>(document: &'a Value, schema: &'a Value) -> &'a str {
    let schema = resolve(document, schema);
    let choices = list(&schema["oneOf"]).filter(|choice| choice["type"] != "null").map(|it| type_name(document, it));
    let names = list(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
    names.chain(choices).find(|name| *name != "null").unwrap_or("object")
}

fn resolve<'a>(document: &'a Value, schema: &'a Value) -> &'a Value {
    schema["$ref"].as_str().and_then(|target| document.pointer(target.strip_prefix('#')?)).unwrap_or(schema)
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use keyward_api::routes::team::{ADD_PERSON, ALLOW_ACCESS};

    use super::*;

    #[test]
    fn a_route_has_the_members_of_its_message() {
        let kind = |route, name: &str| parameters(route).iter().find(|it| it.name == name).map(|it| it.kind.as_str());
        assert_eq!(kind(&ADD_PERSON.declaration, "groups"), Some("array"));
        assert_eq!(kind(&ADD_PERSON.declaration, "admin"), Some("boolean"));
        assert_eq!(kind(&ALLOW_ACCESS.declaration, "level"), Some("string"));
        assert_eq!(kind(&ALLOW_ACCESS.declaration, "groups"), None);
    }
}
