//! The secret and version that a read is counted for.

use keyward_model::{Id, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Identifies a secret without naming it. Reads and queries must derive it in the same way.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SecretKey(pub(crate) [u8; 16]);

impl SecretKey {
    /// The key of something with an id of its own, such as a KV version 2 secret that this server stores
    /// (`SecretRecord::id`). One that is deleted and created again has a new id, and so starts without readers.
    pub const fn of_id(id: Id) -> Self {
        Self(id.0)
    }

    /// The key of a secret without an id, such as one in an external store. `path` is relative to the mount.
    pub fn of_path(mount: Id, path: &str) -> Self {
        let digest = Sha256::new().chain_update(mount.0).chain_update(path).finalize();
        Self(std::array::from_fn(|index| digest[index]))
    }
}

/// A version of a secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Version {
    /// Its number; 0 where there are no versions.
    pub number: u64,
    /// Its creation time, where only that distinguishes it from a version of a deleted secret at the same path.
    pub created: Option<Timestamp>,
}

impl From<u64> for Version {
    fn from(number: u64) -> Self {
        Self { number, created: None }
    }
}
