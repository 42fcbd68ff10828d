//! Reads messages from JSON. An error names the field and never quotes a value.
//!
//! Everything passes through its JSON text, so each type is compiled for one deserializer. Converting one `Value` into
//! another would also rewrite numbers such as `0.0000001`.

mod error;
mod reader;

use std::collections::BTreeMap;

use keyward_model::Secret;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize as _, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

pub use self::error::ParseError;
use self::reader::Reader;

/// The meaning of null in a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Null {
    /// The same as a missing field. Vault writes empty lists and maps this way.
    Absent,
    /// `None` in an `Option`, and elsewhere a value of the wrong type.
    OnlyInOption,
    /// A value of the wrong type. A missing variable in a script then cannot drop a condition.
    Invalid,
}

/// Turns the JSON text of a member into the type that a message wants; `None` if that is impossible.
pub struct Coercion {
    /// For `true` or `false`.
    pub boolean: fn(&str) -> Option<bool>,
    /// For a whole number.
    pub integer: fn(&str) -> Option<i64>,
    /// For a string.
    pub text: fn(&str) -> Option<String>,
    /// For a list of strings.
    pub texts: fn(&str) -> Option<Vec<String>>,
    /// For a map of strings.
    pub pairs: fn(&str) -> Option<BTreeMap<String, String>>,
}

/// Reads a response from its JSON body.
///
/// # Errors
/// A required field is missing, or a field has the wrong type.
pub fn parse<T: DeserializeOwned>(body: &Value) -> Result<T, ParseError> {
    parse_response(Secret::new(body.to_string()).expose())
}

#[inline(never)]
fn parse_response<T: DeserializeOwned>(text: &str) -> Result<T, ParseError> {
    T::deserialize(Reader { is_verbatim: true, ..Reader::new(text, Null::Absent) })
}

/// Reads a request from well-formed JSON. A `String` loses its byte-order mark; `Hidden`, maps and raw JSON keep it.
///
/// # Errors
/// As [`parse`], or the type refuses unknown fields and there is one.
pub fn parse_text<T: DeserializeOwned>(text: &str, null: Null) -> Result<T, ParseError> {
    parse_coerced(text, null, None)
}

/// Like [`parse_text`]. The coercion applies to the members of the outermost object, as in Vault.
///
/// # Errors
/// As [`parse_text`].
#[inline(never)]
pub fn parse_coerced<T: DeserializeOwned>(
    text: &str,
    null: Null,
    coercion: Option<&'static Coercion>,
) -> Result<T, ParseError> {
    T::deserialize(Reader { coercion_of_members: coercion, ..Reader::new(text, null) })
}

/// Reads the variant of a union that the member `tag` has named. Serde's own tags would buffer it, and lose the places
/// of errors and the text of numbers.
pub(crate) fn parse_variant<T: DeserializeOwned>(text: &str, null: Null, tag: &'static str) -> Result<T, ParseError> {
    T::deserialize(Reader { tag: Some(tag), ..Reader::new(text, null) })
}

/// Reads one of two responses that their required fields tell apart. Serde's untagged enums would lose the text of numbers.
pub(crate) fn one_of<'de, D: Deserializer<'de>, A: DeserializeOwned, B: DeserializeOwned, T>(
    deserializer: D,
    first: fn(A) -> T,
    second: fn(B) -> T,
) -> Result<T, D::Error> {
    let text = Secret::new(String::from(Box::<str>::from(Box::<RawValue>::deserialize(deserializer)?)));
    let read = parse_response(text.expose()).map(first);
    read.or_else(|_| parse_response(text.expose()).map(second)).map_err(D::Error::custom)
}

