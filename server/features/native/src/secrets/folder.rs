//! Parses the folder URI of a list request.

use keyward_core::error::Problem;
use keyward_model::secret_uri::{Form, SecretUri, UriError};

/// Splits a URI ending in `/` into scheme, mount and stored path. An empty path means the whole mount.
///
/// # Errors
/// The URI is invalid, or names an engine that this API does not support.
pub(super) fn read(uri: &str) -> Result<(String, String, String), Problem> {
    let folder = SecretUri::parse(uri, Form::Prefix).map_err(|error| match error {
        // A URI with a key or version also lacks the slash; report the extra part instead.
        UriError::TrailingSlashMismatch if uri.contains('#') => Problem::ILLEGAL_FRAGMENT,
        UriError::TrailingSlashMismatch if uri.contains('?') => Problem::AMBIGUOUS_QUERY,
        other => other.into(),
    })?;
    match folder.engine() {
        None | Some("kv2") => Ok((folder.scheme(), folder.mount().to_owned(), folder.stored_path())),
        _ => Err(Problem::UNSUPPORTED_ENGINE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_folder_uris() {
        for (uri, scheme, path) in [
            ("keyward+kv2://secret/", "keyward+kv2", ""),
            ("keyward+kv2://secret/prod/a%20b/", "keyward+kv2", "prod/a b"),
            ("openbao+kv2://secret/", "openbao+kv2", ""),
            ("yaml://secret/a/", "yaml", "a"),
        ] {
            assert_eq!(read(uri), Ok((scheme.into(), "secret".into(), path.into())));
        }
        for (uri, problem) in [
            ("", Problem::MALFORMED_URI),
            ("secret/prod/", Problem::MALFORMED_URI),
            ("Keyward+kv2://secret/", Problem::SCHEME_NOT_LOWERCASE),
            ("vault+kv2://secret/", Problem::UNSUPPORTED_SCHEME),
            ("keyward://secret/", Problem::UNSUPPORTED_ENGINE),
            ("keyward+db://secret/", Problem::UNSUPPORTED_ENGINE),
            ("keyward+kv2:///a/", Problem::AMBIGUOUS_MOUNT),
            ("keyward+kv2://secret", Problem::AMBIGUOUS_MOUNT),
            ("keyward+kv2://sys/", Problem::RESERVED_MOUNT),
            ("keyward+kv2://a.b/", Problem::ILLEGAL_SEGMENT),
            ("keyward+kv2://secret/prod", Problem::TRAILING_SLASH_MISMATCH),
            ("keyward+kv2://secret//", Problem::ILLEGAL_SEGMENT),
            ("keyward+kv2://secret/a/../b/", Problem::ILLEGAL_SEGMENT),
            ("keyward+kv2://secret/*/", Problem::INVALID_WILDCARD),
            ("keyward+kv2://secret/a#k", Problem::ILLEGAL_FRAGMENT),
            ("keyward+kv2://secret/a?version=1", Problem::AMBIGUOUS_QUERY),
            ("keyward+kv2://secret/a/?version=1", Problem::AMBIGUOUS_QUERY),
            ("keyward+kv2://secret/a b/", Problem::ILLEGAL_CHARACTER),
            ("keyward+kv2://secret/\u{e4}/", Problem::NON_ASCII),
        ] {
            assert_eq!(read(uri), Err(problem), "{uri}");
        }
    }
}
