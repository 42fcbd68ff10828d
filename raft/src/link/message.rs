//! Encodings of the messages between nodes. They reuse the log's record encodings where possible.

use bytes::Bytes;
use keyward_model::StateSum;
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::log::record::{Fields, decode_entry, put_entry, put_log_id, put_u64s, put_vote};
use crate::reads::ReadError;
use crate::types::{LogId, Types, Vote};

/// The newest protocol version. A link uses the newest version that both ends support.
pub(crate) const VERSION: u16 = 1;
/// The oldest supported protocol version.
pub(crate) const VERSION_MIN: u16 = 1;
/// The prefix of a handshake, which distinguishes it from other data.
const MAGIC: &[u8; 8] = b"keyward\0";

/// The purpose of a link. Each lane has its own connection, so lanes do not block each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Lane {
    /// Log entries, votes and queries, in order.
    Log,
    /// Heartbeats.
    Heartbeat,
    /// A snapshot.
    Snapshot,
}

/// The first frame of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    /// The oldest and newest protocol versions that the caller supports.
    pub(crate) versions: (u16, u16),
    /// The purpose of the link.
    pub(crate) lane: Lane,
    /// The caller's node ID.
    pub(crate) from: u64,
    /// The node ID that the caller expects to reach.
    pub(crate) to: u64,
    /// The log index of the caller's membership if that includes the caller; otherwise 0.
    pub(crate) member_since: u64,
}

/// The response to a [`Hello`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HelloResponse {
    /// Accepted, with the negotiated protocol version.
    Accepted(u16),
    /// There is no common protocol version.
    VersionMismatch,
    /// The node IDs do not match the connection.
    NodeMismatch,
    /// The caller is not a member.
    NotMember,
    /// The caller has been permanently removed.
    Removed,
}

/// The result of an append request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AppendResult {
    /// All entries are durable.
    All,
    /// The entries up to this one are durable.
    UpTo(Option<LogId>),
    /// The log does not contain the preceding entry.
    Conflict,
    /// There is a newer leader or candidate.
    HigherVote(Vote),
}

/// The response to a snapshot offer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OfferResponse {
    /// Send the snapshot from this byte offset.
    From(u64),
    /// There is a newer leader or candidate.
    HigherVote(Vote),
}

/// A leader's offer of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Offer {
    /// The leader's vote.
    pub(crate) vote: Vote,
    /// Size of the file in bytes.
    pub(crate) bytes: u64,
    /// SHA-256 of the file.
    pub(crate) hash: [u8; 32],
}

/// The result of a completed snapshot transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InstallResult {
    /// The snapshot was installed or was not needed. Carries the receiver's vote.
    Done(Vote),
    /// The received file does not match the offer and must be sent again.
    Corrupt,
}

impl Hello {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend(self.versions.0.to_le_bytes());
        out.extend(self.versions.1.to_le_bytes());
        out.push(self.lane as u8);
        put_u64s(&mut out, &[self.from, self.to, self.member_since]);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        if fields.array::<8>()? != *MAGIC {
            return None;
        }

        let versions = (fields.u16()?, fields.u16()?);
        let lane = match fields.u8()? {
            0 => Lane::Log,
            1 => Lane::Heartbeat,
            2 => Lane::Snapshot,
            _ => return None,
        };

        // Trailing bytes are allowed, since a newer version may add fields.
        Some(Self { versions, lane, from: fields.u64()?, to: fields.u64()?, member_since: fields.u64()? })
    }
}

impl HelloResponse {
    pub(crate) fn encode(self) -> Vec<u8> {
        let (tag, version) = match self {
            Self::Accepted(version) => (0, version),
            Self::VersionMismatch => (1, VERSION),
            Self::NodeMismatch => (2, VERSION),
            Self::NotMember => (3, VERSION),
            Self::Removed => (4, VERSION),
        };
        let [low, high] = version.to_le_bytes();
        vec![tag, low, high]
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let tag = fields.u8()?;
        let version = fields.u16()?;
        match tag {
            0 => Some(Self::Accepted(version)),
            1 => Some(Self::VersionMismatch),
            2 => Some(Self::NodeMismatch),
            3 => Some(Self::NotMember),
            4 => Some(Self::Removed),
            _ => None,
        }
    }
}

