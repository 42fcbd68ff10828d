//! Copies versions from one secret to another. Each version is authorized by its number, and each value as a payload of
//! the destination.
//!
//! A copy has two halves. `take_versions`, or `fetch_versions` for an external store, opens the source's values into
//! `Versions`, with the labels and settings that go along. `Writer::add_versions` appends them to a local destination.
//! `History` is what a caller can learn about the source beforehand, without opening a value.

use std::collections::BTreeMap;

use keyward_core::authorization::secret::{
    Authorization, Change, Read, ReadMetadata, SecretSettings, VersionSelector, Versions,
};
use keyward_core::error::{NoDecision, Refusal};
use keyward_core::tables::mounts::Mount;
use keyward_kv::changes::{Cause, ChangeLog};
use keyward_kv::keys::{KeyChange, members};
use keyward_kv::{
    Attributes, CustomMetadata, DESCRIPTION, Deletion, MetadataChange, Operation, SecretRecord, Status, Verb, to_stored,
};
use keyward_model::{SecretBytes, Timestamp};
use keyward_providers::Fault;
use keyward_providers::kv::Value;
use keyward_state::Draft;
use keyward_usage::{Kind, ValueRead};

use super::lifecycle::expiry;
use super::variables::Served;
use super::write::{self, ChangeError, ChangeOutcome, Writer, append_version, current_cas, live, save};
use super::{SecretStore, canonical, keys, read, rows};

/// The parts of a secret's metadata that a copy needs.
#[derive(Debug, Default)]
pub struct History {
    /// The number of the current version; 0 if there is none.
    pub current: u64,
    /// The versions that have a readable value, in ascending order.
    pub readable: Vec<u64>,
    /// The versions that are neither deleted nor destroyed. Disabled ones are among them.
    pub undeleted: Vec<u64>,
    /// The readable versions that have an expiry.
    pub expiring: Vec<u64>,
    /// The custom metadata.
    pub labels: BTreeMap<String, String>,
    settings: SecretSettings,
    owner_team: Option<String>,
    /// The names of the custom aliases.
    aliases: Vec<String>,
}

impl History {
    fn of(record: SecretRecord, now: Timestamp) -> Self {
        let undeleted = record.stored().filter(|version| !version.is_deleted(now));
        let undeleted: Vec<u64> = undeleted.map(|version| version.number).collect();
        let is_live = |number: &u64| record.is_live(*number, now);
        let readable = undeleted.iter().copied().filter(is_live).collect();
        let expiring = record.expiries().into_keys().filter(is_live).collect();

        let deletions = record.versions.iter().filter_map(|version| match version.deletion {
            Deletion::Due(at) => Some((version.number, at)),
            Deletion::None | Deletion::Done(_) => None,
        });
        let settings = SecretSettings {
            max_versions: record.max_versions,
            cas_required: record.cas_required,
            metadata_cas_required: record.metadata_cas_required,
            delete_version_after: record.delete_version_after,
            deletions: deletions.collect(),
            log: record.log.clone(),
        };

        Self {
            current: record.current_number(),
            readable,
            undeleted,
            expiring,
            labels: record.custom_metadata,
            settings,
            owner_team: record.attributes.owner_team,
            aliases: record.aliases.custom.into_keys().collect(),
        }
    }

    /// Names the parts of this secret that the destination of its move lacks.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn not_moved(&self, write: &Authorization<'_, Change>) -> Result<Vec<&'static str>, Refusal> {
        let worker = write.worker();
        let found = rows::whole_record(worker, write.mount().id, write.path())?;

