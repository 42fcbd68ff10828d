//! Lenient decoding of responses.

use keyward_model::Secret;
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

/// Reads a response from its JSON body. A body of another shape gives the default.
pub fn decode<T: DeserializeOwned + Default>(body: &Value) -> T {
    T::deserialize(body).unwrap_or_default()
}

/// Reads a field; null or a value of another type gives the default.
///
/// The field passes through its JSON text: converting one `Value` into another would rewrite numbers such as `0.0000001`.
/// For the same reason this does not work inside `#[serde(flatten)]` or untagged enums.
pub(crate) fn lenient<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(field: D) -> Result<T, D::Error> {
    let text = Secret::new(Box::<str>::from(Box::<RawValue>::deserialize(field)?).into_string());
    Ok(serde_json::from_str(text.expose()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::token::TokenInfo;
    use crate::{Envelope, SecretData};

    #[test]
    fn unexpected_field_does_not_affect_the_others() {
        let body = json!({ "new": 1, "warnings": null, "auth": 7, "data": { "ttl": 5, "renewable": "yes" } });
        let envelope: Envelope<TokenInfo> = decode(&body);
        assert!(envelope.auth.is_none() && envelope.warnings.is_none());
        assert_eq!(envelope.data.map(|data| (data.ttl, data.renewable, data.num_uses)), Some((Some(5), None, None)));
        assert!(decode::<Envelope<TokenInfo>>(&Value::Null).data.is_none());
    }

    #[test]
    fn secret_data_is_unchanged_and_not_printed() {
        let text = r#"{"data":{"a":0.0000001,"b":-0,"c":1.50,"d":"hunter2"},"auth":{"client_token":"hunter2"}}"#;
        let body: Value = text.parse().unwrap();
        let envelope: Envelope<SecretData> = decode(&body);
        assert!(!format!("{envelope:?}").contains("hunter2"));
        assert_eq!(json!(envelope.data).to_string(), body["data"].to_string());
    }
}
