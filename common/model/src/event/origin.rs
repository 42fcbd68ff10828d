//! The form in which audit records name the origins of a caller.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The keyed reference of an entity, account, role, token or secret id. Its text is 16 hexadecimal digits.
///
/// Nobody can search for a collision without the key, so 64 bits are enough.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct OriginRef(pub u64);

impl OriginRef {
    /// Reads the text that a record has.
    pub fn parse(text: &str) -> Option<Self> {
        let is_canonical = text.len() == 16 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        u64::from_str_radix(text, 16).ok().filter(|_| is_canonical).map(Self)
    }
}

impl fmt::Display for OriginRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
