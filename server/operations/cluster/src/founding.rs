//! Bootstrap of an empty node with `cluster.peers`: it is either initialised or joins the peer that was.
//!
//! A node may be initialised only if every other peer reports that it is empty. It publishes its claim right before
//! querying the peers, so of two concurrent claimants at least one sees the other, and the one with the greater address
//! yields. An unreachable peer is never assumed to be empty.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::Stop;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Secret, SecretBytes};
use keyward_peers::discovery::{Discovery, PeerStatus, Stage};
use keyward_peers::token::JoinToken;
use keyward_peers::{join_client, pending, waiting};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Interval at which a waiting node polls its peers for its status report.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a claimant waits for others to yield, and how often it polls them.
pub(crate) const CLAIM_MAX: Duration = Duration::from_secs(10);
pub(crate) const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The meaning of the peers' responses for an uninitialised node, in increasing order of severity.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    /// All peers are empty.
    Free,
    /// A peer has a competing claim and will yield to this node.
    Contested,
    /// The state cannot be determined now, for the given reason.
    Unknown(String),
    /// Another node has precedence. The message explains what to do.
    Taken(String),
    /// A peer is a member of a cluster. The flag is whether that cluster has a leader.
    Member(bool, String),
}

/// The origin of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Founder {
    /// A request to initialise or restore.
    Operator,
    /// The `initialize` blocks, which also run on a node that has lost its disk.
    Configuration,
}

/// Acquires the right to initialise this node or restore into it. Only an operator may pass over nodes that are down.
///
/// # Errors
/// A peer is not empty, or does not confirm that it is.
pub async fn claim(app: &App, by: Founder) -> Result<(), Refusal> {
    if app.cluster.trust().is_some() {
        return Err(already_initialised("this node has joined a cluster"));
    }
    if app.config.cluster.seal_join.is_some() {
        return Box::pin(crate::seal_join::claim(app, by)).await;
    }

    let Some(discovery) = app.cluster.discovery() else { return Ok(()) };
    let Ok(_guard) = discovery.bootstrap_lock.try_lock() else { return Err(in_progress()) };
    if discovery.stage() == Stage::Joining {
        return Err(already_initialised("this node is joining the cluster of its peers"));
    }

    // The claim is published before the peers are asked, so that of two claimants at least one sees the other.
    let _claim = Claim::of(discovery);
    let began = Instant::now();
    loop {
        match query_peers(discovery).await {
            Verdict::Free => break,
            Verdict::Contested if began.elapsed() < CLAIM_MAX => tokio::time::sleep(CLAIM_RETRY_DELAY).await,
            Verdict::Contested => return Err(in_progress()),
            Verdict::Unknown(reason) | Verdict::Taken(reason) => {
                let text =
                    format!("nothing was changed: every node of cluster.peers must report that it is empty\n{reason}");
                return Err(Refusal::Unavailable(text.into()));
            }
            Verdict::Member(_, reason) => return Err(already_initialised(&reason)),
        }
    }

    // Never reverted: it may only become clear later whether a failed initialisation wrote anything.
    discovery.set_stage(Stage::Founding);
    waiting::unmark(&app.config.data)
        .map_err(|error| Refusal::unavailable(format!("the data directory cannot be written: {error}")))
}

