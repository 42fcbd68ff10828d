//! Resolves an event to the path of its secret, for a caller who may know it.
//!
//! Event streams learn of a command only by the rows that it changed, which have no readable names. `locate` finds the
//! paths once for all streams, and each stream's `ChangeFilter` decides what its caller may learn. A change of
//! attributes can take away the very right to see its event. So it also writes a marker row with the earlier
//! attributes, by which those who could read the secret until then are told.

use std::sync::Arc;

use keyward_core::authorization::rights::Rights;
use keyward_core::authorization::secret::{Authorization, Authorizer, Change};
use keyward_core::error::Refusal;
use keyward_core::runtime::events::change::{BufferedChange, ChangedSecret, ChangedSecrets, Pruned, Rows};
use keyward_core::runtime::events::mark_attributes;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::Tables;
use keyward_core::tables::mounts::Mount;
use keyward_kv::{Attributes, SecretRecord};
use keyward_model::{Id, OrderBy as _, Row, Table};
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_state::draft::open;
use keyward_state::error::storage;
use serde::{Deserialize, Serialize};

use super::{KV2, Readable, rows};

/// The label that shortens the time for which clients serve a secret from their cache, in seconds.
pub const CACHE_TTL_LABEL: &str = "cache_ttl_seconds";
/// The label that shortens the time for which clients serve an expired copy in an outage, in seconds.
pub const CACHE_MAX_STALE_LABEL: &str = "cache_max_stale_seconds";

/// Decides which changes of secrets one caller learns of. It holds the caller's rights, so it is for one batch.
pub struct ChangeFilter<'a> {
    authorizer: Authorizer<'a>,
    rights: Rights<'a>,
    tables: Arc<Tables>,
}

/// The part of a change that a caller may learn.
#[derive(Debug)]
pub enum Disclosure {
    /// The caller may read the secret's current version or its metadata.
    Named(KnownSecret),
    /// The caller may read only versions that it names by their number: see [`ChangeFilter::may_read_version`].
    Pinned(KnownSecret),
    /// The caller could read the secret until this change.
    Lost(KnownSecret),
    /// The caller may not know the secret or gets another event, or a later change has removed it.
    Hidden,
    /// The secret cannot be determined, so it may be one that the caller reads.
    Unknown,
}

/// A changed secret.
#[derive(Debug)]
pub struct KnownSecret {
    /// Its mount.
    pub mount: Arc<Mount>,
    /// Its path below the mount.
    pub path: String,
    /// The versions that it has lost to new ones.
    pub pruned: Option<Pruned>,
}

/// The properties of a secret that decide who may read it and how long it may be cached.
#[derive(PartialEq)]
pub(super) struct Caching {
    attributes: Attributes,
    is_rotating: bool,
    labels: [Option<String>; 2],
}

/// The body of the marker row of changed attributes.
#[derive(Serialize, Deserialize)]
struct AttributesMarker {
    mount: Id,
    path: String,
    before: Attributes,
    was_rotating: bool,
    /// The change has its own event, so the marker is only for those who lose a right by it.
    has_event: bool,
}

/// Tells the watchers who lose `record` by its removal, or by the start or end of its rotation. Rules see other
/// attributes afterwards, and may hide the event of that change.
pub(super) fn announce_loss(
    draft: &mut Draft<'_>,
    mount: Id,
    path: &str,
    record: &SecretRecord,
) -> Result<(), Refusal> {
    Caching::of(record).mark(draft, mount, path, true)
}

impl Caching {
    fn of(record: &SecretRecord) -> Self {
        let labels = [CACHE_TTL_LABEL, CACHE_MAX_STALE_LABEL].map(|name| record.custom_metadata.get(name).cloned());
        Self { attributes: record.attributes.clone(), is_rotating: record.rotation.is_some(), labels }
    }

