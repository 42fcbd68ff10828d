//! The readers of a secret: `sys/readers/<mount>/<path>`.

use serde::{Deserialize, Serialize};

/// The reads of a secret in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SecretReaders {
    /// One entry for each version and subject, the latest read first.
    pub readers: Vec<VersionReader>,
    /// The cached copies that clients have reported, the latest report first.
    #[serde(default)]
    pub holders: Vec<Holder>,
    /// The subjects that are programs other than the caller, still exist, and have a copy or have read within 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub programs: Option<Vec<String>>,
    /// Whether reads or reports may be missing.
    pub incomplete: bool,
    /// The reasons, as sentences.
    pub gaps: Vec<String>,
    /// The names of the members whose counts are not included.
    pub missing_nodes: Vec<String>,
    /// The time until which the other members may have lost reads, in RFC 3339.
    #[cfg_attr(test, schema(format = DateTime))]
    pub lost_until: Option<String>,
}

/// The reads of one version by one subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SecretReader))]
pub struct VersionReader {
    /// The version's number.
    pub version: u64,
    /// The reader, such as `approle role web`.
    pub subject: String,
    /// The number of reads.
    pub reads: u64,
    /// The time of the last read, in RFC 3339.
    #[cfg_attr(test, schema(format = DateTime))]
    pub last_read: String,
    /// Seconds since then, by the server's clock.
    pub seconds_ago: u64,
}

/// The clients of one subject that have reported a cached copy of one version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = VersionHolder))]
pub struct Holder {
    /// The version's number.
    pub version: u64,
    /// Such as `approle role web`.
    pub subject: String,
    /// The number of clients.
    pub instances: u64,
    /// Up to eight of their libraries, such as `python/0.14.0`.
    pub clients: Vec<String>,
    /// The time of their latest report, in RFC 3339.
    #[cfg_attr(test, schema(format = DateTime))]
    pub last_report: String,
    /// Seconds since then, by the server's clock.
    pub seconds_ago: u64,
}
