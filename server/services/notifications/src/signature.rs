//! Signatures of the Standard Webhooks scheme: HMAC-SHA-256 over `<id>.<timestamp>.<body>`.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::{HeaderMap, HeaderName, HeaderValue};
use keyward_core::error::Refusal;
use keyward_model::text::pasted;
use keyward_model::{Entropy, Secret, SecretBytes, Timestamp};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::Sha256;

const PREFIX: &str = "whsec_";
/// The sizes of keys that the scheme allows, in bytes.
const KEY_BYTES: RangeInclusive<usize> = 24..=64;
/// Maximum number of replaced keys that still sign.
const PREVIOUS_KEYS_MAX: usize = 3;
/// Seconds for which a replaced key still signs, by default.
pub const OVERLAP_DEFAULT_S: i64 = 7 * 86_400;

/// Replaced keys, each with the time until which it signs as well.
pub type PreviousKeys = Vec<(SigningKey, Timestamp)>;

/// A symmetric signing key.
#[derive(Debug)]
pub struct SigningKey(SecretBytes);

/// The headers of a call with a JSON body, signed by every key that is valid at `now`.
///
/// # Errors
/// `id` cannot be the value of a header.
pub fn headers(
    (key, previous): (&SigningKey, &PreviousKeys),
    id: &str,
    now: Timestamp,
    body: &[u8],
) -> Result<HeaderMap, Refusal> {
    let keys = std::iter::once(key).chain(previous.iter().filter(|(_, until)| now < *until).map(|(key, _)| key));
    let signatures = keys.map(|key| key.sign(id, now.seconds(), body)).collect::<Result<Vec<_>, _>>()?;
    let fields = [
        ("content-type", "application/json".to_owned()),
        ("idempotency-key", id.to_owned()),
        ("webhook-id", id.to_owned()),
        ("webhook-timestamp", now.seconds().to_string()),
        ("webhook-signature", signatures.join(" ")),
    ];

    let field = |(name, value): (&'static str, String)| {
        let value = HeaderValue::try_from(value).map_err(|_| Refusal::internal("a header of a call is malformed"))?;
        Ok((HeaderName::from_static(name), value))
    };
    fields.into_iter().map(field).collect()
}

/// Replaces a key. No earlier key signs for longer than `overlap_s` seconds.
///
/// # Errors
/// Too many earlier keys would still sign.
pub fn replace(
    (key, previous): (&mut SigningKey, &mut PreviousKeys),
    new: SigningKey,
    now: Timestamp,
    overlap_s: i64,
) -> Result<(), Refusal> {
    previous.push((std::mem::replace(key, new), Timestamp::MAX));
    previous.retain_mut(|(_, until)| {
        *until = now.plus_seconds(overlap_s).min(*until);
        now < *until
    });
    if previous.len() > PREVIOUS_KEYS_MAX {
        let text = format!("{PREVIOUS_KEYS_MAX} earlier keys still sign: wait, or end them with an `overlap` of 0");
        return Err(Refusal::malformed(text));
    }
    Ok(())
}

impl SigningKey {
    /// Generates a key of 256 bits.
    pub fn generate(entropy: &dyn Entropy) -> Self {
        let mut bytes = SecretBytes::new(vec![0; 32]);
        entropy.fill(bytes.expose_mut());
        Self(bytes)
    }

    /// Parses the form of [`SigningKey::to_text`], with or without its prefix.
    ///
    /// # Errors
    /// The text is malformed, or the key is too short or too long.
    pub fn parse(text: &str) -> Result<Self, Refusal> {
        let text = pasted(text);
        let bytes = STANDARD.decode(text.strip_prefix(PREFIX).unwrap_or(text)).ok().map(SecretBytes::new);
        let key = bytes.filter(|bytes| KEY_BYTES.contains(&bytes.expose().len())).map(Self);
        key.ok_or(Refusal::malformed("`signing_key` must be `whsec_` and 24 to 64 bytes in base64"))
    }

    /// The form that the receivers' libraries take.
    pub fn to_text(&self) -> Secret<String> {
        let mut text = Secret::new(String::with_capacity(PREFIX.len() + 2 * KEY_BYTES.end()));
        text.expose_mut().push_str(PREFIX);
        STANDARD.encode_string(self.0.expose(), text.expose_mut());
        text
    }

    /// One entry of the `webhook-signature` header.
    fn sign(&self, id: &str, timestamp_s: i64, body: &[u8]) -> Result<String, Refusal> {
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
