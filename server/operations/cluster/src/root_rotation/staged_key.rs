//! This node's key file during a rotation.
//!
//! The next key is durable beside the key file before its record leaves the node, and takes the file's place once that
//! record is applied. A failed attempt therefore leaves the key file as it was, and the node starts after a crash at
//! any step.

use std::path::Path;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_crypto::RootKey;
use keyward_model::{Id, SecretBytes};
use keyward_node::key_file;
use keyward_state::error::storage;
use keyward_state::seal::root::RootRotation;
use keyward_state::seal::{self, NewSeal, SealName, SealRecord, Seals};
use keyward_storage::Reader;
use parking_lot::{Mutex, MutexGuard};

use crate::seal_keys::{blocking, make_durable};

/// Serialises changes of the key file.
static KEY_FILE: Mutex<()> = Mutex::new(());

/// Wraps `root` with this node's next key file, if the installation has key files.
pub(super) async fn wrap(app: &Arc<App>, root: &Arc<RootKey>) -> Result<Option<SealRecord>, Refusal> {
    let app = Arc::clone(app);
    let root = Arc::clone(root);
    blocking(move || {
        let reader = app.store.reader().map_err(storage)?;
        let _guard = settle(&reader, &app.config.key_file(), app.cluster.node())?;

        let seals = Seals::load(&reader)?;
        let domain = app.barrier.keyring()?.domain();
        let entropy = app.barrier.entropy();
        if !seals.uses_key_files() {
            return Ok(None);
        }

        let mut key = key_file::ensure(&app.config, entropy).map_err(Refusal::unavailable)?;
        // Any other key was put there by the operator, as on a read-only mount.
        let is_enrolled = seals.unlock(SealName::KeyFile, &[SecretBytes::new(key.expose().to_vec())]).is_ok();
        if is_enrolled || is_stale(&reader, key.expose())? {
            key = key_file::stage(&app.config, &key, entropy).map_err(|error| {
                let remedy =
                    "if it is read-only or in memory, put a key there that was never used, and authorise with -key-file=OLD";
                Refusal::unavailable(format!("{error}\n{remedy}"))
            })?;
        }

        Ok(Some(NewSeal::KeyFile(key).wrap(&root, domain, entropy)?.0))
    })
    .await?
}

/// Makes the applied rotation survive a power loss, so that the old keys are not needed again, and puts the new key
/// file in place.
pub(super) async fn finish(app: &Arc<App>) -> Result<(), Refusal> {
    let app = Arc::clone(app);
    blocking(move || {
        make_durable(&app)?;
        settle(&app.store.reader().map_err(storage)?, &app.config.key_file(), app.cluster.node()).map(drop)
    })
    .await?
}

/// Puts the staged key in place if its record was applied, even if a later rotation has replaced that record. The key
/// file changes no further until the guard is dropped.
pub(crate) fn settle(reader: &Reader, path: &Path, node: Id) -> Result<MutexGuard<'static, ()>, Refusal> {
    let guard = KEY_FILE.lock();
    if let Some(key) = key_file::staged(path)
        && (Seals::load(reader)?.is_key_file_of(node, key.expose()) || is_stale(reader, key.expose())?)
    {
        key_file::promote(path).map_err(Refusal::unavailable)?;
        tracing::warn!("{}: this node has a new key file; copy it to a safe place", path.display());
    }
    Ok(guard)
}

/// Whether `key` opened an earlier root key.
pub(crate) fn is_stale(reader: &Reader, key: &[u8; 32]) -> Result<bool, Refusal> {
    let domain = seal::installation(reader)?.ok_or(Refusal::Sealed)?.domain;
    Ok(RootRotation::load(reader)?.is_some_and(|rotation| rotation.is_stale_key_file(domain, key)))
}
