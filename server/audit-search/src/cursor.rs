//! The state of a search between two pages. It gives no rights, so it is not signed.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::members::Cause;
use crate::scan::Position;

/// The longest cursor, in bytes.
const CURSOR_BYTES_MAX: usize = 8 << 10;

#[derive(Default, Debug, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// The start and end of the first page's period. A duration would move them from page to page.
    pub(crate) period: (Option<Timestamp>, Option<Timestamp>),
    /// By member. Members that are in neither map have no further records.
    pub(crate) positions: BTreeMap<u64, Position>,
    /// A member that missed a page stays missing: its records would come out of order.
    pub(crate) missing: BTreeMap<u64, Cause>,
    /// The ends of the ids of the last writes that were returned, since a member may still come to its copy.
    pub(crate) writes: Vec<String>,
}

impl Cursor {
    pub(crate) fn encode(&self) -> serde_json::Result<String> {
        serde_json::to_vec(self).map(|json| URL_SAFE_NO_PAD.encode(json))
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let json = (text.len() <= CURSOR_BYTES_MAX).then(|| URL_SAFE_NO_PAD.decode(text))?.ok()?;
        serde_json::from_slice(&json).ok()
    }
}
