//! Audit devices, checkpoints and references.

pub mod chain;
pub mod record;
pub mod search;
pub mod summary;
pub mod text;
pub mod uris;
pub mod variable;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use serde_with::skip_serializing_none;

use crate::Hidden;

/// An entry in the `data` of `GET sys/audit`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Device {
    /// The device type.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// Whether the device is excluded from replication.
    pub local: bool,
    /// The options of the device.
    pub options: Map<String, Value>,
}

/// The sinks of the node that answers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditSinks))]
pub struct SinksStatus {
    /// The reason why the node refuses requests, if it does.
    pub stopped: Option<StopReason>,
    /// The most bytes that the Kafka or HTTP sink lacks, without records from before it was configured.
    pub buffer_bytes: u64,
    /// The `buffer_bytes` at which the node refuses requests.
    pub buffer_max_bytes: u64,
    /// The number of sinks that must be healthy; the audit files count as one.
    pub sinks_required: usize,
    /// The configured sinks besides the audit files.
    pub sinks: Vec<SinkStatus>,
}

/// The reason why a node refuses requests although it can write its audit files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditStopReason))]
pub enum StopReason {
    /// `audit.buffer_max` is reached.
    BufferFull,
    /// Fewer sinks are healthy than `audit.sinks_required`.
    TooFewSinks,
}

/// One sink of a node. Counts are since the node started.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditSink))]
pub struct SinkStatus {
    /// `stream`, `kafka` or `http`.
    pub name: String,
    /// The file, the topic, or the URL without its path.
    pub destination: String,
    /// Whether the destination has answered, and has not failed since.
    pub healthy: bool,
    /// The kind of the present failure, such as `authentication`.
    pub cause: Option<String>,
    /// The present failure in words.
    pub error: Option<String>,
    /// Seconds since it began.
    pub down_s: Option<u64>,
    /// Records that the sink lacks.
    pub lag_records: u64,
    /// Their approximate size.
    pub lag_bytes: u64,
    /// The age of the oldest of them in seconds.
    pub lag_s: u64,
    /// Failed attempts.
    pub failures: u64,
    /// Records that the destination refused, and got as stubs.
    pub refused: u64,
    /// Records that were not sent because they are damaged or their file is gone.
    pub skipped: u64,
}

/// The inputs for verifying the audit log of the node that answers.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct AuditKey {
    /// The stream that the node writes.
    pub stream: String,
    /// The public key of its checkpoints, in hex.
    pub key: String,
    /// Always `ed25519`.
    pub algorithm: String,
    /// The directory with the node's audit files.
    pub folder: String,
    /// The number of members, each of which has its own files.
    pub members: usize,
}

/// The heads that the cluster stores.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditHeads))]
pub struct Heads {
    /// The latest checkpoint of each stream.
    pub heads: Vec<StreamHead>,
}

/// The latest checkpoint of an audit stream.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditStreamHead))]
pub struct StreamHead {
    /// The ID of the stream: the node's ID, a hyphen and a number.
    pub stream: String,
    /// The name of the node; null for a former member.
    pub name: Option<String>,
    /// The number of the last record at the time of signing.
    pub seq: u64,
    /// The hash of that record, in hex.
    pub hash: String,
    /// The public key that signed the checkpoint, in hex.
    pub key: String,
    /// When the cluster stored it.
    pub taken: String,
    /// The checkpoint, exactly as the node signed it.
    pub checkpoint: String,
}

/// A request for the newest records.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RecordsQuery {
    /// The number of records: 1 to 1000; by default 100.
    #[cfg_attr(test, schema(minimum = 1, maximum = 1000))]
    pub limit: Option<u16>,
}

/// Audit records.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Records {
    /// The records, the newest first.
    #[cfg_attr(test, schema(value_type = Vec<Object>))]
    pub records: Vec<Value>,
}

/// The names to translate; at least one, and at most 256 references and hashes.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ResolveRequest {
    /// A secret, by its URI or path.
    pub uri: Option<String>,
    /// A variable of that secret. `refs` are then those that records have in `variable_refs`.
    // The name is hashed, so it must keep all its bytes.
    #[cfg_attr(test, schema(value_type = Option<String>))]
    pub key: Option<Hidden>,
    /// The accessor of a token.
    pub accessor: Option<String>,
    /// A reference `rr1.…`.
    #[serde(rename = "ref", skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// Several references.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refs: Vec<String>,
    /// Hashes of accessors.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<String>,
}

impl ResolveRequest {
    /// Asks for the references of a secret.
    pub fn of_secret(uri: &str) -> Self {
        Self { uri: Some(uri.into()), ..Self::default() }
    }

    /// Asks for the names behind references and hashes.
    pub fn of_names(refs: Vec<String>, tokens: Vec<String>) -> Self {
        Self { refs, tokens, ..Self::default() }
    }
}

/// The translations. Objects that no longer exist are left out.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Resolved {
    /// The references of `uri`, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refs: Vec<String>,
    /// The variable, if `uri` is `PATH#KEY`.
    #[cfg_attr(test, schema(nullable = false))]
    pub variable: Option<variable::ResolvedVariable>,
    /// The hash of `accessor`.
    pub token: Option<String>,
    /// The URIs by reference.
    pub uris: Option<BTreeMap<String, String>>,
    /// The external stores that were not fully examined, and so may have references that `uris` lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
    /// The live tokens by hash.
    pub tokens: Option<BTreeMap<String, ResolvedToken>>,
}

/// A live token.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ResolvedToken {
    /// The accessor.
    pub accessor: String,
    /// The display name.
    pub display_name: String,
}

/// The most `records` in a [`ProofRequest`]. They must fit into a call to another member.
pub const PROOF_RECORDS_MAX: usize = 100;

/// The records to prove.
#[skip_serializing_none]
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditProofRequest))]
pub struct ProofRequest {
    /// Their ids (`ae_…`).
    #[serde(default)]
    #[cfg_attr(test, schema(required, min_items = 1, max_items = 100))]
    pub records: Vec<String>,
    /// Looks only in this stream.
    pub stream: Option<String>,
}

/// The checkpoints to sign; by default those of all streams.
#[skip_serializing_none]
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditCheckpointRequest))]
pub struct CheckpointRequest {
    /// An earlier checkpoint or proof. The response then proves that today's checkpoint extends it.
    pub extends: Option<String>,
    /// Only this stream.
    pub stream: Option<String>,
}

/// Proofs of records, or checkpoints.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AuditProofs))]
pub struct Proofs {
    /// A `tlog-proof` for each record that was found, by its id.
    pub proofs: BTreeMap<String, String>,
    /// Signed checkpoints; for a request with `extends`, one that follows its consistency proof.
    pub checkpoints: Vec<String>,
    /// The verifier keys of their signatures.
    pub keys: Vec<String>,
    /// The reasons why proofs or checkpoints may be missing.
    pub failures: Vec<String>,
    /// Members that could not be asked to cosign, each with the cause.
    pub absent_witnesses: Vec<String>,
    /// Members that refused to cosign, each with its reason. History may have been rewritten.
    pub refusals: Vec<String>,
}
