//! Why a snapshot cannot be read. No message contains a key, a token or a value.

use std::path::PathBuf;

/// Why a snapshot, or one item of it, cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file, or a file of the folder, cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file or folder.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The temporary file cannot be made, written or read.
    #[error("cannot keep the encrypted entries in a temporary file: {0}; set TMPDIR to a folder with more room")]
    Spool(std::io::Error),
    /// It is something else.
    #[error(transparent)]
    Foreign(#[from] Foreign),
    /// The file ends too early.
    #[error("the snapshot is cut off; copy it again, or take a new one")]
    Cut,
    /// The file is not as it was written; the text says what shows that.
    #[error("the snapshot was changed or damaged: {0}; copy it again, or take a new one")]
    Changed(&'static str),
    /// A limit of the reader is passed.
    #[error("the snapshot has more than {limit} {what}, which is the most that can be read")]
    TooLarge {
        /// What was counted.
        what: &'static str,
        /// The limit.
        limit: u64,
    },
    /// The root key is kept by a service other than a transit server; the text is the seal's type.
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
    /// An unwrapped key was given for a seal of shares.
    #[error("the snapshot is not sealed by a transit server; give its unseal keys")]
    NotTransit,
    /// The key with this number, counted from one, is none.
    #[error(
        "unseal key {0} is neither 44 characters of base64 nor 64 or 66 of hex; check that it was copied completely"
    )]
    MalformedKey(usize),
    /// Two keys, counted from one, are the same share.
    #[error("unseal keys {0} and {1} are the same share; give each share once")]
    DoubledKey(usize, usize),
    /// Fewer keys than the threshold.
    #[error("too few unseal keys: {given} given, {needed} are needed")]
    TooFewKeys {
        /// How many were given.
        given: usize,
        /// The threshold.
        needed: usize,
    },
    /// The keys are well formed, and do not open it.
    #[error("the unseal keys do not open this snapshot; one is wrong, of another Vault, or of before or after a rekey")]
    WrongKeys,
    /// What the transit server gave does not open it.
    #[error(
        "the key that the transit server unwrapped does not open this snapshot; check the server and the key's name"
    )]
    WrongUnwrappedKey,
    /// There are namespaces besides the root.
    #[error(
        "the snapshot has namespaces, which Keyward does not have; move their secrets from the running server with `keyward migrate plan`"
    )]
    Namespaces,
    /// Vault Enterprise has wrapped entries with its seal.
    #[error(
        "the snapshot has seal-wrapped entries of Vault Enterprise; set `disable_sealwrap = true` or move to unseal keys with \
         `vault operator unseal -migrate`, then take a new snapshot"
    )]
    SealWrapped,
    /// One entry is not what its place demands.
    #[error("the stored entry {path:?} {problem}")]
    Entry {
        /// Its path in Vault's storage. These hold hashes of tokens, never tokens.
        path: String,
        /// What is wrong, as the rest of a sentence.
        problem: String,
    },
}

/// What was given in place of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Foreign {
    /// A file of no bytes.
    #[error("the file is empty; take a snapshot with `vault operator raft snapshot save FILE`")]
    Empty,
    /// One of Keyward's own backups.
    #[error("this is a backup of Keyward, not a snapshot of Vault; use `keyward operator restore`")]
    KeywardBackup,
    /// What `consul snapshot save` writes.
    #[error(
        "this is a snapshot of Consul; move Vault's data to file storage with `vault operator migrate`, and give that folder"
    )]
    Consul,
    /// `vault.db` or `raft.db`.
    #[error(
        "this is a database file of Vault's Raft storage; start Vault on it, and use `vault operator raft snapshot save FILE`"
    )]
    Database,
    /// The folder that holds `vault.db`.
    #[error(
        "this is the data folder of Vault's Raft storage; start Vault on it, and use `vault operator raft snapshot save FILE`"
    )]
    RaftFolder,
    /// Any other folder.
    #[error("this folder has no core/_keyring; give the `path` of the `storage \"file\"` of an initialised Vault")]
    Folder,
    /// Any other file.
    #[error("this is no snapshot of Vault or OpenBao; take one with `vault operator raft snapshot save FILE`")]
    File,
}

impl Error {
    /// What a decoder finds wrong with a value. Its caller adds the path with [`Error::at`].
    pub(crate) fn entry(problem: impl Into<String>) -> Self {
        Self::Entry { path: String::new(), problem: problem.into() }
    }

    /// The field `name` is not of its type.
    pub(crate) fn field(name: impl std::fmt::Display) -> Self {
        Self::entry(format!("has an unreadable field {name}"))
    }

    /// Names the entry, unless the error is about another one.
    pub(crate) fn at(mut self, place: &str) -> Self {
        if let Self::Entry { path, .. } = &mut self
            && path.is_empty()
        {
            place.clone_into(path);
        }
        self
    }
}
