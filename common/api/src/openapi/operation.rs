//! Describes a route as an operation.

use serde_json::{Map, Value, json};
use utoipa::ToSchema;

use super::{Document, reference};
use crate::route::{Declaration, Method, Opaque, Parameter, ParameterType, Route, WithQuery};
use crate::schemas;

/// The input or the response of a route.
pub(crate) trait Message {
    /// Returns the parameters of the query and the schema of the body.
    fn describe(document: &mut Document, is_body: bool) -> (Vec<Value>, Option<Value>);
}

impl<T: ToSchema> Message for T {
    fn describe(document: &mut Document, is_body: bool) -> (Vec<Value>, Option<Value>) {
        match is_body {
            _ if size_of::<T>() == 0 => (Vec::new(), None),
            true => (Vec::new(), Some(document.add_schema::<T>())),
            false => (document.query::<T>(), None),
        }
    }
}

impl<Query: ToSchema, Body: Message> Message for WithQuery<Query, Body> {
    fn describe(document: &mut Document, _: bool) -> (Vec<Value>, Option<Value>) {
        (document.query::<Query>(), Body::describe(document, true).1)
    }
}

impl Message for Opaque {
    fn describe(_: &mut Document, _: bool) -> (Vec<Value>, Option<Value>) {
        (Vec::new(), None)
    }
}

impl Document {
    pub(crate) fn add_route<In: Message, Out: Message, const N: usize>(
        &mut self,
        route: &Route<In, Out, N>,
        name: &str,
        comment: &[&str],
    ) {
        let route = &route.declaration;
        if route.wildcards.len() != N {
            return self.mistakes.push(format!("{name} does not name its wildcards"));
        }

        let (query, body) = In::describe(self, route.method.has_body());
        let (_, response) = Out::describe(self, true);
        let mut operation = json!({
            "parameters": parameters(route, query),
            "responses": self.responses(route, response),
        });

        if self.tag.is_empty() {
            operation["operationId"] = name.to_lowercase().into();
        } else {
            operation["operationId"] = camel_case(name).into();
            operation["tags"] = json!([self.tag]);
        }

        let comment = comment.iter().map(|line| line.trim()).collect::<Vec<_>>().join("\n");
        let (summary, description) = comment.split_once("\n\n").unwrap_or((&comment, ""));
        operation["summary"] = summary.replace('\n', " ").into();
        if !description.is_empty() {
            operation["description"] = description.replace('\n', " ").into();
        }
        if let Some(content) = content(route.request_media_type, route.method.content_type(), body) {
            operation["requestBody"] = json!({ "required": !route.has_optional_body, "content": content });
        }

        let place = &mut self.paths[route.template()][route.method.http().as_str().to_lowercase()];
        if !std::mem::replace(place, operation).is_null() {
            self.mistakes.push(format!("{name} has the method and path of another route"));
        }
    }

