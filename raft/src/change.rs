//! Membership changes and leadership transfer. Membership changes run one at a time, by joint consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::VoteRequest;
use openraft::{BasicNode, ChangeMembers, Instant as _, Raft};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::candidacy::Candidacy;
use crate::link::Board;
use crate::link::frame::Kind;
use crate::link::message::Lane;
use crate::machine::Machine;
use crate::restore::restore;
use crate::roster::{Member, Role, Roster};
use crate::types::{Types, Vote};

/// Timeout for a membership change.
const CHANGE_MAX: Duration = Duration::from_secs(10);
/// Time that one voter is given to take over leadership.
const TAKE_OVER_MAX: Duration = Duration::from_secs(1);
/// A voter that has not responded for this long is offered leadership only if it is named explicitly.
const SILENT_MS: u64 = 250;
/// A voter that lags by more entries than this is offered leadership only if it is named explicitly: it would have to
/// catch up while the cluster can serve neither reads nor writes.
///
/// In-flight appends continue during a transfer, but there may be 64 of them with 1024 entries each. This limit is
/// roughly the lag of a follower that is keeping up.
const LAG_MAX: u64 = 64;

/// An error from a membership change or leadership transfer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChangeError {
    /// This node is not the leader; nothing changed.
    #[error("this node is not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<u64>,
    },
    /// No such member; nothing changed.
    #[error("node {node:016x} is not a member")]
    NotMember {
        /// The node.
        node: u64,
    },
    /// The last voter cannot be removed; nothing changed.
    #[error("node {node:016x} is the only voter")]
    LastVoter {
        /// The node.
        node: u64,
    },
    /// The change timed out. It may still take effect, so check the membership before retrying.
    #[error("the change timed out")]
    Timeout,
    /// The change was rejected; nothing changed.
    #[error("{0}")]
    Refused(String),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Performs membership changes and leadership transfers. Runs on the raft thread.
pub(crate) struct Changes {
    raft: Raft<Types, Machine>,
    roster: Arc<Roster>,
    board: Arc<Board>,
    turn: Mutex<()>,
}

impl Changes {
    pub(crate) fn new(raft: Raft<Types, Machine>, roster: Arc<Roster>, board: Arc<Board>) -> Self {
        Self { raft, roster, board, turn: Mutex::new(()) }
    }

