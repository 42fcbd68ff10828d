//! Audit devices, checkpoints and references.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::lenient;

/// An entry in the `data` of `GET sys/audit`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Device {
    /// The device type.
    #[serde(rename = "type", deserialize_with = "lenient")]
    pub kind: Option<String>,
    /// The description.
    #[serde(deserialize_with = "lenient")]
    pub description: Option<String>,
    /// Whether the device is excluded from replication.
    #[serde(deserialize_with = "lenient")]
    pub local: bool,
    /// The options of the device.
    #[serde(deserialize_with = "lenient")]
    pub options: Map<String, Value>,
}

/// The `data` of `GET sys/audit-key`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AuditKey {
    /// The directory with the node's audit files.
    #[serde(deserialize_with = "lenient")]
    pub folder: Option<String>,
}

/// The `data` of `GET sys/audit-heads`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Heads {
    /// The latest checkpoint of each stream.
    #[serde(deserialize_with = "lenient")]
    pub heads: Vec<StreamHead>,
}

/// The latest checkpoint of an audit stream.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct StreamHead {
    /// The ID of the stream: the node's ID, a hyphen and a number.
    #[serde(deserialize_with = "lenient")]
    pub stream: Option<String>,
    /// The name of the node.
    #[serde(deserialize_with = "lenient")]
    pub name: Option<String>,
    /// The checkpoint, exactly as the node signed it.
    #[serde(deserialize_with = "lenient")]
    pub checkpoint: Option<String>,
}

/// The `data` of `POST audit/resolve`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Resolved {
    /// The references of the requested URI.
    #[serde(deserialize_with = "lenient")]
    pub refs: Vec<String>,
    /// The URIs by reference.
    #[serde(deserialize_with = "lenient")]
    pub uris: BTreeMap<String, Option<String>>,
    /// The live tokens by hash.
    #[serde(deserialize_with = "lenient")]
    pub tokens: BTreeMap<String, Option<ResolvedToken>>,
}

/// A token that an audit record refers to.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ResolvedToken {
    /// The accessor.
    #[serde(deserialize_with = "lenient")]
    pub accessor: String,
    /// The display name.
    #[serde(deserialize_with = "lenient")]
    pub display_name: String,
}
