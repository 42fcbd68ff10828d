//! A snapshot whose file is checked and whose keys are not given yet.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::{Secret, Timestamp};

use crate::barrier::{self, KEYRING, Keyring};
use crate::json::Json;
use crate::proto::Message;
use crate::snapshot::Store;
use crate::spool::Spool;
use crate::{Error, Foreign, Snapshot, archive, folder, shares};

/// The root key, as the seal has wrapped it.
const WRAPPED_ROOT_KEY: &str = "core/hsm/barrier-unseal-keys";
const SEAL_CONFIG: &str = "core/seal-config";

/// What keeps the root key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Seal {
    /// Unseal keys: give them to [`Sealed::unseal`].
    Shamir {
        /// How many there are.
        shares: u8,
        /// How many are needed.
        threshold: u8,
    },
    /// The transit engine of another server, whose address and key name stand in Vault's configuration file only.
    Transit {
        /// What `transit/decrypt/KEY` takes as `ciphertext`. Give its answer to [`Sealed::unseal_unwrapped`].
        ciphertext: String,
    },
}

/// A snapshot that is whole, and of a kind that can be read.
pub struct Sealed {
    spool: Arc<Spool>,
    seal: Seal,
    raft_index: Option<u64>,
    taken: Option<Timestamp>,
    cluster_name: Option<String>,
}

impl Sealed {
    /// Reads a snapshot file, or the folder of a stopped Vault with `file` storage, to its end. It is not needed afterwards.
    ///
    /// # Errors
    /// All that shows without keys: the file is cut, changed or something else; namespaces, seal-wrapped entries, another seal.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let unreadable = |source| Error::Read { path: path.to_owned(), source };
        let file = File::open(path).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.is_dir() {
            let (spool, newest) = folder::read(path)?;
            return Self::new(spool, None, newest);
        }
        Self::read(file, path)
    }

    /// The same for a snapshot that comes as a stream. Errors call it `name`.
    ///
    /// # Errors
    /// As [`Sealed::open`].
    pub fn read(stream: impl Read, name: &Path) -> Result<Self, Error> {
        let archive = archive::read(stream, name)?;
        Self::new(archive.spool, Some(archive.index), archive.taken)
    }

    /// What keeps the root key.
    pub fn seal(&self) -> &Seal {
        &self.seal
    }

    /// The cluster's name, where it stands in clear: OpenBao and older Vaults tell it only after [`Sealed::unseal`].
    pub fn cluster_name(&self) -> Option<&str> {
        self.cluster_name.as_deref()
    }

    /// The last entry of the Raft log that is in it: greater in a later snapshot of the same cluster. A folder has none.
    pub fn raft_index(&self) -> Option<u64> {
        self.raft_index
    }

    /// When the snapshot was taken, by the server's clock; for a folder, when its newest file was written. No entry is newer.
    pub fn taken(&self) -> Option<Timestamp> {
        self.taken
    }

    /// Opens it with unseal keys, each as [`check_key`](crate::check_key) takes it. After an error it can be tried again.
    ///
    /// # Errors
    /// [`Error::MalformedKey`], [`Error::DoubledKey`], [`Error::TooFewKeys`], [`Error::WrongKeys`], [`Error::TransitSeal`];
    /// [`Error::Entry`] for the keyring and the tables of mounts.
    pub fn unseal(&self, keys: &[Secret<String>]) -> Result<Snapshot, Error> {
        let Seal::Shamir { threshold, .. } = self.seal else { return Err(Error::TransitSeal) };
        let key = shares::combine(keys, threshold.into())?;
        let Some(wrapped) = wrapped_root_key(&self.spool)? else {
            // In clusters of early releases the shares make the root key itself.
            return self.with_root_key(&key)?.ok_or(Error::WrongKeys);
        };
        let root =
            barrier::decrypt(&key, &wrapped, b"").and_then(|list| root_key(list.expose())).ok_or(Error::WrongKeys)?;
        self.with_root_key(&root)?
            .ok_or_else(|| Error::entry("does not open with the root key: it was changed").at(KEYRING))
    }

    /// Opens it with the `plaintext` that the transit server answered for [`Seal::Transit`], in base64 as it came.
    ///
    /// # Errors
    /// [`Error::WrongUnwrappedKey`], [`Error::NotTransit`]; [`Error::Entry`] for the keyring and the tables of mounts.
    pub fn unseal_unwrapped(&self, plaintext: &Secret<String>) -> Result<Snapshot, Error> {
        if !matches!(self.seal, Seal::Transit { .. }) {
            return Err(Error::NotTransit);
        }
        let list = STANDARD.decode(plaintext.expose().trim()).ok().map(Secret::new);
        let root = list.and_then(|list| root_key(list.expose())).ok_or(Error::WrongUnwrappedKey)?;
        self.with_root_key(&root)?.ok_or(Error::WrongUnwrappedKey)
    }

    fn new(spool: Spool, raft_index: Option<u64>, taken: Option<Timestamp>) -> Result<Self, Error> {
        let config = spool.get(SEAL_CONFIG)?.ok_or(Foreign::File)?;
        let seal =
            Json::parse(&config).and_then(|config| seal(&config, &spool)).map_err(|error| error.at(SEAL_CONFIG))?;
        if !spool.below("namespaces/")?.is_empty() || !spool.below("core/namespaces/")?.is_empty() {
            return Err(Error::Namespaces);
        }
        if spool.has_seal_wrapped() {
            return Err(Error::SealWrapped);
        }
        let name =
            spool.get("core/cluster/local/name")?.and_then(|stored| Json::parse(&stored).ok()?.text("name").ok());
        Ok(Self { spool: Arc::new(spool), seal, raft_index, taken, cluster_name: name.filter(|name| !name.is_empty()) })
    }

    /// `None` if the keyring does not open with it.
    fn with_root_key(&self, root: &Secret<[u8; 32]>) -> Result<Option<Snapshot>, Error> {
        let sealed = self.spool.get(KEYRING)?.ok_or_else(|| Error::entry("is missing").at(KEYRING))?;
        let Some(keyring) = Keyring::unseal(root, &sealed).map_err(|error| error.at(KEYRING))? else { return Ok(None) };
        Snapshot::new(Store { spool: Arc::clone(&self.spool), keyring }, self.raft_index, self.taken).map(Some)
    }
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealed").field("raft_index", &self.raft_index).finish_non_exhaustive()
    }
}

