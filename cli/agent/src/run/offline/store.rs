//! The encrypted file of one caller at one server.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keyward_api::Hidden;
use keyward_api::offline::AGE_S_MAX;
use keyward_crypto::bearer;
use keyward_model::{OsEntropy, SecretBytes};
use keyward_sdk::Error;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::contents::Contents;
use super::disk;

/// The end of the name of each copy.
const SUFFIX: &str = ".offline";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Store {
    folder: PathBuf,
    name: String,
    /// The caller's secret with the scope, so that a file of another caller, server or tenant does not open.
    key: Hidden,
}

impl Store {
    pub(super) fn new(folder: &Path, secret: &Hidden, scope: &[&str]) -> Self {
        let scope = digest(&scope.join("\0"));
        Self {
            folder: folder.to_owned(),
            name: format!("{}-{scope}{SUFFIX}", digest(secret.expose())),
            key: Hidden::new(["offline copy ", &scope, secret.expose()].concat()),
        }
    }

    /// `None` if there is no file.
    pub(super) fn load(&self) -> Result<Option<Contents>, Error> {
        let path = self.path();
        let sealed = disk::read(&path).map_err(|error| Error::file(&path, "cannot read", &error))?;
        let Some(sealed) = sealed else { return Ok(None) };

        let plain = bearer::open(self.key.expose(), &sealed).ok();
        let contents = plain.and_then(|plain| serde_json::from_slice::<Contents>(plain.expose()).ok());
        contents.map(Some).ok_or_else(|| Error::Local("it is damaged, or belongs to another login or server".into()))
    }

    /// Creates the folder.
    pub(super) fn prepare(&self) -> Result<(), Error> {
        disk::create_folder(&self.folder).map_err(|error| {
            let cause = Error::file(&self.folder, "cannot write to", &error);
            Error::Local(format!("{cause}; KEYWARD_OFFLINE_DIR names another folder"))
        })
    }

    /// Changes the contents under the lock. A damaged file counts as empty, and an empty one is removed.
    pub(super) fn update(&self, change: &mut dyn FnMut(&mut Contents)) -> Result<(), Error> {
        let _lock = disk::lock(&self.folder);
        let mut contents = self.load().ok().flatten().unwrap_or_default();
        change(&mut contents);

        // The files of replaced logins have no key any more, and none of their values is still permitted.
        let oldest = Duration::from_secs(AGE_S_MAX.into());
        disk::remove_where(&self.folder, &|name, age| name.ends_with(SUFFIX) && age > oldest).ok();

        let path = self.path();
        let written = if contents.is_empty() { disk::remove(&path) } else { self.write(&contents) };
        written.map_err(|error| Error::file(&path, "cannot write", &error))
    }

    fn write(&self, contents: &Contents) -> io::Result<()> {
        let mut plain = SecretBytes::new(Vec::new());
        serde_json::to_writer(&mut plain, contents)?;
        disk::write(&self.path(), &bearer::seal(self.key.expose(), plain.expose(), &OsEntropy))
    }

    fn path(&self) -> PathBuf {
        self.folder.join(&self.name)
    }
}

/// Removes the files of a secret in all scopes.
pub(super) fn delete_all(folder: &Path, secret: &Hidden) -> Result<(), Error> {
    let _lock = disk::lock(folder);
    let prefix = digest(secret.expose());
    let removed = disk::remove_where(folder, &|name, _| name.starts_with(&prefix));
    removed.map_err(|error| Error::file(folder, "cannot delete the offline copy in", &error))
}

/// Names a text without revealing it. The label separates it from other hashes of a token or secret id.
pub(super) fn digest(text: &str) -> String {
    hex::encode(&Sha256::new_with_prefix(b"keyward.offline\0").chain_update(text).finalize()[..16])
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::run::offline::contents::tests::filled;

    fn stored(folder: &Path, secret: &str, server: &str) -> Store {
        let store = Store::new(folder, &Hidden::new(secret), &[server]);
        store.update(&mut |contents| *contents = filled()).unwrap();
        store
    }

    #[test]
    fn a_file_opens_only_whole_and_for_its_caller_and_server() {
        let folder = tempfile::tempdir().unwrap();
        let own = stored(folder.path(), "ann", "one");
        let sealed = fs::read(own.path()).unwrap();
        assert!(own.load().unwrap().is_some());
        assert!(["hunter2", "secret/app"].iter().all(|text| !String::from_utf8_lossy(&sealed).contains(text)));

        let mut others = vec![Vec::new(), sealed[..sealed.len() - 1].to_vec()];
        for (secret, server) in [("ben", "one"), ("ann", "two")] {
            others.push(fs::read(stored(folder.path(), secret, server).path()).unwrap());
        }
        for at in (0..sealed.len()).step_by(17) {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            others.push(changed);
        }
        for other in others {
            fs::write(own.path(), other).unwrap();
            assert!(own.load().is_err());
        }

        delete_all(folder.path(), &Hidden::new("ann")).unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
