//! The secret IDs of a mount, for incidents.

use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::{Id, Timestamp};

use super::rows;
use super::secret_id::SecretId;

/// An unexpired secret ID.
#[derive(Debug)]
pub struct SecretIdInfo<'a> {
    /// The name of its role.
    pub role: &'a str,
    /// Its accessor.
    pub accessor: String,
    /// Its creation time.
    pub created: Timestamp,
    /// The ids of the role and its alias.
    pub holder: [Id; 2],
    /// The origins of its creator; empty if an earlier release or Vault made it.
    pub lineage: Vec<Id>,
}

/// Visits the secret IDs of a mount. Mounts of other types have none.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub async fn each(worker: &Worker, mount: &Mount, visit: &mut dyn FnMut(SecretIdInfo<'_>)) -> Result<(), Refusal> {
    if mount.kind != super::ENGINE.kind {
        return Ok(());
    }

    for name in rows::role_names(worker, mount.id)? {
        let Some(role) = rows::role(&mut Applied::of(worker)?, mount.id, &name)? else { continue };
        rows::each_secret_id(worker, role.id, &mut |secret| visit(info(mount, &name, &role.role_id, secret))).await?;
        tokio::task::yield_now().await;
    }

    Ok(())
}

/// Visits the stored secret IDs of a mount that have this text, also expired ones.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn with_text(
    worker: &Worker,
    mount: &Mount,
    text: &str,
    visit: &mut dyn FnMut(SecretIdInfo<'_>),
) -> Result<(), Refusal> {
    if mount.kind != super::ENGINE.kind {
        return Ok(());
    }

    let keys = worker.app.barrier.keyring()?;
    let mut state = Applied::of(worker)?;
    for name in rows::role_names(worker, mount.id)? {
        let Some(role) = rows::role(&mut state, mount.id, &name)? else { continue };
        if let Some(secret) = rows::secret_id(&mut state, &rows::secret_id_key(&keys, Some(&role), text))? {
            visit(info(mount, &name, &role.role_id, secret));
        }
    }

    Ok(())
}

fn info<'a>(mount: &Mount, role: &'a str, role_id: &str, secret: SecretId) -> SecretIdInfo<'a> {
    let holder = [origins::of_role(mount.id, role), origins::of_alias(mount.id, role_id)];
    SecretIdInfo { role, accessor: secret.accessor, created: secret.created, holder, lineage: secret.lineage }
}
