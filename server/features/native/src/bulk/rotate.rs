//! `rotate`: starts a rotation, which is promoted at once unless it has a canary.

use keyward_api::bulk::{OperationResult, Status};
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::idempotency::RequestFingerprint;
use keyward_rotation::{Rotation, Start, State, controller};

use super::run::write_audited;

/// Starts the rotation. It waits for an external store, but not for hooks.
pub(super) async fn run(
    start: &Start<'_>,
    fingerprint: Option<&RequestFingerprint>,
) -> Result<OperationResult, Refusal> {
    let worker = start.scope().worker;
    let audit = start.scope().audit;
    let prepared = start.prepare().await;
    let decide = |draft: &mut keyward_state::Draft<'_>| prepared.as_ref().map_err(Refusal::clone)?.decide(draft);
    let mut rotation = write_audited(worker, audit, fingerprint, decide).await?;
    keyward_rotation::committed(worker, &rotation, 0);
    if rotation.plan.hooks.apply.is_none() {
        rotation = controller::advance(worker, rotation).await;
    }

    if rotation.state == State::Failed {
        return Err(Refusal::explained(
            Problem::ROTATION_STATE_CONFLICT,
            "the rotation was started and has failed: see its status",
        ));
    }

    Ok(result(&rotation))
}

/// The status is `pending` while the server still has to apply or promote the new version in another system.
pub(super) fn result(rotation: &Rotation) -> OperationResult {
    let is_pending = rotation.pending.is_some() && rotation.entered(State::Promoted).is_none();
    OperationResult {
        status: if is_pending { Status::Pending } else { Status::Done },
        rotation_id: Some(rotation.id.to_string()),
        state: Some(rotation.state.name().into()),
        version: rotation.to.into(),
        warnings: rotation.warnings.clone(),
        ..OperationResult::default()
    }
}
