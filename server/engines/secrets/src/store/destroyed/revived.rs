//! Finds destroyed versions in an earlier state, and erases them again.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::runtime::events::mark_secret_path;
use keyward_core::tables::mounts::{self, Mount};
use keyward_crypto::Keyring;
use keyward_kv::{SecretRecord, Version};
use keyward_model::{Id, OrderBy as _, Table, Timestamp};
use keyward_state::Draft;
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::tenant::{Tenant, directory};
use keyward_storage::Reader;

use super::{Destruction, Scope, is_own_kv, record_removal, record_versions};
use crate::store::leaked::erased::note_values;
use crate::store::{SecretStore, rows, write};

/// Destructions that happened after a backup, by the id of their secret or mount.
#[derive(Debug, Default)]
pub struct Destroyed(BTreeMap<Id, Vec<Destruction>>);

/// A secret of an earlier state that was destroyed since, completely or in part.
#[derive(Debug)]
pub struct Revived {
    /// Its tenant.
    pub tenant: Tenant,
    /// Its mount.
    pub mount: Arc<Mount>,
    /// Its path in the mount.
    pub path: String,
    /// Its id; `None` in KV version 1.
    pub id: Option<Id>,
    /// The numbers of the destroyed versions.
    pub versions: Vec<u64>,
    /// The widest of its destructions.
    pub scope: Scope,
    /// The time of the last one.
    pub at: Timestamp,
}

impl Destroyed {
    /// Adds a destruction.
    pub fn insert(&mut self, destruction: Destruction) {
        self.0.entry(destruction.id).or_default().push(destruction);
    }

    /// Returns whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The destruction of a value in `mount`: of a version, or with `None` of a KV version 1 secret.
    pub(in crate::store) fn of(&self, mount: Id, version: Option<(&SecretRecord, &Version)>) -> Option<&Destruction> {
        let own = version.and_then(|(record, version)| {
            self.0.get(&record.id)?.iter().find(|entry| {
                entry.versions.contains(&version.into())
                    || (entry.scope == Scope::Secret && version.created <= entry.at)
            })
        });
        own.or_else(|| self.removal(mount, Scope::Mount))
    }

    /// Returns true if a destroyed version of this secret was written after `record`.
    pub(in crate::store) fn has_version_after(&self, record: &SecretRecord) -> bool {
        let mut versions = self.0.get(&record.id).into_iter().flatten().flat_map(|entry| &entry.versions);
        versions.any(|version| version.number > record.newest)
    }

    fn removal(&self, id: Id, scope: Scope) -> Option<&Destruction> {
        self.0.get(&id)?.iter().find(|entry| entry.scope == scope)
    }

    fn in_record(&self, tenant: Tenant, mount: &Arc<Mount>, path: String, record: &SecretRecord) -> Option<Revived> {
        let (versions, mut causes): (Vec<_>, Vec<_>) = record
            .stored()
            .filter_map(|version| Some((version.number, self.of(mount.id, Some((record, version)))?)))
            .unzip();

        // The secret as a whole goes only if none of its values remains.
        let is_whole = versions.len() == record.stored().count();
        let mut scope = Scope::Versions;
        if is_whole {
            causes.extend(self.removal(record.id, Scope::Secret));
            causes.extend(self.removal(mount.id, Scope::Mount));
            scope = causes.iter().map(|cause| cause.scope).max()?;
        }

        let at = causes.iter().map(|cause| cause.at).max()?;
        Some(Revived { tenant, mount: Arc::clone(mount), path, id: Some(record.id), versions, scope, at })
    }
}

