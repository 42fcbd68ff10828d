//! The token store, `auth/token/…`: creates, looks up, renews and revokes tokens.
//!
//! Messages, the order of checks and the handling of unknown tokens follow Vault. Tokens are passed as [`Secret`]s;
//! only keyed hashes and accessors are stored, compared and audited.

mod create;

mod lookup;

mod renew;

mod revoke;

mod last_root;

pub mod deadlines;

pub mod roles;

mod import;

use std::borrow::Cow;
use std::sync::Arc;

use create::Parentage;
use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::identity::token::{Session, TokenKind, batch};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Handler, Safeguard, ScopeRule};
use keyward_core::request::Request;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::MountPoint;
use keyward_model::Secret;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_wire::fields::{Field, Input, Params};
use keyward_wire::json::Kind;
pub(crate) use revoke::tidy;

/// The parameter that names the target token.
pub const TOKEN: Field = Field::text("token");
/// The parameter that names the target token by its accessor.
pub const ACCESSOR: Field = Field::text("accessor");

/// The token store, which cannot be moved or disabled.
pub static ENGINE: Engine = Engine {
    kind: "token",
    family: RouteFamily::Token,
    mount_point: MountPoint::Fixed("auth/token/"),
    endpoints: &[ENDPOINTS, roles::ENDPOINTS],
    importers: &[import::TOKEN, roles::IMPORTER],
    supports_lockout: false,
    ..Engine::AUTH
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "token.lookup-self",
        pattern: "lookup-self",
        scopes: ScopeRule::Open,
        accepts_enrolment_token: true,
        verbs: READ_OR_UPDATE,
        fields: &[TOKEN],
        handler: Handler::Sync(|context, _| lookup::lookup_self(context)),
        ..READS
    },
    Endpoint {
        name: "token.lookup",
        pattern: "lookup",
        verbs: READ_OR_UPDATE,
        pre_auth_check: Some(check_token_type),
        fields: &[TOKEN],
        handler: Handler::Sync(|context, _| lookup::lookup(context)),
        ..READS
    },
    Endpoint {
        name: "token.lookup-accessor",
        pattern: "lookup-accessor",
        fields: &[ACCESSOR],
        handler: Handler::Sync(|context, _| lookup::lookup_accessor(context)),
        ..READS
    },
    Endpoint {
        name: "token.accessors",
        pattern: "accessors/",
        verbs: &[Operation::List],
        fields: &[],
        handler: Handler::Async(|context, _| Box::pin(lookup::accessors(context))),
        ..READS
    },
    Endpoint { name: "token.accessors.read", pattern: "accessors", verbs: &[], ..READS },
    Endpoint {
        name: "token.create",
        pattern: "create",
        handler: Handler::Async(|context, _| Box::pin(create::create(context, Parentage::Child))),
        ..CREATES
    },
    Endpoint {
        name: "token.create-orphan",
        pattern: "create-orphan",
        handler: Handler::Async(|context, _| Box::pin(create::create(context, Parentage::Orphan))),
        ..CREATES
    },
    Endpoint {
        name: "token.create.role",
        pattern: "create/*",
        handler: Handler::Async(|context, role| Box::pin(create::create(context, Parentage::Role(role)))),
        ..CREATES
    },
    Endpoint {
        name: "token.renew",
        pattern: "renew",
        effect: Effect::Neutral,
        pre_auth_check: Some(check_token_type),
        fields: &[TOKEN, renew::INCREMENT],
        handler: Handler::Async(|context, _| Box::pin(renew::renew(context))),
        ..WRITES
    },
    Endpoint {
        name: "token.renew-self",
        pattern: "renew-self",
        effect: Effect::Neutral,
        scopes: ScopeRule::Open,
        fields: &[TOKEN, renew::INCREMENT],
        handler: Handler::Async(|context, _| Box::pin(renew::renew_self(context))),
        ..WRITES
    },
    Endpoint {
        name: "token.renew-accessor",
        pattern: "renew-accessor",
        effect: Effect::Neutral,
        fields: &[ACCESSOR, renew::INCREMENT],
        handler: Handler::Async(|context, _| Box::pin(renew::renew_accessor(context))),
        ..WRITES
    },
    Endpoint {
        name: "token.revoke",
        pattern: "revoke",
        pre_auth_check: Some(check_token_type),
        fields: &[TOKEN],
        handler: Handler::Async(|context, _| Box::pin(revoke::revoke(context))),
        ..REVOKES
    },
    Endpoint {
        name: "token.revoke-self",
        pattern: "revoke-self",
        scopes: ScopeRule::Open,
        accepts_enrolment_token: true,
        fields: &[],
        handler: Handler::Async(|context, _| Box::pin(revoke::revoke_self(context))),
        ..REVOKES
    },
    Endpoint {
        name: "token.revoke-accessor",
        pattern: "revoke-accessor",
        fields: &[ACCESSOR],
        handler: Handler::Async(|context, _| Box::pin(revoke::revoke_accessor(context))),
        ..REVOKES
    },
    Endpoint {
        name: "token.revoke-orphan",
        pattern: "revoke-orphan",
        pre_auth_check: Some(check_token_type),
        fields: &[TOKEN, ACCESSOR],
        handler: Handler::Async(|context, _| Box::pin(revoke::revoke_orphan(context))),
        ..REVOKES
    },
    Endpoint {
        name: "token.tidy",
        audit: AuditSpec { engine: "token", ..AuditSpec::config("token") },
        fields: &[],
        pattern: "tidy",
        effect: Effect::Neutral,
        verb: "tidy",
        handler: Handler::Async(|context, _| Box::pin(tidy(context))),
        ..WRITES
    },
];

