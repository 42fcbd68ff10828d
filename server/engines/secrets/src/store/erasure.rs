//! Finds the versions that hold one value of a variable. Versions are immutable, so the value goes only with all of them.

use std::collections::BTreeSet;

use keyward_api::outcome::Finding;
use keyward_api::variables::Erasure;
use keyward_core::authorization::secret::{Authorization, Read, ReadMetadata, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_kv::holding::ValueDigest;
use keyward_kv::keys::{is_kept, members};
use keyward_kv::{SecretRecord, Selector, Status};
use keyward_model::text::printable;
use keyward_providers::Fault;

use super::comparison::of_erasure;
use super::credentials::Classifier;
use super::walk::{operator, unrecorded};
use super::write::live;
use super::{Rehearsal, external, rows};

/// What an erasure would do.
#[derive(Debug)]
pub struct ErasurePlan {
    /// What goes with the value.
    pub erasure: Erasure,
    /// The number of the current version.
    pub current: u64,
    /// The things that go or stay, and that the request does not name.
    pub findings: Vec<Finding>,
}

impl Rehearsal {
    /// What goes with the value that `key` has in the version of `read`. No read is counted.
    ///
    /// # Errors
    /// That version lacks the variable, a version cannot be compared, or a deleted current version holds the value.
    pub async fn plan_erasure(&mut self, read: &Authorization<'_, Read>, key: &str) -> Result<ErasurePlan, Refusal> {
        let found = self.history(read).await?;
        let served = Box::pin(versions_in_store(read)).await?;
        let worker = read.worker();
        let classifier = Classifier::load(worker)?;

        if !found.exists {
            return Err(Fault::Absent.into());
        }
        let record = &found.record;
        rows::check_reason(&record.attributes, read.operation().reason)?;
        ensure_comparable(record, &served)?;

        let current = record.current_number();
        let number = if let VersionSelector::Number(number) = read.operation().version { number } else { current };
        let source = found.open_stored(worker, number)?;
        let source = source.as_ref().map(|value| members(value.expose())).unwrap_or_default();
        let erased = source.get(key);
        // To take an earlier value instead would let a repeated request erase the next one too.
        if erased.is_none() {
            let why = printable(&format!("version {number} has no {key}: name a version that has the value"));
            return Err(Refusal::Described(Problem::SECRET_KEY_NOT_FOUND, why.into()));
        }

        // A credential is followed through renames. A setting such as `true` is equal to others by chance.
        let is_followed = |name: &str| {
            erased.is_some_and(|it| classifier.is_credential(key, *it) || classifier.is_credential(name, *it))
        };
        let mut erasure = Erasure::default();
        if let Some(present) = found.open_stored(worker, current)? {
            let mut present = members(present.expose());
            present.retain(|_, value| is_kept(Some(&*value), erased));
            erasure.removed = present.remove(key).is_some();
            erasure.copies = present.into_keys().map(String::from).filter(|name| is_followed(name)).collect();
        }
        if erasure.removed {
            // The other variables go into a new version, which must not bring a deleted secret back.
            live(record, Selector::Current, found.now)?;
        }

        let mut replaced_in = None;
        let mut going = BTreeSet::new();
        let mut staying = BTreeSet::new();
        for version in record.stored() {
            let value = found.open(worker, version)?;
            let mut others = members(value.expose());
            let count = others.len();
            others.retain(|name, value| {
                let is_copy = || erasure.copies.iter().any(|copy| copy == name);
                !(is_kept(Some(&*value), erased) && (name == key || (is_followed(name) && !is_copy())))
            });

            if others.contains_key(key) && !erasure.versions.is_empty() && version.status != Status::Pending {
                replaced_in = Some(version.number);
            }
            let holds = others.len() < count;
            if holds {
                erasure.versions.push(version.number);
            }
            let values = if holds && version.number != current { &mut going } else { &mut staying };
            values.extend(others.into_iter().map(|(name, value)| (name.into_owned(), ValueDigest::of(value))));
        }

        erasure.lost = going.difference(&staying).map(|(name, _)| name.clone()).collect();
        erasure.lost.dedup();
        let built_in = [("previous", &record.aliases.previous), ("next", &record.aliases.next)];
        let built_in = built_in.into_iter().filter_map(|(name, alias)| Some((name, alias.as_ref()?)));
        let aliases = record.aliases.custom.iter().map(|(name, alias)| (name.as_str(), alias)).chain(built_in);
        let aliases = aliases.filter(|(_, alias)| erasure.versions.contains(&alias.version));
        erasure.aliases = aliases.map(|(name, _)| name.to_owned()).collect();
        Ok(ErasurePlan { findings: of_erasure(read, key, &erasure, replaced_in), erasure, current })
    }
}

/// The versions that another store has not destroyed; none for a local secret.
async fn versions_in_store(read: &Authorization<'_, Read>) -> Result<Vec<u64>, Refusal> {
    let worker = read.worker();
    let mount = read.mount();
    if mount.is_local() {
        return Ok(Vec::new());
    }

    let unrecorded = unrecorded(worker);
    let secret = operator(mount.id).authorize(worker, mount, read.path(), ReadMetadata, &unrecorded)?;
    let versions = external::metadata(&secret).await?.versions;
    Ok(versions.iter().filter(|version| !version.destroyed).map(|version| version.number).collect())
}

/// A store does not show a deleted version, which could still hold the value.
fn ensure_comparable(record: &SecretRecord, in_store: &[u64]) -> Result<(), Refusal> {
    let hidden = in_store.iter().filter(|number| record.stored_version(**number).is_none());
    let hidden: Vec<_> = hidden.map(u64::to_string).collect();
    if hidden.is_empty() {
        return Ok(());
    }

    let why = format!(
        "the store does not show whether the deleted versions {} hold the value: first undelete or destroy them",
        hidden.join(",")
    );
    Err(Refusal::Described(Problem::SECRET_VERSION_DELETED, why.into()))
}
