//! The holders of offline copies: one row for each person or machine.
//!
//! A copy stays listed until its own end, because the end of a right does not reach a disk. Every function fails if the
//! server is sealed, or a row cannot be read.

use std::collections::BTreeMap;

use keyward_api::offline::{HeldCopy, Starts};
use keyward_core::error::Refusal;
use keyward_core::formats;
use keyward_core::identity::subjects::rows::resolve_entity;
use keyward_core::pipeline::names;
use keyward_core::rows::{Applied, Records, works};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, OrderBy as _, Table, Timestamp};
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

const HOLDERS: Records<Holder> = Records::new(Table::Works);
/// The most copies of one holder that a renewal can replace. Older ones lose their id, and equal ones then count once.
const RENEWABLE_MAX: usize = 1000;
/// The most copies of one holder.
const HELD_MAX: usize = 4000;
/// The most copies that one answer names.
const NAMED_MAX: usize = 10;

/// A person or machine that has reported copies or starts.
#[derive(Serialize, Deserialize)]
struct Holder {
    entity: Id,
    /// For the time after the removal of the entity.
    name: String,
    /// The latest report is last.
    copies: Vec<CopyRecord>,
    starts: Option<Starts>,
}

/// The copy of one secret or static role on one disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CopyRecord {
    /// The id under which its client renews it.
    pub id: Option<Id>,
    /// The mount.
    pub mount: Id,
    /// The path that the mount had, with its slash.
    pub mount_path: String,
    /// The path below it.
    pub path: String,
    /// The version, where there are versions.
    pub version: Option<u64>,
    /// Its end.
    pub until: Timestamp,
}

/// Stores a report of the entity with this name.
pub fn store(
    draft: &mut Draft<'_>,
    entity: Id,
    name: &str,
    copies: &[CopyRecord],
    starts: Option<&Starts>,
) -> Result<(), Refusal> {
    formats::require_newest(draft)?;
    let now = draft.now();
    let (mut held, earlier) = HOLDERS.get(draft, &key(entity))?.map(|row| (row.copies, row.starts)).unwrap_or_default();

    held.retain(|old| old.until > now && copies.iter().all(|new| new.id != old.id));
    held.extend_from_slice(copies);
    let copies = bounded(held);
    if copies.len() > HELD_MAX {
        return Err(Refusal::malformed(format!(
            "a caller holds at most {HELD_MAX} offline copies: wait for some to end"
        )));
    }

    let starts = sum(earlier, starts.cloned());
    HOLDERS.put(draft, &key(entity), &Holder { entity, name: name.to_owned(), copies, starts })
}

/// The copies that an entity may hold, by path, and the starts that it has reported.
pub fn of_entity(worker: &Worker, entity: Id) -> Result<(Vec<HeldCopy>, Option<Starts>), Refusal> {
    let merged = resolve_entity(&mut Applied::of(worker)?, entity)?.map(|found| found.merged).unwrap_or_default();
    let mut copies = Vec::new();
    let mut starts = None;
    for id in merged.into_iter().chain([entity]) {
        if let Some(holder) = HOLDERS.find(worker, &key(id))? {
            copies.extend(holder.show(worker, &|_| true)?);
            starts = sum(starts, holder.starts);
        }
    }
    Ok((copies, starts))
}

/// The wanted copies of all holders.
pub fn held(worker: &Worker, is_wanted: &dyn Fn(&CopyRecord) -> bool) -> Result<Vec<HeldCopy>, Refusal> {
    let mut copies = Vec::new();
    let holders = HOLDERS.all(&mut Applied::of(worker)?, works::OFFLINE_COPIES)?;
    for holder in holders {
        copies.extend(holder.show(worker, is_wanted)?);
    }
    Ok(copies)
}

/// The copies of those who were removed from the team.
pub fn of_removed(worker: &Worker) -> Result<Vec<HeldCopy>, Refusal> {
    let mut copies = Vec::new();
    let holders = HOLDERS.all(&mut Applied::of(worker)?, works::OFFLINE_COPIES)?;
    for holder in holders {
        if names::of_id(worker, holder.entity)?.is_none_or(|party| party.removed) {
            copies.extend(holder.show(worker, &|_| true)?);
        }
    }
    Ok(copies)
}

/// One sentence for each of the copies that end last, and one for the rest.
pub fn sentences(mut copies: Vec<HeldCopy>) -> Vec<String> {
    copies.order_by(|one, other| other.until.cmp(&one.until));
    let mut lines: Vec<_> = copies.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    if let Some(next) = copies.get(NAMED_MAX) {
        let more = copies.len() - NAMED_MAX;
        lines.push(format!("{more} more may be held offline until {}: see `keyward report access`", next.until));
    }
    lines
}

impl CopyRecord {
    /// The path with its mount.
    pub fn name(&self) -> String {
        format!("{}{}", self.mount_path, self.path)
    }
}

impl Holder {
    /// Its wanted copies that have not ended, once for each version.
    fn show(&self, worker: &Worker, is_wanted: &dyn Fn(&CopyRecord) -> bool) -> Result<Vec<HeldCopy>, Refusal> {
        let now = worker.app.barrier.effective_now();
        let mut ends = BTreeMap::new();
        for copy in self.copies.iter().filter(|copy| copy.until > now && is_wanted(copy)) {
            let end = ends.entry((copy.name(), copy.version)).or_insert(copy.until);
            *end = copy.until.max(*end);
        }
        if ends.is_empty() {
            return Ok(Vec::new());
        }

        let party = names::of_id(worker, self.entity)?.filter(|party| !party.removed);
        let who = party.map_or_else(|| self.name.clone(), |party| party.name);
        let shown = ends.into_iter().map(|((path, version), until)| HeldCopy {
            who: who.clone(),
            path,
            version,
            until: until.rfc3339_seconds(),
        });
        Ok(shown.collect())
    }
}

/// Applies [`RENEWABLE_MAX`]. A job that gets a new disk each time would otherwise fill the row.
fn bounded(mut copies: Vec<CopyRecord>) -> Vec<CopyRecord> {
    let renewable = copies.split_off(copies.len().saturating_sub(RENEWABLE_MAX));
    let mut older = BTreeMap::new();
    for copy in copies {
        let until = copy.until;
        let known =
            older.entry((copy.mount.0, copy.path.clone(), copy.version)).or_insert(CopyRecord { id: None, ..copy });
        known.until = known.until.max(until);
    }
    older.into_values().chain(renewable).collect()
}

fn sum(one: Option<Starts>, other: Option<Starts>) -> Option<Starts> {
    let add = |one: Starts, other: Starts| Starts {
        count: one.count.saturating_add(other.count),
        last: one.last.max(other.last),
    };
    one.into_iter().chain(other).reduce(add)
}

fn key(entity: Id) -> Vec<u8> {
    [works::OFFLINE_COPIES, &entity.0].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_on_many_disks_keep_their_latest_end_in_a_bounded_list() {
        let copy = |number: i64| CopyRecord {
            id: Some(Id::ZERO),
            mount: Id::ZERO,
            mount_path: "secret/".into(),
            path: "app".into(),
            version: Some(if number < 100 { 1 } else { 2 }),
            until: Timestamp(number),
        };
        let kept = bounded((0..3000).map(copy).collect());
        assert_eq!(kept.len(), RENEWABLE_MAX + 2);
        let older: Vec<_> = kept[..2].iter().map(|copy| (copy.id, copy.version, copy.until.0)).collect();
        assert_eq!(older, [(None, Some(1), 99), (None, Some(2), 1999)]);
    }
}
