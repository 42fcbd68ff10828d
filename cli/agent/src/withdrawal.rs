//! Decides what follows when a value that was read earlier can no longer be read.

use keyward_sdk::{Error, Reference};

/// The end of the warning about a [`replacement`].
pub(crate) const REPLACED: &str = "the current version takes its place";

/// Whether the failure is about one secret, so that the others can be updated. An outage or a token's end is not.
pub(crate) fn concerns_one_secret(error: &Error) -> bool {
    match error {
        Error::NotFound(..) | Error::Invalid(_) => true,
        Error::Refused(refusal) => matches!(refusal.status, 400 | 403 | 404 | 410) && !refusal.is_about_token(),
        _ => false,
    }
}

/// The current version, if an overlap or a canary has ended. The withdrawn value may have leaked, so it must not stay.
/// An empty one would be worse: a verifier would accept signatures with the empty key.
pub(crate) fn replacement(secret: &Reference, error: &Error) -> Option<Reference> {
    let is_gone =
        matches!(error, Error::NotFound(..)) || matches!(error, Error::Refused(refusal) if refusal.status == 410);
    let is_temporary = matches!(secret.query(), Some(("alias", "previous" | "next")));
    (is_gone && is_temporary).then(|| Reference { selector: None, ..secret.clone() })
}