const READ_OR_UPDATE: &[Operation] = &[Operation::Read, Operation::Update];
const AUDIT: AuditSpec = AuditSpec::new(EventKind::TokenRead, "", "token");
const READS: Endpoint = Endpoint { verbs: &[Operation::Update], audit: AUDIT, ..Endpoint::READ };
const WRITES: Endpoint = Endpoint { audit: AUDIT, ..Endpoint::WRITE };
const CREATES: Endpoint = Endpoint {
    credential: Some(&credential::TOKEN),
    effect: Effect::Widens(Safeguard::Membership),
    scopes: ScopeRule::Open,
    fields: create::FIELDS,
    ..WRITES
};
const REVOKES: Endpoint = Endpoint { is_essential: true, effect: Effect::Neutral, ..WRITES };

/// Checks that the `token` parameter, if present, is a string.
///
/// # Errors
/// [`Refusal::Forbidden`] if it has another type.
fn check_token_type(_: &Worker, _: &Request, params: &Params<'_>) -> Result<(), Refusal> {
    match params.get("token") {
        None | Some(Input::Query([_])) => Ok(()),
        Some(Input::Json(raw)) if raw.kind() == Kind::String => Ok(()),
        Some(_) => Err(Refusal::forbidden_as(Code::INVALID_TOKEN, "invalid token")),
    }
}

/// The token in a parameter; `None` if it is absent or empty.
pub fn token_parameter(context: &Context<'_>) -> Result<Option<Secret<String>>, Refusal> {
    let given = context.params.verbatim("token")?.map(Cow::into_owned).map(Secret::new);
    Ok(given.filter(|token| !token.expose().is_empty()))
}

/// Rejects batch tokens, for operations that do not support them.
///
/// # Errors
/// `text` is a batch token; `why` is the message.
fn refuse_batch(context: &Context<'_>, text: &str, why: &'static str) -> Result<(), Refusal> {
    if keyward_core::identity::external::is_jwt(text) {
        return Err(Refusal::malformed("only its issuer renews an access token; to end one, use sys/oauth/denied"));
    }
    let session = if batch::has_prefix(text) { context.worker.session(text)? } else { None };
    match session.map(|session| session.token.kind) {
        Some(TokenKind::Batch) => Err(Refusal::malformed(why)),
        _ => Ok(()),
    }
}

/// Resolves the `accessor` parameter. Returns `None` if the token does not exist or has expired.
///
/// # Errors
/// The parameter is missing, or a row cannot be read.
pub fn by_accessor(context: &Context<'_>) -> Result<Option<Arc<Session>>, Refusal> {
    context.worker.session_by_accessor(&accessor_parameter(context)?)
}

fn accessor_parameter(context: &Context<'_>) -> Result<String, Refusal> {
    let accessor = context.params.string("accessor")?.filter(|accessor| !accessor.is_empty());
    Ok(accessor.ok_or(Refusal::MalformedList("missing accessor".into()))?.into_owned())
}
