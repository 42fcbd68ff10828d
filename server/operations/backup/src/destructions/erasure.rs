//! `sys/erasure/<mount>/<path>`: the places that may still hold the destroyed versions of a secret.
//!
//! The caller needs the right to this path, and the right to read the secret's metadata. A place counts as free of a
//! version only on evidence.

mod backups;
mod members;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use keyward_api::destructions::{BackupCopy, ErasedVersion, Erasure, MemberCopy};
use keyward_api::routes::backups::GET_ERASURE;
use keyward_core::authorization::secret::ReadMetadata;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::runtime::pause::Restored;
use keyward_kv::{SecretRecord, Status};
use keyward_model::{Id, OrderBy as _, Timestamp};
use keyward_node::config::Location;
use keyward_secrets::store::destroyed::{Coverage, Destruction, VersionId};
use keyward_secrets::store::{KV2, SecretStore};
use keyward_wire::response::ApiResponse;

use self::backups::Stored;
use self::members::Holding;
pub use self::members::LOG_AGE;
use super::shown;

/// Maximum number of versions in a response. With more, it is marked `truncated`.
const ERASURE_VERSIONS_MAX: usize = 100;
/// Maximum number of entries of the record that a request reads.
const ENTRIES_READ_MAX: usize = 1000;

/// A destroyed version, as the record and the secret's metadata have it.
#[derive(Clone, Copy, Debug)]
struct Subject {
    secret: Id,
    version: VersionId,
    destroyed: Option<Timestamp>,
    is_restored: bool,
}

/// Makes the report about the secret that the request was permitted for.
///
/// # Errors
/// The mount is not one of this cluster's KV version 2 mounts, a parameter is invalid, or a row cannot be read.
pub async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let now = context.worker.app.barrier.now();
    let authorization = context.authorization::<ReadMetadata>()?;
    if authorization.mount().kind != KV2 {
        return Err(Refusal::malformed(
            "destructions are recorded only for KV version 2 secrets that this cluster stores",
        ));
    }

    let wanted = context.input(&GET_ERASURE)?.version;
    if wanted == Some(0) {
        return Err(Refusal::malformed("`version` must be 1 or more"));
    }

    let record = SecretStore::record(&authorization)?;
    let entries = SecretStore::destructions(&authorization, ENTRIES_READ_MAX)?;
    let coverage = Coverage::load(&*context.keys()?, context.reader(), now)?;
    let restore = Restored::load(context.reader())?;
    let mut subjects = subjects(record.as_ref(), &entries);
    subjects.retain(|subject| wanted.is_none_or(|wanted| wanted == subject.version.number));

    let mut erasure = Erasure {
        exists: record.is_some(),
        complete_from: shown(coverage.complete_from()),
        truncated: subjects.len() > ERASURE_VERSIONS_MAX || entries.len() == ENTRIES_READ_MAX,
        unknown: unknown_places(worker.app.config.backup.destination.as_ref()),
        ..Erasure::default()
    };
    subjects.truncate(ERASURE_VERSIONS_MAX);

    if !subjects.is_empty() {
        let (members, stored) = tokio::join!(members::ask_all(worker), Stored::read(worker, &subjects, restore));
        let members = members?;
        let stored = stored?;
        erasure.destination = stored.as_ref().ok().and_then(Stored::location);
        erasure.unknown.extend(stored.as_ref().err().cloned());

        for subject in &subjects {
            let is_removed = record.as_ref().is_none_or(|record| record.id != subject.secret);
            let last_held = subject.last_held(restore).unwrap_or(now);
            erasure.versions.push(describe(subject, (is_removed, last_held), &members, stored.as_ref().ok(), now));
        }
    }

    respond(&GET_ERASURE, &erasure)
}