/// Encodes an append request. `is_leader` is whether the sender's leadership is currently confirmed by a quorum.
pub(crate) fn encode_append(request: &AppendEntriesRequest<Types>, is_leader: bool) -> Vec<u8> {
    let mut out = Vec::new();
    out.push(u8::from(is_leader));
    put_vote(&mut out, &request.vote);
    put_log_id_option(&mut out, request.prev_log_id.as_ref());
    put_log_id_option(&mut out, request.leader_commit.as_ref());
    put_count(&mut out, request.entries.len());

    for entry in &request.entries {
        let start = out.len();
        put_count(&mut out, 0);
        put_entry(&mut out, entry);
        let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX); // bounded by the log's largest record
        out.iter_mut().skip(start).zip(length.to_le_bytes()).for_each(|(to, from)| *to = from);
    }

    out
}

/// Reads what [`encode_append`] wrote. The batches share the bytes of `body`.
pub(crate) fn decode_append(body: &Bytes) -> Option<(AppendEntriesRequest<Types>, bool)> {
    let mut fields = Fields(body);
    let is_leader = fields.flag()?;
    let vote = fields.vote()?;
    let prev_log_id = log_id_option(&mut fields)?;
    let leader_commit = log_id_option(&mut fields)?;
    let count = fields.u32()?;

    let mut entries = Vec::new();
    for _ in 0..count {
        let length = fields.u32()?;
        let entry = decode_entry(fields.take(length as usize)?, |batch| body.slice_ref(batch))?;
        // openraft asserts that entries are consecutive, which a correct leader guarantees.
        let before = entries.last().map_or(prev_log_id, |entry: &crate::types::Entry| Some(entry.log_id));
        let next = before.map_or(Some(0), |before| before.index.checked_add(1))?;
        if entry.log_id.index != next || Some(entry.log_id) <= before {
            return None;
        }
        entries.push(entry);
    }

    finish(&fields, (AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, is_leader))
}

pub(crate) fn encode_append_response(response: &AppendResult) -> Vec<u8> {
    let mut out = Vec::new();
    match response {
        AppendResult::All => out.push(0),
        AppendResult::UpTo(upto) => {
            out.push(1);
            put_log_id_option(&mut out, upto.as_ref());
        }
        AppendResult::Conflict => out.push(2),
        AppendResult::HigherVote(vote) => {
            out.push(3);
            put_vote(&mut out, vote);
        }
    }

    out
}

pub(crate) fn decode_append_response(body: &[u8]) -> Option<AppendResult> {
    let mut fields = Fields(body);
    let appended = match fields.u8()? {
        0 => AppendResult::All,
        1 => AppendResult::UpTo(log_id_option(&mut fields)?),
        2 => AppendResult::Conflict,
        3 => AppendResult::HigherVote(fields.vote()?),
        _ => return None,
    };
    finish(&fields, appended)
}

pub(crate) fn encode_vote(request: &VoteRequest<Types>) -> Vec<u8> {
    let mut out = Vec::new();
    put_vote(&mut out, &request.vote);
    put_log_id_option(&mut out, request.last_log_id.as_ref());
    out.push(u8::from(request.leadership_transfer_from.is_some()));
    out
}

pub(crate) fn decode_vote(body: &[u8]) -> Option<VoteRequest<Types>> {
    let mut fields = Fields(body);
    let mut request = VoteRequest::new(fields.vote()?, log_id_option(&mut fields)?);
    // The protocol does not say whose transfer it is, and the receiver asks only whether it is one.
    request.leadership_transfer_from = fields.flag()?.then_some(request.vote);
    finish(&fields, request)
}

pub(crate) fn encode_vote_response(response: &VoteResponse<Types>) -> Vec<u8> {
    let mut out = Vec::new();
    put_vote(&mut out, &response.vote);
    out.push(u8::from(response.vote_granted));
    put_log_id_option(&mut out, response.last_log_id.as_ref());
    out
}

