//! The exposure report in two parts, for an incident: it finds the reads once, and then follows their versions.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use keyward_api::reports::Exposure;
use keyward_core::authorization::secret::Authorizer;
use keyward_core::error::Refusal;
use keyward_core::runtime::pause::Restored;
use keyward_core::tables::resources::Standing;
use keyward_kv::{Resolution, SecretRecord, Selector, Version};
use keyward_model::{Id, Timestamp};
use keyward_policy::Operation;
use keyward_secrets::store::leaked::{Availability, is_in_use};
use keyward_secrets::store::{Fetched, SecretStore};
use keyward_usage::{Callers, Kind, SeenKeys, SubjectReads, Subjects};

use crate::counted::{self, Read};
use crate::output::Head;
use crate::selection::Selection;
use crate::walk::{State, Stored, Walk};

const ROUTE: &str = keyward_api::routes::reports::REPORT_EXPOSURE.declaration.path;
/// Seconds for which a node that lags, or whose clock is ahead, may serve a principal after its block.
const BLOCK_DELAY_S: i64 = 3600;
/// Seconds by which the clock that dated a version may be ahead of the one that counted its read.
const CLOCK_TOLERANCE_S: i64 = 60;

/// Questions about the secrets that one caller may see.
pub struct Inquiry<'a> {
    selection: Selection<'a>,
    standings: HashMap<Id, Vec<(String, Standing)>>,
}

/// The reads of one version.
#[derive(Debug)]
pub struct VersionRead {
    /// Its row.
    pub row: Exposure,
    /// Whether it is gone, even if another version has its path and number now.
    pub is_deleted: bool,
    /// Whether a reader had it copied to another secret.
    pub is_copied: bool,
    /// The keys that were read.
    pub keys: SeenKeys,
}

/// The state of a version now.
#[derive(Debug, Default)]
pub struct ValueState {
    /// What the metadata says. No values are compared.
    pub status: Availability,
    /// The owning team.
    pub owner: Option<String>,
    /// The id of a KV version 2 secret that this server stores.
    pub id: Option<Id>,
    /// The id of a role, which tells it from a deleted one of the same name.
    pub role: Option<Id>,
    /// The current version.
    pub current: Option<u64>,
    /// See [`Exposure::keys`].
    pub keys: Vec<String>,
    /// The last time at which a role left a host.
    pub moved: Option<Timestamp>,
}

impl<'a> Inquiry<'a> {
    /// Starts an inquiry into the time from `since`.
    ///
    /// # Errors
    /// A policy denies the exposure report.
    pub fn new(caller: Authorizer<'a>, since: Option<Timestamp>) -> Result<Self, Refusal> {
        if caller.rights()?.is_denied(Operation::Read, ROUTE) {
            return Err(Refusal::Denied);
        }
        Ok(Self { selection: Selection::new(caller, ROUTE, since, None, None)?, standings: HashMap::new() })
    }

    /// Lets [`Inquiry::state`] judge these secrets of external stores.
    pub fn include(&self, fetched: &Fetched) {
        self.selection.fetched.replace(fetched.clone());
    }

