//! The file that keeps a node's counts across a restart, encrypted like a row. A clean stop renames it, and the next
//! start renames it back, so the name shows whether it has every read.

mod first_layout;

use std::path::PathBuf;
use std::{fs, io};

use keyward_crypto::Keyring;
use keyward_model::{Entropy, Row, SecretBytes, Timestamp};
use keyward_node::files;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::counter::{Counter, lock};
use crate::decisions::Log;
use crate::denied::DenialTable;
use crate::eviction::Lifetimes;
use crate::history::History;
use crate::table::Table;

/// The table and key that the ciphertext is bound to. No row has them. A new layout needs a new key.
const TABLE: keyward_model::Table = keyward_model::Table::Config;
const KEY: &[u8] = b"file/read-counts/2";
/// The same for the inputs of decisions. They have a file of their own, which older releases ignore.
const DECISIONS_KEY: &[u8] = b"file/decisions/1";
const DECISIONS_FILE: &str = "decisions";

/// The content of the file, in its order.
struct FileContent {
    history: History,
    lifetimes: Lifetimes,
    tables: Vec<Table>,
    denials: Vec<DenialTable>,
}

#[derive(Debug)]
pub(crate) struct CountsFile {
    folder: PathBuf,
    running: PathBuf,
    stopped: PathBuf,
}

impl CountsFile {
    pub(crate) fn new(folder: PathBuf) -> Self {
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

    /// Adds the file to the counts that were made before it could be decrypted. Adds nothing after an error.
    pub(crate) fn load(&self, keyring: &Keyring, counter: &Counter) -> io::Result<()> {
        let body = fs::read(&self.running)?;
        let mut row = Row { key: KEY.to_vec(), rev: 0, group: Vec::new(), due: None, head: None, body };
        let saved = if let Ok(plain) = keyring.open_row(TABLE, &row) {
            FileContent::decode(plain.expose(), counter)
        } else {
            row.key = first_layout::KEY.to_vec();
            let since = lock(&counter.history).since;
            first_layout::decode(keyring.open_row(TABLE, &row).map_err(io::Error::other)?.expose(), since)
        };
        saved.map_err(io::Error::other)?.add_to(counter);
        Ok(())
    }

    /// Adds the saved inputs of decisions to `log`.
    pub(crate) fn load_decisions(&self, keyring: &Keyring, log: &Log) -> io::Result<()> {
        let body = fs::read(self.folder.join(DECISIONS_FILE))?;
        let row = Row { key: DECISIONS_KEY.to_vec(), rev: 0, group: Vec::new(), due: None, head: None, body };
        let plain = keyring.open_row(TABLE, &row).map_err(io::Error::other)?;
        log.add_saved(postcard::from_bytes(plain.expose()).map_err(io::Error::other)?);
        Ok(())
    }

    /// Writes the inputs of decisions, and returns the size of their file.
    pub(crate) fn save_decisions(&self, log: &Log, keyring: &Keyring, entropy: &dyn Entropy) -> io::Result<usize> {
        log.save(|content| {
            let plain = SecretBytes::new(postcard::to_stdvec(content).map_err(io::Error::other)?);
            let sealed = keyring.seal_row(TABLE, DECISIONS_KEY, 0, b"", None, None, plain.expose(), entropy);
            files::create_private_dir(&self.folder)?;
            files::write_private(&self.folder.join(DECISIONS_FILE), &sealed).map(|()| sealed.len())
        })
    }

    /// Writes the counts that were made before `now`, and returns the size of the file.
    pub(crate) fn save(
        &self,
        counter: &Counter,
        now: Timestamp,
        keyring: &Keyring,
        entropy: &dyn Entropy,
    ) -> io::Result<usize> {
        counter.flush();
        let unsaved = counter.take_unsaved();
        let written = encode(counter, now).map_err(io::Error::other).and_then(|plain| {
            let sealed = keyring.seal_row(TABLE, KEY, 0, b"", None, None, plain.expose(), entropy);
            files::create_private_dir(&self.folder)?;
            files::write_private(&self.running, &sealed).map(|()| sealed.len())
        });
        written.inspect_err(|_| counter.mark_unsaved(unsaved))
    }
}

/// Holds one lock at a time.
fn encode(counter: &Counter, now: Timestamp) -> postcard::Result<SecretBytes> {
    fn part(value: &impl Serialize) -> postcard::Result<SecretBytes> {
        postcard::to_stdvec(value).map(SecretBytes::new)
    }
    let history = History { saved: Some(now), ..lock(&counter.history).clone() };
    let lifetimes = lock(&counter.lifetimes).clone();
    let tables = counter.tables.iter().map(|table| part(&*lock(table)));
    let denials = counter.denials.iter().map(|table| part(&*lock(table)));
    let parts = [part(&history), part(&lifetimes)].into_iter().chain(tables).chain(denials);
    let parts = parts.collect::<postcard::Result<Vec<_>>>()?;
    let mut plain = Vec::with_capacity(parts.iter().map(|part| part.expose().len()).sum());
    parts.into_iter().for_each(|part| plain.extend_from_slice(part.expose()));
    Ok(SecretBytes::new(plain))
}

impl FileContent {
    fn decode(mut plain: &[u8], counter: &Counter) -> postcard::Result<Self> {
        fn next<T: DeserializeOwned>(plain: &mut &[u8]) -> postcard::Result<T> {
            let (value, rest) = postcard::take_from_bytes(plain)?;
            *plain = rest;
            Ok(value)
        }
        Ok(Self {
            history: next(&mut plain)?,
            lifetimes: next(&mut plain)?,
            tables: counter.tables.iter().map(|_| next(&mut plain)).collect::<postcard::Result<_>>()?,
            denials: counter.denials.iter().map(|_| next(&mut plain)).collect::<postcard::Result<_>>()?,
        })
    }

    fn add_to(self, counter: &Counter) {
        lock(&counter.history).add_saved(self.history);
        {
            let mut lifetimes = lock(&counter.lifetimes);
            let recent = std::mem::replace(&mut *lifetimes, self.lifetimes);
            lifetimes.add_all(&recent);
        }
        for (table, saved) in counter.tables.iter().zip(self.tables) {
            let mut table = lock(table);
            let recent = std::mem::replace(&mut *table, saved);
            table.add_all(recent, &counter.lifetimes);
        }
        for (denied, times) in self.denials.into_iter().flat_map(|table| table.0) {
            counter.add_denials(denied, &times);
        }
    }
}

/// Serializes a `SmallVec`.
pub(crate) mod as_list {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use smallvec::{Array, SmallVec};

    pub(crate) fn serialize<A: Array<Item: Serialize>, S: Serializer>(
        list: &SmallVec<A>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list)
    }

    pub(crate) fn deserialize<'de, A: Array<Item: Deserialize<'de>>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<SmallVec<A>, D::Error> {
        Vec::deserialize(deserializer).map(SmallVec::from_vec)
    }
}

#[cfg(test)]
mod tests;
