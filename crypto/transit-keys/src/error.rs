//! The error of every operation.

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
