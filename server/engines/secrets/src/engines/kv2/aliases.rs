//! `<mount>/aliases/<path>`: the aliases of a secret. Vault has no such path.

use keyward_api::kv::Aliases;
use keyward_api::routes::secrets::{LIST_KV_ALIASES, MOVE_KV_ALIAS};
use keyward_core::authorization::secret::{Change, Lifecycle, ReadMetadata};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_wire::response::ApiResponse;

use crate::store::{ChangeError, SecretStore, Stance};

/// Shows the version that each alias points to.
pub(super) fn show(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let record = SecretStore::record(&context.authorization::<ReadMetadata>()?)?.ok_or(Refusal::Absent)?;
    let aliases = record.aliases.iter().map(|(name, pointer)| (name.to_owned(), pointer.version)).collect();
    respond(&LIST_KV_ALIASES, &Aliases { aliases, secret_id: record.id.to_uuid() })
}

/// Points an alias to a version.
pub(super) async fn set(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let authorization = context.authorization::<Change>()?;
    if let Change::Lifecycle(Lifecycle::SetAlias { name, version, .. }) = authorization.operation() {
        context.update_audit(|audit_context| {
            audit_context.alias = Some(name.clone());
            audit_context.version = Some(*version);
        });
    }

    let stance = Stance::of_own_route(context, &authorization, context.input(&MOVE_KV_ALIAS)?.force).await?;

    let refusal = |error| if matches!(error, ChangeError::Missing) { Refusal::Absent } else { error.into() };
    context
        .write_with_response(
            |draft| SecretStore::apply(draft, &authorization, &stance).map_err(refusal),
            |_| Ok(ApiResponse::no_content()),
        )
        .await
}
