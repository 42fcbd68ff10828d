//! Lookups that authorization decisions need. They run before any authorization, so their results must never reach a
//! caller. Clippy rejects every use that does not state which decision it serves.

use keyward_cedar::Attributes;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_kv::SecretRecord;
use keyward_model::{Id, Table};

use super::rows;

/// Whether a secret exists: a first write needs `create`, a later one `update`.
///
/// # Errors
/// Sealed, or the row cannot be read.
pub fn exists(worker: &Worker, session: &Session, mount: &Mount, path: &str) -> Result<bool, Refusal> {
    let tree = if mount.kind == "cubbyhole" { rows::entries(session.token.cubbyhole) } else { rows::tree_of(mount) };
    rows::exists(worker, tree, path)
}

/// The attributes that rules see: [`Attributes::ABSENT`] if there is no such secret.
///
/// # Errors
/// Sealed, or the row cannot be read.
pub fn attributes(worker: &Worker, mount: &Mount, path: &str) -> Result<Attributes, Refusal> {
    let record = rows::record(worker, mount.id, path, SecretRecord::decode_unattributed)?;
    let attributes = |record: SecretRecord| Attributes {
        rotation_active: record.rotation.is_some(),
        ..rows::for_rules(&record.attributes)
    };
    Ok(record.map_or(Attributes::ABSENT, attributes))
}

/// The mount id and the path of the secret with this id. Policies decide about the path.
///
/// # Errors
/// Sealed, or the row cannot be read.
pub fn locate(worker: &Worker, secret: Id) -> Result<Option<(Id, String)>, Refusal> {
    let opened = worker.app.barrier.read(worker.reader(), Table::SecretIds, &secret.0)?;
    Ok(opened.and_then(|opened| rows::location(opened.body.expose())))
}
