//! The queries and members of the native APIs, policies in base64, and the keys of webhooks.

// Linking the crate of the server would add every feature to the instrumented build.
#[path = "../../../server/src/sys/policy/text.rs"]
mod policy_text;
#[path = "../../../server/features/native/src/sdk/input.rs"]
#[expect(dead_code, reason = "the counters have no invariant")]
mod report;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Uri;
use keyward_api::grant_requests::GrantRequest;
use keyward_api::secret_changes::AddVersionRequest;
use keyward_api::{Null, parse_text};
use keyward_cedar::Action;
use keyward_core::request::arn;
use keyward_core::request::input::{self, Members, Query};
use keyward_model::secret_uri::SecretUri;
use keyward_notifications::signature::SigningKey;
use keyward_wire::json::{Limits, Object};
use serde_json::Value;

const NAMES: [&str; 7] = ["uri", "prefix", "mount", "version", "alias", "purpose", "destination"];

/// Fuzzes the input as a query, as a body, and as the text of a policy.
pub(crate) fn native_input(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(query) = Query::read(&text, &NAMES) {
        assert!(query.get("mount").and(query.get("uri")).is_none(), "two mounts are named");
        let version = query.get("version").unwrap_or_default();
        assert!(input::version(version).ok().is_none_or(|number| number.to_string() == version));
        drop(query.get("alias").map(input::alias));
    }
    if let Ok(Some(object)) = Object::parse(bytes, &Limits::DEFAULT)
        && let Ok(members) = Members::of(Some(&object), &NAMES)
    {
        drop(input::purpose(members));
    }
    resolve_arns(&text);
    drop(parse_text::<GrantRequest>(&text, Null::OnlyInOption));
    drop(
        parse_text::<GrantRequest>(&text, Null::Invalid)
            .map(|it| input::destination(it.destination.get(), Action::Use)),
    );
    drop(parse_text::<AddVersionRequest>(&text, Null::Invalid));
    drop(policy_text::decoded(&text));
    assert_eq!(policy_text::decoded(&STANDARD.encode(bytes)).ok().as_deref(), std::str::from_utf8(bytes).ok());
}

/// Replacing ARNs adds no parameter to a query, and changes nothing else in a body.
fn resolve_arns(text: &str) {
    let sent = Uri::try_from(format!("/v1/secrets?{text}")).unwrap_or_else(|_| Uri::from_static("/v1/secrets"));
    let mut target = sent.clone();
    let body = arn::resolve("acme", &mut target, Bytes::from(text.to_owned()));
    let pairs = |uri: &Uri| uri.query().unwrap_or_default().split('&').count();
    assert_eq!(target.path(), sent.path());
    assert_eq!(pairs(&target), pairs(&sent));
    match (serde_json::from_str::<Value>(text), serde_json::from_slice::<Value>(&body)) {
        (Ok(before), Ok(after)) => assert_only_arns_differ(&before, &after),
        (before, after) => assert_eq!(before.is_ok(), after.is_ok()),
    }
}

fn assert_only_arns_differ(before: &Value, after: &Value) {
    match (before, after) {
        (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            before.iter().zip(after).for_each(|(before, after)| assert_only_arns_differ(before, after));
        }
        (Value::Object(before), Value::Object(after)) if before.keys().eq(after.keys()) => {
            before.values().zip(after.values()).for_each(|(before, after)| assert_only_arns_differ(before, after));
        }
        (Value::String(before), Value::String(after)) if before != after => {
            let (tenant, uri) = SecretUri::from_arn(before).expect("only an ARN is replaced");
            assert_eq!(tenant, "acme");
            assert_eq!(uri.to_string(), *after);
        }
        _ => assert_eq!(before, after),
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    [
        "uri=keyward%2Bkv2://secret/a%2520b&version=4294967295&alias=blue-2",
        r#"{"uri":"a","version":1,"alias":null,"purpose":"ab","destination":{"connector":"http","host":"[::1]","port":1}}"#,
        "uri=auth:v1:resource:secret:acme/keyward%2Bkv2/secret:a%2520b&version=1",
        r#"{"items":[{"uri":"auth:v1:resource:secret:acme/keyward+kv2/secret:a/b","required":true}],"max_uses":null,
            "slots":{"a":{"uri":"auth:v1:resource:secret:other/keyward+kv2/secret:c"}},"cnf":{"jkt":[1.5]},
            "uri":"auth:v1:resource:secret:acme/keyward+kv2/secret:d"}"#,
        r#"{"value":"a","status":"CURRENT","expected_version":null}"#,
        "cGF0aCAiYSIg\r\ne30j/w==",
    ]
    .map(Vec::from)
    .into()
}

/// Fuzzes the report of a client library. It holds only whole secrets, and its name is safe in a page or a log.
pub(crate) fn sdk_report(bytes: &[u8]) {
    if let Ok(object) = Object::parse(bytes, &Limits::DEFAULT)
        && let Ok(report) = input::message(object.as_ref(), Null::Invalid).and_then(report::parse)
    {
        assert!(report.client.bytes().all(|byte| byte.is_ascii_graphic()));
        let mut uris = report.versions.iter().filter_map(|(text, _)| report::uri(text).ok());
        assert!(uris.all(|uri| uri.to_string() == uri.base()));
    }
}

pub(crate) fn reports() -> Vec<Vec<u8>> {
    let report = r#"{"instance":"0123456789abcdef0123456789abcdef","sequence":1,"client":"python/0.14.0","stale_serves":0,
        "refresh_failures":2,"holds":[{"uri":"keyward+kv2://secret/a%20b","version":3}]}"#;
    vec![report.into()]
}

/// Fuzzes the signing key of a webhook. It reads back as it is written.
pub(crate) fn signing_key(bytes: &[u8]) {
    if let Ok(text) = SigningKey::parse(&String::from_utf8_lossy(bytes)).map(|key| key.to_text()) {
        assert_eq!(SigningKey::parse(text.expose()).unwrap().to_text().expose(), text.expose());
    }
}

pub(crate) fn signing_keys() -> Vec<Vec<u8>> {
    vec![format!("\u{feff}whsec_{}\r\n", STANDARD.encode([7; 32])).into(), STANDARD.encode([255; 64]).into()]
}
