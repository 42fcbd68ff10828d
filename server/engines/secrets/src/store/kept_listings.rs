//! The listing of an external store that takes a search more than one turn.
//!
//! Each folder costs a request, so under a rate limit a listing that began again in each turn would never end.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::{Id, Timestamp};
use parking_lot::Mutex;

use super::sweep::{SEARCHES_MAX, STORE_BATCH, is_recent};
use super::{SearchPosition, SecretStore, Unexamined};

/// The time after which a listing stops until the next turn. One that ends within it is not kept.
const LISTING_TURN: Duration = Duration::from_secs(10);

/// The paths of one store, as far as they are known.
#[derive(Clone, Default)]
pub(super) struct Listing {
    pub(super) paths: BTreeSet<String>,
    /// The folders that the store has denied, and its outage in this turn.
    pub(super) unexamined: Unexamined,
    /// The time of the first turn, if there was more than one.
    pub(super) kept_since: Option<Timestamp>,
    /// Whether a further turn is needed.
    pub(super) goes_on: bool,
    /// The last path that the store has listed.
    last: Option<String>,
}

/// A search, a mount, and the revision of its store's settings.
type Key = (u64, Id, u64);

/// A listing with the time of its first turn.
type Entry = (Timestamp, Arc<Mutex<Listing>>);

#[derive(Default)]
struct KeptListings(Mutex<HashMap<Key, Entry>>);

/// Lists a store for one turn, from where the last turn of this search has stopped.
pub(super) async fn advance(worker: &Worker, mount: &Arc<Mount>, search: u64) -> Result<Listing, Refusal> {
    let all = worker.app.state::<KeptListings>();
    let key = (search, mount.id, mount.store_revision);
    let (since, shared) = all.get_or_begin(key, worker.app.barrier.now());

    let mut listing = shared.lock().clone();
    if listing.kept_since.is_some() && !listing.goes_on {
        return Ok(listing);
    }
    listing.list_for_a_turn(worker, mount).await?;

    let has_outage = listing.unexamined.has_outage(mount.id);
    if listing.kept_since.is_none() && !listing.goes_on {
        all.0.lock().remove(&key);
    } else if !has_outage {
        // Writes have added their paths meanwhile.
        let mut kept = shared.lock();
        listing.paths.append(&mut kept.paths);
        listing.kept_since = Some(since);
        kept.clone_from(&listing);
    }
    Ok(listing)
}

/// Adds a secret that is written through this node, since its folder may have been listed already.
pub(super) fn add_written(worker: &Worker, mount: Id, path: &str) {
    let mut all = worker.app.state::<KeptListings>().0.lock();
    all.retain(|_, (since, _)| is_recent(*since, worker.app.barrier.now()));

    for (_, (_, listing)) in all.iter().filter(|((_, id, _), _)| *id == mount) {
        listing.lock().paths.insert(path.to_owned());
    }
}

impl Listing {
    async fn list_for_a_turn(&mut self, worker: &Worker, mount: &Arc<Mount>) -> Result<(), Refusal> {
        let position = SearchPosition { mount: mount.path.clone(), folder: String::new(), name: self.last.clone() };
        let mut walk = SecretStore::records_after(worker, mount, "", position);
        let turn = worker.app.barrier.budget(LISTING_TURN);

        while let Some(batch) = walk.next_batch(STORE_BATCH, &mut self.unexamined).await? {
            self.last = batch.last().map(|(path, _)| path.clone());
            self.paths.extend(batch.into_iter().map(|(path, _)| path));
            if turn.is_spent() {
                break;
            }
        }

        self.goes_on = !walk.has_ended() && !self.unexamined.has_outage(mount.id);
        Ok(())
    }
}

impl KeptListings {
    /// A listing is here from its start, so that it misses no write.
    fn get_or_begin(&self, key: Key, now: Timestamp) -> Entry {
        let mut all = self.0.lock();
        all.retain(|_, (since, _)| is_recent(*since, now));
        if all.len() >= SEARCHES_MAX && !all.contains_key(&key) {
            all.clear();
        }

        all.entry(key).or_insert_with(|| (now, Arc::default())).clone()
    }
}

impl NodeState for KeptListings {
    fn on_seal(&self) {
        self.0.lock().clear();
    }
}
