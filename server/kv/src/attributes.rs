//! Secret attributes that policy rules can test: classification, owner and whether the value may be read.
//!
//! They are stored in the record itself. Custom metadata keys of the same names have no effect on rules.

use serde::{Deserialize, Serialize};

/// The attributes of a secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attributes {
    /// From 0 (public) to [`Attributes::CLASSIFICATION_MAX`] (critical).
    pub classification: u8,
    /// The team that owns the secret.
    pub owner_team: Option<String>,
    /// If set, the server may use the value but no caller can read it.
    pub egress_only: bool,
}

impl Attributes {
    /// The attributes of a secret for which none were set.
    pub const UNSET: Self = Self { classification: 2, owner_team: None, egress_only: false };
    /// The highest classification.
    pub const CLASSIFICATION_MAX: u8 = 4;
}
