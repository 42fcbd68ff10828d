//! Parses unseal keys from user input.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use keyward_crypto::shamir::{self, SHARE_BYTES};
use keyward_model::{Secret, SecretBytes};

use crate::Error;

/// Whether `text` is a well-formed unseal key, so that a prompt can retry immediately.
///
/// A key is base64 or hex. It may be surrounded by whitespace, quotes and a byte order mark, and prefixed with `Unseal
/// Key 1:`.
pub fn check_key(text: &str) -> bool {
    share(text).is_some()
}

/// Combines at least `needed` shares. A wrong result is detected only when the key is used.
pub(crate) fn combine(keys: &[Secret<String>], needed: usize) -> Result<Secret<[u8; 32]>, Error> {
    let mut shares: Vec<SecretBytes> = Vec::new();
    for (key, number) in keys.iter().zip(1..) {
        let share = share(key.expose()).ok_or(Error::MalformedKey(number))?;
        if let Some(earlier) = shares.iter().position(|other| other.expose() == share.expose()) {
            return Err(Error::DuplicateKey(earlier + 1, number));
        }
        shares.push(share);
    }
    if shares.len() < needed {
        return Err(Error::TooFewKeys { given: shares.len(), needed });
    }
    shamir::combine(&shares).map_err(|_| Error::WrongKeys)
}

fn share(text: &str) -> Option<SecretBytes> {
    let text = text
        .rsplit(':')
        .next()?
        .trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '"' | '\'' | ','));
    let bytes = match text.len() {
        64 | 66 => hex::decode(text).ok()?,
        _ => STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()?,
    };
    Some(Secret::new(bytes)).filter(|share| matches!(share.expose().len(), 32 | SHARE_BYTES))
}
