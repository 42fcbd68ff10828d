//! Tells the caller of a read, on any route, for how long it may keep an offline copy of the value.

use http::{HeaderName, HeaderValue};
use keyward_api::offline::OFFLINE_HEADER;
use keyward_cedar::Action;
use keyward_wire::response::ApiResponse;

use super::verdict;
use crate::authorization::secret::VersionSelector;
use crate::pipeline::context::Context;
use crate::pipeline::registry::Registry;

pub(super) fn add_permit(context: &Context<'_>, response: &mut ApiResponse) {
    let is_plain = response.status == 200 && context.permit.grant.is_none() && context.request.wrap_ttl.is_none();
    if is_plain && let Some(seconds) = permitted_s(context) {
        response.headers.push((HeaderName::from_static(OFFLINE_HEADER), HeaderValue::from(seconds)));
    }
}

/// A failure means no permit, and does not fail the read.
fn permitted_s(context: &Context<'_>) -> Option<i64> {
    let Context { worker, request, params, permit, .. } = *context;
    let tables = worker.tables().ok()?;
    let question = verdict::question(&tables.mounts, request, params, &permit.target)?;
    if question.action != Action::Read {
        return None;
    }

    let decide = Registry::of(&worker.app).offline_permit?;
    let version = VersionSelector::from_uri(question.selector.as_ref());
    let end = decide(context.authorizer().ok()?, permit.mount()?, &question.path, &version).ok()??;
    Some(end.seconds() - worker.app.barrier.effective_now().seconds()).filter(|seconds| *seconds > 0)
}
