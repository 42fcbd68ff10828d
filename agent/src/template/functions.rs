//! The functions that Vault's templates add to Go's. Their errors never include an argument, which may be a secret.

use std::sync::{Arc, Mutex, MutexGuard};

use base64::Engine as _;
use base64::engine::GeneralPurpose;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use gotmpl::{Template, TemplateError, Value};
use keyward_wire::{go_json, gotext};
use serde::Serialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::render::OUTPUT_BYTES_MAX;
use super::secrets::{Call, Secrets};
use super::values::{Values, from_json, map};
use crate::state::lock;

/// Maximum indentation width.
const INDENT_MAX: usize = 1024;
/// Argument count of variadic functions.
const ANY: usize = usize::MAX;

/// State shared by the functions during one render.
pub(super) struct Context {
    pub(super) secrets: Arc<Mutex<Secrets>>,
    pub(super) values: Mutex<Values>,
}

type Outcome = Result<Value, String>;
type Function = fn(&Context, &[Value]) -> Outcome;

/// Each function's names, argument count and implementation. The count is checked before the call.
const FUNCTIONS: &[(&[&str], usize, Function)] = &[
    (&["secret"], ANY, secret),
    (&["secrets"], 1, secrets),
    (&["env"], 1, |_, a| string(variable(&a[0])?.unwrap_or_default())),
    (&["envOrDefault"], 2, |_, a| variable(&a[0])?.map_or_else(|| Ok(a[1].clone()), string)),
    (&["mustEnv"], 1, |_, a| {
        string(variable(&a[0])?.filter(|text| !text.is_empty()).ok_or("the variable is not set")?)
    }),
    (&["file"], 1, file),
    (&["base64Encode", "sprig_b64enc"], 1, |c, a| string(STANDARD.encode(c.values().bytes(text(&a[0])?)))),
    (&["base64URLEncode"], 1, |c, a| string(URL_SAFE.encode(c.values().bytes(text(&a[0])?)))),
    (&["base64Decode", "sprig_b64dec"], 1, |c, a| decode(c, &STANDARD, &a[0])),
    (&["base64URLDecode"], 1, |c, a| decode(c, &URL_SAFE, &a[0])),
    (&["sha256Hex"], 1, |c, a| string(hex::encode(Sha256::digest(c.values().bytes(text(&a[0])?))))),
    (&["toJSON", "sprig_toJson"], 1, |c, a| string(String::from_utf8_lossy(&go_json::to_vec(&c.values().json(&a[0]))))),
    (&["toJSONPretty"], 1, |c, a| string(escape_html(&format!("{:#}", c.values().json(&a[0]))))),
    (&["toUnescapedJSON"], 1, |c, a| string(c.values().json(&a[0]).to_string())),
    (&["toUnescapedJSONPretty"], 1, |c, a| string(format!("{:#}", c.values().json(&a[0])))),
    (&["parseJSON"], 1, |_, a| Ok(from_json(&text(&a[0])?.parse().map_err(|_| "the text is not JSON")?))),
    (&["parseInt"], 1, |_, a| Ok(Value::Int(text(&a[0])?.parse().map_err(|_| "the text is not a whole number")?))),
    (&["parseBool"], 1, parse_bool),
    (&["toLower", "sprig_lower"], 1, |_, a| string(text(&a[0])?.to_lowercase())),
    (&["toUpper", "sprig_upper"], 1, |_, a| string(text(&a[0])?.to_uppercase())),
    (&["trimSpace", "sprig_trim"], 1, |_, a| string(text(&a[0])?.trim())),
    (&["trimPrefix", "sprig_trimPrefix"], 2, |_, a| {
        string(text(&a[1])?.strip_prefix(text(&a[0])?).unwrap_or(text(&a[1])?))
    }),
    (&["trimSuffix", "sprig_trimSuffix"], 2, |_, a| {
        string(text(&a[1])?.strip_suffix(text(&a[0])?).unwrap_or(text(&a[1])?))
    }),
    (&["sprig_hasPrefix"], 2, |_, a| Ok(Value::Bool(text(&a[1])?.starts_with(text(&a[0])?)))),
    (&["sprig_hasSuffix"], 2, |_, a| Ok(Value::Bool(text(&a[1])?.ends_with(text(&a[0])?)))),
    (&["replaceAll", "sprig_replace"], 3, |_, a| string(text(&a[2])?.replace(text(&a[0])?, text(&a[1])?))),
    (&["split"], 2, split),
    (&["join"], 2, |_, a| string(list(&a[1])?.iter().map(text).collect::<Result<Vec<_>, _>>()?.join(text(&a[0])?))),
    (&["contains"], 2, |_, a| contains(&a[1], &a[0])),
    (&["in"], 2, |_, a| contains(&a[0], &a[1])),
    (&["indent"], 2, indent),
    (
        &["sprig_quote"],
        1,
        |_, a| if a[0] == Value::Nil { string("") } else { string(gotext::quote(&a[0].to_string())) },
    ),
    (&["sprig_default"], 2, |_, a| Ok(a[usize::from(a[1].is_truthy())].clone())),
    (&["add"], 2, |_, a| Ok(Value::Int(number(&a[1])?.wrapping_add(number(&a[0])?)))),
    (&["subtract"], 2, |_, a| Ok(Value::Int(number(&a[1])?.wrapping_sub(number(&a[0])?)))),
];

/// Registers the functions on a template.
pub(super) fn add(mut template: Template, context: &Arc<Context>) -> Template {
    for &(names, count, function) in FUNCTIONS {
        for &name in names {
            let context = Arc::clone(context);
            template = template.func(name, move |arguments| {
                if count != ANY && arguments.len() != count {
                    return Err(TemplateError::ArgCount { name: name.into(), expected: count, got: arguments.len() });
                }
                function(&context, arguments).map_err(|why| TemplateError::Exec(format!("{name}: {why}")))
            });
        }
    }
    template
}

