//! `sys/mounts/<path>/store`: configuration of a mount's external store.

use std::sync::Arc;

use keyward_api::routes::engines::{CHANGE_STORE, GET_STORE};
use keyward_approvals::changes;
use keyward_core::authorization::secret::OperatorAuthorization;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::provider::ExternalStore;
use keyward_core::tables::mounts::{Mount, current_at, put};
use keyward_secrets::store::SecretStore;
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;

use super::{approval, full_mount_path};

/// Returns the mount at `path` and its external store. `None` means that there is no such mount, so the request
/// addresses a mount whose path ends in `store`.
fn mount(context: &Context<'_>, path: &str) -> Result<Option<(Arc<Mount>, &'static ExternalStore)>, Refusal> {
    let location = full_mount_path(false, path);
    let tables = context.worker.tables()?;
    let Some(mount) = tables.mounts.get(&location) else { return Ok(None) };
    let external = Engine::of(mount)
        .and_then(|engine| engine.external_store)
        .ok_or_else(|| Refusal::malformed(format!("mount {} has no external store", quote(&location))))?;
    // Both verbs log in to the store.
    context.worker.check_region(context.request, mount)?;
    mount.ensure_open()?;
    Ok(Some((Arc::clone(mount), external)))
}

/// Returns the store's location and status, without credentials.
///
/// # Errors
/// Fails if the mount does not exist or has no external store.
pub(super) async fn read(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let Some((mount, external)) = mount(context, path)? else {
        return super::read(context, false, &format!("{path}/store"));
    };
    respond(&GET_STORE, &(external.describe)(context, &mount).await?)
}

/// Verifies and stores new credentials or a new address.
///
/// # Errors
/// Fails if verification fails or the mount does not exist.
pub(super) async fn write(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let Some((mount, external)) = mount(context, path)? else {
        return super::change_namesake(context, &format!("{path}/store")).await;
    };

    let store = context.input(&CHANGE_STORE)?;
    let verified = (external.validate)(context, Some(&mount), &store).await?;
    let change = context.write_no_content(|draft| {
        let now = current_at(draft, &mount.path)?
            .filter(|now| now.id == mount.id && now.store_revision == mount.store_revision);
        let mut now = now.ok_or_else(|| Refusal::unavailable("the mount was modified concurrently; try again"))?;
        now.ensure_open()?;

        // A rotation would write its values over an unrelated secret there.
        if verified.is_other_engine {
            #[expect(clippy::disallowed_methods, reason = "the caller has the right to `sys/mounts/<path>/store`")]
            let operator = OperatorAuthorization::assume(now.id);
            SecretStore::ensure_no_rotation(draft, operator)?;
        }

        if let Some(change) = approval::relocation(&now, &verified) {
            changes::gate(draft, context.authorizer()?, &change)?;
        }
        verified.put(draft, &mut now)?;
        put(draft, &now)
    });
    change.await
}