impl SecretStore {
    /// The secrets in the state of `reader` that `destroyed` applies to, sorted by tenant and path. The caller decides who may see
    /// their names. Slow: call it on a thread of its own.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn revived(keys: &Keyring, reader: &Reader, destroyed: &Destroyed) -> Result<Vec<Revived>, Refusal> {
        let mut found = Self::revived_in(Tenant::DEFAULT, keys, reader, destroyed)?;
        if destroyed.is_empty() {
            return Ok(found);
        }
        for id in directory::ids(reader)? {
            let Some(record) = directory::by_id(keys, reader, id)? else { continue };
            let reader = reader.with_scope(record.tenant.scope());
            found.extend(Self::revived_in(record.tenant, &record.keys(keys), &reader, destroyed)?);
        }
        Ok(found)
    }

    fn revived_in(
        tenant: Tenant,
        keys: &Keyring,
        reader: &Reader,
        destroyed: &Destroyed,
    ) -> Result<Vec<Revived>, Refusal> {
        let record_at = |mount: &Mount, path: &str| {
            let row = reader.row(Table::Secrets, &rows::records(mount.id).key(keys, path)).map_err(storage)?;
            row.map(|row| rows::open_record(keys, &row)).transpose()
        };

        let mut found = Vec::new();
        let mut remaining = BTreeMap::new();
        for row in reader.children(Table::Mounts, &[], None, usize::MAX).map_err(storage)? {
            let mount = Arc::new(mounts::decode(open(keys, Table::Mounts, &row)?.body.expose())?);
            let removal = if is_own_kv(&mount) { destroyed.removal(mount.id, Scope::Mount) } else { None };
            let Some(removal) = removal else {
                remaining.insert(mount.id, mount);
                continue;
            };

            // A mount that is being upgraded has secrets of both KV versions.
            for path in rows::records(mount.id).scan(keys, reader, "")? {
                found.extend(
                    record_at(&mount, &path)?.and_then(|record| destroyed.in_record(tenant, &mount, path, &record)),
                );
            }

            // The entry without a name has the settings of a store.
            for path in rows::entries(mount.id).scan(keys, reader, "")?.into_iter().filter(|path| !path.is_empty()) {
                let mount = Arc::clone(&mount);
                let at = removal.at;
                found.push(Revived { tenant, mount, path, id: None, versions: Vec::new(), scope: Scope::Mount, at });
            }
        }

        // Looking up every destruction in every tenant would take the product of their numbers.
        let ids: Vec<Id> = if tenant.is_default() {
            destroyed.0.keys().copied().collect()
        } else {
            let own = reader.keys(Table::SecretIds, &[], None, usize::MAX).map_err(storage)?.into_iter();
            own.filter_map(|key| key.try_into().ok().map(Id)).filter(|id| destroyed.0.contains_key(id)).collect()
        };
        for id in ids {
            let Some(row) = reader.row(Table::SecretIds, &id.0).map_err(storage)? else { continue };
            let location = rows::location(open(keys, Table::SecretIds, &row)?.body.expose());
            let Some((mount, path)) = location.and_then(|(mount, path)| Some((remaining.get(&mount)?, path))) else {
                continue;
            };
            found.extend(record_at(mount, &path)?.and_then(|record| destroyed.in_record(tenant, mount, path, &record)));
        }

        found.order_by(|a, b| (&a.mount.path, &a.path).cmp(&(&b.mount.path, &b.path)));
        Ok(found)
    }

    /// Repeats a destruction that a restore has undone. It was authorized and approved when it first happened.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn erase_again(draft: &mut Draft<'_>, revived: &Revived) -> Result<(), Refusal> {
        let mount = revived.mount.id;
        let path = revived.path.as_str();
        let Some(id) = revived.id else {
            mark_secret_path(draft, mount, path)?;
            return rows::erase(draft, rows::entries(mount), path);
        };

        // A later secret at the same path has another id, and stays.
        let Some((key, before)) = rows::current(draft, mount, path)?.filter(|(_, record)| record.id == id) else {
            return Ok(());
        };

        // A rotation needs the record of its secret in order to end.
        let scope = if before.rotation.is_some() { Scope::Versions } else { revived.scope };
        match scope {
            Scope::Secret => write::remove(draft, mount, path),
            // The removal of a mount leaves the store that it was migrated from as it is, so it is not tracked.
            Scope::Mount => {
                mark_secret_path(draft, mount, path)?;
                record_removal(draft, (mount, path), &before)?;
                rows::erase(draft, rows::records(mount), path)
            }
            Scope::Versions => {
                let numbers: Vec<_> = revived.versions.iter().filter_map(|number| (*number).try_into().ok()).collect();
                let mut record = before.clone();
                record.destroy(&numbers).into_iter().for_each(|blob| draft.erase_version(blob));
                note_values(draft, &before, &mut record)?;
                record_versions(draft, (mount, path), &before, &record)?;
                rows::put_record(draft, &key, &record)
            }
        }
    }
}