impl Context {
    pub(super) fn values(&self) -> MutexGuard<'_, Values> {
        lock(&self.values)
    }
}

/// Reads a secret, or writes if `name=value` arguments follow the path.
fn secret(context: &Context, arguments: &[Value]) -> Outcome {
    let mut words = arguments.iter().map(|word| text(word).map(str::to_owned)).collect::<Result<Vec<_>, _>>()?;
    let call = match words.len() {
        0 => return Err("the path is missing".into()),
        1 => Call::Read(words.remove(0)),
        _ => Call::Write(words.remove(0), words.into_iter().filter(|word| !word.is_empty()).collect()),
    };
    let fetched = lock(&context.secrets).get(&call)?;
    let envelope = &fetched.envelope;
    let data = envelope.data.as_ref().map_or(Value::Nil, |data| context.values().convert_secret(data));
    let auth = envelope.auth.as_ref().map_or(Value::Nil, |auth| {
        map([
            ("ClientToken", field(&auth.client_token)),
            ("Accessor", field(&auth.accessor)),
            ("Policies", field(&auth.policies)),
            ("Metadata", field(&auth.metadata)),
            ("LeaseDuration", field(&auth.lease_duration)),
            ("Renewable", field(&auth.renewable)),
        ])
    });
    Ok(map([
        ("RequestID", field(&envelope.request_id)),
        ("LeaseID", field(&envelope.lease_id)),
        ("Warnings", field(&envelope.warnings)),
        ("LeaseDuration", field(&envelope.lease_duration)),
        ("Renewable", field(&envelope.renewable)),
        ("Data", data),
        ("Auth", auth),
    ]))
}

/// Converts a response field. A missing field becomes nil.
fn field(value: &impl Serialize) -> Value {
    from_json(&json!(value))
}

fn secrets(context: &Context, arguments: &[Value]) -> Outcome {
    let fetched = lock(&context.secrets).get(&Call::List(text(&arguments[0])?.to_owned()))?;
    let mut names: Vec<_> = fetched.keys.iter().map(String::as_str).collect();
    names.sort_unstable();
    Ok(Value::List(names.into_iter().map(|name| Value::String(name.into())).collect()))
}

fn variable(name: &Value) -> Result<Option<String>, String> {
    let value = std::env::var_os(text(name)?);
    value.map(|value| value.into_string().map_err(|_| "the variable is not UTF-8".into())).transpose()
}

fn file(context: &Context, arguments: &[Value]) -> Outcome {
    let path = text(&arguments[0])?;
    let unreadable = |error: std::io::Error| format!("cannot read `{path}`: {error}");
    let found = std::fs::metadata(path).map_err(unreadable)?;
    if !found.is_file() || found.len() > OUTPUT_BYTES_MAX as u64 {
        return Err(format!("`{path}` is not a regular file of at most 16 MiB"));
    }
    string(context.values().text(std::fs::read(path).map_err(unreadable)?))
}

fn decode(context: &Context, alphabet: &GeneralPurpose, encoded: &Value) -> Outcome {
    // The `base64` tool wraps lines, and Go ignores the line breaks.
    let bytes = alphabet.decode(text(encoded)?.replace(['\r', '\n'], "")).map_err(|_| "the text is not base64")?;
    string(context.values().text(bytes))
}

/// Escapes HTML characters as Go's JSON encoder does. In JSON they occur only inside strings.
fn escape_html(json: &str) -> String {
    let escape = |text: String, c: char| text.replace(c, &format!("\\u{:04x}", u32::from(c)));
    ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(json.to_owned(), escape)
}

fn parse_bool(_: &Context, arguments: &[Value]) -> Outcome {
    match text(&arguments[0])? {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
        _ => Err("the text is neither true nor false".into()),
    }
}

fn split(_: &Context, arguments: &[Value]) -> Outcome {
    let (separator, whole) = (text(&arguments[0])?, text(&arguments[1])?.trim());
    let parts = whole.split(separator).filter(|part| !part.is_empty() || !(whole.is_empty() || separator.is_empty()));
    Ok(Value::List(parts.map(|part| Value::String(part.into())).collect()))
}

fn contains(whole: &Value, part: &Value) -> Outcome {
    Ok(Value::Bool(match whole {
        Value::String(whole) => whole.contains(text(part)?),
        Value::List(items) => items.contains(part),
        _ => false,
    }))
}

/// Empty lines stay empty.
fn indent(_: &Context, arguments: &[Value]) -> Outcome {
    let width = usize::try_from(number(&arguments[0])?).ok().filter(|width| *width <= INDENT_MAX);
    let padding = " ".repeat(width.ok_or_else(|| format!("the width must be from 0 to {INDENT_MAX}"))?);
    let lines = text(&arguments[1])?.split_inclusive('\n');
    string(lines.flat_map(|line| [if line == "\n" { "" } else { &padding }, line]).collect::<String>())
}

fn string(text: impl AsRef<str>) -> Outcome {
    Ok(Value::String(text.as_ref().into()))
}

fn text(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| expected("a string", value))
}

fn number(value: &Value) -> Result<i64, String> {
    if let Value::Int(number) = value { Ok(*number) } else { Err(expected("a whole number", value)) }
}

fn list(value: &Value) -> Result<&[Value], String> {
    if let Value::List(items) = value { Ok(items) } else { Err(expected("a list", value)) }
}

fn expected(kind: &str, value: &Value) -> String {
    format!("expected {kind}, got {}", if *value == Value::Nil { "a missing key" } else { value.type_name() })
}
