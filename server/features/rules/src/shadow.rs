//! Puts a draft into shadow mode, and takes it out. It changes no decision, so it needs no approval.

use keyward_api::routes::policies::{END_SHADOW, START_SHADOW};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::rules::compiler::Compiler;
use keyward_core::tables::rules::{drafts, shadow};
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::check::CheckedChange;
use super::{read, require_write};

/// `POST /v1/policies/drafts/{id}/shadow`.
pub(super) async fn start(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    context.input(&START_SHADOW)?;

    let changes = read::proposal(context, id)?.changes;
    CheckedChange::of(context, &context.worker.app.state::<Compiler>().changes, changes).await?.require_valid()?;
    context.write_no_content(|draft| shadow::start(draft, id)).await
}

/// `DELETE /v1/policies/drafts/{id}/shadow`.
pub(super) async fn end(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    require_write(context)?;
    context.input(&END_SHADOW)?;
    let decide = |draft: &mut Draft<'_>| drafts::find(draft, id).and_then(|_| shadow::end(draft, id));
    context.write_no_content(decide).await
}
