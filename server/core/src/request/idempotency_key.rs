//! The `Idempotency-Key` header.

use sha2::Digest as _;

use crate::error::Refusal;
/// Longest key, in bytes.
const ID_BYTES_MAX: usize = 128;

/// A caller-chosen request id of 1 to 128 visible ASCII characters.
#[derive(Clone, PartialEq, Eq)]
pub struct CallersId(pub(crate) Box<str>);

impl CallersId {
    /// Parses the header value.
    ///
    /// # Errors
    /// It is empty, too long, or holds something else than visible ASCII.
    pub fn read(value: &[u8]) -> Result<Self, Refusal> {
        let fits = (1..=ID_BYTES_MAX).contains(&value.len()) && value.iter().all(u8::is_ascii_graphic);
        let text = std::str::from_utf8(value).ok().filter(|_| fits);
        text.map(|text| Self(text.into()))
            .ok_or_else(|| Refusal::malformed("Idempotency-Key must be 1 to 128 visible ASCII characters, given once"))
    }
}

/// Omits the key, which gives access to a stored response.
impl std::fmt::Debug for CallersId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IdempotencyKey").finish_non_exhaustive()
    }
}
