//! The file that keeps a node's counts across a restart, encrypted like a row. A clean stop renames it, and the next
//! start renames it back, so the name shows whether it has every read.

use std::path::{Path, PathBuf};
use std::{fs, io};

use keyward_crypto::Keyring;
use keyward_model::{Entropy, Row, SecretBytes};
use keyward_node::files;

use crate::table::Table;

/// The table and key that the ciphertext is bound to. No row has them. A new layout needs a new key.
const BOUND_TO: (keyward_model::Table, &[u8]) = (keyward_model::Table::Config, b"file/read-counts/1");

#[derive(Debug)]
pub(crate) struct CountsFile {
    folder: PathBuf,
    running: PathBuf,
    stopped: PathBuf,
}

impl CountsFile {
    pub(crate) fn new(data: &Path) -> Self {
        let folder = data.join("usage");
        Self { running: folder.join("counts"), stopped: folder.join("counts.final"), folder }
    }

    /// Marks the file as in use. Returns whether the node was stopped cleanly.
    pub(crate) fn open(&self) -> io::Result<bool> {
        match fs::rename(&self.stopped, &self.running) {
            Ok(()) => fs::File::open(&self.folder)?.sync_all().map(|()| true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Marks the file as having every read.
    pub(crate) fn close(&self) -> io::Result<()> {
        fs::rename(&self.running, &self.stopped)
    }

    pub(crate) fn exists(&self) -> bool {
        self.running.exists()
    }

    pub(crate) fn load(&self, keyring: &Keyring) -> io::Result<Table> {
        let (table, key) = BOUND_TO;
        let body = fs::read(&self.running)?;
        let row = Row { key: key.to_vec(), rev: 0, group: Vec::new(), due: None, head: None, body };
        let plain = keyring.open_row(table, &row).map_err(io::Error::other)?;
        postcard::from_bytes(plain.expose()).map_err(io::Error::other)
    }

    /// Writes the result of [`encode`].
    pub(crate) fn save(&self, plain: &SecretBytes, keyring: &Keyring, entropy: &dyn Entropy) -> io::Result<()> {
        let (table, key) = BOUND_TO;
        files::create_private_dir(&self.folder)?;
        files::write_private(&self.running, &keyring.seal_row(table, key, 0, b"", None, None, plain.expose(), entropy))
    }
}

pub(crate) fn encode(table: &Table) -> io::Result<SecretBytes> {
    postcard::to_extend(table, Vec::with_capacity(64 * table.len())).map(SecretBytes::new).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use keyward_model::{Id, SeededEntropy, Timestamp};

    use super::*;
    use crate::table::Count;
    use crate::{SecretKey, Subject};

    #[test]
    fn the_file_is_encrypted_and_shows_how_the_node_stopped() {
        let (data, entropy) = (tempfile::tempdir().unwrap(), SeededEntropy::new(1));
        let (file, keyring) = (CountsFile::new(data.path()), Keyring::generate(Id([7; 16]), Timestamp(0), &entropy));
        let (mut table, key, subject) = (Table::default(), SecretKey([9; 16]), Subject::named("approle role web"));
        table.add(key, Count { version: 3.into(), subject, reads: 5, last_read: Timestamp(8) });
        table.add_gap(Timestamp(2));
        file.save(&encode(&table).unwrap(), &keyring, &entropy).unwrap();
        assert!(!file.open().unwrap(), "not closed");
        file.close().unwrap();
        assert!(file.open().unwrap());
        assert!(!file.open().unwrap(), "a crash after a clean stop");

        let (counts, lost_until) = file.load(&keyring).unwrap().of_secret(key);
        assert_eq!(
            (counts[0].subject.name(), counts[0].reads, lost_until),
            ("approle role web", 5, Some(Timestamp(2)))
        );
        let mut bytes = fs::read(&file.running).unwrap();
        assert!(!bytes.windows(7).any(|part| part == b"approle"));
        assert!(file.load(&Keyring::generate(Id([7; 16]), Timestamp(0), &entropy)).is_err());
        bytes.pop();
        fs::write(&file.running, bytes).unwrap();
        assert!(file.load(&keyring).is_err());
    }
}