/// Reports what an empty node is waiting for, and joins when a leader invites it. Returns once the node is no longer
/// empty.
pub async fn run(worker: Rc<Worker>, mut stop: Stop) {
    let Some(discovery) = worker.app.cluster.discovery() else { return };
    let reporting = async {
        while discovery.is_waiting() {
            discovery.set_report(query_peers(discovery).await.into_message());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    let joining = async {
        while let Err(reason) = join(&worker.app, discovery, discovery.invitation().await).await {
            tracing::error!(reason = %reason, "this node was invited and could not join; retrying");
        }
        tracing::info!("this node joined the cluster of its peers and is restarting as a member");
        discovery.set_joined();
    };

    tokio::select! {
        () = reporting => {}
        () = joining => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

async fn join(app: &Arc<App>, discovery: &Discovery, token: SecretBytes) -> Result<(), String> {
    let _guard = discovery.bootstrap_lock.lock().await;
    if !discovery.is_waiting() {
        return Err("it was initialised meanwhile".into());
    }

    let token = restrict_to_peers(&token, &discovery.other_nodes().collect::<Vec<_>>())?;
    discovery.set_stage(Stage::Joining);

    let own = Arc::clone(app);
    let (sender, outcome) = oneshot::channel();
    // Not a blocking task: shutdown would wait for it, and a join is safe to interrupt at any point.
    let thread = std::thread::Builder::new().name("join".into()).spawn(move || {
        let joined = join_client::join(&own.config, token.expose(), &**own.barrier.clock(), own.barrier.entropy());
        drop(sender.send(joined.map_err(|error| error.to_string())));
    });
    let joined = match thread {
        Ok(_) => outcome.await.unwrap_or_else(|error| Err(error.to_string())),
        Err(error) => Err(error.to_string()),
    };

    // The node is empty again only if the attempt left nothing behind. Otherwise the cluster may have admitted it.
    if joined.is_err() && !pending::exists(&app.config.data) && !app.config.data.join("cluster").exists() {
        discovery.set_stage(Stage::Empty);
    }
    joined
}

/// Removes all addresses except listed peers from the token. Any holder of the cluster secret can deliver a token, and
/// a joining node sends its seal key to the addresses in it.
fn restrict_to_peers(token: &SecretBytes, peers: &[&str]) -> Result<Secret<String>, String> {
    let text = std::str::from_utf8(token.expose()).unwrap_or_default();
    let mut token = JoinToken::parse(text).map_err(|error| error.to_string())?;
    token.addresses.retain(|address| peers.contains(&address.as_str()));
    if token.addresses.is_empty() {
        return Err("the invitation names no node of cluster.peers".into());
    }
    token.text().map_err(|error| error.to_string())
}

/// Queries all other peers concurrently.
async fn query_peers(discovery: &Discovery) -> Verdict {
    let verdicts = discovery.other_nodes().map(async |address| match discovery.query(address).await {
        Ok(peer) => Verdict::of(&peer.status, discovery.agrees_with(&peer.status), discovery.address()),
        Err(reason) => Verdict::Unknown(reason),
    });
    join_all(verdicts).await.into_iter().max().unwrap_or(Verdict::Free)
}

impl Verdict {
    /// Evaluates one peer's status for the node at `own`. `agrees` is whether both have the same peer list.
    fn of(peer_status: &PeerStatus, agrees: bool, own: &str) -> Self {
        let peer = &peer_status.address;
        match peer_status.stage {
            Stage::Member if peer_status.is_led => Self::Member(
                true,
                format!("{peer} is a member of a cluster, whose leader adds this node if its cluster.peers lists it"),
            ),
            Stage::Member => Self::Member(
                false,
                format!(
                    "{peer} is a member of a cluster without an unsealed leader: unseal its members, or bring a majority \
                     back; if that is lost for good, run `keyward operator recover` on a remaining node"
                ),
            ),
            Stage::Joining => Self::Taken(format!(
                "{peer} is joining a cluster; if that cluster is gone, empty the data directory of that node"
            )),
            Stage::Founding => Self::Taken(format!(
                "{peer} began to be initialised, or was first started without cluster.peers: run `keyward operator init` there"
            )),
            _ if !agrees => Self::Unknown(format!("{peer} has a different list in cluster.peers")),
            Stage::Claiming if own < peer.as_str() => Self::Contested,
            Stage::Claiming => Self::Taken(format!("{peer} is being initialised")),
            Stage::Empty => Self::Free,
        }
    }

    fn into_message(self) -> String {
        match self {
            Self::Free => "all peers are empty: on one of them, run `keyward operator restore` if there are backups, \
                           or else `keyward operator init`"
                .into(),
            Self::Contested => "a peer is being initialised".into(),
            Self::Unknown(reason) | Self::Taken(reason) | Self::Member(_, reason) => reason,
        }
    }
}

/// Publishes an empty node's claim until dropped, so a cancelled request also releases the claim.
struct Claim<'a>(&'a Discovery);

impl<'a> Claim<'a> {
    fn of(discovery: &'a Discovery) -> Self {
        if discovery.stage() == Stage::Empty {
            discovery.set_stage(Stage::Claiming);
        }
        Self(discovery)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if self.0.stage() == Stage::Claiming {
            self.0.set_stage(Stage::Empty);
        }
    }
}

pub(crate) fn in_progress() -> Refusal {
    Refusal::unavailable("another request is initialising the cluster, or this node is joining it; nothing was changed")
}

/// Uses Vault's wording, which tools match on.
pub(crate) fn already_initialised(reason: &str) -> Refusal {
    Refusal::malformed_as(Code::CLUSTER_EXISTS, format!("Vault is already initialized: {reason}"))
}

#[cfg(test)]
mod tests {
    use keyward_model::{Id, SeededEntropy, Timestamp};

    use super::*;

    fn verdict(peer: &str, stage: Stage, agrees: bool) -> Verdict {
        let peer_status = PeerStatus { address: peer.into(), peers: [].into(), number: 1, stage, is_led: false };
        Verdict::of(&peer_status, agrees, "b:1")
    }

    #[test]
    fn only_empty_peer_with_same_list_allows_initialisation() {
        for stage in [Stage::Empty, Stage::Claiming, Stage::Joining, Stage::Founding, Stage::Member] {
            for (peer, agrees) in [("a:1", true), ("a:1", false), ("c:1", true), ("c:1", false)] {
                assert_eq!(verdict(peer, stage, agrees) == Verdict::Free, stage == Stage::Empty && agrees, "{stage:?}");
            }
        }
    }

    #[test]
    fn invitation_is_restricted_to_listed_peers() {
        let restricted = |addresses: &[&str]| {
            let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
            let token = JoinToken::generate(Id::ZERO, [0; 32], addresses, Timestamp::MAX, None, &SeededEntropy::new(1));
            let text = SecretBytes::new(token.text().unwrap().expose().clone().into_bytes());
            restrict_to_peers(&text, &["a:1", "c:1"]).map(|text| JoinToken::parse(text.expose()).unwrap().addresses)
        };
        assert_eq!(restricted(&["x:1", "c:1"]).unwrap(), ["c:1"]);
        assert!(restricted(&["x:1"]).is_err());
    }

    #[test]
    fn claimant_with_greater_address_yields() {
        assert_eq!(verdict("c:1", Stage::Claiming, true), Verdict::Contested);
        assert!(matches!(verdict("a:1", Stage::Claiming, true), Verdict::Taken(_)));
        assert!(
            Verdict::Contested < Verdict::Unknown(String::new()),
            "it does not wait while a third peer is unreachable"
        );
    }
}