    /// The stored versions that these callers have seen, and the reasons why there may be more. Versions that were made
    /// after `until` are left out.
    ///
    /// # Errors
    /// The node is sealed, or a row cannot be read.
    pub async fn reads(
        &self,
        callers: &Callers,
        blocked: Timestamp,
        until: Timestamp,
    ) -> Result<(Vec<VersionRead>, Vec<String>), Refusal> {
        let selection = &self.selection;
        let mut walk = Walk::new(&self.selection);
        let query = selection.query(Subjects::Origins(callers.clone()));
        let (mut counts, mut coverage) = counted::fetch(&mut walk, query).await?;

        // A loss that began after the block has none of its reads. A time in the future is from a wrong clock.
        let is_after_block = |from: Timestamp| from.plus_seconds(-BLOCK_DELAY_S) > blocked && from <= selection.now;
        coverage.gaps.retain(|gap| !gap.from.is_some_and(is_after_block));

        let mut has_dropped = false;
        counts.retain(|_, secret| {
            has_dropped |= secret.dropped_until.is_some();
            secret.readers.retain(|it| it.last_seen.is_some());
            !secret.readers.is_empty() && secret.kind != Some(Kind::DynamicRole)
        });

        // The join passes over the secrets that the caller may not see.
        let mut unseen = counts.len();
        let mut found = Vec::<VersionRead>::new();
        counted::join(walk, counts, |read| {
            let first = found.len();
            unseen = unseen.saturating_sub(1);
            for reader in &read.counts.readers {
                let version = reader.version.number;
                if read.stored.and_then(|stored| created(stored, version)).is_some_and(|at| at > until) {
                    continue;
                }

                let row =
                    super::row(&read, version, reader.reads, read_time(selection, &read, version, reader.last_read)?);
                match found[first..].iter_mut().find(|other| other.row.version == row.version) {
                    Some(other) => {
                        other.row.reads += row.reads;
                        other.row.last_read = row.last_read.max(other.row.last_read.clone());
                        other.is_copied |= reader.is_copied;
                        other.keys.include(&reader.keys);
                    }
                    None => found.push(VersionRead {
                        row,
                        is_deleted: is_deleted(selection, &read, reader)?,
                        is_copied: reader.is_copied,
                        keys: reader.keys.clone(),
                    }),
                }
            }

            Ok(())
        })
        .await?;

        let mut gaps = Head::new(selection).with_times(&coverage).with_uncounted_mounts()?.summary.gaps;
        if has_dropped {
            gaps.push("some readers were dropped at a limit: see `keyward report exposure`".into());
        }
        if selection.is_empty() || (unseen > 0 && selection.is_partial) {
            gaps.push("the principal may have read secrets whose metadata this token may not list and read".into());
        }
        Ok((found, gaps))
    }

    /// Whether the caller may know the secret or folder at a path with its mount.
    ///
    /// # Errors
    /// The node is sealed, or a row cannot be read.
    pub fn sees(&self, name: &str) -> Result<bool, Refusal> {
        let tables = self.selection.worker.tables()?;
        let Some((mount, below)) = tables.mounts.resolve(name) else { return Ok(self.selection.has_orphans) };
        let family =
            mount.resources().and_then(|it| it.folders().find(|folder| below.starts_with(folder))).unwrap_or_default();
        Ok(self.selection.mount(mount.id).is_some() && self.selection.may_see(mount, family, &below[family.len()..])?)
    }

    /// The state of these keys of a version, last `seen` at that time; `None` if the caller may not know the secret.
    ///
    /// # Errors
    /// The node is sealed, or a row cannot be read.
    pub fn state(
        &mut self,
        name: &str,
        (version, seen): (u64, Timestamp),
        keys: &SeenKeys,
    ) -> Result<Option<ValueState>, Refusal> {
        if !self.sees(name)? {
            return Ok(None);
        }

        let selection = &self.selection;
        let tables = self.selection.worker.tables()?;
        let bare = |status| ValueState { status, ..ValueState::default() };
        let Some((mount, path)) = tables.mounts.resolve(name) else { return Ok(Some(bare(Availability::Deleted))) };

        if let Some(resources) = mount.resources()
            && mount.is_local()
        {
            let standings = match self.standings.entry(mount.id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => place.insert((resources.standings)(selection.worker, mount.id)?),
            };
            let role =
                standings.iter().find(|(own, _)| path.strip_prefix(resources.folder(false)) == Some(own.as_str()));

            return Ok(Some(role.map_or(bare(Availability::Deleted), |(_, role)| ValueState {
                role: role.id,
                current: role.current,
                moved: role.moved,
                ..bare(of_role(role, version))
            })));
        }

        let Some(record) = selection.record(mount, path)? else {
            let is_gone = SecretStore::has_history(mount) && selection.fetched.borrow().knows(mount, path);
            return Ok(Some(bare(if is_gone { Availability::Deleted } else { Availability::Unknown })));
        };

        let stored = Stored { mount, path, state: State::Secret(&record) };
        let current = record.current_number();
        let status = of_version(&record, (version, seen), selection.now);
        let owner = stored.owner().map(str::to_owned);
        Ok(Some(ValueState {
            owner,
            id: mount.is_local().then_some(record.id),
            current: (current > 0).then_some(current),
            keys: super::key_names(selection, Some(stored), keys)?,
            ..bare(status)
        }))
    }
}