/// Reads a response from its JSON body; `None` if that is not a `T`.
pub fn try_decode<T: DeserializeOwned>(body: &Value) -> Option<T> {
    parse(body).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::backup::BackupStatus;
    use crate::grants::Revoked;
    use crate::rotations::StartRequest;
    use crate::token::TokenInfo;
    use crate::{Envelope, SecretData};

    #[test]
    fn missing_or_mistyped_field_is_an_error() {
        for (body, message) in [
            (json!(null), "`overdue` is missing"),
            (json!({ "overdue": null }), "`overdue` is missing"),
            (json!({ "overdue": "true" }), "`overdue` must be true or false"),
            (json!({ "overdue": false, "failure": "disk full" }), "`failure` must be an object"),
            (json!({ "overdue": false, "last_rehearsal": {} }), "`last_rehearsal.ok` is missing"),
            (json!([true]), "the body must be an object"),
        ] {
            assert_eq!(parse::<BackupStatus>(&body).unwrap_err().to_string(), message);
        }
        assert!(parse::<Vec<String>>(&json!(["a", 1])).is_err());
    }

    #[test]
    fn responses_of_other_releases_and_of_vault_are_read() {
        let Revoked { revoked, leases } = parse(&json!({ "revoked": 2, "of_a_later_release": [] })).unwrap();
        assert_eq!((revoked, leases), (2, None));
        let envelope: Envelope<TokenInfo> = parse(&json!({ "warnings": null, "data": { "ttl": 5 } })).unwrap();
        assert_eq!(envelope.data.map(|data| (data.ttl, data.renewable)), Some((Some(5), None)));
    }

    #[test]
    fn empty_list_is_an_empty_object_in_a_rotation() {
        let request: StartRequest = parse_text(r#"{"generator": [], "hooks": []}"#, Null::OnlyInOption).unwrap();
        assert!(request.generator.is_some());
        assert!(parse::<TokenInfo>(&json!([])).is_err());
    }

    #[test]
    fn denial_without_an_action_is_read() {
        let body = json!({ "decision": "deny", "subject": "self", "action": null });
        assert!(parse::<crate::explanations::Explanation>(&body).unwrap().action.is_none());
    }

    #[test]
    fn negative_lease_duration_is_none() {
        let read = |seconds: Value| parse::<Envelope<SecretData>>(&json!({ "lease_duration": seconds }));
        assert_eq!(read(json!(-1)).unwrap().lease_duration, None);
        assert_eq!(read(json!(5)).unwrap().lease_duration, Some(5));
        assert!(read(json!("5")).is_err());
    }

    #[test]
    fn negative_ttl_of_a_mount_or_token_is_read() {
        let body = json!({ "kv/": { "config": { "default_lease_ttl": -1, "max_lease_ttl": 60 } } });
        let table: crate::mounts::MountTable = parse(&body).unwrap();
        let config = &table.get("kv/").unwrap().config;
        assert_eq!((config.default_lease_ttl, config.max_lease_ttl), (0, 60));
        assert_eq!(parse::<TokenInfo>(&json!({ "ttl": -1 })).unwrap().ttl, None);
    }

    #[test]
    fn text_of_a_request_loses_its_byte_order_mark_and_a_value_keeps_it() {
        #[derive(serde::Deserialize, serde::Serialize)]
        struct Message {
            text: String,
            texts: Vec<Option<String>>,
            keys: Vec<String>,
            password: crate::Hidden,
            data: SecretData,
            labels: BTreeMap<String, String>,
        }

        let marked = "\u{feff}a\u{feff}";
        let with_text = |text: &str| {
            let map = json!({ marked: marked });
            json!({ "text": text, "texts": [text], "keys": [marked], "password": marked, "data": map, "labels": map })
        };
        let sent = with_text(marked);
        assert_eq!(json!(parse_text::<Message>(&sent.to_string(), Null::Invalid).unwrap()), with_text("a\u{feff}"));
        assert_eq!(json!(parse::<Message>(&sent).unwrap()), sent, "a response keeps every byte");
    }

    #[test]
    fn errors_quote_no_input() {
        for text in [
            r#"{"hunter2": 1}"#,
            r#"{"keys": "hunter2"}"#,
            r#"{"strategy": "hunter2"}"#,
            r#"{"strategy": {"hunter2": 1}}"#,
            r#"{"value": ["hunter2"]}"#,
            r#"{"canary": {"min_seconds": "hunter2"}}"#,
        ] {
            let error = parse_text::<StartRequest>(text, Null::OnlyInOption).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn unknown_field_is_reported_before_an_invalid_one() {
        let error = |text| parse_text::<StartRequest>(text, Null::OnlyInOption).unwrap_err();
        assert!(!error(r#"{"keys": null}"#).is_unknown_field());
        assert!(error(r#"{"keys": null, "kyes": null}"#).is_unknown_field());
    }

    #[test]
    fn secret_data_is_unchanged_and_not_printed() {
        let text =
            r#"{"data":{"a":0.0000001,"b":-0,"c":1.50,"d":"hunter2","e":null},"auth":{"client_token":"hunter2"}}"#;
        let body: Value = text.parse().unwrap();
        let envelope: Envelope<SecretData> = parse(&body).unwrap();
        assert!(!format!("{envelope:?}").contains("hunter2"));
        assert_eq!(json!(envelope.data).to_string(), body["data"].to_string());
    }
}
