//! The read counts of a secret.

use keyward_core::authorization::secret::{Authorization, ReadMetadata};
use keyward_core::error::Refusal;
use keyward_providers::Fault;
use keyward_usage::{Readers, SecretKey};

use super::read::counted_version;
use super::{SecretStore, external};

impl SecretStore {
    /// The readers of a secret with versions, in the whole cluster. Reads of an earlier secret at the same path are
    /// left out.
    ///
    /// # Errors
    /// [`Fault::Absent`], or an error from the external store.
    pub async fn readers(authorization: &Authorization<'_, ReadMetadata>) -> Result<Readers, Refusal> {
        let (worker, mount) = (authorization.worker(), authorization.mount());
        if mount.is_local() {
            let record = Self::record(authorization)?.ok_or(Fault::Absent)?;
            let mut found = keyward_usage::readers(worker, SecretKey::of_id(record.id)).await?;
            found.lost_until = found.lost_until.filter(|until| *until >= record.created);
            return Ok(found);
        }
        let metadata = external::metadata(authorization).await?;
        let mut found = keyward_usage::readers(worker, SecretKey::of_path(mount.id, authorization.path())).await?;
        found.readers.retain(|reader| {
            reader.version.created.is_none_or(|created| created >= metadata.created)
                || metadata.versions.iter().any(|version| counted_version(version) == reader.version)
        });
        Ok(found)
    }
}