    /// One parameter for each field.
    fn query<T: ToSchema>(&mut self) -> Vec<Value> {
        self.add_schemas_of_fields::<T>();
        let schema = schemas::as_published(json!(T::schema()), Some(&json!({})));
        if schema["additionalProperties"] != false {
            self.mistakes.push(format!("the query {} must deny unknown fields", T::name()));
        }

        let mut parameters = Vec::new();
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let mut field = field.clone();
            let description = field.as_object_mut().unwrap().remove("description").unwrap_or_else(|| json!(""));
            let mut parameter = json!({ "name": name, "in": "query", "description": description, "schema": field });
            if schema["required"].as_array().is_some_and(|names| names.contains(&json!(name))) {
                parameter["required"] = json!(true);
            }
            if field["type"] == "array" {
                parameter["explode"] = json!(false);
            }
            parameters.push(parameter);
        }
        parameters
    }

    fn responses(&mut self, route: &Declaration, message: Option<Value>) -> Value {
        let schema = message
            .map(|message| if route.has_envelope { self.in_envelope(route, &message) } else { self.bare(message) });
        let content = content(route.response_media_type, "application/json", schema);

        let error = if route.is_among_vaults { "VaultError" } else { "Refused" };
        let error = json!({ "$ref": format!("#/components/responses/{error}") });
        let mut responses = json!({ "4XX": error, "5XX": error });

        let returns = if route.returns.is_empty() { "Success" } else { route.returns };
        for (status, description) in [(route.status, returns)].iter().chain(route.other_statuses) {
            let response = &mut responses[status.to_string()];
            *response = json!({ "description": description });
            if let Some(content) = content.as_ref().filter(|_| !matches!(status, 204 | 304)) {
                response["content"] = content.clone();
            }
            if !route.response_headers.is_empty() {
                response["headers"] = described(route.response_headers);
            }
        }
        responses
    }

    /// A list is described in place, since generators would wrap a named one in a class.
    fn bare(&mut self, message: Value) -> Value {
        let name = message["$ref"].as_str().and_then(|target| target.rsplit('/').next()).unwrap_or_default();
        let is_list = self.derived.get(name).is_some_and(|schema| schema["type"] == "array");
        if is_list { self.derived.remove(name).unwrap() } else { message }
    }

    fn in_envelope(&mut self, route: &Declaration, data: &Value) -> Value {
        let inner = data["$ref"].as_str().and_then(|target| target.rsplit('/').next()).unwrap();
        let name = format!("{inner}Response");
        let own = json!({ "type": "object", "required": ["data"], "properties": { "data": data } });
        let description = format!("Vault's envelope around `{inner}`.");
        let mut parts = vec![reference("VaultEnvelope"), own];
        parts.extend(route.repeats_data.then(|| data.clone()));
        let schema = json!({ "description": description, "allOf": parts });
        self.published.insert(name.clone(), schema);
        reference(&name)
    }
}

fn parameters(route: &Declaration, query: Vec<Value>) -> Vec<Value> {
    let shared = |name: &str| json!({ "$ref": format!("#/components/parameters/{name}") });
    let wildcard = |wildcard: &Parameter| {
        let mut parameter = header(wildcard);
        parameter["in"] = json!("path");
        parameter["required"] = json!(true);
        parameter
    };

    let mut all: Vec<_> = route.wildcards.iter().map(wildcard).chain(query).collect();
    if route.method == Method::List {
        let schema = json!({ "type": "string", "enum": ["true"] });
        all.push(json!({ "name": "list", "in": "query", "required": true, "schema": schema }));
    }
    all.extend(route.headers.iter().map(header));
    all.extend(route.changes.then(|| shared("IdempotencyKey")));
    all.extend(["DPoP", "Ticket"].map(shared));
    all
}

pub(super) fn header(parameter: &Parameter) -> Value {
    let mut header = json!({ "name": parameter.name, "in": "header", "description": parameter.description, "schema": schema(parameter) });
    if parameter.is_required {
        header["required"] = json!(true);
    }
    header
}

/// The headers of a response.
pub(super) fn described(headers: &[Parameter]) -> Value {
    let entry = |it: &Parameter| (it.name.to_owned(), json!({ "description": it.description, "schema": schema(it) }));
    headers.iter().map(entry).collect::<Map<_, _>>().into()
}

fn schema(parameter: &Parameter) -> Value {
    match parameter.kind {
        ParameterType::Text => json!({ "type": "string" }),
        ParameterType::Formatted(format) => json!({ "type": "string", "format": format }),
        ParameterType::OneOf(words) => json!({ "type": "string", "enum": words }),
        ParameterType::Number(minimum, None) => json!({ "type": "integer", "format": "int64", "minimum": minimum }),
        ParameterType::Number(minimum, Some(maximum)) => {
            json!({ "type": "integer", "format": "int64", "minimum": minimum, "maximum": maximum })
        }
    }
}

fn content(media_type: Option<&str>, json_type: &str, schema: Option<Value>) -> Option<Value> {
    match media_type {
        Some(text) if text.starts_with("text/") => Some(json!({ text: { "schema": { "type": "string" } } })),
        Some(bytes) => Some(json!({ bytes: { "schema": { "type": "string", "format": "binary" } } })),
        None => schema.map(|schema| json!({ json_type: { "schema": schema } })),
    }
}

/// Turns `LIST_GRANTS` into `listGrants`.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap().to_lowercase();
    words.fold(first, |id, word| format!("{id}{}{}", &word[..1], word[1..].to_lowercase()))
}