    /// Reads them ahead of a change; `None` if the secret is new or such a change leaves them as they are.
    pub(super) fn before(
        draft: &mut Draft<'_>,
        authorization: &Authorization<'_, Change>,
    ) -> Result<Option<Self>, Refusal> {
        let change = authorization.operation();
        if !matches!(change, Change::UpdateMetadata(..) | Change::Lifecycle(_) | Change::AddVersions(_)) {
            return Ok(None);
        }
        Ok(rows::record_in(draft, authorization)?.as_ref().map(Self::of))
    }

    /// Tells watchers if `record` has others.
    pub(super) fn announce_change(
        self,
        draft: &mut Draft<'_>,
        mount: Id,
        path: &str,
        record: &SecretRecord,
    ) -> Result<(), Refusal> {
        if self == Self::of(record) { Ok(()) } else { self.mark(draft, mount, path, false) }
    }

    fn mark(self, draft: &mut Draft<'_>, mount: Id, path: &str, has_event: bool) -> Result<(), Refusal> {
        let before = self.attributes;
        let was_rotating = self.is_rotating;
        let marker = AttributesMarker { mount, path: path.to_owned(), before, was_rotating, has_event };
        mark_attributes(draft, &serde_json::to_vec(&marker).map_err(Refusal::internal)?)
    }
}

impl<'a> ChangeFilter<'a> {
    /// Creates the filter of a caller.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn new(authorizer: Authorizer<'a>) -> Result<Self, Refusal> {
        Ok(Self { authorizer, rights: authorizer.rights()?, tables: authorizer.worker().tables()? })
    }

    /// The caller's rights.
    pub fn rights(&self) -> &Rights<'a> {
        &self.rights
    }

    /// The secret that a change with this `resource_ref` is about.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn secret(&self, change: &BufferedChange, reference: &str) -> Result<Disclosure, Refusal> {
        #[expect(clippy::disallowed_methods, reason = "the name is authorized below")]
        let found = change.secrets(|rows| locate(self.authorizer.worker(), rows))?;
        let secret = match found.secrets.as_slice() {
            // Also if the mount was moved since, which changed the reference.
            [only] if !found.is_incomplete => Some(only),
            all => all.binary_search_by_key(&reference, |it| it.reference.as_str()).ok().and_then(|at| all.get(at)),
        };
        let Some(secret) = secret else {
            return Ok(if found.is_incomplete { Disclosure::Unknown } else { Disclosure::Hidden });
        };

        let mount = self.tables.mounts.get(&secret.mount_path).filter(|mount| mount.id == secret.mount);
        let Some(mount) = mount.or_else(|| self.mount(secret.mount)) else { return Ok(Disclosure::Hidden) };
        if self.is_out_of_reach(mount, &secret.path) {
            return Ok(Disclosure::Hidden);
        }

        let known = || KnownSecret { mount: Arc::clone(mount), path: secret.path.clone(), pruned: secret.pruned };
        let readable = Readable::new(self.authorizer, mount, &secret.path);
        Ok(if readable.has_all_events()? {
            Disclosure::Named(known())
        } else if readable.is_readable_by_number(None)? {
            Disclosure::Pinned(known())
        } else {
            Disclosure::Hidden
        })
    }

    /// Whether the caller may read this version of a [pinned](Disclosure::Pinned) secret.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn may_read_version(&self, secret: &KnownSecret, number: u64) -> Result<bool, Refusal> {
        Readable::new(self.authorizer, &secret.mount, &secret.path).is_readable_by_number(Some(number))
    }

    /// The secret whose attributes or cache labels have changed, by the marker row of that change.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn changed_attributes(&self, marker: &Row) -> Result<Disclosure, Refusal> {
        let keys = self.authorizer.worker().app.barrier.keyring()?;
        let opened = open(&keys, Table::SecretIds, marker).ok();
        let marker = opened.and_then(|opened| serde_json::from_slice(opened.body.expose()).ok());
        let Some(AttributesMarker { mount, path, before, was_rotating, has_event }) = marker else {
            return Ok(Disclosure::Unknown);
        };

        let Some(mount) = self.mount(mount).filter(|mount| !self.is_out_of_reach(mount, &path)) else {
            return Ok(Disclosure::Hidden);
        };

        let secret = KnownSecret { mount: Arc::clone(mount), path: path.clone(), pruned: None };
        let readable = Readable::new(self.authorizer, mount, &path);
        let may_know = readable.has_all_events()? || readable.is_readable_by_number(None)?;
        if may_know && !has_event {
            return Ok(Disclosure::Named(secret));
        }

        // What remains is told only to a caller who could read the secret before this change, and has lost a read by
        // it.
        let for_rules = keyward_cedar::Attributes { rotation_active: was_rotating, ..rows::for_rules(&before) };
        if !rows::is_disclosed(&before) || !readable.has_lost_a_read(&for_rules)? {
            return Ok(Disclosure::Hidden);
        }
        Ok(if may_know { Disclosure::Named(secret) } else { Disclosure::Lost(secret) })
    }

    fn mount(&self, id: Id) -> Option<&Arc<Mount>> {
        self.tables.mounts.by_id(id)
    }

    /// Whether ACL policies decide alone and have no `read` on the secret. Every stream sees every write and most may
    /// read few secrets, so this spares them the full decisions.
    fn is_out_of_reach(&self, mount: &Mount, path: &str) -> bool {
        let grants = |family: &str| {
            let route = [mount.path.as_str(), family, path].concat();
            self.rights.deciding_rule(Operation::Read, &route).is_some_and(|rule| rule.grants)
        };
        let by_acl_alone = self.rights.rule_evaluator().is_none() && !self.rights.policies().is_root();
        by_acl_alone && mount.kind == KV2 && !grants("data/") && !grants("metadata/")
    }
}