        // The rows of an external mount are the copies of a migration, and not the destination.
        let record = if write.mount().is_local() { found } else { None };
        Ok(self.missing_in(record, worker.app.barrier.effective_now()))
    }

    /// A secret in an external store has no record, and gets only versions and labels.
    fn missing_in(&self, record: Option<SecretRecord>, now: Timestamp) -> Vec<&'static str> {
        let is_local = record.is_some();
        let other = record.map(|record| Self::of(record, now)).unwrap_or_default();
        let present = other.settings.parameters();
        let settings =
            self.settings.parameters().into_iter().map(|(name, value)| (name, present.get(name) != Some(&value)));
        let others = [
            ("owner team", self.owner_team.is_some() && self.owner_team != other.owner_team),
            ("custom aliases", self.aliases.iter().any(|name| !other.aliases.contains(name))),
            ("oldest versions", is_local && other.readable.len() < self.readable.len()),
        ];
        settings.chain(others).filter_map(|(name, is_missing)| is_missing.then_some(name)).collect()
    }

    /// Checks that an external store can take the versions up to `last`.
    ///
    /// # Errors
    /// One of them has an expiry.
    pub fn check_exportable(&self, last: u64) -> Result<(), Refusal> {
        if self.expiring.iter().any(|number| *number <= last) { Err(expiry::not_kept()) } else { Ok(()) }
    }
}

/// Whether a mount is KV version 1, in this server or in an external store.
pub fn is_kv1(mount: &Mount) -> bool {
    mount.has_secrets() && !mount.has_uris() && !mount.is_fixed()
}

impl SecretStore {
    /// Like [`SecretStore::read`], in a mount of either KV version.
    ///
    /// # Errors
    /// As [`SecretStore::read`].
    pub async fn read_any(read: &Authorization<'_, Read>) -> Result<Value, Refusal> {
        if !read.mount().is_local() || !is_kv1(read.mount()) {
            return Self::read(read).await;
        }
        read.mount().ensure_readable()?;
        Ok(Value { data: Self::read_entry(read)?, version: None, metadata: None })
    }

    /// Like [`SecretStore::read_any`], for a value that is then written to another secret. Counts it as copied.
    ///
    /// # Errors
    /// As [`SecretStore::read`].
    pub async fn take(read: &Authorization<'_, Read>) -> Result<Value, Refusal> {
        let value = Self::read_any(read).await?;
        let mount = read.mount();
        let obtained = match &value.version {
            _ if !mount.is_local() => read::external_version(read, &value),
            None => ValueRead::by_path(Kind::Unversioned, mount, read.path()),
            Some(version) => {
                let record = rows::record(read.worker(), mount.id, read.path())?;
                let mut obtained = read::local_version(read, &record.ok_or(Fault::Absent)?, version.number);
                if let Some(key) = &read.operation().key {
                    obtained.version = obtained.version.with_key(key);
                }
                obtained
            }
        };
        keyward_usage::count(read, &obtained);
        Ok(value)
    }

    /// Checks that a KV version 1 secret of this server does not exist, in place of a check-and-set.
    ///
    /// # Errors
    /// [`Fault::CasMismatch`]
    pub fn check_absent(draft: &mut Draft<'_>, write: &Authorization<'_, Change>) -> Result<(), Refusal> {
        let exists = rows::exists_in(draft, rows::tree(write)?, write.path())?;
        if exists { Err(Fault::CasMismatch.into()) } else { Ok(()) }
    }

    /// Like [`SecretStore::check_absent`], for an external store.
    ///
    /// # Errors
    /// [`Fault::CasMismatch`], or an error from the store.
    pub async fn check_absent_in_store(write: &Authorization<'_, Change>) -> Result<(), Refusal> {
        if write::exists(write).await? { Err(Fault::CasMismatch.into()) } else { Ok(()) }
    }

