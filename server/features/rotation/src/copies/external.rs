//! Remembers the copies that were found in other stores.
//!
//! Such a store does not serve a deleted version, so it cannot be compared again, although a program may still have it.

use std::collections::{BTreeMap, BTreeSet};

use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_kv::holding::VersionSet;
use keyward_model::{Id, Timestamp};
use keyward_secrets::store::leaked::{Content, Contents, Fingerprints, VariableCopy};
use parking_lot::Mutex;

/// The time for which a copy is kept after a rotation last asked for it.
const KEPT_S: i64 = 90 * 86_400;

/// The copies by the digest of a credential, and then by path and key.
type ByPart = BTreeMap<u64, BTreeMap<(String, String), Found>>;

#[derive(Default)]
struct Remembered(Mutex<ByPart>);

struct Found {
    secret: Option<Id>,
    versions: VersionSet,
    asked: Timestamp,
}

/// The secrets in which a copy was found. No path may reach a caller unchecked.
pub(super) fn paths(worker: &Worker, old: &Fingerprints) -> BTreeSet<String> {
    let remembered = worker.app.state::<Remembered>().0.lock();
    let variables = old.distinctive.iter().filter_map(|part| remembered.get(part)).flat_map(BTreeMap::keys);
    variables.map(|(path, _)| path.clone()).collect()
}

/// Notes the copies that a secret has now.
pub(super) fn remember(worker: &Worker, path: &str, copies: &[VariableCopy]) {
    let now = worker.app.barrier.now();
    let mut remembered = worker.app.state::<Remembered>().0.lock();
    remembered.retain(|_, variables| variables.values().any(|found| now < found.asked.plus_seconds(KEPT_S)));

    for copy in copies {
        for part in &copy.parts {
            let variable = remembered.entry(*part).or_default().entry((path.to_owned(), copy.key.clone()));
            let found = variable.or_insert(Found { secret: copy.secret, versions: VersionSet::default(), asked: now });
            found.versions.add(&copy.versions);
        }
    }
}

/// The copies in the versions that `contents` lack. The others were compared, and may belong to a new secret.
pub(super) fn deleted(worker: &Worker, path: &str, old: &Fingerprints, contents: &Contents) -> Vec<VariableCopy> {
    let compared: VersionSet = contents.versions.iter().filter_map(Content::number).collect();
    let mut remembered = worker.app.state::<Remembered>().0.lock();

    let mut copies = Vec::new();
    for part in &old.distinctive {
        let variables = remembered.get_mut(part).into_iter().flatten();
        for ((_, key), found) in variables.filter(|((found_at, _), _)| found_at == path) {
            found.asked = worker.app.barrier.now();
            let versions = found.versions.without(&compared);
            if !versions.is_empty() {
                copies.push(VariableCopy { key: key.clone(), secret: found.secret, versions, ..Default::default() });
            }
        }
    }
    copies
}

impl NodeState for Remembered {
    fn on_seal(&self) {
        self.0.lock().clear();
    }
}
