//! The access that a request means, if its mount is not one of this server's KV secrets.
//!
//! A requester who may not see a mount cannot know its kind, and asks to read a KV secret. Her request stays as it is
//! until the approval, so that it tells her nothing about the mount.

use keyward_cedar::Action;
use keyward_core::error::Refusal;
use keyward_core::pipeline::short_paths::has_uri;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::OWN_SCHEME;
use keyward_model::secret_uri;

use super::AccessTerms;

/// The terms with the URI and the action that the mount has; `None` if they need no change.
pub(super) fn terms(worker: &Worker, wanted: &AccessTerms) -> Result<Option<AccessTerms>, Refusal> {
    let uri = wanted.parsed_uri()?;
    let tables = worker.tables()?;
    let Some(mount) = tables.mounts.named(uri.mount()) else { return Ok(None) };
    if uri.scheme() != OWN_SCHEME || mount.scheme() == OWN_SCHEME || !has_uri(mount) {
        return Ok(None);
    }

    let path = uri.stored_path();
    let mut name = path.clone();
    let mut is_lease = false;
    if let Some(resources) = mount.resources() {
        let declared = resources.describe();
        let (role, action) = declared.parse(&path);
        if role.contains('/') {
            return Ok(None);
        }

        // A name without a route means whichever kind of role has it.
        let issues_leases = if role == path {
            !(resources.standings)(worker, mount.id)?.iter().any(|(stored, _)| stored == role)
        } else {
            action == Action::IssueLease.name()
        };
        is_lease = issues_leases && !wanted.is_use;
        role.clone_into(&mut name);
    }

    let Some(mut meant) = secret_uri::of(mount.scheme(), uri.mount(), &name) else { return Ok(None) };
    // A lease is for a whole new account, so it has neither a key nor a version.
    if !is_lease {
        meant.push_str(wanted.uri.strip_prefix(&uri.base()).unwrap_or_default());
    }
    Ok(Some(AccessTerms { uri: meant, is_lease, ..wanted.clone() }))
}
