//! Errors of external stores.

/// The reason why a store operation failed. Never contains a secret value or a credential.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Fault {
    /// There is no such secret or version.
    #[error("there is no such secret or version")]
    Absent,
    /// The version is deleted. Holds the store's version metadata as JSON, if it sent any.
    #[error("the version is deleted")]
    Deleted(Option<Box<str>>),
    /// The version is destroyed. Holds the store's version metadata as JSON, if it sent any.
    #[error("the version is destroyed")]
    Destroyed(Option<Box<str>>),
    /// The current version is not the one that the write expected.
    #[error("the current version is not the expected one")]
    CasMismatch,
    /// The request is invalid. Holds the store's message.
    #[error("the store refuses the request: {0}")]
    Invalid(Box<str>),
    /// The store rejects Keyward's own credentials, or they lack permission.
    #[error("the store refuses this server: {0}")]
    Forbidden(&'static str),
    /// The store cannot be reached, is sealed or too slow, or its certificate is not trusted. Nothing was changed.
    #[error("the store is not available: {0}")]
    Unavailable(&'static str),
    /// A write was sent, and no response shows whether it was done.
    #[error("the store did not confirm the change ({0}): it may have been done, so check before you retry")]
    Unconfirmed(&'static str),
    /// The response is invalid. For files, the message gives the position of the error.
    #[error("the store returned data that cannot be read: {0}")]
    Protocol(Box<str>),
    /// This kind of store does not support the operation.
    #[error("the store cannot do this: {0}")]
    Unsupported(&'static str),
}

impl Fault {
    /// The store accepts Keyward's credentials, but their policies deny the request.
    pub const DENIED: Self = Self::Forbidden("its policies do not allow this");

    /// Whether the store did not work, as opposed to rejecting one request.
    pub fn is_failure(&self) -> bool {
        matches!(self, Self::Forbidden(_) | Self::Unavailable(_) | Self::Unconfirmed(_) | Self::Protocol(_))
    }
}
