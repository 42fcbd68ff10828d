//! Derives the schemas of the OpenAPI document from the messages. Only this test compiles the derives.

use std::borrow::Cow;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use utoipa::openapi::{Ref, RefOr, Schema};
use utoipa::{OpenApi, PartialSchema, ToSchema};

use crate::{break_glass, bulk, egress, execute, grants, policy_steps, relay, replay, rotations, schedules, sdk};

/// The types of their fields are included.
#[derive(OpenApi)]
#[openapi(components(schemas(
    break_glass::AccessUse,
    break_glass::Approval,
    break_glass::Comment,
    break_glass::Page,
    break_glass::Request,
    break_glass::ReviewRequest,
    bulk::SearchPage,
    bulk::SearchRequest,
    egress::RuleChange,
    egress::RuleStatus,
    execute::Capture,
    execute::Captured,
    execute::DryRun,
    execute::HttpCall,
    execute::LdapCall,
    execute::ResponseOptions,
    execute::Slot,
    execute::SqlCall,
    execute::SshCall,
    grants::RevokeGrantsRequest,
    grants::Revoked,
    policy_steps::ActivatedVersion,
    policy_steps::ActivationRequest,
    policy_steps::DraftApprovalRequest,
    policy_steps::DraftRejectionRequest,
    policy_steps::PolicyRollbackRequest,
    policy_steps::ReplayRequest,
    policy_steps::SubmissionRequest,
    relay::Destinations,
    relay::DestinationsRequest,
    relay::Slot,
    replay::Replay,
    rotations::Canary,
    rotations::RotationPage,
    schedules::OverduePage,
    schedules::Period,
    schedules::SchedulePage,
    schedules::ScheduleStatus,
    sdk::Report,
)))]
struct Messages;

/// Parts of requests that responses repeat. Their schemas stay open, so that generated clients accept later releases.
const ALSO_IN_RESPONSES: &[&str] = &[
    "Canary",
    "EgressRule",
    "EgressTls",
    "Hooks",
    "Period",
    "RotationTicket",
    "SqlStatement",
    "SshArgument",
    "SshCommand",
];

pub(crate) enum Classification {}
pub(crate) enum Decision {}
pub(crate) enum HttpScheme {}
pub(crate) enum Purpose {}

/// Lets a type refer to a schema in `server/src/api/rest/openapi/`.
macro_rules! described_as {
    ($type:ty, $name:literal) => {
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

described_as!(Classification, "Classification");
described_as!(Decision, "Decision");
described_as!(HttpScheme, "HttpScheme");
described_as!(Purpose, "Purpose");
described_as!(execute::Body, "HttpBody");
described_as!(execute::Sign, "Signature");
described_as!(schedules::Settings, "ScheduleSettings");

#[test]
fn openapi_document_has_the_schemas_of_the_messages() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/openapi.json");
    // A test of the server writes the rest of the document.
    let lock = fs::File::open(&path).unwrap();
    lock.lock().unwrap();
    let mut document: Value = fs::read_to_string(&path).unwrap().parse().unwrap();
    let mut outdated = Vec::new();
    for (name, schema) in Messages::openapi().components.unwrap().schemas {
        let RefOr::T(schema) = schema else { continue };
        let mut schema = as_published(json!(schema));
        if ALSO_IN_RESPONSES.contains(&name.as_str()) {
            schema.as_object_mut().unwrap().remove("additionalProperties");
        }
        if document["components"]["schemas"][&name] != schema {
            document["components"]["schemas"][&name] = schema;
            outdated.push(name);
        }
    }
    if std::env::var_os("KEYWARD_BLESS").is_some() {
        document.sort_all_objects();
        fs::write(&path, format!("{document:#}\n")).unwrap();
    } else {
        assert!(outdated.is_empty(), "run this test with KEYWARD_BLESS=1 to regenerate {outdated:?}");
    }
}

/// A request, which refuses unknown fields, omits a `None`. A response has null there, unless it says `nullable = false`.
fn as_published(mut schema: Value) -> Value {
    let is_request = schema["additionalProperties"] == false;
    let mut required = schema["required"].as_array().cloned().unwrap_or_default();
    for (name, field) in schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        match without_null(field) {
            Some(plain) if is_request => *field = plain,
            Some(_) => required.push(json!(name)),
            None => {}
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
