//! An unsealed snapshot: its origin, and decrypted access to its entries by path.

use std::fmt;
use std::sync::Arc;

use keyward_model::{Secret, SecretBytes, Timestamp};

use crate::barrier::Keyring;
use crate::json::Json;
use crate::spool::Spool;
use crate::{Error, Mount, mounts};

/// An iterator that decrypts items one at a time, in storage path order. An error affects only that item.
pub type Items<'a, T> = Box<dyn Iterator<Item = Result<T, Error>> + Send + 'a>;

/// The product that wrote a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Product {
    /// HashiCorp Vault.
    Vault,
    /// OpenBao.
    OpenBao,
}

impl fmt::Display for Product {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Vault => "HashiCorp Vault",
            Self::OpenBao => "OpenBao",
        })
    }
}

/// Information about a snapshot's origin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotInfo {
    /// The product that wrote it.
    pub product: Product,
    /// The most recently installed version. Early releases did not record it.
    pub version: Option<String>,
    /// The cluster's name.
    pub cluster_name: String,
    /// The cluster's id: the same in all of its snapshots.
    pub cluster_id: String,
    /// As [`Sealed::raft_index`](crate::Sealed::raft_index).
    pub raft_index: Option<u64>,
    /// As [`Sealed::taken`](crate::Sealed::taken).
    pub taken: Option<Timestamp>,
}

/// An unsealed snapshot. Further methods are defined in the module for each kind of data.
pub struct Snapshot {
    pub(crate) store: Store,
    info: SnapshotInfo,
    mounts: Vec<Mount>,
    auth_mounts: Vec<Mount>,
}

impl Snapshot {
    pub(crate) fn new(store: Store, raft_index: Option<u64>, taken: Option<Timestamp>) -> Result<Self, Error> {
        let mounts = mounts::table(&store, "mounts")?;
        let auth_mounts = mounts::table(&store, "auth")?;
        let (cluster_name, cluster_id) = store
            .json("core/cluster/local/info", |info| Ok((info.text("name")?, info.text("id")?)))?
            .unwrap_or_default();
        let releases =
            store.objects("core/versions/", |_, note| Ok((note.time("TimestampInstalled")?, note.text("Version")?)));
        let version = releases.collect::<Result<Vec<_>, _>>()?.into_iter().max().map(|(_, version)| version);
        let openbao = store.spool.get("core/root-key")?.is_some()
            || mounts.iter().any(|mount| mount.plugin_version.ends_with(".bao"));
        let product = if openbao { Product::OpenBao } else { Product::Vault };

        Ok(Self {
            store,
            info: SnapshotInfo { product, version, cluster_name, cluster_id, raft_index, taken },
            mounts,
            auth_mounts,
        })
    }

    /// Returns information about the snapshot's origin.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// The secrets engines sorted by path, including built-in ones (see [`Mount::is_builtin`]).
    pub fn mounts(&self) -> &[Mount] {
        &self.mounts
    }

    /// The auth methods sorted by path, including `token/`.
    pub fn auth_mounts(&self) -> &[Mount] {
        &self.auth_mounts
    }

    /// The paths of the namespaces directly below the root. No other method returns their content.
    ///
    /// # Errors
    /// [`Error::Entry`], [`Error::Spool`].
    pub fn namespaces(&self) -> Result<Vec<String>, Error> {
        self.store.objects("core/namespaces/", |_, stored| stored.text("path")).collect()
    }

    /// How many entries a mount of any type has stored. Nothing is decrypted.
    ///
    /// # Errors
    /// [`Error::Spool`].
    pub fn entries(&self, mount: &Mount) -> Result<u64, Error> {
        self.store.count(&mount.folder)
    }

    /// Returns the built-in mount of this type.
    pub(crate) fn builtin(&self, kind: &str) -> Option<&Mount> {
        self.mounts.iter().find(|mount| mount.kind == kind)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("about", &self.info).finish_non_exhaustive()
    }
}

/// Decrypted access to entries by path.
pub(crate) struct Store {
    pub(crate) spool: Arc<Spool>,
    pub(crate) keyring: Keyring,
}

impl Store {
    /// Decrypts and decodes the entry at `path`, if it exists.
    pub(crate) fn get<T>(
        &self,
        path: &str,
        decode: impl FnOnce(SecretBytes) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let sealed = self.spool.get(path)?;
        sealed
            .map(|sealed| self.keyring.open(path, &sealed).and_then(decode).map_err(|error| error.at(path)))
            .transpose()
    }

    /// Like `get`, for a JSON object.
    pub(crate) fn json<T>(
        &self,
        path: &str,
        decode: impl FnOnce(Json) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        self.get(path, |value| decode(Json::parse(value.expose())?))
    }

    /// Reads an entry that is a plain string, such as a salt.
    pub(crate) fn text(&self, path: &str) -> Result<Option<Secret<String>>, Error> {
        self.get(path, |value| {
            Ok(Secret::new(str::from_utf8(value.expose()).map_err(|_| Error::entry("is not valid UTF-8"))?.to_owned()))
        })
    }

    pub(crate) fn count(&self, prefix: &str) -> Result<u64, Error> {
        Ok(self.spool.with_prefix(prefix)?.len() as u64)
    }

    /// Decrypts and decodes each entry under `prefix`. `decode` receives the rest of the path.
    pub(crate) fn items<'a, T: Send + 'a>(
        &'a self,
        prefix: &str,
        decode: impl Fn(&str, SecretBytes) -> Result<T, Error> + Send + 'a,
    ) -> Items<'a, T> {
        let skipped = prefix.len();
        or_error(self.spool.with_prefix(prefix).map(|numbers| -> Items<'a, T> {
            Box::new(numbers.map(move |number| {
                let (path, sealed) = self.spool.entry(number)?;
                let name = path.get(skipped..).unwrap_or_default();
                self.keyring.open(&path, &sealed).and_then(|value| decode(name, value)).map_err(|error| error.at(&path))
            }))
        }))
    }

    /// Like `items`, for JSON objects.
    pub(crate) fn objects<'a, T: Send + 'a>(
        &'a self,
        prefix: &str,
        decode: impl Fn(&str, Json) -> Result<T, Error> + Send + 'a,
    ) -> Items<'a, T> {
        self.items(prefix, move |name, value| decode(name, Json::parse(value.expose())?))
    }
}

/// Returns the items, or an iterator that yields only the error.
pub(crate) fn or_error<'a, T: Send + 'a>(items: Result<Items<'a, T>, Error>) -> Items<'a, T> {
    items.unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
}

/// Drops the `None` items.
pub(crate) fn present<'a, T: 'a>(items: Items<'a, Option<T>>) -> Items<'a, T> {
    Box::new(items.filter_map(Result::transpose))
}

/// Yields the members of each list.
pub(crate) fn flattened<'a, T: Send + 'a>(lists: Items<'a, Vec<T>>) -> Items<'a, T> {
    Box::new(lists.flat_map(|list| or_error(list.map(|list| -> Items<'a, T> { Box::new(list.into_iter().map(Ok)) }))))
}