    /// The versions and labels of a secret in any mount with versions.
    ///
    /// # Errors
    /// [`Fault::Absent`], or an error from the external store.
    pub async fn history(authorization: &Authorization<'_, ReadMetadata>) -> Result<History, Refusal> {
        let now = authorization.worker().app.barrier.effective_now();
        if authorization.mount().is_local() {
            return Ok(History::of(Self::record(authorization)?.ok_or(Fault::Absent)?, now));
        }

        let metadata = Self::metadata(authorization).await?;
        let live_versions =
            metadata.versions.iter().filter(|version| !version.destroyed && version.deletion.is_none_or(|at| at > now));
        let readable: Vec<u64> = live_versions.map(|version| version.number).collect();
        let deletions = metadata.versions.iter().filter_map(|version| Some((version.number, version.deletion?)));
        let raw: serde_json::Value = serde_json::from_str(&metadata.raw_json).unwrap_or_default();
        let settings = SecretSettings {
            max_versions: metadata.max_versions,
            cas_required: metadata.cas_required,
            metadata_cas_required: raw["metadata_cas_required"] == true,
            delete_version_after: metadata.delete_version_after,
            deletions: deletions.collect(),
            log: ChangeLog::default(),
        };

        Ok(History {
            settings,
            current: metadata.current,
            undeleted: readable.clone(),
            readable,
            labels: metadata.custom,
            ..History::default()
        })
    }

