//! Decides that a subject has left a replaced value, although it has just read it.
//!
//! Instances share their subject, so one later read proves nothing. But each instance that logs in has its own token. A
//! token that was created is often given to several programs, so each of its reads may be that of another program.

use std::collections::BTreeMap;

use keyward_api::rotations::{READ_IS_USE_S, Reader};
use keyward_core::audit::origins::OriginRef;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::key::{SeenKeys, Version};
use crate::table::Total;
use crate::users::evidence_of_read;
use crate::{Evidence, OldValue, cluster};

/// The reads of one version with one token, on one node.
#[derive(Serialize, Deserialize)]
pub(crate) struct TokenReads {
    /// `None` for the tokens that the count does not know exactly.
    pub(crate) token: Option<OriginRef>,
    pub(crate) total: Total,
}

/// The reads of one token in the whole cluster.
#[derive(Default)]
struct TokenHistory<'a> {
    old: Vec<&'a Total>,
    /// The reads of the value that has replaced it.
    new: Vec<&'a Total>,
}

impl OldValue<'_> {
    /// Sets [`Reader::left`]. The version `successor` has replaced the value at the time `replaced`.
    pub(crate) async fn mark_left(
        &self,
        worker: &Worker,
        readers: Vec<&mut Reader>,
        successor: u64,
        replaced: Timestamp,
    ) -> Result<(), Refusal> {
        // The time is taken first, so that no read stops counting while the members answer.
        let since = worker.app.barrier.now().plus_seconds(-READ_IS_USE_S);
        let Some(all) = Box::pin(cluster::token_reads(worker, self.key)).await? else { return Ok(()) };

        let mut subjects = BTreeMap::<&str, BTreeMap<Option<OriginRef>, TokenHistory<'_>>>::new();
        for TokenReads { token, total } in &all {
            let history = subjects.entry(total.subject.name()).or_default().entry(*token).or_default();
            if self.has_version(total.version.number) {
                history.old.push(total);
            } else if token.is_some() && total.version.number >= successor && total.last_read >= replaced {
                history.new.push(total);
            }
        }

        for reader in readers {
            let Some(tokens) = subjects.get(reader.subject.as_str()) else { continue };
            let may_be_shared = evidence_of_read(worker, &reader.subject)? == Evidence::TokenRead;
            let mut recent = tokens.values().filter(|history| history.old.iter().any(|read| read.last_read >= since));
            reader.left = recent.all(|history| history.has_left(may_be_shared));
        }
        Ok(())
    }
}

impl TokenHistory<'_> {
    fn has_left(&self, may_be_shared: bool) -> bool {
        let is_repeated = |old: &&Total| {
            self.new.iter().any(|new| new.last_read >= old.last_read && covers(new.version, old.version))
        };
        let number = |reads: &[&Total]| reads.iter().map(|total| total.reads).fold(0, u64::saturating_add);
        self.old.iter().all(is_repeated) && (!may_be_shared || number(&self.new) >= number(&self.old))
    }
}

/// True if the later read has returned each key that the earlier one did.
fn covers(later: Version, earlier: Version) -> bool {
    let keys = later.seen_keys();
    keys == SeenKeys::default() || keys == earlier.seen_keys()
}
