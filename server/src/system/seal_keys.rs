//! What init, unseal, rekey and root generation share: the parameters that name seals and carry keys, and the proof of keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_crypto::{CryptoError, RootKey};
use keyward_model::SecretBytes;
use keyward_state::seal::{OpenError, SealName, Seals};
use serde_json::Value;

use crate::core::context::Context;
use crate::core::refusal::Refusal;

/// Vault's words for keys that do not open a seal.
pub(super) const WRONG: &str =
    "invalid key: failed to decrypt keys from storage: cipher: message authentication failed";

/// The seal that a parameter names.
pub(super) fn named(context: &Context<'_>, field: &str) -> Result<Option<SealName>, Refusal> {
    let text = context.params.string(field)?.filter(|text| !text.is_empty());
    Ok(text.map(|text| SealName::parse(&text)).transpose()?)
}

/// The parameter `key`, as a key of `seal`.
pub(super) fn given(context: &Context<'_>, seal: SealName) -> Result<SecretBytes, Refusal> {
    let text = context.params.string("key")?.filter(|key| !key.is_empty());
    parse(&text.ok_or_else(|| Refusal::malformed("'key' must be specified in request body as JSON"))?, seal)
}

/// A key of `seal`: a passphrase as it is, any other in hex or base64.
pub(super) fn parse(text: &str, seal: SealName) -> Result<SecretBytes, Refusal> {
    if seal == SealName::Passphrase {
        return Ok(SecretBytes::new(text.as_bytes().to_vec()));
    }
    let key = decoded(text)?;
    match key.expose().len() {
        0..16 => Err(Refusal::malformed("invalid key: key is shorter than minimum 16 bytes")),
        16..=33 => Ok(key),
        _ => Err(Refusal::malformed("invalid key: key is longer than maximum 33 bytes")),
    }
}

/// Bytes in hex or base64.
pub(super) fn decoded(text: &str) -> Result<SecretBytes, Refusal> {
    let bytes = hex::decode(text).ok().filter(|bytes| bytes.len() > 1).or_else(|| STANDARD.decode(text).ok());
    bytes.map(SecretBytes::new).ok_or_else(|| Refusal::malformed("'key' must be a valid hex or base64 string"))
}

/// Puts new shares into an answer: in hex as `field`, and in base64.
pub(super) fn disclose(body: &mut Value, field: &str, shares: &[SecretBytes]) {
    body[field] = shares.iter().map(|share| hex::encode(share.expose())).collect();
    body[format!("{field}_base64")] = shares.iter().map(|share| STANDARD.encode(share.expose())).collect();
}

/// The root key, or `None` if `keys` are not those of the seal. A passphrase takes long, so this runs beside the event loop.
pub(super) async fn unlock(seals: &Seals, name: SealName, keys: Vec<SecretBytes>) -> Result<Option<RootKey>, Refusal> {
    let seals = seals.clone();
    match blocking(move || seals.unlock(name, &keys)).await? {
        Ok(root) => Ok(Some(root)),
        Err(OpenError::Seal(CryptoError::WrongKey | CryptoError::Integrity)) => Ok(None),
        Err(OpenError::Keys(error)) => Err(error.into()),
        Err(other) => Err(Refusal::malformed(other.to_string())),
    }
}

/// Runs slow work beside the event loop.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Refusal::internal(format!("seal: {error}")))
}
