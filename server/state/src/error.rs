//! Why the state was not read or written.

use std::borrow::Cow;

use keyward_crypto::CryptoError;
use keyward_raft::SubmitError;
use keyward_storage::StoreError;

/// Why the state was not read or written. Texts of [`StateError::Busy`] and [`StateError::Invalid`] are for the caller;
/// those of [`StateError::Internal`] and [`StateError::Damaged`] are for the log, and quote no value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// There are no keys in memory.
    #[error("the server is sealed")]
    Sealed,
    /// This node does not lead, and nothing was changed.
    #[error("this node does not lead")]
    NotLeader,
    /// The write was begun, and whether it was done is not known.
    #[error("the outcome is not known")]
    OutcomeUnknown,
    /// It cannot be done now; the text says why, and whether to try again.
    #[error("{0}")]
    Busy(Cow<'static, str>),
    /// The write is larger than an entry of the log.
    #[error("a write of {bytes} bytes is over the {bytes_max} of one log entry")]
    TooLarge {
        /// Bytes of the write.
        bytes: usize,
        /// Bytes that fit.
        bytes_max: usize,
    },
    /// What was asked for is not possible.
    #[error("{0}")]
    Invalid(Cow<'static, str>),
    /// A defect, or a disk that cannot be read.
    #[error("{0}")]
    Internal(Cow<'static, str>),
    /// The data on this node's disk is not what it wrote.
    #[error("{0}")]
    Damaged(Cow<'static, str>),
}

impl StateError {
    /// A defect; `detail` is for the log.
    pub fn internal(detail: impl Into<Cow<'static, str>>) -> Self {
        Self::Internal(detail.into())
    }

    /// What was asked for is not possible.
    pub fn invalid(text: impl Into<Cow<'static, str>>) -> Self {
        Self::Invalid(text.into())
    }

    /// A row does not decode. Only the place of serde's error is kept, since its text may quote the value.
    #[expect(clippy::needless_pass_by_value, reason = "used as a function in map_err")]
    pub fn undecodable(what: &str, error: serde_json::Error) -> Self {
        Self::internal(format!("{what} does not decode, from byte {} on", error.column()))
    }
}

/// A storage error as an error of the state. The detail is for the log.
#[expect(clippy::needless_pass_by_value, reason = "used as a function in map_err")]
pub fn storage(error: StoreError) -> StateError {
    tracing::error!(error = %error, "the state database cannot be read");
    let detail = format!("storage: {error}");
    if matches!(error, StoreError::Corrupt { .. }) {
        StateError::Damaged(detail.into())
    } else {
        StateError::internal(detail)
    }
}

/// A failed seal as an error of the state: damaged or foreign data, never served.
pub fn integrity(error: CryptoError) -> StateError {
    tracing::error!(error = %error, "a row or version does not open: the data was changed outside of Keyward");
    let detail = format!("integrity: {error}");
    // The others say something of the keys: a keyring that was rotated a moment ago may not be the one at hand.
    match error {
        CryptoError::Integrity | CryptoError::Malformed | CryptoError::UnknownSuite(_) => {
            StateError::Damaged(detail.into())
        }
        _ => StateError::internal(detail),
    }
}

/// Why a command was not taken, as an error of the state.
pub(crate) fn submit(error: &SubmitError) -> StateError {
    match error {
        SubmitError::DiskFull { reserve_bytes } => {
            let mib = reserve_bytes.div_ceil(1 << 20);
            let text = format!("the disk is full: nothing was written; writes are taken again when {mib} MiB are free");
            StateError::Busy(text.into())
        }
        SubmitError::Overloaded => StateError::Busy("too many writes are under way; try again".into()),
        SubmitError::NotLeader { .. } => StateError::NotLeader,
        SubmitError::TooLarge { bytes, bytes_max } => StateError::TooLarge { bytes: *bytes, bytes_max: *bytes_max },
        SubmitError::Stopped => StateError::Busy("the node is stopping: nothing was written".into()),
        SubmitError::Unknown => StateError::OutcomeUnknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overwritten_header_counts_as_damage() {
        assert!(matches!(integrity(CryptoError::UnknownSuite(0x58)), StateError::Damaged(_)));
        assert!(matches!(integrity(CryptoError::UnknownEpoch(2)), StateError::Internal(_)));
    }
}
