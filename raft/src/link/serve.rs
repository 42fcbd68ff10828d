//! Serves requests from other nodes on inbound links.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, poll};
use openraft::Raft;
use openraft::raft::AppendEntriesResponse;
use tokio::time::timeout;

use super::Connection;
use super::board::Board;
use super::commits::Commits;
use super::frame::{Frame, Kind, Wire};
use super::message::{
    Hello, Lane, VERSION, VERSION_MIN, Welcome, decode_append, decode_sums, decode_transfer, decode_vote,
    encode_appended, encode_differs, encode_read_point, encode_transferred, encode_voted,
};
use crate::applier::Standing;
use crate::candidacy::Candidacy;
use crate::log::Log;
use crate::loss::Loss;
use crate::machine::Machine;
use crate::reads::{ReadError, Reads};
use crate::roster::Roster;
use crate::transfer::Receiver;
use crate::types::{LogId, Types, Vote};

/// Timeout for the handshake.
const GREETING_MAX: Duration = Duration::from_secs(1);
/// Maximum number of requests in progress per link.
const WORKING_MAX: usize = 1024;
/// Maximum bytes of responses waiting for the peer to read them.
const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// The server for inbound links.
pub(crate) struct Host {
    pub(crate) log: Log,
    pub(crate) raft: Raft<Types, Machine>,
    pub(crate) board: Arc<Board>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) standing: Arc<Standing>,
    pub(crate) receiver: Receiver,
    pub(crate) loss: Arc<Loss>,
    pub(crate) commits: Commits,
    /// Interval between a leader's heartbeats.
    pub(crate) beat: Duration,
}

type Work = Pin<Box<dyn Future<Output = io::Result<(Kind, u64, Vec<u8>)>> + Send>>;

impl Host {
    /// Serves a connection from `peer` until it closes.
    pub(crate) fn accept(self: &Arc<Self>, peer: u64, connection: Box<dyn Connection>) {
        let host = Arc::clone(self);
        // Errors are ignored, because the peer reconnects.
        drop(tokio::spawn(async move { host.serve(peer, Wire::new(connection)).await }));
    }

    /// Serves `peer`, which the state machine records as removed, to notify it of its removal. While a membership still
    /// needs it, it is served normally, because leaving that membership may require its acknowledgement.
    pub(crate) fn turn_away(self: &Arc<Self>, peer: u64, connection: Box<dyn Connection>) {
        self.board.mark_removed(peer);
        self.accept(peer, connection);
    }

    async fn serve(self: Arc<Self>, peer: u64, mut wire: Wire) -> io::Result<()> {
        let late = || io::Error::from(io::ErrorKind::TimedOut);
        let greeting = timeout(GREETING_MAX, wire.next()).await.map_err(|_| late())??;
        let hello =
            (greeting.kind == Kind::Hello && !greeting.is_answer).then(|| Hello::decode(&greeting.body)).flatten();
        let Some(hello) = hello else { return Err(broken()) };
        let welcome = self.welcome(peer, &hello);
        wire.answer(Kind::Hello, greeting.id, &welcome.encode());
        timeout(GREETING_MAX, wire.flush()).await.map_err(|_| late())??;
        if !matches!(welcome, Welcome::Yes(_)) {
            return Ok(());
        }
        let (board, loss) = (Arc::clone(&self.board), Arc::clone(&self.loss));
        let talking = tokio::spawn(async move {
            match hello.lane {
                Lane::Log | Lane::Beat => self.talk(wire, hello.lane).await,
                Lane::Snapshot => self.receiver.receive(&self.raft, wire).await,
            }
        });
        board.take(peer, hello.lane, talking.abort_handle());
        loss.link_began(peer);
        // A link that was replaced or closed locally does not count as broken.
        let ended = talking.await.unwrap_or(Ok(()));
        if ended.is_err() && hello.lane != Lane::Snapshot {
            loss.link_broke(peer);
        }
        ended
    }

    fn welcome(&self, peer: u64, hello: &Hello) -> Welcome {
        let version = hello.versions.1.min(VERSION);
        if version < hello.versions.0 || version < VERSION_MIN {
            Welcome::OtherVersion
        } else if hello.to != self.roster.node_id() || hello.from != peer {
            Welcome::OtherNode
        } else if self.board.was_removed(peer) {
            Welcome::Removed
        } else if !self.board.admits(peer, hello.member_since) {
            Welcome::NotMember
        } else {
            Welcome::Yes(version)
        }
    }

    async fn talk(&self, mut wire: Wire, lane: Lane) -> io::Result<()> {
        let mut working = FuturesUnordered::new();
        loop {
            tokio::select! {
                // Poll pending requests first, so that appends reach the core in arrival order.
                biased;
                Some(done) = working.next(), if !working.is_empty() => answer(&mut wire, done?)?,
                frame = wire.next() => {
                    let mut work = self.work(frame?, lane)?;
                    // Poll once immediately, ignoring the task's cooperative budget, so that requests reach the core in
                    // arrival order.
                    match poll!(tokio::task::unconstrained(&mut work)) {
                        Poll::Ready(done) => answer(&mut wire, done?)?,
                        Poll::Pending if working.len() >= WORKING_MAX => return Err(broken()),
                        Poll::Pending => working.push(work),
                    }
                }
            }
        }
    }

