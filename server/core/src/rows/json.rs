//! The bodies of rows.

use std::any::type_name;

use keyward_model::SecretBytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Refusal;

/// Enough for most rows.
const INITIAL_BYTES: usize = 1024;

/// Serializes a value, and leaves no copy of it in freed memory.
///
/// # Errors
/// None in practice: plain data always serializes.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<SecretBytes, Refusal> {
    let mut buffer = SecretBytes::new(Vec::with_capacity(INITIAL_BYTES));
    serde_json::to_writer(&mut buffer, value).map_err(Refusal::internal)?;
    Ok(buffer)
}

/// Parses a body.
///
/// # Errors
/// It is not a `T`. The error names the type and quotes nothing.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body).map_err(|error| Refusal::damaged(type_name::<T>(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_that_outgrows_its_buffer_is_plain_json() {
        let value = vec!["é\n".repeat(INITIAL_BYTES); 3];
        assert_eq!(*encode(&value).unwrap().expose(), serde_json::to_vec(&value).unwrap());
    }
}
