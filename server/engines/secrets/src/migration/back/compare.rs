//! Compares one local secret with the external store, to find the operations that bring the store up to date.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_kv::{SecretRecord, Status, Version};
use keyward_model::{SecretBytes, Timestamp};
use keyward_providers::kv::{Metadata, Version as RemoteVersion};
use serde_json::{Map, Value, json};

use crate::migration::secret::requires_metadata_cas;
use crate::migration::settings::{VERSIONS_DEFAULT, keeps_more};
use crate::migration::source::Source;
use crate::store::{Removed, SecretStore};

/// The result of comparing one secret.
pub(super) enum Comparison {
    /// These operations, applied in order, make the external store match the local secret.
    Operations(Vec<StoreOperation>),
    /// The secret cannot be copied back, for the given reason.
    Conflict(&'static str),
}

/// One change to a secret in the external store.
pub(super) enum StoreOperation {
    /// Removes the secret, because it was removed locally.
    Remove,
    /// Writes the local version with this number.
    Write(u64),
    /// Writes an empty version in place of one whose value no longer exists, so that later versions keep their numbers.
    WritePlaceholder(u64),
    /// Soft-deletes these versions.
    Delete(Vec<u64>),
    /// Destroys these versions.
    Destroy(Vec<u64>),
    /// Updates the secret's settings and custom metadata.
    UpdateSettings(Map<String, Value>),
}

/// Compares a local secret with its copy in the external store.
///
/// # Errors
/// The external store or the local secret cannot be read.
pub(super) async fn compare_secret(
    source: &Source<'_>,
    path: &str,
    removed: Option<&Removed>,
    rules_read_attributes: bool,
) -> Result<Comparison, Refusal> {
    let mut operations = Vec::new();
    let mut remote = source.metadata(path).await?;
    if let Some(removed) = removed {
        // If it is gone, an earlier attempt may not have been confirmed. Removing it again completes that attempt.
        if remote.as_ref().is_some_and(|found| found.created != removed.created || found.current > removed.newest) {
            return Ok(Comparison::Conflict("was removed locally and has changed in the store"));
        }
        operations.push(StoreOperation::Remove);
        remote = None;
    }

    let Some(mut local) = source.local_record(path)? else { return Ok(Comparison::Operations(operations)) };
    // Whatever the store cannot represent is a conflict, so that the way back loses nothing silently.
    if let Some(reason) = SecretStore::export_conflict(&local.attributes, rules_read_attributes) {
        return Ok(Comparison::Conflict(reason));
    }
    if local.current_number() != local.newest {
        return Ok(Comparison::Conflict(
            "has a `current` that is not its newest version, which the store cannot represent",
        ));
    }
    if remote.as_ref().is_some_and(|remote| remote.current > local.newest) {
        return Ok(Comparison::Conflict("has versions in the store that do not exist locally"));
    }

    // The store does not know that an edited secret keeps more versions, and would erase previous values.
    let config = super::local_mount(source)?.kv.unwrap_or_default();
    let since_oldest = local.stored().next().map_or(0, |oldest| local.newest + 1 - oldest.number);
    let limit = config.version_limit(&local).max(since_oldest);
    if local.log.has_edits
        && config.max_versions == 0
        && local.max_versions == 0
        && local.newest > u64::from(VERSIONS_DEFAULT)
    {
        local.max_versions = u32::try_from(limit).unwrap_or(u32::MAX);
    }

    let now = source.worker.app.barrier.effective_now();
    if local.versions.iter().any(|it| it.expires.is_some() && !has_ended(it, now)) {
        return Ok(Comparison::Conflict("has a version with an expiry, which the store cannot keep"));
    }

    let mut delete = Vec::new();
    let mut destroy = Vec::new();
    for remote_version in remote.iter().flat_map(|remote| &remote.versions) {
        let Some(local_version) = local.version(remote_version.number) else { continue };
        // A version that was copied from the store has its time. One that was written back has only its value.
        if local_version.created != remote_version.created
            && !is_same_value(source, path, local_version, remote_version, now).await?
        {
            return Ok(Comparison::Conflict(
                "has a version in the store that differs from the local version with the same number",
            ));
        }

        let remote_deleted = remote_version.destroyed || remote_version.deletion.is_some_and(|at| at <= now);
        if has_ended(local_version, now) {
            if !remote_deleted {
                destroy.push(remote_version.number);
            }
        } else if is_unreadable(local_version, now) {
            if !remote_deleted {
                delete.push(remote_version.number);
            }
        } else if remote_deleted {
            return Ok(Comparison::Conflict("was deleted in the store, but not locally"));
        }
    }

    // Settings that keep more versions go before the writes, and all others after them: see `keeps_more`.
    let present = remote.as_ref().map_or((0, 0), |remote| (remote.max_versions, remote.delete_version_after));
    let (first, last): (Map<_, _>, Map<_, _>) = settings_update(&local, remote.as_ref())
        .into_iter()
        .partition(|(name, _)| keeps_more(name, (local.max_versions, local.delete_version_after), present));
    if !first.is_empty() {
        operations.push(StoreOperation::UpdateSettings(first));
    }

    for number in remote.as_ref().map_or(0, |remote| remote.current) + 1..=local.newest {
        match local.version(number).filter(|version| !has_ended(version, now)) {
            None => {
                operations.push(StoreOperation::WritePlaceholder(number));
                destroy.push(number);
            }
            Some(version) => {
                operations.push(StoreOperation::Write(number));
                if is_unreadable(version, now) {
                    delete.push(number);
                }
            }
        }
    }

    if !delete.is_empty() {
        operations.push(StoreOperation::Delete(delete));
    }
    if !destroy.is_empty() {
        operations.push(StoreOperation::Destroy(destroy));
    }
    if !last.is_empty() {
        operations.push(StoreOperation::UpdateSettings(last));
    }
    Ok(Comparison::Operations(operations))
}

/// Whether a version can never be read again. The store would let an expired one be undeleted, so it is destroyed there.
fn has_ended(version: &Version, now: Timestamp) -> bool {
    version.status == Status::Destroyed || version.is_expired(now)
}

/// Whether a version is deleted or disabled. The external store represents both as deleted.
fn is_unreadable(version: &Version, now: Timestamp) -> bool {
    version.is_deleted(now) || version.status_at(now) == Status::Disabled
}

async fn is_same_value(
    source: &Source<'_>,
    path: &str,
    local_version: &Version,
    remote_version: &RemoteVersion,
    now: Timestamp,
) -> Result<bool, Refusal> {
    if has_ended(local_version, now) {
        // An interrupted attempt may have left its placeholder.
        let is_placeholder = |value: SecretBytes| value.expose() == b"{}";
        return Ok(
            remote_version.destroyed || source.read(path, remote_version.number).await?.is_some_and(is_placeholder)
        );
    }

    let Some(remote) = source.read(path, remote_version.number).await? else { return Ok(false) };
    SecretStore::has_value(source.worker, source.operator, path, local_version.number, remote.expose())
}

/// Returns the settings to send to the external store; none if no update is needed.
fn settings_update(local: &SecretRecord, remote: Option<&Metadata>) -> Map<String, Value> {
    let to_json = |max_versions: u32, (cas, metadata_cas): (bool, bool), after: i64, custom: &BTreeMap<_, _>| {
        json!({
            "max_versions": max_versions,
            "cas_required": cas,
            "metadata_cas_required": metadata_cas,
            "delete_version_after": format!("{after}s"),
            "custom_metadata": custom,
        })
    };

    let wanted = to_json(
        local.max_versions,
        (local.cas_required, local.metadata_cas_required),
        local.delete_version_after,
        &local.custom_metadata,
    );

    let present = match remote {
        Some(remote) => {
            let cas = (remote.cas_required, requires_metadata_cas(remote));
            to_json(remote.max_versions, cas, remote.delete_version_after, &remote.custom)
        }
        // Only its metadata can create a secret without versions.
        None if local.newest == 0 => Value::Null,
        None => to_json(0, (false, false), 0, &BTreeMap::new()),
    };

    let wanted = wanted.as_object().into_iter().flatten();
    wanted
        .filter(|(name, value)| present[*name] != **value)
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}
