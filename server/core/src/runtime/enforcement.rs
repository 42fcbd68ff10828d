//! The enforcement settings of a cluster, and whether this node has them.
//!
//! They are always those of some voter's configuration. A node with weaker ones passes every request to the leader, and
//! leads only if no other can.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use keyward_api::error::Code;
use keyward_model::Table;
use keyward_node::config::{Config, Restrictions};
use keyward_state::error::storage;
use keyward_state::{Columns, Draft};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};

use crate::error::Refusal;
use crate::runtime::worker::Worker;

/// The key of the row in the table of the configuration.
const KEY: &[u8] = b"cluster/enforcement";

/// The stored settings. A node that never formed a cluster has none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The restrictions without which a node decides no request.
    pub required: Restrictions,
    /// The last report of each member, by Raft id.
    pub members: BTreeMap<u64, NodeSettings>,
    /// The members that have met `required` at some time. Only they can weaken it, so new nodes never do.
    holders: BTreeSet<u64>,
    /// The voters that are older than this record and have not reported yet.
    awaited: BTreeSet<u64>,
}

/// The restrictions in one node's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    /// [`Config::cluster_restrictions`].
    pub cluster: Restrictions,
    /// [`Config::node_restrictions`].
    pub node: Restrictions,
}

impl NodeSettings {
    /// Those of a configuration.
    pub fn of(config: &Config) -> Self {
        Self { cluster: config.cluster_restrictions(), node: config.node_restrictions() }
    }
}

