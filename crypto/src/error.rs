//! Encryption and decryption errors.

/// An encryption or decryption error. Reveals nothing about the data that an attacker must not learn.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CryptoError {
    /// The data was modified or does not match its associated data. Deliberately gives no detail.
    #[error(
        "integrity check failed: the data was changed, moved or sealed elsewhere; restore it from a peer or a backup"
    )]
    Integrity,
    /// The blob is too short or of another kind.
    #[error("malformed sealed data; check that it is the right file and complete")]
    Malformed,
    /// The blob uses a cipher suite that this build does not allow.
    #[error("unknown algorithm suite {0}; a newer keyward wrote this, upgrade to read it")]
    UnknownSuite(u8),
    /// The blob uses a key epoch that is not in this keyring.
    #[error("unknown key epoch {0}; the keyring is older than the data, fetch the newest keyring")]
    UnknownEpoch(u32),
    /// The key of this epoch was destroyed on purpose.
    #[error("the key of epoch {0} was destroyed; data encrypted with it is unrecoverable")]
    DestroyedEpoch(u32),
    /// The active epoch cannot be destroyed.
    #[error("epoch {0} is the active one; rotate the keyring first, then destroy it")]
    ActiveEpoch(u32),
    /// The key is well-formed, but the data was encrypted with a different one.
    #[error("wrong key: the data is intact but was encrypted with a different key")]
    WrongKey,
    /// Argon2id parameters outside the bounds of [`crate::seal::PassphraseCost`].
    #[error(
        "passphrase cost out of bounds; memory from 8 KiB for each lane to 1 GiB in all, 1 to 64 passes, 1 to 16 lanes"
    )]
    CostOutOfBounds,
}
