//! The native API, `/v1/secrets…`: secrets have ids, versions have a lifecycle, and aliases move by compare-and-swap.
//!
//! Each request is mapped to the equivalent KV v2 path and operation ([`NativeRequest`]), and policies are evaluated
//! against those. One policy therefore covers both APIs, which share the same stored record. Parsing is strict (no
//! unknown members, no duplicate names, canonical paths only), and errors are problem documents (RFC 9457) with a
//! stable code.

pub(super) mod cache;
mod call;
pub mod emergency;
mod external;
mod folder;
mod read;
mod read_params;
mod route;
mod write;

use keyward_api::routes::secrets::{CREATE_SECRET, LIST_SECRETS, READ_SECRET};
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::{
    SecretsAdmin, SecretsDelete, SecretsDestroy, SecretsPromote, SecretsRead, SecretsReadMetadata, SecretsRotate,
    SecretsSetOwner, SecretsWrite,
};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{Effect, Endpoint, Engine, Handler, Safeguard, ScopeRule};
use keyward_core::request::input;
use keyward_core::tables::engine::MountPoint;
use keyward_policy::Operation;
use keyward_rotation::endpoints::schedules;
use keyward_wire::response::ApiResponse;

use self::call::NativeRequest;
use self::route::Action;
use crate::search;

/// The native API, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "native",
    family: RouteFamily::NativeOther,
    mount_point: MountPoint::Fixed("secrets/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

/// The endpoints below `secrets`. [`call`] parses the action from the request and fills in the audit record. The last
/// two serve all routes that have a wildcard, since only a parser can tell an id from an environment.
const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "native.list", scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]), ..READ.serving(&LIST_SECRETS) },
    Endpoint {
        name: "native.create",
        effect: Effect::Widens(Safeguard::Approval),
        scopes: ScopeRule::AnyOf(&[SecretsWrite]),
        ..WRITE.serving(&CREATE_SECRET)
    },
    Endpoint {
        name: "native.read",
        credential: Some(&credential::VALUE),
        scopes: ScopeRule::AnyOf(&[SecretsRead]),
        family: Some(RouteFamily::NativeRead),
        ..READ.serving(&READ_SECRET)
    },
    search::ENDPOINT,
    Endpoint {
        name: "native.read.path",
        pattern: "**",
        credential: Some(&credential::VALUE),
        scopes: ScopeRule::AnyOf(&[SecretsRead, SecretsReadMetadata]),
        family: Some(RouteFamily::NativeRead),
        ..READ
    },
    Endpoint {
        name: "native.change",
        pattern: "**",
        effect: Effect::WidensAndDestroys(Safeguard::Approval),
        scopes: ScopeRule::AnyOf(&[
            SecretsWrite,
            SecretsPromote,
            SecretsDelete,
            SecretsDestroy,
            SecretsSetOwner,
            SecretsAdmin,
            SecretsRotate,
        ]),
        verbs: &[Operation::Update, Operation::Delete],
        ..WRITE
    },
];

const READ: Endpoint =
    Endpoint { audit: Endpoint::READ.audit.sampled(), handler: Handler::Call(call::read), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { handler: Handler::Call(call::read), ..Endpoint::WRITE };

/// Handles an authorized request.
async fn act(context: &Context<'_>, call: &NativeRequest) -> Result<ApiResponse, Refusal> {
    check_mount(call)?;
    match &call.action {
        Action::List { after, limit } => read::list(context, call, after, *limit).await,
        Action::Read(reading) if call.is_external() => external::value(context, call, reading).await,
        _ if call.is_external() => Err(Refusal::explained(
            Problem::PROVIDER_NOT_SUPPORTED,
            "the secret is in an external store: use its mount's paths to change it or read its metadata",
        )),
        Action::Read(reading) if call.location.is_unversioned() => read::entry(context, call, reading),
        Action::Read(reading) => read::value(context, call, reading),
        Action::Schedule => schedules::change_at(context, context.mount()?, &call.location.path).await,
        Action::Egress => keyward_execute::rules::change(context, context.mount()?, &call.location.path).await,
        Action::Show(view) => read::show(context, call, *view),
        Action::Create(..) | Action::Write { .. } | Action::Lifecycle(_) => write::apply(context, call).await,
    }
}

/// Checks the mount after authorization, so that only permitted callers learn that it does not exist.
fn check_mount(call: &NativeRequest) -> Result<(), Refusal> {
    match &call.location.mount {
        None => Err(input::invalid(
            "there is no KV v2 mount of this name (default: `secret`); `sys/mounts` lists the mounts",
        )),
        Some(mount) => mount.ensure_open(),
    }
}
