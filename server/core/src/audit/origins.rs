//! Attributes audit records and read counts by the [origins](crate::identity::origins) that a block checks.

use std::sync::Arc;

use keyward_model::Id;
pub use keyward_model::event::OriginRef;
use keyward_state::keys::Keys;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The callers whom a block covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginFilter {
    /// A caller must have one of these.
    pub any: Vec<OriginRef>,
    /// A caller must have none of these.
    pub except: Vec<OriginRef>,
}

impl OriginFilter {
    /// Whether it covers a caller with these origins.
    pub fn matches(&self, origins: &[OriginRef]) -> bool {
        origins.iter().any(|origin| self.any.contains(origin))
            && !origins.iter().any(|origin| self.except.contains(origin))
    }
}

/// The references that a new record has for these origins, in their order and without repetitions.
pub fn keyed(keys: &Keys, ids: &[Id]) -> Arc<[OriginRef]> {
    let distinct = ids.iter().enumerate().filter(|&(index, id)| !ids[..index].contains(id));
    distinct.map(|(_, id)| keys.references.origin_ref(*id)).collect()
}

/// The references that any record may have for these origins.
pub fn of_all_epochs(keys: &Keys, ids: &[Id]) -> Vec<OriginRef> {
    let epochs = (1..=keys.reference_epoch()).filter_map(|epoch| keys.references_of(keys.tenant.name(), epoch));
    epochs.flat_map(|references| ids.iter().map(move |id| references.origin_ref(*id))).collect()
}

/// The origins in a record; none if it has no caller or [`predates_origins`].
pub fn of_record(record: &Value) -> Vec<OriginRef> {
    let texts = record["auth"]["origins"].as_array().into_iter().flatten();
    texts.filter_map(|text| OriginRef::parse(text.as_str()?)).collect()
}

/// Whether a record names a token without its origins, as those of earlier releases do.
pub fn predates_origins(record: &Value) -> bool {
    record["auth"]["token_jti_hash"].is_string() && record["auth"]["origins"].is_null()
}
