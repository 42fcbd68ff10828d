//! The `[audit]` section: the audit files, their sinks and their retention.

mod device;
mod http;
mod kafka;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use educe::Educe;
use serde::{Deserialize, Serialize};

pub use self::device::AuditDevice;
pub use self::http::{AuditHttp, HttpFormat};
pub use self::kafka::{AuditKafka, Compression, SaslMechanism};
use super::units::{Age, ByteSize};
use crate::files::write_private;

/// The smallest segment, and the smallest `buffer_max` and `max_size`.
const BYTES_MIN: u64 = 1 << 20;
/// The largest `sample_one_in`.
const SAMPLE_ONE_IN_MAX: u32 = 1_000_000;
/// An empty file in a data directory that compresses by default. Release 0.19 wrote it into each new one.
const COMPRESS_MARKER: &str = "audit-compress";

/// The audit trail.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Audit {
    /// When a record counts as written.
    #[educe(Default = Durability::Fsync)]
    pub durability: Durability,
    /// Size at which a segment is rotated.
    #[educe(Default = 64 << 20)]
    pub segment_bytes: u64,
    /// Additional sink for all records, one per line: an append-only file, or `stdout`.
    pub stream: Option<PathBuf>,
    /// Further copies like `stream`, by the name that `sys/audit` lists.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, AuditDevice>,
    /// Whether `sys/audit` may add devices, which append to any file that the server can write.
    pub unsafe_allow_api_audit_creation: bool,
    /// Whether a request to disable the built-in device gets a warning in place of an error. Set under the name `vault`.
    #[serde(skip)]
    pub tolerates_disabling: bool,
    /// Whether closed segments are compressed with gzip. [`Audit::compresses`] has the default.
    pub compress: Option<bool>,
    /// Whether a new data directory compresses by default. An upgrade replaces an unedited configuration, so the
    /// shipped ones have this in place of `compress`.
    pub compress_new_node: bool,
    /// Whether closed segments are copied to `backup.destination`. Retention then waits for the copy.
    pub archive: bool,
    /// Size of the records that the Kafka or HTTP sink may lack before requests are refused. The default depends on
    /// the file system.
    pub buffer_max: Option<ByteSize>,
    /// Number of sinks that must be healthy for requests to be served. The audit files count as one.
    #[educe(Default = 1)]
    pub sinks_required: usize,
    /// Of the events that may be sampled, one in this many gets a record.
    #[educe(Default = 1)]
    pub sample_one_in: u32,
    /// The Kafka sink.
    pub kafka: Option<AuditKafka>,
    /// The HTTP sink.
    pub http: Option<AuditHttp>,
    /// Removal of old segments.
    pub retention: Retention,
}

/// When an audit record counts as written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// On the disk: survives a power cut.
    Fsync,
    /// In the kernel: survives a crash of the server, not of the machine.
    Kernel,
}

/// Removal of old segments that all sinks have. Off unless a limit is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Retention {
    /// Age of its last record at which a segment is removed.
    pub max_age: Option<Age>,
    /// Size of all segments above which the oldest are removed.
    pub max_size: Option<ByteSize>,
}

impl Audit {
    /// The `stream` that selects standard output.
    pub const STDOUT: &'static str = "stdout";

    /// The files of `stream` and `devices`, or [`Audit::STDOUT`].
    pub fn copies(&self) -> impl Iterator<Item = &Path> {
        self.stream.as_deref().into_iter().chain(self.devices.values().filter_map(AuditDevice::target))
    }

    /// Whether a sink is configured, or can be added through the API.
    pub fn may_have_sinks(&self) -> bool {
        self.copies().next().is_some()
            || self.kafka.is_some()
            || self.http.is_some()
            || self.unsafe_allow_api_audit_creation
    }

    /// Whether the node in `data` compresses closed segments. Programs that read `*.jsonl` would miss those, so
    /// without the setting only a node that has always done so does.
    pub fn compresses(&self, data: &Path) -> bool {
        self.compress.unwrap_or_else(|| data.join(COMPRESS_MARKER).exists() || self.begins_to_compress(data))
    }

    /// Keeps the default of a new data directory for its later starts.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store_compression_default(&self, data: &Path) -> io::Result<()> {
        if self.begins_to_compress(data) { write_private(&data.join(COMPRESS_MARKER), b"") } else { Ok(()) }
    }

    fn begins_to_compress(&self, data: &Path) -> bool {
        self.compress_new_node && ["state", "log"].iter().all(|part| matches!(data.join(part).try_exists(), Ok(false)))
    }

    /// Validates the settings. An unavailable sink is not an error, because the server must start without it.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.segment_bytes < BYTES_MIN {
            return Err(format!("audit.segment_bytes must be at least {BYTES_MIN}"));
        }
        if self.stream.as_ref().is_some_and(|path| path.file_name().is_none()) {
            return Err("audit.stream must be a file, or \"stdout\"".into());
        }

        for (name, size) in [("buffer_max", self.buffer_max), ("retention.max_size", self.retention.max_size)] {
            if size.is_some_and(|size| size.0 < BYTES_MIN) {
                return Err(format!("audit.{name} must be at least 1 MiB; write a unit, like \"20GiB\""));
            }
        }

        if self.retention.max_age.is_some_and(|age| age.0.is_zero()) {
            return Err("audit.retention.max_age must be at least a second; leave it out to keep all records".into());
        }

        for (name, device) in &self.devices {
            device.check(name).map_err(|why| format!("audit.devices has `{name}`: {why}"))?;
            if self.copies().filter(|path| Some(*path) == device.target()).count() > 1 {
                return Err(format!("audit.devices has `{name}`: another device has the same `file_path`"));
            }
        }

        let others = [self.kafka.is_some(), self.http.is_some()];
        let sinks = 1 + self.copies().count() + others.into_iter().filter(|is_set| *is_set).count();
        if !(1..=sinks).contains(&self.sinks_required) {
            return Err(format!(
                "audit.sinks_required must be from 1 to the number of sinks, which is {sinks} with the audit files"
            ));
        }
        if !(1..=SAMPLE_ONE_IN_MAX).contains(&self.sample_one_in) {
            return Err(format!("audit.sample_one_in must be from 1 to {SAMPLE_ONE_IN_MAX}; 1 records every event"));
        }

        self.kafka.as_ref().map_or(Ok(()), AuditKafka::check)?;
        self.http.as_ref().map_or(Ok(()), AuditHttp::check)
    }
}

/// Checks that a client certificate comes with its key.
fn check_key_pair(section: &str, has_certificate: bool, has_key: bool) -> Result<(), String> {
    match (has_certificate, has_key) {
        (true, false) => Err(format!("{section}.cert_file needs {section}.key_file")),
        (false, true) => Err(format!("{section}.key_file needs {section}.cert_file")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
