//! Helpers shared by init, unseal, rekey and root generation: parsing of seal and key parameters, and key verification.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_api::Hidden;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::app::App;
use keyward_crypto::{CryptoError, RootKey};
use keyward_model::SecretBytes;
use keyward_state::error::storage;
use keyward_state::seal::{self, OpenError, OpenedKeys, SealName, Seals};
use keyward_wire::fields::Field;
use serde::Serialize;
use serde_json::{Value, json};

/// The parameters that ask for new shares.
pub const SHARE_FIELDS: &[Field] = &[
    Field::int("secret_shares"),
    Field::int("secret_threshold"),
    Field::text("passphrase"),
    Field::int("stored_shares").harmless("the seal determines it").unless("1"),
    pgp(Field::texts("pgp_keys")),
];
/// The parameters that ask for recovery shares beside them.
pub const RECOVERY_FIELDS: &[Field] =
    &[Field::int("recovery_shares"), Field::int("recovery_threshold"), pgp(Field::texts("recovery_pgp_keys"))];
/// The parameters with which a holder enters a key.
pub(crate) const KEY_FIELDS: &[Field] = &[Field::text("key"), Field::text("nonce")];

/// Declares a parameter that [`reject_pgp_keys`] refuses.
pub const fn pgp(field: Field) -> Field {
    field.refused("encrypt the response yourself").checked_by_handler()
}

/// Vault's error message for keys that do not open a seal.
pub const INVALID_KEY: &str = "invalid key: failed to decrypt keys from storage: cipher: message authentication failed";

/// The seal that a parameter names.
pub fn seal_param(context: &Context<'_>, field: &str) -> Result<Option<SealName>, Refusal> {
    seal_named(context.params.string(field)?.as_deref())
}

/// The seal with this name, unless that is missing or empty.
pub(crate) fn seal_named(name: Option<&str>) -> Result<Option<SealName>, Refusal> {
    Ok(name.filter(|name| !name.is_empty()).map(SealName::parse).transpose()?)
}

/// The parameter `key`, as a key of `seal`.
pub(super) fn key_param(context: &Context<'_>, seal: SealName) -> Result<SecretBytes, Refusal> {
    entered_key(context.params.verbatim("key")?.as_deref().unwrap_or_default(), seal)
}

/// Like [`parse`], and refuses an empty text.
pub(crate) fn entered_key(text: &str, seal: SealName) -> Result<SecretBytes, Refusal> {
    if text.is_empty() {
        return Err(Refusal::malformed("'key' must be specified in request body as JSON"));
    }
    parse(text, seal)
}

/// Parses a key of `seal`: a passphrase verbatim, any other key from hex or base64.
pub fn parse(text: &str, seal: SealName) -> Result<SecretBytes, Refusal> {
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
pub fn decoded(text: &str) -> Result<SecretBytes, Refusal> {
    let bytes = hex::decode(text).ok().filter(|bytes| bytes.len() > 1).or_else(|| STANDARD.decode(text).ok());
    bytes.map(SecretBytes::new).ok_or_else(|| Refusal::malformed("'key' must be a valid hex or base64 string"))
}

/// Adds new shares to a response: in hex as `field`, and in base64.
pub fn disclose(body: &mut Value, field: &str, shares: &[SecretBytes]) {
    body[field] = json!(in_hex(shares));
    body[format!("{field}_base64")] = json!(in_base64(shares));
}

pub(crate) fn in_hex(shares: &[SecretBytes]) -> Vec<Hidden> {
    shares.iter().map(|share| Hidden::new(hex::encode(share.expose()))).collect()
}

pub(crate) fn in_base64(shares: &[SecretBytes]) -> Vec<Hidden> {
    shares.iter().map(|share| Hidden::new(STANDARD.encode(share.expose()))).collect()
}

/// Adds Keyward's members to a response of Vault's, from the message that clients read.
pub(crate) fn add_members(body: &mut Value, message: &impl Serialize) {
    if let (Some(body), Value::Object(members)) = (body.as_object_mut(), json!(message)) {
        body.extend(members);
    }
}

/// Returns the root key, or `None` if `keys` do not open the seal. Runs on a blocking thread, since passphrase
/// derivation is slow.
pub async fn unlock(seals: &Seals, name: SealName, keys: Vec<SecretBytes>) -> Result<Option<RootKey>, Refusal> {
    let seals = seals.clone();
    match blocking(move || seals.unlock(name, &keys)).await? {
        Ok(root) => Ok(Some(root)),
        Err(OpenError::Seal(CryptoError::WrongKey | CryptoError::Integrity)) => Ok(None),
        Err(OpenError::Keys(error)) => Err(error.into()),
        Err(other) => Err(Refusal::malformed(other.to_string())),
    }
}

/// Runs slow work on a blocking thread.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Refusal::internal(format!("seal: {error}")))
}