/// The time at which a version was made, if that is known.
fn created(stored: Stored<'_>, version: u64) -> Option<Timestamp> {
    match stored.state {
        State::Secret(record) => record.version(version).map(|version| version.created),
        State::Role(role) if role.current == Some(version) => role.rotated,
        State::Role(_) => None,
    }
}

/// Whether what a reader saw is gone, even if another version has its path and number now.
fn is_deleted(selection: &Selection<'_>, read: &Read<'_>, reader: &SubjectReads) -> Result<bool, Refusal> {
    let Some(Stored { mount, state: State::Secret(record), .. }) = read.stored else { return Ok(read.is_removed) };
    let number = reader.version.number;
    let seen = read_time(selection, read, number, reader.last_seen.unwrap_or(reader.last_read))?;

    // In an external store, a secret that was removed and written again has the same id and numbers.
    let is_recreated = !mount.is_local() && reader.version.created.is_some_and(|at| at.0 > 0 && at < record.created);
    Ok(is_recreated || of_version(record, (number, seen), selection.now) == Availability::Deleted)
}

/// A version is older than its reads, whatever two clocks say, unless a later restore has freed its number.
fn read_time(
    selection: &Selection<'_>,
    read: &Read<'_>,
    number: u64,
    counted: Timestamp,
) -> Result<Timestamp, Refusal> {
    let Some(Stored { state: State::Secret(record), .. }) = read.stored else { return Ok(counted) };
    let Some(version) = record.version(number).filter(|it| it.created > counted) else { return Ok(counted) };

    let restored = Restored::load(selection.worker.reader())?;
    let may_be_reused = restored.is_some_and(|it| it.at.plus_seconds(CLOCK_TOLERANCE_S) >= counted);
    Ok(if may_be_reused { counted } else { version.created })
}

fn of_role(role: &Standing, version: u64) -> Availability {
    match role.current {
        Some(current) if current == version => Availability::Current,
        _ if role.in_use.contains(&version) => Availability::InUse,
        // After a restore, the database may still have a later password than the role.
        current if current < Some(version) || version == 0 => Availability::Unknown,
        _ => Availability::Replaced,
    }
}

fn of_version(record: &SecretRecord, (number, seen): (u64, Timestamp), now: Timestamp) -> Availability {
    let current = record.current_number();
    if number == current {
        let is_live = matches!(record.resolve(Selector::Current, now), Resolution::Live(_));
        return if is_live { Availability::Current } else { Availability::Deleted };
    }
    if is_in_use(record, number) {
        return Availability::InUse;
    }

    // A restore has removed the version, and its number may have been given to another.
    let is_later = |version: &Version| version.created > seen.plus_seconds(CLOCK_TOLERANCE_S);
    if current == 0 || number > record.newest || record.version(number).is_some_and(is_later) {
        return Availability::Deleted;
    }
    Availability::Replaced
}

#[cfg(test)]
mod tests {
    use keyward_kv::{Deletion, Pointer, Status};

    use super::*;

    #[test]
    fn a_version_that_a_restore_removed_was_not_replaced() {
        let at = |seconds| Timestamp(0).plus_seconds(seconds);
        let version = |number, status| Version {
            number,
            blob: number,
            created: at(1000),
            deletion: Deletion::None,
            status,
            disable_after: None,
            disabled_at: None,
            created_by: None,
            deleted_by: None,
            expires: None,
            destroyed_by: None,
            retired_keys: Vec::new(),
        };
        let mut record = SecretRecord::new(Id::ZERO, at(0));
        (record.newest, record.versions) = (2, vec![version(1, Status::Previous), version(2, Status::Current)]);
        record.aliases.current = Some(Pointer { version: 2, revision: 1 });
        let found = [(1, at(1000)), (1, at(10)), (3, at(1000))].map(|read| of_version(&record, read, at(2000)));
        assert_eq!(found, [Availability::Replaced, Availability::Deleted, Availability::Deleted]);
    }
}