    pub(crate) async fn add_learner(&self, node: u64, address: String) -> Result<(), ChangeError> {
        if let Some(member) = self.member(node) {
            return match member.address == address {
                true => Ok(()),
                false => Err(ChangeError::Refused(format!("node {node:016x} is a member with another address"))),
            };
        }
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(node, BasicNode::new(address))]))).await
    }

    pub(crate) async fn promote(&self, node: u64) -> Result<(), ChangeError> {
        match self.member(node).map(|member| member.role) {
            None => Err(ChangeError::NotMember { node }),
            Some(Role::Voter) => self.settle().await,
            Some(Role::Learner) => self.change(ChangeMembers::AddVoterIds(BTreeSet::from([node]))).await,
        }
    }

    pub(crate) async fn remove(&self, node: u64) -> Result<(), ChangeError> {
        let Some(member) = self.member(node) else { return self.settle().await };
        let gone = BTreeSet::from([node]);
        match member.role {
            Role::Learner => self.change(ChangeMembers::RemoveNodes(gone)).await,
            Role::Voter if self.is_only_voter() => Err(ChangeError::LastVoter { node }),
            Role::Voter if node == self.roster.node_id() => {
                // Transfer leadership and let the next leader do the removal, so the cluster is not left without a
                // leader.
                self.hand_over(None).await?;
                Err(ChangeError::NotLeader { leader: self.roster.leader() })
            }
            Role::Voter => self.change(ChangeMembers::RemoveVoters(gone)).await,
        }
    }

    pub(crate) async fn replace(&self, old: u64, new: u64) -> Result<(), ChangeError> {
        let role = |node| self.member(node).map(|member| member.role);
        match (role(old), role(new)) {
            (_, None) => Err(ChangeError::NotMember { node: new }),
            (None, _) => self.promote(new).await,
            (Some(Role::Learner), _) | (_, Some(Role::Voter)) => {
                self.promote(new).await?;
                self.remove(old).await
            }
            // No other voter can take over, so the new node must become a voter first.
            (Some(Role::Voter), Some(Role::Learner)) if self.is_only_voter() => self.promote(new).await,
            (Some(Role::Voter), Some(Role::Learner)) if old == self.roster.node_id() => {
                self.hand_over(None).await?;
                Err(ChangeError::NotLeader { leader: self.roster.leader() })
            }
            // Swap in one step. An extra voter in between would raise the quorum while a lost node still counts towards
            // it.
            (Some(Role::Voter), Some(Role::Learner)) => {
                let steps = [ChangeMembers::AddVoterIds([new].into()), ChangeMembers::RemoveVoters([old].into())];
                self.change(ChangeMembers::Batch(steps.into())).await
            }
        }
    }

    pub(crate) async fn readdress(&self, node: u64, address: String) -> Result<(), ChangeError> {
        match self.member(node) {
            None => Err(ChangeError::NotMember { node }),
            Some(member) if member.address == address => Ok(()),
            Some(_) => self.change(ChangeMembers::SetNodes(BTreeMap::from([(node, BasicNode::new(address))]))).await,
        }
    }

    /// Replaces the state of a single-node cluster. No member can be added meanwhile.
    pub(crate) async fn restore(&self, file: PathBuf, index: u64) -> Result<(), ChangeError> {
        let _turn = self.turn.lock().await;
        let restored = restore(&self.raft, self.roster.node_id(), file, index).await;
        self.roster.take(&self.raft, &self.board);
        restored.map_err(|error| ChangeError::Refused(error.to_string()))
    }

    /// Completes a joint consensus change that a previous leader left unfinished.
    pub(crate) async fn settle(&self) -> Result<(), ChangeError> {
        let joint = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_joint_config().len() > 1
        };
        if joint { self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await } else { Ok(()) }
    }

    /// Transfers leadership to `to`, or to the most eligible voter, on request or at shutdown. If the only eligible
    /// voters lag too far, waits briefly for one to catch up.
    pub(crate) async fn hand_over(&self, to: Option<u64>) -> Result<(), ChangeError> {
        let least = match self.roster.candidacy() {
            Candidacy::Barred | Candidacy::Reluctant => Candidacy::Reluctant,
            // A less eligible node would transfer leadership back.
            Candidacy::Willing => Candidacy::Willing,
        };
        let (until, mut metrics) = (Instant::now() + TAKE_OVER_MAX, self.raft.metrics());
        while !self.hand_over_to(to, least).await? {
            if to.is_some() || Instant::now() >= until || !self.has_heir(least, u64::MAX).await? {
                return Err(ChangeError::Timeout);
            }
            // On timeout, the loop makes one more attempt.
            if let Ok(changed) = timeout_at(until, metrics.changed()).await {
                changed.map_err(|_| ChangeError::Stopped)?;
            }
        }
        Ok(())
    }

    /// Returns the minimum candidacy required of a successor, or `None` if this node is willing to lead.
    fn relief(&self) -> Option<Candidacy> {
        match self.roster.candidacy() {
            Candidacy::Barred => Some(Candidacy::Reluctant),
            Candidacy::Reluctant => Some(Candidacy::Willing),
            Candidacy::Willing => None,
        }
    }

    /// Returns whether this node should step aside and a suitable successor appears to exist.
    pub(crate) async fn has_relief(&self) -> Result<bool, ChangeError> {
        match self.relief() {
            Some(least) => self.has_heir(least, LAG_MAX).await,
            None => Ok(false),
        }
    }

    /// Transfers leadership to a more eligible node, unless this node has become willing again.
    pub(crate) async fn step_aside(&self) -> Result<(), ChangeError> {
        let Some(least) = self.relief() else { return Ok(()) };
        if self.hand_over_to(None, least).await? { Ok(()) } else { Err(ChangeError::Timeout) }
    }

    /// Attempts a transfer. Returns whether this node is no longer the leader; `false` if there was no suitable
    /// candidate.
    async fn hand_over_to(&self, to: Option<u64>, least: Candidacy) -> Result<bool, ChangeError> {
        if to == Some(self.roster.node_id()) && self.roster.leads() {
            return Ok(true);
        }
        let mut leadership = self.roster.leadership();
        let mut asked = None;
        let candidates = self.candidates(to, LAG_MAX)?;
        let turns = [Candidacy::Willing, Candidacy::Reluctant].into_iter().filter(|turn| *turn >= least);
        let turns: Vec<_> = turns.flat_map(|turn| candidates.iter().map(move |candidate| (turn, *candidate))).collect();
        for (turn, candidate) in turns {
            // Check first: an openraft leader accepts no more writes once it has started a transfer, whatever the
            // result.
            if self.candidacy(candidate).await != Some(turn) {
                continue;
            }
            let leading = *leadership.borrow_and_update();
            if !leading.leads {
                break;
            }
            asked = Some((self.vote(), candidate));
            self.raft.trigger().transfer_leader(candidate).await.map_err(|_| ChangeError::Stopped)?;
            let other = leadership.wait_for(|now| !now.leads && now.leader.is_some());
            match timeout_at(Instant::now() + TAKE_OVER_MAX, other).await {
                Ok(Ok(_)) => return Ok(true),
                Ok(Err(_)) => return Err(ChangeError::Stopped),
                Err(_) => {}
            }
        }
        match asked {
            Some((vote, candidate)) if self.vote() == vote => self.stand_down(vote, candidate).await,
            _ => Ok(!self.roster.leads()),
        }
    }

    /// Returns whether a recently responsive voter is eligible and lags by at most `lag_max` entries. A voter that does
    /// not respond to the query counts as eligible.
    async fn has_heir(&self, least: Candidacy, lag_max: u64) -> Result<bool, ChangeError> {
        for node in self.candidates(None, lag_max)? {
            if self.candidacy(node).await.is_none_or(|candidacy| candidacy >= least) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Ends the leadership of `vote` after `candidate` agreed to take over but did not.
    ///
    /// The openraft leader would otherwise stay blocked forever. Voting for another node ends its leadership, after
    /// which it may campaign again. Returns `Ok(true)` if the candidate did take over.
    async fn stand_down(&self, vote: Vote, candidate: u64) -> Result<bool, ChangeError> {
        // If this node's disk was stalled, there may be a new leader that it has not seen yet. It would grant the vote
        // request below and so depose that leader. This query is processed after all earlier messages.
        let now = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(|_| ChangeError::Stopped)?;
        if now != vote {
            return Ok(true);
        }
        let request = VoteRequest {
            // Vote for the intended successor, so that it has this vote if it campaigns after all.
            vote: Vote::new(vote.leader_id.term + 1, candidate),
            last_log_id: self.raft.data_metrics().borrow_watched().last_log,
            leadership_transfer: true,
        };
        let voted = self.raft.vote(request).await.map_err(|_| ChangeError::Stopped)?;
        if voted.vote.committed && voted.vote != vote {
            return Ok(true); // the new leader's message was waiting for this node's disk
        }
        tracing::warn!(
            node = format!("{candidate:016x}"),
            stood_down = voted.vote_granted,
            "the target of a leadership transfer did not become the leader"
        );
        if self.roster.candidacy() != Candidacy::Barred {
            self.raft.trigger().elect(true).await.map_err(|_| ChangeError::Stopped)?;
        }
        Err(ChangeError::Timeout)
    }

    /// Queries the candidacy of `node`. Returns `None` if it does not respond.
    pub(crate) async fn candidacy(&self, node: u64) -> Option<Candidacy> {
        // Use the heartbeat lane: a leader with a large replication backlog may still have to transfer leadership.
        let link = self.board.link(node, Lane::Beat, None)?;
        Candidacy::decode(&link.call(Kind::Stands, Vec::new(), TAKE_OVER_MAX).await.ok()?)
    }

    /// Returns the transfer targets, most up to date first: `to`, or the voters that lag by at most `lag_max` entries.
    fn candidates(&self, to: Option<u64>, lag_max: u64) -> Result<Vec<u64>, ChangeError> {
        if !self.roster.leads() {
            return Err(ChangeError::NotLeader { leader: self.roster.leader() });
        }
        let own = self.roster.node_id();
        let last = self.raft.data_metrics().borrow_watched().last_log.map(|last| last.index);
        let mut voters = members(&self.raft);
        voters.retain(|member| member.role == Role::Voter && member.node != own);
        if let Some(node) = to {
            let known = voters.iter().any(|voter| voter.node == node);
            return if known { Ok(vec![node]) } else { Err(ChangeError::NotMember { node }) };
        }
        if voters.is_empty() {
            return Err(ChangeError::LastVoter { node: own });
        }
        let length = |last: Option<u64>| last.map_or(0, |index| index + 1);
        let lag = |matched| length(last).saturating_sub(length(matched));
        voters.retain(|voter| voter.heard_ms.is_some_and(|ms| ms < SILENT_MS) && lag(voter.matched) <= lag_max);
        voters.sort_by_key(|voter| std::cmp::Reverse(voter.matched));
        Ok(voters.into_iter().map(|voter| voter.node).collect())
    }

    fn is_only_voter(&self) -> bool {
        members(&self.raft).iter().filter(|member| member.role == Role::Voter).count() == 1
    }

    fn member(&self, node: u64) -> Option<Member> {
        members(&self.raft).into_iter().find(|member| member.node == node)
    }

    async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), ChangeError> {
        let until = Instant::now() + CHANGE_MAX;
        let changing = async {
            let _turn = self.turn.lock().await;
            let _change = self.roster.change();
            loop {
                // A removed voter must not be retained as a learner.
                match self.raft.change_membership(change.clone(), false).await {
                    Ok(_) => return Ok(()),
                    Err(error) => self.wait_or_fail(error).await?,
                }
            }
        };
        let changed = timeout_at(until, changing).await.unwrap_or(Err(ChangeError::Timeout));
        self.roster.take(&self.raft, &self.board);
        changed
    }

    /// Waits for the previous change to commit if that caused `error`; otherwise returns the error.
    async fn wait_or_fail(&self, error: RaftError<Types, ClientWriteError<Types>>) -> Result<(), ChangeError> {
        match error {
            RaftError::Fatal(_) => Err(ChangeError::Stopped),
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                Err(ChangeError::NotLeader { leader: forward.leader_id })
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_))) => {
                let mut metrics = self.raft.server_metrics();
                let pending = {
                    let now = metrics.borrow_watched();
                    now.membership_config.log_id() != now.committed_membership_config.log_id()
                };
                if pending && metrics.changed().await.is_err() {
                    return Err(ChangeError::Stopped);
                }
                Ok(())
            }
            RaftError::APIError(error) => Err(ChangeError::Refused(error.to_string())),
        }
    }
}

/// Returns the members as known to `raft`.
pub(crate) fn members(raft: &Raft<Types, Machine>) -> Vec<Member> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
    let matched = |node| metrics.replication.as_ref()?.get(&node)?.map(|id| id.index);
    let heard = |node| {
        let elapsed = metrics.heartbeat.as_ref()?.get(&node)?.as_ref()?.elapsed();
        Some(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    };
    let member = |(id, node): (&u64, &BasicNode)| Member {
        node: *id,
        address: node.addr.clone(),
        role: if voters.contains(id) { Role::Voter } else { Role::Learner },
        matched: matched(*id),
        heard_ms: heard(*id),
    };
    metrics.membership_config.nodes().map(member).collect()
}