    /// Like [`History::not_moved`], for two secrets of this server in the command that moves one.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn not_moved(
        draft: &mut Draft<'_>,
        source: &Authorization<'_, ReadMetadata>,
        write: &Authorization<'_, Change>,
    ) -> Result<Vec<&'static str>, Refusal> {
        let record = rows::record_in(draft, source)?.ok_or(Fault::Absent)?;
        let destination = rows::record_in(draft, write)?;
        Ok(History::of(record, draft.now()).missing_in(destination, draft.now()))
    }

    /// Authorizes reading versions by their numbers, for the reason of `read`.
    ///
    /// # Errors
    /// The caller may not read one of them.
    pub fn authorize_versions<'a>(
        read: &Authorization<'a, Read>,
        numbers: impl Iterator<Item = u64>,
    ) -> Result<BTreeMap<u64, Authorization<'a, Read>>, Refusal> {
        let mut all = BTreeMap::<u64, Authorization<'a, Read>>::new();
        let mut pending = None;
        for number in numbers {
            // Deriving from an already pinned authorization avoids evaluating the rules again.
            let basis = all.values().next().unwrap_or(read);
            match basis.reauthorize(Read::new(VersionSelector::Number(number), read.operation().reason)) {
                // The remote decision point gets all versions in one batch.
                Err(refusal @ Refusal::NoDecision(NoDecision::Pending)) => pending = Some(refusal),
                pinned => drop(all.insert(number, pinned?)),
            }
        }

        pending.map_or(Ok(all), Err)
    }

    /// Opens the version that `read` names, including the effects of all earlier commands. With `metadata` the labels
    /// are included, and with `all` every other readable version.
    ///
    /// # Errors
    /// The version has no value, the caller may not read another version, or the values do not fit in the command.
    pub fn take_versions(
        draft: &mut Draft<'_>,
        read: &Authorization<'_, Read>,
        metadata: Option<&Authorization<'_, ReadMetadata>>,
        all: bool,
    ) -> Result<Versions, Refusal> {
        write::check_mount(draft, read)?;
        if is_kv1(read.mount()) {
            return take_entry(draft, read);
        }

        let (_, record) = rows::current(draft, rows::tree(read)?.mount, read.path())?.ok_or(Fault::Absent)?;
        rows::check_reason(&record.attributes, read.operation().reason)?;
        let now = draft.now();
        let current = live(&record, read::selector(&read.operation().version), now)?.number;
        read.audit().borrow_mut().version = Some(current);

        // The right to another secret's metadata does not open this one's labels.
        let history = match metadata {
            Some(metadata) if is_same_secret(read, metadata) => Some(History::of(record.clone(), now)),
            _ => None,
        };
        let others = Self::authorize_versions(read, other_versions(history.as_ref(), all, current))?;

        let mut values = Vec::new();
        let mut bytes = 0;
        let mut key_changes = Vec::new();
        for version in
            record.versions.iter().filter(|version| version.number == current || others.contains_key(&version.number))
        {
            let value = rows::open_in(draft, &record, version)?;
            bytes += value.expose().len();
            draft.check_size(bytes)?;
            if version.number == current {
                key_changes =
                    record.key_changes(version, value.expose(), &mut |it| rows::open_in(draft, &record, it).ok());
            }
            values.push((version.number, value));
        }

        // Counted only now, so that a copy that fails to open a version counts none.
        for (number, _) in &values {
            keyward_usage::count(read, &read::local_version(read, &record, *number));
        }

        Ok(Versions {
            key_changes,
            keep_numbers: all,
            description: record.custom_metadata.get(DESCRIPTION).cloned(),
            expiries: record.expiries(),
            classification: record.attributes.classification,
            ..versions(values, current, history)
        })
    }

    /// Like [`SecretStore::take_versions`], for an external store.
    ///
    /// # Errors
    /// As [`SecretStore::take_versions`], or an error from the store.
    pub async fn fetch_versions(
        read: &Authorization<'_, Read>,
        metadata: Option<&Authorization<'_, ReadMetadata>>,
        all: bool,
    ) -> Result<Versions, Refusal> {
        let history = match metadata.filter(|metadata| is_same_secret(read, metadata)) {
            Some(metadata) => Some(Self::history(metadata).await?),
            None => None,
        };

        let found = Self::take(read).await?;
        // An unversioned store is treated as having version 1.
        let current = found.version.as_ref().map_or(1, |version| version.number);
        let written = found.version.as_ref().map(|version| KeyChange::at(version.created));
        let key_changes = written.map(|change| vec![change; members(found.data.expose()).len()]).unwrap_or_default();
        let others = Self::authorize_versions(read, other_versions(history.as_ref(), all, current))?;

        let bytes_max = read.worker().app.barrier.node().command_bytes_max();
        let mut bytes = found.data.expose().len();
        let mut values = vec![(current, to_stored(found.data.expose()))];
        for (number, pinned) in &others {
            let Some(value) = Self::take_unless_gone(pinned).await? else { continue };
            bytes += value.expose().len();
            if bytes > bytes_max {
                return Err(Refusal::EntryTooLarge { bytes, bytes_max });
            }
            values.push((*number, value));
        }

        values.sort_unstable_by_key(|(number, _)| *number);
        read.audit().borrow_mut().version = Some(current);
        Ok(Versions { key_changes, keep_numbers: all, ..versions(values, current, history) })
    }

    /// A value in its stored form; `None` if the version was deleted or disabled since the history was read.
    ///
    /// # Errors
    /// As [`SecretStore::read`] for any other reason.
    pub async fn read_unless_gone(read: &Authorization<'_, Read>) -> Result<Option<SecretBytes>, Refusal> {
        unless_gone(Self::read_any(read).await)
    }

    /// Like [`SecretStore::read_unless_gone`], counted as [`SecretStore::take`] is.
    ///
    /// # Errors
    /// As [`SecretStore::read_unless_gone`].
    pub async fn take_unless_gone(read: &Authorization<'_, Read>) -> Result<Option<SecretBytes>, Refusal> {
        unless_gone(Self::take(read).await)
    }

    /// Checks ahead of a copy that the caller may give the destination these labels. With `must_be_new` the copy fails unless it
    /// creates the secret.
    ///
    /// # Errors
    /// The caller may not set these labels.
    pub async fn check_labels(
        write: &Authorization<'_, Change>,
        labels: &BTreeMap<String, String>,
        must_be_new: bool,
    ) -> Result<(), Refusal> {
        let worker = write.worker();
        let mount = write.mount();
        let present = if must_be_new {
            None
        } else if mount.is_local() {
            rows::record(worker, mount.id, write.path())?.map(|record| record.custom_metadata)
        } else {
            // An external store keeps its labels unless the source has some.
            write::exists(write).await?.then(BTreeMap::new)
        };
        authorize_labels(write, present.as_ref(), labels)
    }
}

