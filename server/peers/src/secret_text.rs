//! Serde helpers for secret strings in messages and owner-only files. Each field opts in with `#[serde(with = …)]`, so
//! no secret is serialised by accident.

use keyward_model::Secret;
use serde::{Deserialize as _, Deserializer, Serializer};

/// Writes the text.
///
/// # Errors
/// The serializer's.
pub fn serialize<S: Serializer>(secret: &Secret<String>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(secret.expose())
}

/// Reads the text into a [`Secret`].
///
/// # Errors
/// The deserializer's.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Secret<String>, D::Error> {
    String::deserialize(deserializer).map(Secret::new)
}

/// The same helpers for optional secrets.
pub mod optional {
    use keyward_model::Secret;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    /// Writes the text, or nothing.
    ///
    /// # Errors
    /// The serializer's.
    pub fn serialize<S: Serializer>(secret: &Option<Secret<String>>, serializer: S) -> Result<S::Ok, S::Error> {
        secret.as_ref().map(|secret| secret.expose().as_str()).serialize(serializer)
    }

    /// Reads the text into a [`Secret`], if there is one.
    ///
    /// # Errors
    /// The deserializer's.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Secret<String>>, D::Error> {
        Ok(Option::<String>::deserialize(deserializer)?.map(Secret::new))
    }
}
