//! The readers of a secret: `sys/readers/<mount>/<path>`.

use serde::{Deserialize, Serialize};

use crate::lenient;

/// The reads of a secret in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretReaders {
    /// One entry for each version and subject, the latest read first.
    #[serde(deserialize_with = "lenient")]
    pub readers: Vec<VersionReader>,
    /// Whether reads may be missing.
    #[serde(deserialize_with = "lenient")]
    pub incomplete: bool,
    /// The reasons, as sentences.
    #[serde(deserialize_with = "lenient")]
    pub gaps: Vec<String>,
    /// The names of the members whose counts are not included.
    #[serde(deserialize_with = "lenient")]
    pub missing_nodes: Vec<String>,
    /// The time until which the other members may have lost reads, in RFC 3339.
    #[serde(deserialize_with = "lenient")]
    pub lost_until: Option<String>,
}

/// The reads of one version by one subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionReader {
    /// The version's number.
    #[serde(deserialize_with = "lenient")]
    pub version: u64,
    /// The reader, such as `approle role web`.
    #[serde(deserialize_with = "lenient")]
    pub subject: String,
    /// The number of reads.
    #[serde(deserialize_with = "lenient")]
    pub reads: u64,
    /// The time of the last read, in RFC 3339.
    #[serde(deserialize_with = "lenient")]
    pub last_read: String,
    /// Seconds since then, by the server's clock.
    #[serde(deserialize_with = "lenient")]
    pub seconds_ago: u64,
}