/// The readable versions that a copy takes besides `current`: none, unless it takes `all`.
fn other_versions(history: Option<&History>, all: bool, current: u64) -> impl Iterator<Item = u64> {
    let readable: &[u64] = match history {
        Some(history) if all => &history.readable,
        _ => &[],
    };
    readable.iter().copied().filter(move |number| *number != current)
}

fn unless_gone(read: Result<Value, Refusal>) -> Result<Option<SecretBytes>, Refusal> {
    match read {
        Ok(found) => Ok(Some(to_stored(found.data.expose()))),
        Err(refusal) if matches!(refusal.problem().status, 404 | 410) => Ok(None),
        Err(refusal) => Err(refusal),
    }
}

/// Opens a KV version 1 secret as the only version of a copy.
fn take_entry(draft: &mut Draft<'_>, read: &Authorization<'_, Read>) -> Result<Versions, Refusal> {
    canonical(read.path())?;
    let value = rows::entry_in(draft, rows::tree(read)?, read.path())?.ok_or(Fault::Absent)?;
    keyward_usage::count(read, &ValueRead::by_path(Kind::Unversioned, read.mount(), read.path()));
    Ok(versions(vec![(1, to_stored(value.expose()))], 1, None))
}

/// These values, with the labels and settings of `history` and nothing else of their source.
pub(super) fn versions(values: Vec<(u64, SecretBytes)>, current: u64, history: Option<History>) -> Versions {
    let (settings, labels) = history.map(|history| (history.settings, history.labels)).unzip();
    Versions {
        values,
        current,
        key_changes: Vec::new(),
        keep_numbers: false,
        labels,
        description: None,
        expiries: BTreeMap::new(),
        settings: settings.unwrap_or_default(),
        classification: Attributes::UNSET.classification,
        cas: None,
    }
}

/// Changing the labels of an existing secret needs the right to its `metadata/` route. A new secret gets them with its first
/// version, unless a policy or rule refuses that route.
fn authorize_labels(
    write: &Authorization<'_, Change>,
    present: Option<&BTreeMap<String, String>>,
    labels: &BTreeMap<String, String>,
) -> Result<(), Refusal> {
    match present {
        None if labels.is_empty() => Ok(()),
        None => write.check_not_denied(&Change::set_labels(labels)),
        Some(present) if present == labels => Ok(()),
        Some(_) => write.reauthorize(Change::set_labels(labels))?.check_existence(true),
    }
}

fn is_same_secret<O, P>(one: &Authorization<'_, O>, other: &Authorization<'_, P>) -> bool {
    one.mount().id == other.mount().id && one.path() == other.path()
}

