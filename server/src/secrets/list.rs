//! Listings. Names leave the store only after the filters of the caller's policies.

use keyward_kv::SecretRecord;
use keyward_providers::Fault;

use super::path::join;
use super::{SecretStore, canonical_folder, external, rows};
use crate::core::authorization::{Authorization, List, ReadMetadata};
use crate::core::refusal::Refusal;

impl SecretStore {
    /// The sorted names in a folder that this server stores. Those of subfolders end with a slash. A recursive listing has the
    /// relative paths of secrets only.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn list_local(authorization: &Authorization<'_, List>) -> Result<Vec<String>, Refusal> {
        let Some(top) = canonical_folder(authorization.path()) else { return Ok(Vec::new()) };
        let names = match authorization.operation() {
            List::Folder if !authorization.includes_metadata() => stored_names(authorization, top)?,
            List::Folder => visible_names(authorization, top)?,
            List::Recursive => scan(authorization, top)?,
        };
        authorization.filter_names(names)
    }

    /// The same for any mount. External stores list one folder at a time.
    ///
    /// # Errors
    /// As the store refuses; an empty folder is no error.
    pub async fn list(authorization: &Authorization<'_, List>) -> Result<Vec<String>, Refusal> {
        if authorization.mount().is_local() {
            return Self::list_local(authorization);
        }
        match external::list(authorization).await {
            Err(Refusal::Store(fault)) if *fault == Fault::Absent => Ok(Vec::new()),
            names => authorization.filter_names(names?),
        }
    }

    /// The record of a secret in a listing, if the caller may read its metadata. `name` is relative to the listed folder.
    ///
    /// # Errors
    /// Sealed, or the row cannot be read.
    pub fn listed_record(authorization: &Authorization<'_, List>, name: &str) -> Result<Option<SecretRecord>, Refusal> {
        let (mount, path) = (authorization.mount(), format!("{}{name}", authorization.path()));
        let Some(authorizer) = authorization.authorizer().filter(|_| !name.ends_with('/')) else { return Ok(None) };
        if let Some(readable) = authorizer.try_authorize(mount, &path, ReadMetadata)? {
            return Self::record(&readable);
        }
        if authorization.grants_metadata() && !authorizer.is_refused(mount, &path, &ReadMetadata)? {
            return rows::record(authorization.worker(), mount.id, &path, SecretRecord::decode);
        }
        Ok(None)
    }
}

fn stored_names(authorization: &Authorization<'_, List>, folder: &str) -> Result<Vec<String>, Refusal> {
    let worker = authorization.worker();
    Ok(rows::tree(authorization)?.list(&*worker.app.barrier.keyring()?, worker.reader(), folder)?)
}

/// The names in a folder, as far as its own `LIST` would show them.
///
/// As in OpenBao, an ACL rule that allows the request covers the folders below without a `list` on each, unless a policy or a
/// rule refuses one.
fn visible_names(authorization: &Authorization<'_, List>, folder: &str) -> Result<Vec<String>, Refusal> {
    let Some(authorizer) = authorization.authorizer() else { return stored_names(authorization, folder) };
    let (mount, listed) = (authorization.mount(), join(folder, ""));
    match authorizer.try_authorize(mount, &listed, List::Folder)? {
        Some(own) => own.filter_names(stored_names(authorization, folder)?),
        None if authorization.is_by_acl() && !authorizer.is_refused(mount, &listed, &List::Folder)? => {
            stored_names(authorization, folder)
        }
        None => Ok(Vec::new()),
    }
}

fn scan(authorization: &Authorization<'_, List>, top: &str) -> Result<Vec<String>, Refusal> {
    let (mut secrets, mut folders) = (Vec::new(), vec![String::new()]);
    while let Some(below) = folders.pop() {
        let folder = join(top, &below);
        for name in visible_names(authorization, folder.trim_end_matches('/'))? {
            let path = join(&below, &name);
            match path.strip_suffix('/') {
                Some(inner) => folders.push(inner.to_owned()),
                None => secrets.push(path),
            }
        }
    }
    secrets.sort_unstable();
    Ok(secrets)
}
