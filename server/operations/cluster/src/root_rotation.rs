//! `sys/root-rotation`: replaces the root key, and with it the keys of every seal.
//!
//! The leader holds a [`ceremony`] in memory: holders of a present seal authorise the rotation, and the new shares are
//! entered again. It then gives the members the new key ([`hand_over`]) and writes one command ([`commit`]). A node that
//! was not given the key seals itself when it applies that command ([`catch_up`]).

pub mod catch_up;
mod ceremony;
mod commit;
pub mod hand_over;
pub(crate) mod staged_key;

use keyward_api::root_rotation as api;
use keyward_api::routes::cluster::{
    CANCEL_ROOT_ROTATION, ENTER_ROOT_ROTATION_KEY, GET_ROOT_ROTATION, START_ROOT_ROTATION,
};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_model::event::EventKind;
use keyward_peers::rows;
use keyward_state::seal::SealName;
use keyward_state::seal::root::RootRotation;
use keyward_wire::response::ApiResponse;

use self::ceremony::{Ceremony, RotationCeremony, Step};
use crate::rotation::Phase;
use crate::seal_keys::{in_base64, in_hex};

/// The endpoints of the ceremony. OpenBao's `sys/rotate/root/…` are those of a rekey.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.root-rotation.read",
        handler: Handler::Async(|context, _| Box::pin(read(context))),
        ..STEP.serving(&GET_ROOT_ROTATION)
    },
    Endpoint {
        name: "sys.root-rotation.init",
        handler: Handler::Async(|context, _| Box::pin(start(context))),
        ..STEP.serving(&START_ROOT_ROTATION)
    },
    Endpoint {
        name: "sys.root-rotation.cancel",
        handler: Handler::Async(|context, _| Box::pin(cancel(context))),
        ..STEP.serving(&CANCEL_ROOT_ROTATION)
    },
    Endpoint {
        name: "sys.root-rotation.update",
        credential: Some(&credential::KEY_SHARE),
        handler: Handler::Async(|context, _| Box::pin(update(context))),
        ..STEP.serving(&ENTER_ROOT_ROTATION_KEY)
    },
];

/// Every step runs on the leader, which holds the ceremony.
const STEP: Endpoint = Endpoint {
    effect: Effect::Widens(Safeguard::KeyShares),
    audit: AuditSpec::config("root key rotation"),
    ..Endpoint::WRITE
};

async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    let current = app.state::<RotationCeremony>().lock(&app.barrier).await;
    context.update_audit(|audit| audit.kind = EventKind::SysRead);
    respond(&GET_ROOT_ROTATION, &status(context, current.as_ref())?)
}

async fn start(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let request = context.input(&START_ROOT_ROTATION)?;
    let app = &context.worker.app;
    let mut current = app.state::<RotationCeremony>().lock(&app.barrier).await;
    if current.is_some() {
        return Err(Refusal::malformed(
            "a rotation of the root key is in progress: see it with `keyward operator rotate -root -status`, or end it \
             with -cancel",
        ));
    }

    *current = Some(Ceremony::begin(context, &request).await?);
    respond(&START_ROOT_ROTATION, &status(context, current.as_ref())?)
}

async fn cancel(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    *app.state::<RotationCeremony>().lock(&app.barrier).await = None;
    Ok(ApiResponse::no_content())
}

/// Accepts one key. The last one completes the rotation.
async fn update(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    if context.request.wrap_ttl.is_some() {
        return Err(Refusal::malformed(
            "this response cannot be wrapped: the new shares would be stored under a key that the old root key opens",
        ));
    }

    let app = &context.worker.app;
    let mut current = app.state::<RotationCeremony>().lock(&app.barrier).await;
    let ceremony = current.as_mut().ok_or_else(|| {
        Refusal::malformed(
            "no rotation of the root key is in progress: it is complete, was cancelled, or ended with a restart or a change \
             of leader; `keyward operator key-status` shows when the root key last changed",
        )
    })?;
    let Step { shares, is_last } = ceremony.accept_key(context, &context.input(&ENTER_ROOT_ROTATION_KEY)?).await?;

    // The ceremony ends whatever the outcome: a key that was handed over is never offered again.
    let outcome = if is_last && let Some(ceremony) = current.take() {
        Some(Box::pin(commit::run(context, ceremony)).await?)
    } else {
        None
    };

    let mut body = status(context, current.as_ref())?;
    for (seal, shares) in shares {
        if seal == SealName::Recovery {
            body.recovery_keys = in_hex(&shares);
            body.recovery_keys_base64 = in_base64(&shares);
        } else {
            body.keys = in_hex(&shares);
            body.keys_base64 = in_base64(&shares);
        }
    }

    if let Some(outcome) = outcome {
        body.complete = true;
        body.new_key_files = Some(outcome.has_key_files);
        body.skipped = Some(outcome.skipped);
        body.unconfirmed = Some(outcome.unconfirmed);
    }

    respond(&ENTER_ROOT_ROTATION_KEY, &body)
}

fn status(context: &Context<'_>, ceremony: Option<&Ceremony>) -> Result<api::RootRotation, Refusal> {
    let phase = rows::authority(context.reader())?.as_ref().map_or(Phase::Settled, Phase::of);
    Ok(api::RootRotation {
        last_rotation: RootRotation::load(context.reader())?.map(|rotation| rotation.at.rfc3339()),
        authority_rotation: phase.name().to_owned(),
        ..ceremony.map(Ceremony::status).unwrap_or_default()
    })
}
