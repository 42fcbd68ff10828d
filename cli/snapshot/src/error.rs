//! Snapshot errors. Messages never contain keys, tokens or values.

use std::path::PathBuf;

/// Error reading a snapshot or one of its items.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The snapshot file, or a file in the storage directory, cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The temporary file cannot be created, written or read.
    #[error("cannot store the encrypted entries in a temporary file: {0}; set TMPDIR to a directory with more space")]
    Spool(std::io::Error),
    /// The input is not a supported snapshot.
    #[error(transparent)]
    UnsupportedInput(#[from] UnsupportedInput),
    /// The file is truncated.
    #[error("the snapshot is truncated; copy it again, or take a new one")]
    Truncated,
    /// The file was modified or is corrupt. The string describes the failed check.
    #[error("the snapshot was changed or damaged: {0}; copy it again, or take a new one")]
    Corrupt(&'static str),
    /// A reader limit was exceeded.
    #[error("the snapshot has more than {limit} {what}, which is the supported maximum")]
    TooLarge {
        /// The quantity that is limited.
        what: &'static str,
        /// The limit.
        limit: u64,
    },
    /// The root key is protected by an auto-unseal service that Keyward lacks. The string is the seal type.
    #[error(
        "the snapshot is sealed by {0:?}, and recovery keys do not open it; move Vault to unseal keys with \
         `vault operator unseal -migrate` first, then take a new snapshot"
    )]
    OtherSeal(String),
    /// Unseal keys were given for a transit seal.
    #[error(
        "the snapshot is sealed by a transit server, and recovery keys do not open it; that server must unwrap its key"
    )]
    TransitSeal,
    /// Unseal keys were given for a seal by a cloud or a static key.
    #[error("the snapshot is sealed by a key service, and recovery keys do not open it")]
    KeyServiceSeal,
    /// The static key, or the one that a cloud returned, does not decrypt the snapshot.
    #[error("the seal's key does not open this snapshot; check the key, or take a new snapshot")]
    WrongDataKey,
    /// An unwrapped key was given for a Shamir seal.
    #[error("the snapshot is not sealed by a transit server; give its unseal keys")]
    NotTransit,
    /// The key at this position (starting at 1) is malformed.
    #[error(
        "unseal key {0} is neither 44 characters of base64 nor 64 or 66 of hex; check that it was copied completely"
    )]
    MalformedKey(usize),
    /// The keys at these positions (starting at 1) are the same share.
    #[error("unseal keys {0} and {1} are the same share; give each share once")]
    DuplicateKey(usize, usize),
    /// Fewer keys than the threshold.
    #[error("too few unseal keys: {given} given, {needed} are needed")]
    TooFewKeys {
        /// Number of keys given.
        given: usize,
        /// The threshold.
        needed: usize,
    },
    /// The keys are well-formed but do not decrypt the snapshot.
    #[error(
        "the unseal keys do not open this snapshot; one is mistyped, belongs to another Vault, or is from before or after a rekey"
    )]
    WrongKeys,
    /// The key returned by the transit server does not decrypt the snapshot.
    #[error(
        "the key that the transit server unwrapped does not open this snapshot; check the server and the key's name"
    )]
    WrongUnwrappedKey,
    /// Vault Enterprise has namespaces besides the root.
    #[error(
        "the snapshot has namespaces, which cannot be imported; move their secrets from the running server with `keyward migrate plan`"
    )]
    Namespaces,
    /// Vault Enterprise has wrapped entries with its seal.
    #[error(
        "the snapshot has seal-wrapped entries of Vault Enterprise; set `disable_sealwrap = true` or move to unseal keys with \
         `vault operator unseal -migrate`, then take a new snapshot"
    )]
    SealWrapped,
    /// An entry is missing or invalid.
    #[error("the stored entry {path:?} {problem}")]
    Entry {
        /// The entry's path in Vault's storage. Paths may contain token hashes, but never tokens.
        path: String,
        /// The problem, phrased to follow the path in a sentence.
        problem: String,
    },
}

/// The kind of input that was given instead of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnsupportedInput {
    /// An empty file.
    #[error("the file is empty; take a snapshot with `vault operator raft snapshot save FILE`")]
    Empty,
    /// One of Keyward's own backups.
    #[error("this is a backup of Keyward, not a snapshot of Vault; use `keyward operator restore`")]
    KeywardBackup,
    /// The output of `consul snapshot save`.
    #[error(
        "this is a snapshot of Consul; move Vault's data to file storage with `vault operator migrate`, and pass that directory"
    )]
    Consul,
    /// `vault.db` or `raft.db`.
    #[error(
        "this is a database file of Vault's Raft storage; start Vault on it, and use `vault operator raft snapshot save FILE`"
    )]
    Database,
    /// The directory that contains `vault.db`.
    #[error(
        "this is the data directory of Vault's Raft storage; start Vault on it, and use `vault operator raft snapshot save FILE`"
    )]
    RaftDirectory,
    /// Any other directory.
    #[error("this directory has no core/_keyring; pass the `path` of the `storage \"file\"` of an initialised Vault")]
    Directory,
    /// Any other file.
    #[error("this is not a Vault or OpenBao snapshot; take one with `vault operator raft snapshot save FILE`")]
    File,
}

impl Error {
    /// Creates an error for an invalid entry. The caller adds the path with [`Error::at`].
    pub(crate) fn entry(problem: impl Into<String>) -> Self {
        Self::Entry { path: String::new(), problem: problem.into() }
    }

    /// Creates an error for a field of the wrong type.
    pub(crate) fn field(name: impl std::fmt::Display) -> Self {
        Self::entry(format!("has an unreadable field {name}"))
    }

    /// Sets the entry's path, unless the error already has one.
    pub(crate) fn at(mut self, entry_path: &str) -> Self {
        if let Self::Entry { path, .. } = &mut self
            && path.is_empty()
        {
            entry_path.clone_into(path);
        }
        self
    }
}
