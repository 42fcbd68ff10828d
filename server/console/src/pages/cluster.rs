//! The cluster: its members and keys, its backups, its mounts, and the findings of `doctor`.

mod backups;
pub(super) mod doctor;
mod members;
mod mounts;

use keyward_api::route;
use keyward_api::routes::backups::GET_BACKUP_STATUS;
use keyward_api::routes::cluster::{LIST_CLUSTER_MEMBERS, LIST_SEALS};
use serde::de::DeserializeOwned;

use crate::call::{Call, Failure};
use crate::context::Context;
use crate::routes::Route;

pub(super) const ROUTES: &[Route] = &[
    Route::get("cluster", &members::page).of_cluster(),
    Route::get("cluster-findings", &doctor::fragment).of_cluster(),
    Route::get("backups", &backups::page).of_cluster(),
    Route::get("mounts", &mounts::page),
    Route::get("mount-stores", &mounts::stores).of_cluster(),
    Route::post("mount-enable", &mounts::enable),
];

pub(super) const MEMBERS: &str = LIST_CLUSTER_MEMBERS.declaration.path;
pub(super) const SEALS: &str = LIST_SEALS.declaration.path;
pub(super) const BACKUPS: &str = GET_BACKUP_STATUS.declaration.path;

/// Reads the `data` of a path. Without the right it fails as denied, and makes no request.
async fn read<T: DeserializeOwned + Default>(context: &Context, is_permitted: bool, path: &str) -> Result<T, Failure> {
    if is_permitted { context.data(Call::get(path)).await } else { Err(denied()) }
}

/// Like [`read`], for one of Keyward's own routes.
async fn call_if<T: DeserializeOwned>(
    context: &Context,
    is_permitted: bool,
    call: route::Call<T>,
) -> Result<T, Failure> {
    if is_permitted { context.call(call).await } else { Err(denied()) }
}

fn denied() -> Failure {
    Failure::denied("permission denied")
}

/// An optional text, or a dash.
fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| value.to_string())
}