/// Maximum number of shares of one key.
const SHARES_MAX: i64 = 255;

/// Returns the error for an invalid number of shares or threshold.
pub fn invalid_config(why: &str) -> Refusal {
    Refusal::malformed(format!("invalid seal configuration: {why}"))
}

/// Parses the requested number of shares and the threshold. Returns `None` if neither was given.
pub fn share_config(context: &Context<'_>, shares: &str, threshold: &str) -> Result<Option<(u8, u8)>, Refusal> {
    share_numbers(context.params.int(shares)?, context.params.int(threshold)?)
}

/// Like [`share_config`], for numbers that are read already.
pub(crate) fn share_numbers(count: Option<i64>, needed: Option<i64>) -> Result<Option<(u8, u8)>, Refusal> {
    if count.is_none() && needed.is_none() {
        return Ok(None);
    }

    let count = count.unwrap_or(0);
    let needed = needed.unwrap_or(0);
    let wrong = [
        (count < 1, "shares must be at least one"),
        (needed < 1, "threshold must be at least one"),
        (count > 1 && needed == 1, "threshold must be greater than one for multiple shares"),
        (count > SHARES_MAX, "shares must be less than 256"),
        (needed > SHARES_MAX, "threshold must be less than 256"),
        (needed > count, "threshold cannot be larger than shares"),
    ];
    if let Some((_, why)) = wrong.iter().find(|(wrong, _)| *wrong) {
        return Err(invalid_config(why));
    }
    Ok(u8::try_from(count).ok().zip(u8::try_from(needed).ok()))
}

/// Refuses a request for shares or a root token that are encrypted to PGP keys, since they would be returned in clear.
/// Vault's clients send these parameters empty.
pub fn reject_pgp_keys(context: &Context<'_>) -> Result<(), Refusal> {
    // Vault reads the names of these requests in any case.
    for name in context.params.names() {
        let is_pgp = name.to_lowercase().contains("pgp");
        if is_pgp && context.params.strings(&name)?.is_some_and(|keys| !keys.is_empty()) {
            return Err(Refusal::malformed(format!(
                "shares and root tokens cannot be encrypted to PGP keys: leave {name} out, and encrypt the response yourself"
            )));
        }
    }
    Ok(())
}

/// Flushes the state. The node stops if that fails. Blocks.
pub(crate) fn make_durable(app: &App) -> Result<(), Refusal> {
    let flushed =
        app.store.make_durable().inspect_err(|error| app.fail(&format!("the state cannot be flushed: {error}")));
    flushed.map_err(storage)?;
    Ok(())
}

/// Opens the stored keys with `root`. It reads every row, so it runs on a blocking thread.
pub(crate) async fn open_with(app: &App, root: RootKey) -> Result<Result<OpenedKeys, OpenError>, Refusal> {
    let store = app.store.clone();
    blocking(move || seal::open_with(&store.reader().map_err(|_| OpenError::Unreadable)?, root)).await
}
