//! Signatures of the Standard Webhooks scheme: HMAC-SHA-256 over `<id>.<timestamp>.<body>`.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use keyward_core::error::Refusal;
use keyward_model::{Entropy, Secret, SecretBytes};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::Sha256;

const PREFIX: &str = "whsec_";
/// The sizes of keys that the scheme allows, in bytes.
const KEY_BYTES: RangeInclusive<usize> = 24..=64;

/// A symmetric signing key.
#[derive(Debug)]
pub(super) struct SigningKey(SecretBytes);

impl SigningKey {
    pub(super) fn generate(entropy: &dyn Entropy) -> Self {
        let mut bytes = SecretBytes::new(vec![0; 32]);
        entropy.fill(bytes.expose_mut());
        Self(bytes)
    }

    pub(super) fn parse(text: &str) -> Result<Self, Refusal> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let bytes = STANDARD.decode(text.strip_prefix(PREFIX).unwrap_or(text)).ok().map(SecretBytes::new);
        let key = bytes.filter(|bytes| KEY_BYTES.contains(&bytes.expose().len())).map(Self);
        key.ok_or(Refusal::malformed("`signing_key` must be `whsec_` and 24 to 64 bytes in base64"))
    }

    /// The form that the receivers' libraries take.
    pub(super) fn to_text(&self) -> Secret<String> {
        let mut text = Secret::new(String::with_capacity(PREFIX.len() + 2 * KEY_BYTES.end()));
        text.expose_mut().push_str(PREFIX);
        STANDARD.encode_string(self.0.expose(), text.expose_mut());
        text
    }

    /// One entry of the `webhook-signature` header.
    pub(super) fn sign(&self, id: &str, timestamp_s: i64, body: &[u8]) -> Result<String, Refusal> {
        let mac =
            Hmac::<Sha256>::new_from_slice(self.0.expose()).map_err(|_| Refusal::internal("HMAC refused a key"))?;
        let mac = mac.chain_update(format!("{id}.{timestamp_s}.")).chain_update(body);
        Ok(format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes())))
    }
}

impl Serialize for SigningKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.to_text().expose())
    }
}

impl<'de> Deserialize<'de> for SigningKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Secret::new(String::deserialize(deserializer)?);
        Self::parse(text.expose()).map_err(|_| serde::de::Error::custom("malformed signing key"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_editors_save_it_and_has_a_minimum_size() {
        let text = format!("whsec_{}", STANDARD.encode([7; 24]));
        assert_eq!(SigningKey::parse(&format!("\u{feff}{text} \r\n")).unwrap().to_text().expose(), &text);
        assert!(SigningKey::parse(&STANDARD.encode([7; 23])).is_err());
    }
}