/// Joins the entries, the newest first, with the versions that the metadata shows as destroyed.
fn subjects(record: Option<&SecretRecord>, entries: &[Destruction]) -> Vec<Subject> {
    let mut found = BTreeMap::new();
    for entry in entries {
        for version in &entry.versions {
            let subject =
                Subject { secret: entry.id, version: *version, destroyed: Some(entry.at), is_restored: false };
            found.entry((entry.id, version.number, version.created)).or_insert(subject);
        }
    }

    for (secret, version) in record.iter().flat_map(|record| record.versions.iter().map(|version| (record.id, version)))
    {
        let key = (secret, version.number, version.created);
        if version.status == Status::Destroyed {
            found.entry(key).or_insert(Subject {
                secret,
                version: version.into(),
                destroyed: None,
                is_restored: false,
            });
        } else if let Some(subject) = found.get_mut(&key) {
            subject.is_restored = true;
            subject.version.blob = subject.version.blob.min(version.blob);
        }
    }

    let mut subjects: Vec<_> = found.into_values().collect();
    subjects.order_by_key(|subject| Reverse((subject.version.created, subject.version.number)));
    subjects
}

/// `stored` is `None` if the destination could not be listed.
fn describe(
    subject: &Subject,
    (secret_removed, last_held): (bool, Timestamp),
    members: &[members::Member],
    stored: Option<&Stored>,
    now: Timestamp,
) -> ErasedVersion {
    let verdicts: Vec<_> = members.iter().map(|member| member.verdict(last_held, subject.is_restored, now)).collect();
    let holding = stored.map(|stored| stored.holding(subject.version, last_held)).unwrap_or_default();

    // The end of each copy, or `None` if it is not known.
    let mut ends: Vec<_> = holding.iter().map(|(_, expires)| *expires).collect();
    ends.extend(verdicts.iter().filter(|verdict| verdict.holding != Holding::Erased).map(|verdict| verdict.until));
    if stored.is_none() {
        ends.push(None); // a destination that cannot be listed may hold it
    }

    let copy = |(member, verdict): (&members::Member, &members::Verdict)| MemberCopy {
        name: member.name.clone(),
        may_hold: verdict.holding.may_hold(),
        until: verdict.until.map(shown),
        reason: verdict.reason.to_owned(),
    };

    let backups = holding.iter().take(backups::BACKUPS_LISTED_MAX);
    ErasedVersion {
        version: subject.version.number,
        created: shown(subject.version.created),
        destroyed: subject.destroyed.map(shown),
        secret_removed,
        restored: subject.is_restored,
        members: members.iter().zip(&verdicts).map(copy).collect(),
        backup_count: holding.len(),
        backups: backups.map(|(name, end)| BackupCopy { name: name.clone(), expires: end.map(shown) }).collect(),
        recoverable: !ends.is_empty(),
        last_copy_expires: ends.into_iter().collect::<Option<Vec<_>>>().into_iter().flatten().max().map(shown),
    }
}

impl Subject {
    /// The time at which it left the state for good, if that is known. A version that `restore` brought back may have been
    /// pruned at any time since.
    fn last_held(&self, restore: Option<Restored>) -> Option<Timestamp> {
        let came_back = |at: Timestamp| {
            restore.is_some_and(|restore| at < restore.at && (self.version.created..=at).contains(&restore.backup))
        };
        self.destroyed.filter(|at| !self.is_restored && !came_back(*at))
    }
}

fn unknown_places(destination: Option<&Location>) -> Vec<String> {
    let at_destination = match destination {
        None => "all backups, because no schedule is configured",
        Some(Location::S3 { .. }) => "objects that the bucket keeps by versioning, object lock or replication",
        Some(Location::Directory(_)) => "snapshots and copies of the directory of the backups",
    };

    let others = [
        "backups with other file names or in other places, and copies of backups",
        "copies of data directories, the disks of removed members, and blocks that a disk has not overwritten",
        "versions that max_versions has pruned, and secrets of removed mounts",
        "backups from before the mount's upgrade to KV version 2, if it had one",
    ];
    [at_destination].into_iter().chain(others).map(String::from).collect()
}
