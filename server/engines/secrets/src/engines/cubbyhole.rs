//! Cubbyhole: entries that are visible only to the token that wrote them and are deleted with it.

use keyward_core::authorization::secret::{Change, Read};
use keyward_core::error::Refusal;
use keyward_core::identity::token::TokenKind;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Handler, Safeguard};
use keyward_core::pipeline::wrapping;
use keyward_core::tables::engine::MountPoint;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;

use super::{kv1, kv2};
use crate::store::SecretStore;

/// The private entries of each token.
pub static ENGINE: Engine = Engine {
    kind: "cubbyhole",
    family: RouteFamily::Cubbyhole,
    mount_point: MountPoint::Fixed("cubbyhole/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

const ENDPOINTS: &[Endpoint] = &[
    // Legacy unwrapping: reading this path consumes the wrapped response.
    Endpoint {
        name: "cubbyhole.unwrap",
        pattern: "response",
        credential: Some(&credential::WRAPPED_RESPONSE),
        effect: Effect::Neutral,
        verbs: &[Operation::Read],
        audit: AuditSpec::new(EventKind::SecretPermit, "read", "cubbyhole"),
        pre_auth_check: Some(|worker, request, _| wrapping::check_legacy_region(worker, request)),
        handler: Handler::Async(|context, path| Box::pin(response(context, path))),
        ..Endpoint::WRITE
    },
    Endpoint {
        name: "cubbyhole.read",
        pattern: "**",
        credential: Some(&credential::VALUE),
        audit: AuditSpec::new(EventKind::SecretPermit, "read", "cubbyhole"),
        fields: kv1::FIELDS,
        handler: Handler::Sync(read),
        ..Endpoint::READ
    },
    Endpoint {
        name: "cubbyhole.list",
        pattern: "**",
        verbs: &[Operation::List],
        audit: AuditSpec::new(EventKind::Listed, "list", "cubbyhole"),
        fields: kv1::FIELDS,
        handler: Handler::Async(|context, _| Box::pin(list(context))),
        ..Endpoint::READ
    },
    Endpoint {
        name: "cubbyhole.write",
        pattern: "**",
        effect: Effect::Destroys(Safeguard::Policy),
        audit: AuditSpec::new(EventKind::VersionCreated, "write", "cubbyhole"),
        existence_check: Some(kv1::EXISTS),
        handler: Handler::Async(|context, path| Box::pin(write(context, path))),
        ..Endpoint::WRITE
    },
    Endpoint {
        name: "cubbyhole.delete",
        pattern: "**",
        effect: Effect::Destroys(Safeguard::Policy),
        verbs: &[Operation::Delete],
        audit: AuditSpec::new(EventKind::SecretDeleted, "delete", "cubbyhole"),
        handler: Handler::Async(|context, path| Box::pin(delete(context, path))),
        ..Endpoint::WRITE
    },
];

fn check_token(context: &Context<'_>) -> Result<(), Refusal> {
    if context.session()?.token.kind == TokenKind::Batch {
        return Err(Refusal::malformed("cubbyhole operations are only supported by 'service' type tokens"));
    }
    Ok(())
}

fn read(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    check_token(context)?;
    if path.is_empty() {
        return Err(Refusal::MalformedList("missing path".into()));
    }
    let value = SecretStore::read_entry(&context.authorization::<Read>()?)?;
    Ok(ApiResponse::json(value.expose().clone()))
}

async fn response(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    if wrapping::is_wrapping(context) { wrapping::legacy_unwrap(context).await } else { read(context, "response") }
}

async fn write(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    check_token(context)?;
    match context.authorization::<Change>() {
        // Vault reports these as handler errors.
        Err(Refusal::Malformed(why)) => Err(Refusal::MalformedList(why)),
        Ok(_) if path.is_empty() => Err(Refusal::MalformedList("missing path".into())),
        authorization => kv2::apply(context, &authorization?).await,
    }
}

async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    check_token(context)?;
    kv1::list(context).await
}

async fn delete(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    check_token(context)?;
    kv1::delete(context, path).await
}
