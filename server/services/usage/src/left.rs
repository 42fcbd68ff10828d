//! Decides that a subject has left a replaced value, although it has just read it.
//!
//! Instances share their subject, and can share a token, so a later read may be that of another one. Only a token that
//! has read the value once has given it to one program. No number of later reads shows that a second one has left.

use std::collections::BTreeMap;

use keyward_api::rotations::Reader;
use keyward_core::audit::origins::OriginRef;
use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;
use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::key::{SeenKeys, Version};
use crate::table::Total;
use crate::{OldValue, cluster};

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
            let mut holding = tokens.values().filter(|history| !history.old.is_empty()).peekable();
            reader.left = holding.peek().is_some() && holding.all(TokenHistory::has_left);
        }
        Ok(())
    }
}

impl TokenHistory<'_> {
    fn has_left(&self) -> bool {
        let [old] = self.old.as_slice() else { return false };
        old.reads == 1 && self.new.iter().any(|new| new.last_read > old.last_read && covers(new.version, old.version))
    }
}

/// True if the later read has returned each key that the earlier one did.
fn covers(later: Version, earlier: Version) -> bool {
    let keys = later.seen_keys();
    keys == SeenKeys::default() || keys == earlier.seen_keys()
}
