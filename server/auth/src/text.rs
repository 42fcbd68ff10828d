//! Helpers for text input: parameters and PEM files.

use keyward_core::error::Refusal;
use keyward_core::pipeline::login::is_valid_name;
use keyward_model::text::pasted;
use keyward_model::{Entropy, Secret};
use keyward_wire::fields::{Input, Params};
use keyward_wire::json::Kind;
use keyward_wire::response::ApiResponse;

/// Maximum number of characters of a client's value to quote in an error.
const QUOTED_CHARS_MAX: usize = 128;

/// Whether a parameter is given as JSON's `null`.
pub(super) fn is_null(params: &Params<'_>, name: &str) -> bool {
    matches!(params.get(name), Some(Input::Json(raw)) if raw.kind() == Kind::Null)
}

/// Returns a credential parameter without the line end that a file may add.
pub(super) fn credential(params: &Params<'_>, name: &str) -> Result<Secret<String>, Refusal> {
    Ok(Secret::new(pasted(&params.text(name)?).to_owned()))
}

/// Checks that an imported user or role has a name that requests can address.
pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    if is_valid_name(name) && !name.contains(|c: char| c.is_ascii_uppercase()) {
        return Ok(());
    }
    Err(Refusal::malformed(
        "a name may contain only lower-case letters, digits and `_`, plus `-` and `.` except at either end",
    ))
}

/// Replaces a setting if its parameter is given.
pub(super) fn set<T>(setting: &mut T, given: Option<impl Into<T>>) {
    if let Some(given) = given {
        *setting = given.into();
    }
}

/// Returns the error for an unsupported OpenBao setting. Storing it without effect would mislead.
pub(super) fn unsupported(setting: &str, hint: &str) -> Refusal {
    Refusal::malformed(format!("Keyward does not support {setting}; {hint}"))
}

/// Vault's response to `tidy`.
pub(super) fn tidy_started() -> ApiResponse {
    let text = "Tidy operation successfully started. Any information from the operation will be printed to OpenBao's server logs.";
    ApiResponse { status: 202, ..ApiResponse::with_warnings(vec![text.into()]) }
}

/// Random letters and digits.
pub(super) fn random_alphanumeric(entropy: &dyn Entropy, length: usize) -> String {
    let bytes = std::iter::repeat_with(|| {
        let mut byte = [0];
        entropy.fill(&mut byte);
        byte[0] & 0x7f
    });
    bytes.filter(u8::is_ascii_alphanumeric).take(length).map(char::from).collect()
}

/// Tidy PEM without empty lines.
pub(super) fn pem(text: &str) -> String {
    let tidy = keyward_model::text::pem(text);
    tidy.expose().lines().filter(|line| !line.is_empty()).flat_map(|line| [line, "\n"]).collect()
}

/// Formats a client's value for an error message, as truncated JSON.
pub(super) fn quoted(value: &(impl serde::Serialize + ?Sized)) -> String {
    let mut text = serde_json::to_string(value).unwrap_or_default();
    if let Some((end, _)) = text.char_indices().nth(QUOTED_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    text
}