pub(crate) fn decode_vote_response(body: &[u8]) -> Option<VoteResponse<Types>> {
    let mut fields = Fields(body);
    let vote = fields.vote()?;
    let granted = fields.flag()?;
    let last_log_id = log_id_option(&mut fields)?;
    finish(&fields, VoteResponse::new(vote, last_log_id, granted))
}

pub(crate) fn encode_transfer(request: &TransferLeaderRequest<Types>) -> Vec<u8> {
    let mut out = Vec::new();
    put_vote(&mut out, request.from_leader());
    put_u64s(&mut out, &[*request.to_node_id()]);
    put_log_id_option(&mut out, request.last_log_id());
    out
}

pub(crate) fn decode_transfer(body: &[u8]) -> Option<TransferLeaderRequest<Types>> {
    let mut fields = Fields(body);
    let vote = fields.vote()?;
    let to = fields.u64()?;
    let last = log_id_option(&mut fields)?;
    finish(&fields, TransferLeaderRequest::new(vote, to, last))
}

/// Encodes a leadership transfer response. `None` means the node declines to campaign.
pub(crate) fn encode_transfer_response(response: Option<&TransferLeaderResponse<Types>>) -> Vec<u8> {
    let mut out = Vec::new();
    match response {
        Some(Ok(())) => out.push(0),
        Some(Err(TransferLeaderError::VoteChanged { expected, actual })) => {
            out.push(1);
            put_vote(&mut out, expected);
            put_vote(&mut out, actual);
        }
        Some(Err(TransferLeaderError::LogNotFlushed { expected, actual })) => {
            out.push(2);
            put_log_id_option(&mut out, expected.as_ref());
            put_log_id_option(&mut out, actual.as_ref());
        }
        None => out.push(3),
    }

    out
}

/// Decodes the output of [`encode_transfer_response`]. The inner `None` means the node declines to campaign.
pub(crate) fn decode_transfer_response(body: &[u8]) -> Option<Option<TransferLeaderResponse<Types>>> {
    let mut fields = Fields(body);
    let response = match fields.u8()? {
        0 => Some(Ok(())),
        1 => Some(Err(TransferLeaderError::VoteChanged { expected: fields.vote()?, actual: fields.vote()? })),
        2 => {
            let expected = log_id_option(&mut fields)?;
            let actual = log_id_option(&mut fields)?;
            Some(Err(TransferLeaderError::LogNotFlushed { expected, actual }))
        }
        3 => None,
        _ => return None,
    };
    finish(&fields, response)
}

/// Encodes a request for the read index, with the caller's vote.
pub(crate) fn encode_read_request(vote: Option<Vote>) -> Vec<u8> {
    let mut out = Vec::new();
    vote.iter().for_each(|vote| put_vote(&mut out, vote));
    out
}

/// Returns the caller's vote, if the request has one.
pub(crate) fn decode_read_request(body: &[u8]) -> Option<Vote> {
    let mut fields = Fields(body);
    let vote = fields.vote()?;
    finish(&fields, vote)
}

pub(crate) fn encode_read_point(result: Result<u64, ReadError>) -> Vec<u8> {
    let mut out = Vec::new();
    match result {
        Ok(index) => {
            out.push(0);
            put_u64s(&mut out, &[index]);
        }
        Err(ReadError::NoLeader) => out.push(1),
        Err(ReadError::Timeout) => out.push(2),
        Err(ReadError::Stopped) => out.push(3),
    }
    out
}

pub(crate) fn decode_read_point(body: &[u8]) -> Option<Result<u64, ReadError>> {
    let mut fields = Fields(body);
    let result = match fields.u8()? {
        0 => Ok(fields.u64()?),
        1 => Err(ReadError::NoLeader),
        2 => Err(ReadError::Timeout),
        // It is the peer that is stopping, so for this node there is no leader.
        3 => Err(ReadError::NoLeader),
        _ => return None,
    };
    finish(&fields, result)
}

