//! The check of the newest records in each member's hash chain.

use serde::{Deserialize, Serialize};

use super::search::MissingMember;

/// The state of the members' chains.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditChains))]
pub struct Chains {
    /// The members that have checked theirs.
    pub members: Vec<MemberChain>,
    /// The other members.
    pub missing: Vec<MissingMember>,
}

/// The chain of one member.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditChain))]
pub struct MemberChain {
    /// The member.
    pub name: String,
    /// The stream that it writes.
    pub stream: String,
    /// The `seq` of its last record.
    pub head: u64,
    /// The last checkpoint among the checked records.
    pub checkpoint: Option<RecordPosition>,
    /// The result; null if the newest file has no record yet.
    pub checked: Option<ChainCheck>,
}

/// The place of a record in its stream.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditRecordPosition))]
pub struct RecordPosition {
    /// Its number.
    pub seq: u64,
    /// Its time.
    pub ts: String,
}

/// The result of a check.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditChainCheck))]
pub struct ChainCheck {
    /// The `seq` of the first checked record.
    pub first: u64,
    /// The `seq` of the last.
    pub last: u64,
    /// The time of the first.
    pub first_ts: Option<String>,
    /// Whether they are intact, and lead to the head.
    pub ok: bool,
    /// The first ten problems.
    pub findings: Vec<ChainFinding>,
}

/// A problem in a chain.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditChainFinding))]
pub struct ChainFinding {
    /// The `seq` of the record.
    pub seq: u64,
    /// Its kind, such as `gap` or `hash_mismatch`.
    pub kind: String,
}
