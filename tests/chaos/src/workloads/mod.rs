//! The workloads and their oracles.

use crate::workload::Entry;

/// Every workload.
pub const ALL: &[Entry] = &[];
