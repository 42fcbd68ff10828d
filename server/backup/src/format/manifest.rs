//! What a backup says about itself. All of it is readable without keys.

use keyward_crypto::RootKey;
use keyward_model::{Id, SecretBytes, StateSum, Table, Timestamp};
use keyward_state::seal::{self, KEY_FILE, SealRecord};
use keyward_storage::row_digest;
use serde::{Deserialize, Serialize};

use super::{BackupError, Item};

/// The first member of a backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// The layout of the file.
    pub keyward_backup: u32,
    /// The version of Keyward that made it.
    pub release: String,
    /// The format of the data.
    pub format: u32,
    /// The moment whose state it holds.
    pub created: Timestamp,
    /// The installation whose keys encrypt it. A restore keeps this id.
    #[serde(with = "keyward_node::uuid")]
    pub domain: Id,
    /// The cluster that made it. A restored cluster has a new id.
    #[serde(with = "keyward_node::uuid")]
    pub cluster: Id,
    /// The last log entry in it.
    pub index: u64,
    /// The root key, wrapped by each seal.
    pub seals: Vec<SealRecord>,
    /// The state sum, in hex.
    pub sum: String,
    /// The signature of the state sum, in hex.
    pub signature: String,
    /// The highest number of a version's blob.
    pub last_version: u64,
    /// The newest timestamp of a command.
    pub newest: Timestamp,
}

/// How much a backup holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Rows of all tables.
    pub rows: u64,
    /// Secrets of KV version 2.
    pub secrets: u64,
    /// Their versions that have a value.
    pub versions: u64,
    /// Secrets of KV version 1 and cubbyholes, and settings of mounts.
    pub entries: u64,
    /// Secrets engines and log-in methods.
    pub mounts: u64,
    /// ACL policies.
    pub policies: u64,
    /// Service tokens.
    pub tokens: u64,
}

/// A backup that was written or read to its end.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// What it says about itself.
    pub manifest: Manifest,
    /// How much it holds.
    pub totals: Totals,
    /// The size of the file.
    pub bytes: u64,
}

/// Counts and adds up items as they pass.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) totals: Totals,
    pub(super) sum: StateSum,
}

impl Manifest {
    /// The root key, if `keys` open any seal: the 32 bytes of a key file, a passphrase, or enough shares.
    ///
    /// # Errors
    /// [`BackupError::WrongKey`].
    pub fn root_key(&self, keys: &[SecretBytes]) -> Result<RootKey, BackupError> {
        seal::restore::root_key(&self.seals, self.domain, keys).map(|(root, _)| root).ok_or_else(|| self.wrong_key())
    }

    /// The error for keys that do not open this backup.
    pub fn wrong_key(&self) -> BackupError {
        BackupError::WrongKey(self.opened_by())
    }

    /// What opens it, in words: `a key file or 3 of 5 recovery shares`.
    pub fn opened_by(&self) -> String {
        let mut ways = Vec::new();
        for SealRecord { kind, shares, threshold, recovery, .. } in &self.seals {
            let way = match kind.as_str() {
                KEY_FILE => "a key file".to_owned(),
                "passphrase" => "the passphrase".to_owned(),
                _ => format!("{threshold} of {shares} {} shares", if *recovery { "recovery" } else { "unseal" }),
            };
            if !ways.contains(&way) {
                ways.push(way);
            }
        }
        ways.join(" or ")
    }
}

impl Tally {
    pub(super) fn add(&mut self, item: &Item) {
        let totals = &mut self.totals;
        let Item::Row(table, row) = item else {
            totals.versions += 1;
            return;
        };
        self.sum = self.sum.plus(row_digest(*table, row));
        totals.rows += 1;
        match table {
            Table::Secrets => totals.secrets += 1,
            Table::Entries => totals.entries += 1,
            Table::Mounts => totals.mounts += 1,
            Table::Policies => totals.policies += 1,
            Table::Tokens => totals.tokens += 1,
            _ => {}
        }
    }
}