impl Writer<'_> {
    /// The caller becomes the author of the new versions.
    pub(super) fn add_versions(
        &self,
        draft: &mut Draft<'_>,
        versions: &Versions,
    ) -> Result<ChangeOutcome, ChangeError> {
        if versions.values.is_empty() {
            return Err(Refusal::internal("a copy was applied without authorizing its values").into());
        }

        let found = self.current(draft)?;
        let present = found.as_ref().map(|(_, record)| record);
        SecretRecord::check_cas(present, &self.config, versions.cas)?;

        // Otherwise a copy would free a value from the rules for its class.
        if let Some(present) = present {
            super::edit::check_class(versions.classification, present.attributes.classification)?;
        }

        if let Some(labels) = &versions.labels {
            authorize_labels(self.authorization, present.map(|present| &present.custom_metadata), labels)?;
        }

        let ((key, record), operation) = match found {
            Some(found) => (found, Operation::Update),
            None => {
                let (key, mut record) = rows::create(draft, self.mount, self.path)?;
                record.attributes.classification = versions.classification;
                if versions.labels.is_none() {
                    record.custom_metadata = self.description_label(versions)?;
                }
                ((key, record), Operation::Create)
            }
        };
        self.append_all(draft, &key, record, operation, versions)
    }

    /// The source's description as the labels of a new secret. The caller did not ask for it, so a policy that denies
    /// these labels does not fail the copy.
    fn description_label(&self, versions: &Versions) -> Result<BTreeMap<String, String>, Refusal> {
        let Some((text, authorizer)) = versions.description.as_ref().zip(self.authorization.authorizer()) else {
            return Ok(BTreeMap::new());
        };
        let labels = BTreeMap::from([(DESCRIPTION.to_owned(), text.clone())]);
        let is_denied =
            authorizer.is_explicitly_denied(self.authorization.mount(), self.path, &Change::set_labels(&labels))?;
        Ok(if is_denied { BTreeMap::new() } else { labels })
    }

    /// Like labels, settings go to a new secret unless a policy or rule denies them.
    fn may_adopt(&self, settings: &SecretSettings) -> Result<bool, Refusal> {
        let parameters = settings.parameters();
        if parameters.is_empty() {
            return Ok(false);
        }
        let Some(authorizer) = self.authorization.authorizer() else { return Ok(false) };

        let change = Change::ForwardMetadata(serde_json::json!(parameters).to_string(), Verb::Write);
        Ok(!authorizer.is_explicitly_denied(self.authorization.mount(), self.path, &change)?)
    }

    pub(super) fn append_all(
        &self,
        draft: &mut Draft<'_>,
        key: &[u8],
        mut record: SecretRecord,
        operation: Operation,
        versions: &Versions,
    ) -> Result<ChangeOutcome, ChangeError> {
        if let Some(labels) = versions.labels.as_ref().filter(|labels| **labels != record.custom_metadata) {
            let change = MetadataChange {
                custom_metadata: Some(CustomMetadata::Replace(labels.clone())),
                metadata_cas: Some(i64::try_from(record.metadata_version).unwrap_or(i64::MAX)),
                ..MetadataChange::default()
            };
            record.apply_metadata(&change, &self.config, draft.now())?;
        }

        let settings = &versions.settings;
        let adopts = operation == Operation::Create && self.may_adopt(settings)?;
        if adopts {
            record.max_versions = settings.max_versions;
            record.cas_required = settings.cas_required;
            record.metadata_cas_required = settings.metadata_cas_required;
        }

        let keeps_numbers = versions.keep_numbers && record.newest == 0;
        let has_log = versions.keep_numbers && settings.log != ChangeLog::default();
        // The destination would otherwise erase previous values while they arrive.
        record.log.has_edits |= has_log && settings.log.has_edits;

        let mut numbers = Vec::with_capacity(versions.values.len());
        for (number, value) in &versions.values {
            if keeps_numbers {
                record.newest = number.saturating_sub(1);
                record.log.keep_versions_of(&settings.log);
            }

            if adopts && settings.delete_version_after > 0 {
                // Each version keeps the time that it has left; one from before the setting is never deleted.
                let left_s = settings.deletions.get(number).map(|at| (at.seconds() - draft.now().seconds()).max(1));
                record.delete_version_after = left_s.unwrap_or(0);
            }

            let status = if *number <= versions.current { Status::Current } else { Status::Pending };
            let cas = current_cas(&record);
            let new = (status, self.caller.attribution(operation));
            super::rotation::lock::ensure_unlocked(&record)?;

            let served = Served::before(draft, &record);
            let added = append_version(draft, &mut record, &self.config, cas, new, value.expose())?;
            served.log(draft, &mut record, Cause::Write, self.caller.attribution(operation), None);
            if *number == versions.current {
                keys::inherit_changes(draft, &mut record, value.expose(), &versions.key_changes);
            }
            if let Some(at) = versions.expiries.get(number) {
                self.expire(draft, &mut record, added, *at)?;
            }
            numbers.push(added);
        }

        if adopts {
            record.delete_version_after = settings.delete_version_after;
        }
        if has_log && keeps_numbers {
            record.log = settings.log.clone();
        }
        save(draft, key, record, numbers)
    }
}
