//! The route that rotates a secret in one step.

use http::StatusCode;
use keyward_api::Null;
use keyward_api::by_uri::{Rotate, Rotated};
use keyward_api::rotations::{Rotation, StartRequest, State, Strategy};
use keyward_api::routes::rotations::START_ROTATION;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::router::EarlyExit;
use keyward_core::request::input::invalid;

use crate::api::rest::{Caller, Outcome, Reply};

pub(super) async fn rotate(caller: Caller, rotate: Rotate) -> Outcome<Rotated> {
    const MESSAGE: &str = "`value` must be a string or an object";

    // Null must not turn into a generated value, and a fraction would pass for an object.
    let json = rotate.value.expose().get();
    if !json.starts_with(['"', '{']) {
        return Err(invalid(MESSAGE).into());
    }

    let value = keyward_api::parse_text(json, Null::OnlyInOption).map_err(|_| invalid(MESSAGE))?;
    let call = START_ROTATION.with(&StartRequest {
        uri: Some(rotate.uri.clone()),
        value: Some(value),
        purpose: rotate.purpose,
        strategy: Some(Strategy::GenerateOnly),
        auto_promote: Some(true),
        ..StartRequest::default()
    });

    let rotation = caller.call(call).await?;
    let status = match rotation.entered(State::Promoted) {
        Some(_) => StatusCode::OK,
        None if rotation.state.is_final() => {
            let why = "the rotation was started and has failed: see its status";
            return Err(EarlyExit::Failed(Refusal::explained(Problem::ROTATION_STATE_CONFLICT, why)));
        }
        None => StatusCode::ACCEPTED,
    };

    let Rotation { id: rotation_id, state, to_version: version, from_version: previous_version, .. } = rotation;
    let state = state.name().to_owned();
    Ok(Reply::new(status, &Rotated { uri: rotate.uri, rotation_id, state, version, previous_version }))
}
