//! Decides which lists, and which of their entries, count for a backup, and describes the result.

use std::io::Read;
use std::path::Path;

use keyward_api::destructions::{DestructionReport, ListStatus, RevivedSecret};
use keyward_core::error::Refusal;
use keyward_core::runtime::pause::Restored;
use keyward_crypto::{Keyring, RootKey};
use keyward_model::{Id, Timestamp};
use keyward_secrets::store::SecretStore;
use keyward_secrets::store::destroyed::{Destroyed, Revived};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};

use super::files::ListFile;
use super::list::{List, ListError, Parsed};
use super::restore::OWN_RECORD;
use super::shown;
use crate::format::{BackupError, Manifest, Unpacked};

/// A backup of an earlier format comes from a time in which destructions were not recorded.
const FIRST_RECORDED_FORMAT: u32 = 10;

/// Maximum number of secrets that a report lists. All are counted.
const REVIVED_LISTED_MAX: usize = 1000;

/// The facts about a backup that lists are compared with.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Origin {
    domain: Id,
    cluster: Id,
    format: u32,
    /// The time of its newest write.
    newest: Timestamp,
    created: Timestamp,
    /// The start of the cluster that made it, if that was a restore.
    restored: Option<Timestamp>,
}

/// The lists of one restore.
#[derive(Debug)]
pub(super) struct Assessment {
    origin: Origin,
    pub(super) report: DestructionReport,
    pub(super) lists: Vec<List>,
    /// Whether a file that may be a list of this installation cannot be used.
    has_unusable: bool,
}

/// Lists what a restore would bring back. Unpacks the backup into the empty directory `folder`.
///
/// # Errors
/// The backup is invalid, or with `apply` the restore would be refused.
pub fn preview(
    source: impl Read,
    folder: &Path,
    root: &RootKey,
    (files, apply): (&[ListFile], Option<bool>),
) -> Result<DestructionReport, String> {
    let work = || {
        let unpacked = Unpacked::new(source, folder, |_| Ok::<_, BackupError>(()))?;
        let keys = unpacked.open(root)?;
        let reader = unpacked.store.reader().map_err(BackupError::from)?;

        let origin = Origin::of(&unpacked.summary.manifest, &reader)?;
        let mut assessment = Assessment::new(origin, files, Some(&keys.keyring));
        assessment.decide(apply, false)?;
        assessment.list_revived(&keys.keyring, &reader, true)?;
        Ok::<_, Refusal>(assessment.report)
    };
    work().map_err(|refusal| match refusal {
        Refusal::Malformed(text) => text.to_string(),
        other => other.to_string(),
    })
}

impl Origin {
    pub(super) fn of(manifest: &Manifest, reader: &Reader) -> Result<Self, Refusal> {
        let Manifest { domain, cluster, format, newest, created, .. } = *manifest;
        let restored = Restored::load(reader)?.map(|restored| restored.at);
        Ok(Self { domain, cluster, format, newest, created, restored })
    }

    /// The time from which the entries of `list` count. A version that an earlier restore has brought back was
    /// destroyed before the backup, and must stay.
    fn counts_from(&self, list: &List) -> Timestamp {
        // In its own cluster a destroyed version never returns, so the result does not depend on the clock there.
        if list.cluster == self.cluster { self.restored.unwrap_or_default() } else { self.newest.min(self.created) }
    }

    /// Whether `list` is from a cluster that had its own state before the backup was made, such as a copy for tests.
    /// A recovery changes the cluster id, but continues the state.
    fn is_independent(&self, list: &List) -> bool {
        list.restored != self.restored && list.restored < Some(self.created)
    }
}