    fn work(&self, frame: Frame, lane: Lane) -> io::Result<Work> {
        let Frame { kind, is_answer, id, body } = frame;
        if is_answer {
            return Err(broken());
        }
        let raft = self.raft.clone();
        let stopped = |error: &dyn std::fmt::Display| io::Error::other(error.to_string());
        Ok(match kind {
            Kind::Ping => Box::pin(async move { Ok((kind, id, Vec::new())) }),
            Kind::Append => {
                let (mut request, leads) = decode_append(&body).ok_or_else(broken)?;
                let commit_next = leads.then(|| request.leader_commit.map_or(0, |last| last.index + 1));
                let applied_next = self.standing.applied_next();
                self.roster.hear(commit_next, applied_next);
                request.leader_commit = self.commits.pass(request.leader_commit, applied_next);
                let (log, vote) = (self.log.clone(), request.vote);
                let upto = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
                // Only on this lane: on the log lane, the leader uses the response to advance this node's match index.
                let is_beat = lane == Lane::Beat && request.entries.is_empty();
                let patience = self.beat / 4;
                Box::pin(async move {
                    let mut response = tokio::select! {
                        biased;
                        response = raft.append_entries(request) => response.map_err(|error| stopped(&error))?,
                        () = followed(&log, vote, upto, patience), if is_beat => AppendEntriesResponse::Success,
                    };
                    // openraft assumes that a durable vote implies all earlier entries are durable. In this log, a vote
                    // can overtake entries that are waiting for the disk.
                    if let (AppendEntriesResponse::Success, Some(upto)) = (&response, upto) {
                        log.durable(upto.index).await?;
                        // A later leader may have overwritten the entries.
                        if let Some(newer) = log.vote().filter(|now| *now > vote) {
                            response = AppendEntriesResponse::HigherVote(newer);
                        }
                    }
                    Ok((kind, id, encode_appended(&response)))
                })
            }
            Kind::Vote | Kind::PreVote => {
                let request = decode_vote(&body).ok_or_else(broken)?;
                let judged = if kind == Kind::PreVote { self.loss.judge(&request) } else { None };
                Box::pin(async move {
                    let response = match judged {
                        Some(response) => Ok(response),
                        None if kind == Kind::Vote => raft.vote(request).await,
                        None => raft.pre_vote(request).await,
                    };
                    Ok((kind, id, encode_voted(&response.map_err(|error| stopped(&error))?)))
                })
            }
            Kind::Transfer => {
                let request = decode_transfer(&body).ok_or_else(broken)?;
                let is_for_it = *request.to_node_id() == self.roster.node_id();
                let is_barred = self.roster.candidacy() == Candidacy::Barred;
                Box::pin(async move {
                    if is_for_it && is_barred {
                        return Ok((kind, id, encode_transferred(None)));
                    }
                    let response = raft.handle_transfer_leader(request).await.map_err(|error| stopped(&error))?;
                    Ok((kind, id, encode_transferred(Some(&response))))
                })
            }
            Kind::Stands => {
                let candidacy = self.roster.candidacy();
                Box::pin(async move { Ok((kind, id, vec![candidacy.encode()])) })
            }
            Kind::ReadPoint => {
                let index = self.reads.index();
                Box::pin(async move {
                    let index = index.await.unwrap_or(Err(ReadError::Stopped));
                    Ok((kind, id, encode_read_point(index)))
                })
            }
            Kind::Sums => {
                let sums = decode_sums(&body).ok_or_else(broken)?;
                let differs = self.standing.differs(&sums);
                Box::pin(async move { Ok((kind, id, encode_differs(differs))) })
            }
            Kind::Hello | Kind::Offer | Kind::Chunk | Kind::Finish => return Err(broken()),
        })
    }
}

/// Completes when a heartbeat from the leader of `vote` can be acknowledged although openraft has not responded within
/// `delay`.
///
/// openraft waits for all earlier writes to be durable, and a disk may hang. Everything that the response asserts is
/// already durable: this node follows that leader and has the log up to `upto`. Any later leader needs a higher vote.
async fn followed(log: &Log, vote: Vote, upto: Option<LogId>, patience: Duration) {
    tokio::time::sleep(patience).await;
    if !log.has_saved(vote) || upto.is_some_and(|upto| !log.is_durable(upto.index)) {
        std::future::pending().await
    }
}

fn answer(wire: &mut Wire, (kind, id, body): (Kind, u64, Vec<u8>)) -> io::Result<()> {
    wire.answer(kind, id, &body);
    // The peer is sending requests without reading the responses.
    if wire.backlog() > BACKLOG_BYTES_MAX { Err(broken()) } else { Ok(()) }
}

fn broken() -> io::Error {
    io::ErrorKind::InvalidData.into()
}
