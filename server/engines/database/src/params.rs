//! Parameters that connections, roles and static roles share.

use keyward_core::error::Refusal;
use keyward_wire::fields::{Input, Params};
use keyward_wire::json::Kind;
use serde_json::Value;

/// Reads a list of statements. Unlike other lists, a single text is not split at its commas.
///
/// # Errors
/// The parameter is neither a text nor a list of texts.
pub fn statements(params: &Params<'_>, name: &str) -> Result<Option<Vec<String>>, Refusal> {
    let is_text = match params.get(name) {
        Some(Input::Json(raw)) => raw.kind() == Kind::String,
        Some(Input::Query(values)) => values.len() == 1,
        None => false,
    };
    if !is_text {
        return Ok(params.strings(name)?);
    }
    let text = params.text(name)?;
    let text = text.trim();
    Ok(Some(if text.is_empty() { Vec::new() } else { vec![text.to_owned()] }))
}

/// Reads `credential_type`, which can only be `password`, and returns the `password_policy` of `credential_config`.
///
/// # Errors
/// Another type is requested, or a parameter has the wrong type.
pub fn password_policy(params: &Params<'_>) -> Result<Option<String>, Refusal> {
    match params.string("credential_type")?.as_deref() {
        None | Some("password") => {}
        Some(known @ ("rsa_private_key" | "client_certificate")) => {
            return Err(Refusal::malformed(format!("unsupported credential_type: {known:?}")));
        }
        Some(other) => return Err(Refusal::malformed(format!("invalid credential_type {other:?}"))),
    }
    Ok(params.pairs("credential_config")?.and_then(|mut config| config.remove("password_policy")))
}

/// Returns a parameter as a JSON value.
pub(crate) fn value(params: &Params<'_>, name: &str) -> Value {
    match params.get(name) {
        Some(Input::Json(raw)) => serde_json::from_str(raw.text()).unwrap_or_default(),
        Some(Input::Query(values)) => values.join(",").into(),
        None => Value::Null,
    }
}

/// Stores `value` if it was given.
pub(crate) fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

/// Whether a setting needs no [`statements`], which keeps the commas of SQL.
pub(crate) fn is_plain(name: &str) -> bool {
    !name.ends_with("_statements")
}