/// Encodes entry indexes with the state sum after each.
pub(crate) fn encode_sums(sums: &[(u64, StateSum)]) -> Vec<u8> {
    let mut out = Vec::new();
    put_count(&mut out, sums.len());
    for (index, sum) in sums {
        put_u64s(&mut out, &[*index]);
        put_u64s(&mut out, &sum.0);
    }
    out
}

pub(crate) fn decode_sums(body: &[u8]) -> Option<Vec<(u64, StateSum)>> {
    let mut fields = Fields(body);
    let count = fields.u32()?;
    let mut sums = Vec::new();
    for _ in 0..count {
        let index = fields.u64()?;
        sums.push((index, StateSum([fields.u64()?, fields.u64()?, fields.u64()?, fields.u64()?])));
    }
    finish(&fields, sums)
}

/// Encodes the index of the entry after which the sums differ, if any.
pub(crate) fn encode_mismatch(index: Option<u64>) -> Vec<u8> {
    let mut out = vec![u8::from(index.is_some())];
    put_u64s(&mut out, &[index.unwrap_or_default()]);
    out
}

pub(crate) fn decode_mismatch(body: &[u8]) -> Option<Option<u64>> {
    let mut fields = Fields(body);
    let differs = fields.flag()?;
    let index = fields.u64()?;
    finish(&fields, differs.then_some(index))
}

impl Offer {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_vote(&mut out, &self.vote);
        put_u64s(&mut out, &[self.bytes]);
        out.extend_from_slice(&self.hash);
        out
    }

    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let mut fields = Fields(body);
        let offer = Self { vote: fields.vote()?, bytes: fields.u64()?, hash: fields.array()? };
        finish(&fields, offer)
    }
}

impl OfferResponse {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::From(offset) => {
                out.push(0);
                put_u64s(&mut out, &[*offset]);
            }
            Self::HigherVote(vote) => {
                out.push(1);
                put_vote(&mut out, vote);
            }
        }

        out
    }

    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let mut fields = Fields(body);
        let response = match fields.u8()? {
            0 => Self::From(fields.u64()?),
            1 => Self::HigherVote(fields.vote()?),
            _ => return None,
        };
        finish(&fields, response)
    }
}

/// Encodes a snapshot chunk: its offset, its CRC-32C and its bytes.
pub(crate) fn encode_chunk(offset: u64, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(12 + bytes.len());
    put_u64s(&mut out, &[offset]);
    out.extend_from_slice(&crc32c::crc32c(bytes).to_le_bytes());
    out.extend_from_slice(bytes);
    out
}

/// Decodes the output of [`encode_chunk`]. Returns `None` if it is malformed or the checksum does not match.
pub(crate) fn decode_chunk(body: &Bytes) -> Option<(u64, Bytes)> {
    let mut fields = Fields(body);
    let offset = fields.u64()?;
    let crc = fields.u32()?;
    (crc32c::crc32c(fields.0) == crc).then(|| (offset, body.slice_ref(fields.0)))
}

impl InstallResult {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Done(vote) => {
                out.push(0);
                put_vote(&mut out, vote);
            }
            Self::Corrupt => out.push(1),
        }
        out
    }

    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let mut fields = Fields(body);
        let installed = match fields.u8()? {
            0 => Self::Done(fields.vote()?),
            1 => Self::Corrupt,
            _ => return None,
        };
        finish(&fields, installed)
    }
}

/// Returns `value` if there are no trailing bytes.
fn finish<T>(fields: &Fields<'_>, value: T) -> Option<T> {
    fields.0.is_empty().then_some(value)
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend(u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
}

fn put_log_id_option(out: &mut Vec<u8>, id: Option<&LogId>) {
    out.push(u8::from(id.is_some()));
    id.iter().for_each(|id| put_log_id(out, id));
}

fn log_id_option(fields: &mut Fields<'_>) -> Option<Option<LogId>> {
    if fields.flag()? { Some(Some(fields.log_id()?)) } else { Some(None) }
}

#[cfg(test)]
mod tests;
