//! The error of every operation.

pub(crate) const MISSING_CONTEXT: &str = "missing 'context' for key derivation; the key was created using a derived key, \
    which means additional, per-request information must be included in order to perform operations with the key";
pub(crate) const AES_NOT_AUTHENTIC: &str = "cipher: message authentication failed";
pub(crate) const CHACHA_NOT_AUTHENTIC: &str = "chacha20poly1305: message authentication failed";

/// A failed operation. The message is Vault's where Vault has one, and never quotes key material or plaintext.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Vault responds to this failure with status 400.
    #[error("{0}")]
    Invalid(String),
    /// Vault responds to this failure with status 500, even if the request caused it.
    #[error("{0}")]
    Failed(String),
}

impl KeyError {
    /// Whether the key is derived, and the request has no context.
    pub fn lacks_context(&self) -> bool {
        matches!(self, Self::Invalid(text) | Self::Failed(text) if text == MISSING_CONTEXT)
    }

    /// Whether the key does not open the ciphertext.
    pub fn is_not_authentic(&self) -> bool {
        matches!(self, Self::Invalid(text) if text == AES_NOT_AUTHENTIC || text == CHACHA_NOT_AUTHENTIC)
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::Failed(message.into())
    }

    /// A library refused material that was checked before it was stored.
    pub(crate) fn damaged<E>(_: E) -> Self {
        Self::failed("the key material of this version is damaged")
    }
}

pub(crate) type Result<T> = std::result::Result<T, KeyError>;