impl ClusterSettings {
    /// Reads the applied row.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn load(reader: &Reader) -> Result<Self, Refusal> {
        reader.row(Table::Config, KEY).map_err(storage)?.map_or_else(|| Ok(Self::default()), |row| decode(&row.body))
    }

    /// Changes the row. Writes nothing if it stays the same.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn update(draft: &mut Draft<'_>, change: impl FnOnce(&mut Self)) -> Result<(), Refusal> {
        let before = draft.get(Table::Config, KEY)?.map(|row| decode(row.body.expose())).transpose()?;
        let before = before.unwrap_or_default();
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(());
        }
        let body = serde_json::to_vec(&after).map_err(Refusal::internal)?;
        Ok(draft.put(Table::Config, KEY, Columns::default(), &body)?)
    }

    /// Takes the settings of a running member, which may become those of the cluster.
    pub fn report(&mut self, member: u64, settings: &NodeSettings, voters: &[u64], leader: u64) {
        let own = &settings.cluster;
        let earlier = self.members.insert(member, settings.clone());
        let defaults = Config::default().cluster_restrictions();
        let was_awaited = self.awaited.remove(&member);

        let is_adopted = if self.required.is_empty() {
            self.awaited = voters.iter().copied().filter(|id| *id != member).collect();
            voters.contains(&member)
        } else if was_awaited && self.required == defaults && !defaults.meet(own) {
            // After an upgrade, a configured voter prevails over one that merely reported first.
            true
        } else if own.meet(&self.required) {
            self.holders.insert(member);
            // The defaults of a new node are nobody's decision.
            let is_intended =
                earlier.is_some_and(|earlier| earlier.cluster != *own) || !defaults.meet(&self.required.lacking(own));
            is_intended && voters.contains(&member)
        } else {
            self.holders.contains(&member) && self.is_given_up_for(own, voters, leader)
        };
        if is_adopted && self.required != *own {
            self.required = own.clone();
            self.holders = self.members.iter().filter(|(_, it)| it.cluster.meet(own)).map(|(id, _)| *id).collect();
        }
    }

    /// Drops the reports of nodes that are no longer members.
    pub fn retain(&mut self, members: &[u64]) {
        self.members.retain(|id, _| members.contains(id));
        self.holders.retain(|id| members.contains(id));
        self.awaited.retain(|id| members.contains(id));
    }

    /// The required restrictions that a member lacks, as far as it has reported.
    pub fn lacking(&self, member: u64) -> Restrictions {
        self.members.get(&member).map(|own| own.cluster.lacking(&self.required)).unwrap_or_default()
    }

    /// The settings in which a member that decides requests permits more than another member.
    pub fn looser(&self, member: u64) -> Vec<String> {
        let Some(own) = self.members.get(&member).filter(|own| own.cluster.meet(&self.required)) else {
            return Vec::new();
        };
        let others = self.members.values().filter(|other| other.cluster.meet(&self.required));
        let lacking = others.flat_map(|other| [own.cluster.lacking(&other.cluster), own.node.lacking(&other.node)]);
        lacking.flat_map(|it| it.names()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether most voters that had the required settings now have `next`, or all have dropped them and one has `next`.
    /// Never while the leader has them, so that no node serves what the leader refuses.
    fn is_given_up_for(&self, next: &Restrictions, voters: &[u64], leader: u64) -> bool {
        if self.lacking(leader).is_empty() {
            return false;
        }
        let holders = self.holders.iter().filter(|id| voters.contains(id));
        let now: Vec<_> = holders.filter_map(|id| self.members.get(id)).map(|it| &it.cluster).collect();
        let dropped = || now.iter().filter(|it| !it.meet(&self.required));
        let agreeing = dropped().filter(|it| **it == next).count();
        agreeing * 2 > now.len() || (agreeing > 0 && dropped().count() == now.len())
    }
}

/// Whether this node lacks a restriction of its cluster, or cannot tell.
#[inline]
pub fn is_weaker(worker: &Worker) -> bool {
    let app = worker.app.default_tenant();
    // Read first: a concurrent change then makes the result stale, never wrongly current.
    let stamp = app.barrier.generations().of(Table::Config).wrapping_add(1) << 1;
    let cached = app.weaker_at.load(Ordering::Relaxed);
    if cached & !1 == stamp {
        return cached & 1 == 1;
    }
    let Ok(lacking) = lacking_here(worker) else { return true };
    app.weaker_at.store(stamp | u64::from(!lacking.is_empty()), Ordering::Relaxed);
    !lacking.is_empty()
}

/// The error for a request that found no leader, if that is because this node or the leader is weaker.
pub fn refusal(worker: &Worker) -> Option<Refusal> {
    let (mut node, mut lacking) = match lacking_here(worker) {
        Ok(lacking) => ("this node", lacking),
        Err(refusal) => return Some(refusal),
    };
    if lacking.is_empty() {
        (node, lacking) = ("the leader", lacking_at_leader(worker)?);
    }

    let text = format!(
        "{node} lacks enforcement settings of its cluster, and no leader that has them is in reach: set {} as its \
         log says, and restart it",
        lacking.names().join(", ")
    );
    (!lacking.is_empty()).then(|| Refusal::unavailable_as(Code::NODE_UNFIT, text))
}

/// The restrictions that the leader lacks; `None` without a leader, or if the row cannot be read.
pub fn lacking_at_leader(worker: &Worker) -> Option<Restrictions> {
    let leader = worker.app.barrier.node().leadership().borrow().leader?;
    Some(ClusterSettings::load(worker.reader()).ok()?.lacking(leader))
}

#[cold]
fn lacking_here(worker: &Worker) -> Result<Restrictions, Refusal> {
    let required = ClusterSettings::load(worker.reader())?.required;
    Ok(worker.app.default_tenant().config.cluster_restrictions().lacking(&required))
}

fn decode(body: &[u8]) -> Result<ClusterSettings, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::damaged("row of the enforcement settings", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRICT: &str = "strict = true";

    /// Replays reports of (member, settings, whether it becomes the leader), and checks the cluster's settings after each.
    /// The members 1 to 3 vote.
    fn replay(steps: &[(u64, &str, bool, &str)]) {
        let of = |text: &str| NodeSettings::of(&Config::parse(&format!("[enforcement]\n{text}")).unwrap());
        let mut cluster = ClusterSettings::default();
        let mut leader = 0;
        for (index, &(member, text, is_leader, expected)) in steps.iter().enumerate() {
            leader = if is_leader { member } else { leader };
            for _ in 0..2 {
                cluster.report(member, &of(text), &[1, 2, 3], leader);
                assert_eq!(cluster.required, of(expected).cluster, "step {index}");
            }
        }
    }

    #[test]
    fn a_majority_of_new_nodes_weakens_nothing() {
        replay(&[(1, STRICT, true, STRICT), (2, "", false, STRICT), (3, "", true, STRICT), (1, "", true, "")]);
    }

    #[test]
    fn the_first_voter_tightens_and_a_majority_loosens() {
        replay(&[
            (1, "", true, ""),
            (4, STRICT, false, ""),
            (2, STRICT, false, STRICT),
            (1, "", true, STRICT),
            (1, STRICT, false, STRICT),
            (3, STRICT, false, STRICT),
            (1, "", true, STRICT),
            (3, STRICT, true, STRICT),
            (2, "", false, STRICT),
            (2, "", true, ""),
            (3, STRICT, false, STRICT),
        ]);
    }

    #[test]
    fn defaults_tighten_only_where_they_replace_another_value() {
        let lax = "enforce_scopes = false";
        replay(&[(1, lax, true, lax), (2, "", false, lax), (1, "", true, "")]);
    }

    #[test]
    fn an_upgrade_keeps_the_settings_of_the_only_configured_voter() {
        let mixed = "strict = true\ngrant_ttl_default = 600";
        replay(&[(2, "", true, ""), (3, "", false, ""), (1, mixed, false, mixed), (2, "", true, mixed)]);
    }

    #[test]
    fn a_change_of_one_setting_does_not_drop_another() {
        let old = "strict = true\nsecrets_audience = 'a'";
        let new = "strict = true\nsecrets_audience = 'b'";
        replay(&[(1, old, true, old), (2, "", true, old), (1, new, false, new), (2, "", true, new)]);
    }
}
