//! The part of Vault's transit engine that a transit seal uses.

use serde::{Deserialize, Serialize};

use crate::Hidden;

/// The body of `POST <mount>/decrypt/<key>`.
#[derive(Debug, Serialize)]
pub struct DecryptRequest<'a> {
    /// The ciphertext, with its `vault:v1:` prefix.
    pub ciphertext: &'a str,
}

/// The `data` of the response to a [`DecryptRequest`].
#[derive(Debug, Default, Deserialize)]
pub struct Decrypted {
    /// The plaintext in base64.
    pub plaintext: Option<Hidden>,
}