impl Assessment {
    /// Checks the files. Without `keys`, their signatures are not checked.
    pub(super) fn new(origin: Origin, files: &[ListFile], keys: Option<&Keyring>) -> Self {
        let report = DestructionReport { deferred: keys.is_none(), ..DestructionReport::default() };
        let mut this = Self { origin, report, lists: Vec::new(), has_unusable: false };
        for file in files {
            let mut status = ListStatus { name: file.name.clone(), ..ListStatus::default() };
            match file.content.as_ref().map(|content| Parsed::new(content)?.verify(origin.domain, keys)) {
                Ok(Ok(list)) if origin.is_independent(&list) && file.name != OWN_RECORD => {
                    // The list of a predecessor ends before the backup, and needs no warning.
                    if list.entries.iter().all(|entry| entry.at < origin.counts_from(&list)) {
                        continue;
                    }
                    status.problem = Some("it is from another cluster that ran when the backup was made".into());
                }
                Ok(Ok(list)) => {
                    status.made = Some(shown(list.made));
                    this.lists.push(list);
                }
                Ok(Err(error)) => {
                    this.has_unusable |= error != ListError::Foreign;
                    status.problem = Some(error.to_string());
                }
                Err(error) => {
                    this.has_unusable = true;
                    status.problem = Some(format!("it cannot be read: {error}"));
                }
            }

            this.report.lists.push(status);
        }

        let own_lists = this.lists.iter().filter(|list| list.cluster == origin.cluster);
        if let Some(own) = own_lists.max_by_key(|list| list.made) {
            // The list has a gap if recording began after the backup, or if retention dropped entries from after it.
            let began = if origin.format < FIRST_RECORDED_FORMAT { Some(own.coverage.since) } else { None };
            let gap = began.max(own.coverage.dropped_until).filter(|until| *until >= origin.newest.min(origin.created));
            this.report.complete_until = Some(shown(own.made));
            this.report.incomplete_before = gap.map(shown);
        }

        this
    }

    /// Decides whether destructions are applied, from the request or else from the setting.
    ///
    /// # Errors
    /// They are to be applied, and the list that is needed is unusable or missing.
    pub(super) fn decide(&mut self, wanted: Option<bool>, by_setting: bool) -> Result<(), Refusal> {
        self.report.applied = wanted.unwrap_or(by_setting);
        if !self.report.applied || self.report.complete_until.is_some() {
            return Ok(());
        }

        // An unusable file may be the list that is needed. With only the setting, a backup without any list is
        // restored.
        let is_missing = wanted == Some(true) && self.lists.is_empty();
        if !self.has_unusable && !is_missing {
            return Ok(());
        }

        let problem = |list: &ListStatus| Some(format!("{}: {}\n", list.name, list.problem.as_ref()?));
        Err(Refusal::malformed(format!(
            "destroyed versions cannot be erased again: there is no usable list of the cluster that made the backup; \
             nothing was changed\n{}name a list with -destructions=FILE, or restore with -apply-destructions=false",
            self.report.lists.iter().filter_map(problem).collect::<String>()
        )))
    }

    /// The destructions since the backup.
    pub(super) fn destroyed(&self) -> Destroyed {
        let mut destroyed = Destroyed::default();
        for list in &self.lists {
            let from = self.origin.counts_from(list);
            list.entries.iter().filter(|entry| entry.at >= from).for_each(|entry| destroyed.insert(entry.clone()));
        }
        destroyed
    }

    /// Finds the destroyed versions in the backup that `reader` reads, and adds them to the report. Blocks.
    pub(super) fn list_revived(
        &mut self,
        keys: &Keyring,
        reader: &Reader,
        with_paths: bool,
    ) -> Result<Vec<Revived>, Refusal> {
        let revived = SecretStore::revived(keys, reader, &self.destroyed())?;
        let listed = revived.iter().take(REVIVED_LISTED_MAX).map(|secret| RevivedSecret {
            path: (with_paths && secret.tenant.is_default()).then(|| format!("{}{}", secret.mount.path, secret.path)),
            secret_id: secret.id.map(Id::to_uuid),
            versions: secret.versions.clone(),
            scope: secret.scope,
            destroyed: shown(secret.at),
        });
        self.report.count = revived.len();
        self.report.secrets = listed.collect();
        Ok(revived)
    }
}