/// The secrets of one command, by the keys of its records and its rows in the index of ids.
pub(super) fn locate(worker: &Worker, changed: &Rows) -> Result<ChangedSecrets, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let tables = worker.tables()?;
    let reader = worker.reader();
    let decode = |row: &Row| rows::open_record(&keys, row).ok();
    let pruned = changed.pruned.iter().filter_map(|(row, erased)| Some((decode(row)?, *erased)));
    let pruned: Vec<_> = pruned.map(|(record, erased)| (record.id, pruned_versions(&record, erased))).collect();

    let mut found = ChangedSecrets { secrets: Vec::new(), is_incomplete: changed.is_truncated };
    let mut add = |row: &Row| {
        // A row that cannot be decrypted was sealed with a retired key.
        let Ok(opened) = open(&keys, Table::SecretIds, row) else {
            found.is_incomplete = true;
            return;
        };
        if let Some((id, path)) = rows::location(opened.body.expose())
            && let Some(mount) = tables.mounts.by_id(id)
        {
            let reference = mount.references(&keys, &path, None).resource;
            let mut losses = pruned.iter().filter(|(secret, _)| row.key == secret.0).map(|(_, versions)| *versions);
            let pruned = losses.next().map(|first| if losses.next().is_some() { Pruned::Unknown } else { first });
            found.secrets.push(ChangedSecret { mount: id, mount_path: mount.path.clone(), path, reference, pruned });
        }
    };
    changed.id_rows.iter().for_each(&mut add);

    for key in &changed.secrets {
        let Some(record) = reader.row(Table::Secrets, key).map_err(storage)?.as_ref().and_then(decode) else {
            continue;
        };
        if changed.id_rows.iter().any(|row| row.key == record.id.0) {
            continue;
        }
        if let Some(row) = reader.row(Table::SecretIds, &record.id.0).map_err(storage)? {
            add(&row);
        }
    }

    // A marker row repeats the path of a record, and has no pruned versions.
    found.secrets.order_by(|a, b| (&a.reference, a.pruned.is_none()).cmp(&(&b.reference, b.pruned.is_none())));
    found.secrets.dedup_by(|a, b| a.reference == b.reference);
    Ok(found)
}

/// `record` is the result of a write that erased this many values.
fn pruned_versions(record: &SecretRecord, erased: usize) -> Pruned {
    // An alias keeps a version beyond the limit, and then the erased one is an older one.
    let last = record.oldest.saturating_sub(1);
    if erased == 1 && last > 0 && record.version(last).is_none() { Pruned::Version(last) } else { Pruned::Unknown }
}