fn seal(config: &Json, spool: &Spool) -> Result<Seal, Error> {
    let small =
        |name| u8::try_from(config.number(name)?).ok().filter(|number| *number > 0).ok_or_else(|| Error::field(name));
    match config.text("type")?.as_str() {
        "" | "shamir" => Ok(Seal::Shamir { shares: small("secret_shares")?, threshold: small("secret_threshold")? }),
        "transit" => {
            let ciphertext = wrapped_root_key(spool)?.and_then(|bytes| String::from_utf8(bytes).ok());
            Ok(Seal::Transit {
                ciphertext: ciphertext
                    .ok_or_else(|| Error::entry("holds no ciphertext of transit").at(WRAPPED_ROOT_KEY))?,
            })
        }
        other => Err(Error::OtherSeal(other.chars().take(40).collect())),
    }
}

fn wrapped_root_key(spool: &Spool) -> Result<Option<Vec<u8>>, Error> {
    let ciphertext = |stored: Vec<u8>| Ok(Message::parse(&stored)?.bytes(1)?.to_vec());
    spool.get(WRAPPED_ROOT_KEY)?.map(ciphertext).transpose().map_err(|error: Error| error.at(WRAPPED_ROOT_KEY))
}

/// The first of a JSON list of keys.
fn root_key(list: &[u8]) -> Option<Secret<[u8; 32]>> {
    barrier::key(serde_json::from_slice::<Vec<&str>>(list).ok()?.first()?)
}
