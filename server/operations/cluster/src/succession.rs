//! The step that a recovery and a restore share: the state becomes a new cluster, which records its predecessor.

use std::collections::BTreeSet;

use keyward_core::error::Refusal;
use keyward_model::{Id, OrderBy as _, Table, Timestamp};
use keyward_peers::rows;
use keyward_state::error::storage;
use keyward_state::{Columns, Draft, seal};
use keyward_storage::Reader;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The number of ids, and of addresses, that are kept of the clusters before the predecessor.
const INHERITED_MAX: usize = 32;

/// The cluster whose state this one continues, and the places that show whether it still runs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Predecessor {
    /// Its id.
    pub cluster: Id,
    /// Its own predecessors, latest first.
    #[serde(default)]
    earlier: Vec<Id>,
    /// When its successor began.
    #[serde(default)]
    pub replaced: Timestamp,
    /// The API addresses of its voters and replicas, and of those of its predecessors.
    pub addresses: Vec<String>,
    /// The node addresses of its voters.
    #[serde(default)]
    voters: BTreeSet<String>,
    /// The path or URL of its last scheduled backup.
    pub last_backup: Option<String>,
}

impl Predecessor {
    /// Reads it, even on a sealed node.
    pub fn load(reader: &Reader) -> Option<Self> {
        serde_json::from_slice(&reader.row(Table::Config, rows::PREDECESSOR).ok()??.body).ok()
    }

    /// The ids of all predecessors of a state, latest first.
    pub fn ids(reader: &Reader) -> Vec<Id> {
        Self::load(reader).map(|found| [vec![found.cluster], found.earlier].concat()).unwrap_or_default()
    }

    /// The time by which members of this cluster had taken the places of so many of its voters that the others are no
    /// majority.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn displaced(&self, reader: &Reader) -> Result<Option<Timestamp>, Refusal> {
        let members: Vec<_> = rows::nodes(reader)?.into_iter().map(|(_, row)| (row.node_address, row.joined)).collect();
        Ok(majority_ended(&self.voters, &members))
    }

    /// Collects it from the members and the backup status, which the successor replaces.
    pub(crate) fn of_state(reader: &Reader, replaced: Timestamp) -> Result<Self, Refusal> {
        let row = reader.row(Table::Config, b"backups").map_err(storage)?;
        let backups: Value = row.and_then(|row| serde_json::from_slice(&row.body).ok()).unwrap_or_default();
        let last_backup = backups["scheduled"]["location"].as_str().map(str::to_owned);

        let nodes = rows::nodes(reader)?;
        let voters =
            nodes.iter().filter(|(_, row)| !row.is_replica()).map(|(_, row)| row.node_address.clone()).collect();
        let mut addresses: Vec<_> = nodes.iter().map(|(_, row)| row.reachable_api_address()).collect();
        addresses.extend(Vec::<String>::deserialize(&backups["addresses"]).unwrap_or_default());
        addresses.extend(Self::load(reader).into_iter().flat_map(|earlier| earlier.addresses).take(INHERITED_MAX));

        let cluster = seal::installation(reader)?.ok_or(Refusal::Sealed)?.cluster;
        let earlier = Self::ids(reader).into_iter().take(INHERITED_MAX).collect();
        Ok(Self { cluster, earlier, replaced, addresses, voters, last_backup })
    }

    /// Gives the state the id `successor`.
    pub(crate) fn begin_successor(&self, draft: &mut Draft<'_>, successor: Id) -> Result<(), Refusal> {
        let body = serde_json::to_vec(self).map_err(Refusal::internal)?;
        draft.put(Table::Config, rows::PREDECESSOR, Columns::default(), &body)?;

        // Locks out any holder of the old CA's key or of a token that names it.
        rows::remove_authority(draft)?;
        rows::remove_tokens(draft)?;
        Ok(seal::rename_cluster(draft, successor)?)
    }
}

/// The time from which no majority of `voters` is left, given the address of each member and the time when it joined.
fn majority_ended(voters: &BTreeSet<String>, members: &[(String, Timestamp)]) -> Option<Timestamp> {
    let taken = |voter: &String| members.iter().filter(|(address, _)| address == voter).map(|(_, at)| *at).min();
    let mut times: Vec<_> = voters.iter().filter_map(taken).collect();
    times.order_by_key(|time| *time);
    times.get(voters.len().saturating_sub(1) / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_predecessor_is_displaced_when_no_majority_of_its_voters_is_left() {
        for (voters, members, expected) in [
            ("abc", vec![('r', 1)], None),
            ("abc", vec![('r', 1), ('a', 5)], None),
            ("abc", vec![('a', 5), ('a', 6)], None),
            ("abc", vec![('a', 9), ('b', 5), ('c', 7)], Some(7)),
            ("abcd", vec![('a', 5), ('b', 7)], Some(7)),
            ("abcde", vec![('a', 5), ('b', 7)], None),
            ("a", vec![('a', 5)], Some(5)),
            ("", vec![('a', 5)], None),
        ] {
            let voters: BTreeSet<_> = voters.chars().map(String::from).collect();
            let members: Vec<_> = members.into_iter().map(|(at, time)| (String::from(at), Timestamp(time))).collect();
            assert_eq!(majority_ended(&voters, &members), expected.map(Timestamp), "{voters:?} {members:?}");
        }
    }
}
