//! Keeps a caller from testing guesses with a secret of its own.
//!
//! A caller who can write one secret of a call can store a guess in it. Whether that is redacted where it overlaps the
//! echo of another secret confirms the guess, so the caller could find the other byte by byte.

use keyward_core::authorization::secret::{Change, KeySource, Read, Reason, VersionSelector};
use keyward_core::error::Refusal;
use keyward_core::pipeline::uses::PermittedUse;
use keyward_model::{SecretBytes, SecretUri};

use super::plan::Decided;

/// Whether the caller may write the value of one slot, and may not read that of another.
///
/// Several versions of the secrets in `versioned` are redacted.
pub(super) fn can_guess(
    decided: &Decided<'_>,
    slots: &[(&SecretUri, &PermittedUse)],
    versioned: &[&SecretUri],
) -> Result<bool, Refusal> {
    let is_one_value = versioned.is_empty() && slots.iter().all(|(uri, _)| *uri == slots[0].0);

    // A root token can send any secret anywhere.
    if is_one_value || decided.context.session()?.token.is_root() {
        return Ok(false);
    }

    let authorizer = decided.context.authorizer()?.with_purpose(decided.plan.purpose);
    let mut writable = Vec::new();
    let mut hidden = Vec::new();
    for &(uri, PermittedUse { mount, path, is_egress_only, .. }) in slots {
        let empty = || SecretBytes::new(b"{}".to_vec());
        let key = uri.key().map(str::to_owned);
        let set_key = Change::set_key(key.clone().unwrap_or_default(), empty(), KeySource::Given, None);
        if !mount.has_resources() {
            for change in [Change::write(empty(), None), set_key] {
                writable.extend(authorizer.try_authorize(mount, path, change)?.map(|_| uri));
            }
        }

        let version = match uri.selector() {
            // Policies may allow only some versions, so a pinned one beside another secret counts as hidden.
            Some(_) if !slots.iter().all(|(other, _)| *other == uri) => None,
            _ if *is_egress_only => None,
            selector => Some(VersionSelector::from_uri(selector)),
        };
        let read = version.map(|version| Read { version, key, reason: Reason::Disclose });
        if read.map(|read| authorizer.try_authorize(mount, path, read)).transpose()?.flatten().is_none() {
            hidden.push(uri);
        }
    }

    Ok(writable.iter().any(|own| hidden.iter().any(|other| own != other || versioned.contains(own))))
}
