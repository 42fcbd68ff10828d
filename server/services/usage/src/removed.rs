//! The counts of the removed members, from this node's [copies].

use std::io;

use keyward_core::runtime::app::App;
use keyward_crypto::Keyring;
use keyward_model::Timestamp;

use crate::copies::{self, Copies};
use crate::counter::Counter;
use crate::folder::{Folder, Mark};
use crate::history::{History, Loss};
use crate::index::Index;
use crate::indexer::Position;
use crate::tenants;

/// Stands for a node's name in the answer for all removed members.
pub(crate) const NAME: &str = "(removed members)";

/// The sum of their counts, within the limits of one node. It also serves for members that are down.
pub(crate) struct RemovedMembers {
    /// For each removal, the end of the copy that the sum has.
    pub(crate) copied_until: Vec<Option<Timestamp>>,
    pub(crate) counter: Counter,
}

impl RemovedMembers {
    /// Returns `known`, unless a member was removed or a better copy has arrived since.
    pub(crate) fn load(
        known: Option<Self>,
        app: &App,
        keyring: &Keyring,
        removals: &[(u64, Timestamp)],
    ) -> io::Result<Self> {
        let _files = app.state::<Copies>().files.lock();
        let history = |member| Position::load(&copies::root(app, member)).unwrap_or_default().history;
        let histories: Vec<History> = removals.iter().map(|(member, _)| history(*member)).collect();
        let copied_until: Vec<_> = histories.iter().map(|history| history.saved).collect();
        if let Some(known) = known.filter(|known| known.copied_until == copied_until) {
            return Ok(known);
        }

        let mut counter = Counter::of(app);
        for (&(member, removed), mut history) in removals.iter().zip(histories) {
            let folder = Folder::of(&copies::root(app, member), app.tenant().id());
            let mut index = Index::new(counter);
            index.add(folder.read_after(Mark::default())?, keyring, removed);
            counter = index.counter;
            if history.saved < Some(removed) {
                history.add_loss(removed, true);
            }
            if !history.is_from_start {
                history.add(Loss { from: None, until: history.since, has_reads: true });
            }
            tenants::add_losses(app, &history, &mut counter.history.lock());
        }

        Ok(Self { copied_until, counter })
    }
}
