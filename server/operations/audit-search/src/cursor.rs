//! The state of a search between two pages. It gives no rights, so it is not signed.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_api::audit::search::Cause;
use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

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

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_cursor_decodes_whole_or_not_at_all(
            period in any::<(Option<i64>, Option<i64>)>(),
            places in btree_map(any::<u64>(), ("[ -~]{0,40}", any::<u64>(), any::<u64>()), 0..9),
            writes in vec("[0-9a-f]{10}", 0..33),
            cut in any::<usize>(),
        ) {
            let missing = places.keys().map(|member| (member ^ 1, Cause::Busy)).collect();
            let positions = places.into_iter().map(|(member, at)| (member, Position(at.0, at.1, at.2))).collect();
            let period = (period.0.map(Timestamp), period.1.map(Timestamp));
            let cursor = Cursor { period, positions, missing, writes };
            let text = cursor.encode().unwrap();
            prop_assert_eq!(format!("{:?}", Cursor::decode(&text).unwrap()), format!("{cursor:?}"));
            let (start, _) = text.split_at(cut % text.len());
            prop_assert!(Cursor::decode(start).is_none());
        }
    }
}
