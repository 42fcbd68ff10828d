//! The seals of a state that comes from a backup.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_crypto::RootKey;
use keyward_model::{Id, SecretBytes};

use super::{SealRecord, context, of_keys};

/// The root key and the record that gave it, if `keys` open any of `records`, whichever node it belongs to.
pub fn root_key<'a>(records: &'a [SealRecord], domain: Id, keys: &[SecretBytes]) -> Option<(RootKey, &'a SealRecord)> {
    records.iter().find_map(|record| {
        let (seal, wrapped) = (of_keys(&record.kind, keys).ok()?, STANDARD.decode(&record.wrapped).ok()?);
        Some((seal.unwrap(&wrapped, &context(domain)).ok()?, record))
    })
}
