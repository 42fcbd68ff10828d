//! The request headers that audit records include.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use http::HeaderMap;
use keyward_model::Table;
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

use crate::error::Refusal;
use crate::rows::{Records, Rows};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

const SETTINGS: Records<AuditedHeaders> = Records::new(Table::Tenants);
const ROW: &[u8] = b"audited-headers";

/// The headers by their names in lower case.
pub type AuditedHeaders = BTreeMap<String, HeaderSettings>;

/// The settings of one header.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeaderSettings {
    /// Whether records have a keyed hash in place of the value.
    pub hmac: bool,
}

/// Reads the settings.
///
/// # Errors
/// The row cannot be read.
pub fn load(rows: &mut dyn Rows) -> Result<AuditedHeaders, Refusal> {
    Ok(SETTINGS.get(rows, ROW)?.unwrap_or_default())
}

/// Replaces the settings.
///
/// # Errors
/// A member of the cluster would not record the headers.
pub fn store(draft: &mut Draft<'_>, headers: &AuditedHeaders) -> Result<(), Refusal> {
    SETTINGS.put(draft, ROW, headers)
}

/// Returns the names and values that the records of a request get.
pub(crate) fn capture(worker: &Worker, sent: &HeaderMap) -> Option<Vec<(String, String)>> {
    let app = worker.app.default_tenant();
    let generation = app.barrier.generations().of(Table::Tenants);
    let empty_at = &app.state::<EmptyGeneration>().0;
    if empty_at.load(Ordering::Relaxed) == generation {
        return None;
    }

    // A sealed node cannot read the settings, and must still answer status requests.
    let tables = worker.for_default().tables().ok()?;
    if tables.audited_headers.is_empty() {
        empty_at.store(generation, Ordering::Relaxed);
        return None;
    }

    let keys = worker.app.barrier.keyring().ok()?;
    let mut captured = Vec::new();
    for (name, settings) in tables.audited_headers.iter().filter(|(name, _)| sent.contains_key(name.as_str())) {
        let lines = sent.get_all(name.as_str()).into_iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
        let value = lines.collect::<Vec<_>>().join(", ");
        captured.push((name.clone(), if settings.hmac { keys.references.header_ref(&value) } else { value }));
    }

    Some(captured)
}

/// The last generation in which no header was audited. While it lasts, a request costs one comparison.
struct EmptyGeneration(AtomicU64);

impl Default for EmptyGeneration {
    fn default() -> Self {
        Self(AtomicU64::new(u64::MAX))
    }
}

impl NodeState for EmptyGeneration {
    fn on_seal(&self) {
        self.0.store(u64::MAX, Ordering::Relaxed);
    }
}
