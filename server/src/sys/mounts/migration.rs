//! `sys/mounts/<path>/migration`. If there is no mount at `<path>`, the request addresses a mount whose path ends in
//! `migration`.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts::Mount;
use keyward_secrets::migration;
use keyward_wire::response::ApiResponse;

pub(super) fn read(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    match mount(context, path)? {
        Some(mount) => migration::read(context, &mount),
        None => super::read(context, false, &format!("{path}/migration")),
    }
}

pub(super) async fn write(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    match mount(context, path)? {
        Some(mount) => migration::write(context, &mount).await,
        None => super::change_namesake(context, &format!("{path}/migration")).await,
    }
}

fn mount(context: &Context<'_>, path: &str) -> Result<Option<Arc<Mount>>, Refusal> {
    Ok(context.worker.tables()?.mounts.get(&super::full_mount_path(false, path)).cloned())
}
