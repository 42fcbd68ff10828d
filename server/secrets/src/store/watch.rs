//! Resolves an event to the path of its secret.

use std::sync::Arc;

use keyward_core::authorization::secret::{Authorizer, Read, ReadMetadata, Reason, VersionSelector};
use keyward_core::error::Refusal;
use keyward_core::runtime::events::change::{BufferedChange, ChangedSecret};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_kv::SecretRecord;
use keyward_model::{Row, Table};
use keyward_state::draft::open;
use keyward_state::error::storage;

use super::{KV2, SecretStore, rows};

impl SecretStore {
    /// The mount and path of the secret that a change with this `resource_ref` is about, if the caller may read its metadata or
    /// its value.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn changed_secret(
        authorizer: Authorizer<'_>,
        change: &BufferedChange,
        reference: &str,
    ) -> Result<Option<(Arc<Mount>, String)>, Refusal> {
        let worker = authorizer.worker();
        #[expect(clippy::disallowed_methods, reason = "the name is authorized below")]
        let secret = match change.secrets(|keys, index_rows| locate(worker, keys, index_rows))? {
            // Also if the mount was moved since, which changed the reference.
            [only] => Some(only),
            several => several.iter().find(|secret| secret.reference == reference),
        };
        let tables = worker.tables()?;
        let found = secret
            .and_then(|secret| Some((tables.mounts.iter().find(|mount| mount.id == secret.mount)?, &secret.path)));
        let Some((mount, path)) = found else { return Ok(None) };
        Ok(may_know(authorizer, mount, path)?.then(|| (Arc::clone(mount), path.clone())))
    }
}

fn may_know(authorizer: Authorizer<'_>, mount: &Arc<Mount>, path: &str) -> Result<bool, Refusal> {
    if (mount.has_uris() || mount.is_database()) && authorizer.try_authorize(mount, path, ReadMetadata)?.is_some() {
        return Ok(true);
    }
    if authorizer.try_authorize(mount, path, Read::new(VersionSelector::Current, Reason::Disclose))?.is_none() {
        return Ok(false);
    }
    if mount.kind != KV2 {
        return Ok(true);
    }
    let record = rows::record(authorizer.worker(), mount.id, path, SecretRecord::decode_unattributed)?;
    Ok(record.is_none_or(|record| rows::check_reason(&record.attributes, Reason::Disclose).is_ok()))
}

/// The secrets of one command, by the keys of its records and its rows in the index of ids.
fn locate(worker: &Worker, record_keys: &[Vec<u8>], index_rows: &[Row]) -> Result<Vec<ChangedSecret>, Refusal> {
    let (keys, tables, reader) = (worker.app.barrier.keyring()?, worker.tables()?, worker.reader());
    let mut secrets = Vec::new();
    let mut add = |row: &Row| {
        // A row that cannot be decrypted was sealed with a retired key, so its event has no path.
        if let Ok(opened) = open(&keys, Table::SecretIds, row)
            && let Some((mount, path)) = rows::location(opened.body.expose())
            && let Some(found) = tables.mounts.iter().find(|found| found.id == mount)
        {
            let reference = found.references(&keys, &path, None).resource;
            secrets.push(ChangedSecret { mount, path, reference });
        }
    };
    index_rows.iter().for_each(&mut add);
    for key in record_keys {
        let Some(row) = reader.row(Table::Secrets, key).map_err(storage)? else { continue };
        let Ok(record) = rows::open_record(&keys, &row, SecretRecord::decode_unattributed) else { continue };
        if index_rows.iter().any(|row| row.key == record.id.0) {
            continue;
        }
        if let Some(row) = reader.row(Table::SecretIds, &record.id.0).map_err(storage)? {
            add(&row);
        }
    }
    Ok(secrets)
}
