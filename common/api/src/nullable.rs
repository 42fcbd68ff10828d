//! A field in which null differs from absence.

use serde::{Deserialize, Deserializer, Serialize};

/// Takes null even under [`crate::Null::Invalid`]. The field is required unless it has `#[serde(default)]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, from = "OrNull<T>")]
pub enum Nullable<T> {
    /// The field is missing.
    #[default]
    Absent,
    /// The field has a value, or null.
    Present(Option<T>),
}

impl<T> Nullable<T> {
    /// Whether the field is missing.
    pub fn is_absent(&self) -> bool {
        matches!(self, Self::Absent)
    }

    /// The value, unless the field is missing or null.
    pub fn get(&self) -> Option<&T> {
        match self {
            Self::Absent => None,
            Self::Present(value) => value.as_ref(),
        }
    }
}

impl<T> From<Option<T>> for Nullable<T> {
    fn from(value: Option<T>) -> Self {
        Self::Present(value)
    }
}

/// Reads a setting that null clears, as in Vault: the coercion of a loose route makes null empty, false or 0.
///
/// The field needs `#[serde(default)]`, and its route [`crate::Null::OnlyInOption`].
pub(crate) fn null_as_empty<'de, D: Deserializer<'de>, T: Deserialize<'de>>(setting: D) -> Result<Option<T>, D::Error> {
    T::deserialize(setting).map(Some)
}

/// The name by which the reader knows [`OrNull`].
pub(crate) const OR_NULL: &str = "OrNull";

#[derive(Deserialize)]
struct OrNull<T>(Option<T>);

impl<T> From<OrNull<T>> for Nullable<T> {
    fn from(field: OrNull<T>) -> Self {
        Self::Present(field.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bulk_operations::BulkCopy;
    use crate::secret_changes::DescriptionRequest;
    use crate::{Null, parse_text};

    #[test]
    fn null_differs_from_a_missing_field() {
        let expected = |rest: &str| {
            let text = format!(r#"{{"from": "a", "to": "b"{rest}}}"#);
            parse_text::<BulkCopy>(&text, Null::Invalid).ok().map(|copy| copy.expected_version)
        };
        assert_eq!(expected(""), Some(Nullable::Absent));
        assert_eq!(expected(r#", "expected_version": null"#), Some(Nullable::Present(None)));
        assert_eq!(expected(r#", "expected_version": 3"#), Some(Nullable::Present(Some(3))));
        assert_eq!(expected(r#", "expected_version": "3""#), None);
        assert_eq!(expected(r#", "custom_metadata": null"#), None);
    }

    #[test]
    fn field_without_a_default_is_required() {
        let error = parse_text::<DescriptionRequest>("{}", Null::Invalid).unwrap_err();
        assert_eq!(error.to_string(), "`description` is missing");
    }
}
