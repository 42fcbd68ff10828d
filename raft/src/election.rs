//! The heartbeat and election timers.
//!
//! openraft's timeouts are fixed at its start, and it also uses them as the timeouts of its requests. They are
//! therefore set so high that they never decide anything, and the timers here follow the measured round trips.

use std::sync::Arc;
use std::time::Duration;

use keyward_model::Entropy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::{Raft, ServerState};
use tokio::time::{Instant, sleep_until};

use crate::candidacy::Candidacy;
use crate::machine::Machine;
use crate::roster::Roster;
use crate::types::{Types, Vote};

/// Minimum interval between two warnings about failed campaigns.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Sends heartbeats while this node leads, and campaigns when it hears no leader. Runs until the node stops.
pub(crate) async fn run(raft: Raft<Types, Machine>, roster: Arc<Roster>, entropy: Arc<dyn Entropy>) {
    let timeouts = roster.timeouts();
    let mut metrics = raft.server_metrics();
    let mut timer = Timer::start(&roster, &*entropy, metrics.borrow_watched().vote);
    let (mut campaigned_at, mut warned_at) = (None, None);
    loop {
        let (vote, state) = {
            let now = metrics.borrow_watched();
            (now.vote, now.state)
        };
        if vote != timer.vote {
            timer = Timer::start(&roster, &*entropy, vote);
        }
        let now = Instant::now();
        let mut wake_at = now + timeouts.heartbeat_interval();
        if state == ServerState::Leader {
            let last = raft.data_metrics().borrow_watched().last_log;
            timeouts.record_log_end(now, last.map_or(0, |last| last.index));
            campaigned_at = None;
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
        } else if now < timer.deadline(&roster) {
            wake_at = wake_at.min(timer.deadline(&roster));
        } else if roster.candidacy() == Candidacy::Willing && raft.voter_ids().any(|node| node == roster.node_id()) {
            let failed_before = campaigned_at.replace(now).is_some_and(|at| at > roster.leader_contact().at);
            if failed_before && warned_at.is_none_or(|at| now - at >= WARNING_INTERVAL) && warn(&raft, &roster) {
                warned_at = Some(now);
            }
            if !campaign(&raft, roster.node_id(), vote).await {
                return;
            }
            timer = Timer { is_retry: true, ..Timer::start(&roster, &*entropy, vote) };
        }
        tokio::select! {
            () = sleep_until(wake_at) => {}
            changed = metrics.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

/// The election timer. It restarts with each new vote and each campaign.
struct Timer {
    vote: Vote,
    started_at: Instant,
    /// Whether a campaign started it.
    is_retry: bool,
    timeout: Duration,
}

impl Timer {
    fn start(roster: &Roster, entropy: &dyn Entropy, vote: Vote) -> Self {
        let mut random = [0; 8];
        entropy.fill(&mut random);
        let timeout = roster.timeouts().election_timeout(u64::from_le_bytes(random));
        Self { vote, started_at: Instant::now(), is_retry: false, timeout }
    }

    /// Returns when to campaign: one election timeout after both the leader's lease and any election have ended.
    fn deadline(&self, roster: &Roster) -> Instant {
        let (timeouts, contact) = (roster.timeouts(), roster.leader_contact());
        let lease_end = contact.at + timeouts.silence_max(contact.leader);
        // An election may need the slowest link.
        let is_electing = !self.vote.committed || (self.is_retry && contact.at < self.started_at);
        let election_end = self.started_at + if is_electing { timeouts.margin() } else { Duration::ZERO };
        lease_end.max(election_end) + self.timeout
    }
}

/// Starts a pre-vote. Returns `false` if openraft has stopped.
async fn campaign(raft: &Raft<Types, Machine>, own: u64, vote: Vote) -> bool {
    // openraft starts none during its lease, which a transfer to any other node ends.
    let end_lease = TransferLeaderRequest::new(vote, !own, None);
    raft.handle_transfer_leader(end_lease).await.is_ok() && raft.trigger().elect(true).await.is_ok()
}

/// Logs why this node lacks the votes of the others. Returns whether it knows any reason.
fn warn(raft: &Raft<Types, Machine>, roster: &Roster) -> bool {
    let describe = |node: u64| Some(format!("node {node:016x} {}", roster.timeouts().why_no_vote(node)?));
    let reasons: Vec<String> = raft.voter_ids().filter_map(describe).collect();
    if !reasons.is_empty() {
        tracing::warn!(reason = reasons.join("; "), "this node hears no leader, and gets no majority of the votes");
    }
    !reasons.is_empty()
}

/// Returns the response to a pre-vote, or to a vote that the leader's lease denies. Neither changes this node's vote.
pub(crate) fn response_without_voting(
    raft: &Raft<Types, Machine>,
    request: &VoteRequest<Types>,
    has_lease: bool,
) -> VoteResponse<Types> {
    let vote = raft.server_metrics().borrow_watched().vote;
    let last = raft.data_metrics().borrow_watched().last_log;
    VoteResponse::new(vote, last, !has_lease && request.vote >= vote && request.last_log_id >= last)
}

/// Returns why `response` denies `request`, or `None` if it grants it.
pub(crate) fn denial(request: &VoteRequest<Types>, response: &VoteResponse<Types>) -> Option<&'static str> {
    (!response.vote_granted).then(|| {
        if response.last_log_id > request.last_log_id {
            "has a longer log"
        } else if response.vote.committed {
            "still hears a leader"
        } else {
            "has voted for another node"
        }
    })
}
