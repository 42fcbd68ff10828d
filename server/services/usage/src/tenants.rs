//! The files and losses of each tenant.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use keyward_core::runtime::app::App;
use keyward_model::{Id, Timestamp};
use keyward_state::tenant::{Tenant, directory};

use crate::copies;
use crate::folder::{self, Folder};
use crate::history::History;
use crate::indexer::Indexer;

/// The folder of a tenant's files.
pub(crate) fn folder(app: &App) -> PathBuf {
    Folder::of(&app.state::<Indexer>().root, app.tenant().id()).0
}

/// Adds the losses of a node, except those from before the tenant existed.
pub(crate) fn add_losses(app: &App, of_node: &History, own: &mut History) {
    let is_needed = !app.tenant().is_default() && !of_node.losses.is_empty();
    let created = if is_needed { created(app) } else { None };
    of_node.losses.iter().filter(|loss| Some(loss.until) >= created).for_each(|loss| own.add(*loss));
}

fn created(app: &App) -> Option<Timestamp> {
    let keys = app.barrier.cluster_keyring().ok()?;
    let record = directory::by_id(&keys, &app.store.reader().ok()?, app.tenant().id()).ok()??;
    Some(record.settings.created)
}

/// Removes the files of the tenants that no longer exist, and their copies. Blocks.
///
/// # Errors
/// The tenants cannot be read, or a file cannot be removed.
pub fn remove_deleted(app: &App) -> io::Result<()> {
    // Listed before the tenants are read, so that a new tenant is not taken for a deleted one.
    let mut folders = Vec::new();
    let copies = folder::names(&copies::all(app))?.into_iter().map(|name| copies::all(app).join(name));
    for root in copies.chain([app.state::<Indexer>().root.clone()]) {
        folders.extend(folder::tenants(&root)?.into_iter().map(|tenant| (tenant, Folder::of(&root, tenant))));
    }
    let ids = BTreeSet::from_iter(existing(app, folders.iter().map(|(tenant, _)| *tenant).collect())?);
    folders.iter().filter(|(tenant, _)| !ids.contains(tenant)).try_for_each(|(_, folder)| folder.remove())
}

/// Those of `tenants` that this node's state has.
pub(crate) fn existing(app: &App, mut tenants: Vec<Id>) -> io::Result<Vec<Id>> {
    let default = Tenant::DEFAULT.id();
    if tenants.iter().any(|tenant| *tenant != default) {
        let ids = directory::ids(&app.store.reader().map_err(io::Error::other)?).map_err(io::Error::other)?;
        let ids: BTreeSet<Id> = ids.into_iter().chain([default]).collect();
        tenants.retain(|tenant| ids.contains(tenant));
    }
    Ok(tenants)
}
