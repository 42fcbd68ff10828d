//! The token store, `auth/token/…`: creates, looks up, renews and revokes tokens.
//!
//! Messages, the order of checks and the handling of unknown tokens follow Vault. Tokens are passed as [`Secret`]s;
//! only keyed hashes and accessors are stored, compared and audited.

mod create;

mod lookup;

mod renew;

mod revoke;

pub mod last_root;

pub mod roles;

mod import;

use std::borrow::Cow;
use std::sync::Arc;

use create::Line;
use keyward_core::error::Refusal;
use keyward_core::identity::token::{Session, TokenKind, batch};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Engine, Told};
use keyward_core::request::Request;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::Stands;
use keyward_model::Secret;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_wire::fields::{Field, Input, Params};
use keyward_wire::json::Kind;
use revoke::Reach;
pub(crate) use revoke::tidy;

/// The parameter that names the target token.
pub const TOKEN: Field = Field::text("token");
/// The parameter that names the target token by its accessor.
pub const ACCESSOR: Field = Field::text("accessor");

/// The token store, which cannot be moved or disabled.
pub static ENGINE: Engine = Engine {
    kind: "token",
    stands: Stands::Fixed("auth/token/"),
    endpoints: &[ENDPOINTS, roles::ENDPOINTS],
    imports: &[import::TOKEN, roles::IMPORTER],
    locks: false,
    ..Engine::AUTH
};

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "token.lookup-self",
        at: "lookup-self",
        verbs: BOTH,
        act: Act::Now(|context, _| lookup::lookup_self(context)),
        ..ASKS
    },
    Endpoint {
        name: "token.lookup",
        at: "lookup",
        verbs: BOTH,
        before_token: Some(check),
        act: Act::Now(|context, _| lookup::lookup(context)),
        ..ASKS
    },
    Endpoint {
        name: "token.lookup-accessor",
        at: "lookup-accessor",
        act: Act::Now(|context, _| lookup::lookup_accessor(context)),
        ..ASKS
    },
    Endpoint {
        name: "token.accessors",
        at: "accessors/",
        verbs: &[Operation::List],
        act: Act::Now(|context, _| lookup::accessors(context)),
        ..ASKS
    },
    Endpoint { name: "token.accessors.read", at: "accessors", verbs: &[], ..ASKS },
    Endpoint {
        name: "token.create",
        at: "create",
        act: Act::Later(|context, _| Box::pin(create::create(context, Line::Child))),
        ..CHANGES
    },
    Endpoint {
        name: "token.create-orphan",
        at: "create-orphan",
        act: Act::Later(|context, _| Box::pin(create::create(context, Line::Orphan))),
        ..CHANGES
    },
    Endpoint {
        name: "token.create.role",
        at: "create/*",
        act: Act::Later(|context, role| Box::pin(create::create(context, Line::Role(role)))),
        ..CHANGES
    },
    Endpoint {
        name: "token.renew",
        at: "renew",
        before_token: Some(check),
        act: Act::Later(|context, _| Box::pin(renew::renew(context))),
        ..CHANGES
    },
    Endpoint {
        name: "token.renew-self",
        at: "renew-self",
        act: Act::Later(|context, _| Box::pin(renew::renew_self(context))),
        ..CHANGES
    },
    Endpoint {
        name: "token.renew-accessor",
        at: "renew-accessor",
        act: Act::Later(|context, _| Box::pin(renew::renew_accessor(context))),
        ..CHANGES
    },
    Endpoint {
        name: "token.revoke",
        at: "revoke",
        before_token: Some(check),
        act: Act::Later(|context, _| Box::pin(revoke::revoke(context, Reach::Family))),
        ..CHANGES
    },
    Endpoint {
        name: "token.revoke-self",
        at: "revoke-self",
        act: Act::Later(|context, _| Box::pin(revoke::revoke_self(context))),
        ..CHANGES
    },
    Endpoint {
        name: "token.revoke-accessor",
        at: "revoke-accessor",
        act: Act::Later(|context, _| Box::pin(revoke::revoke_accessor(context))),
        ..CHANGES
    },
    Endpoint {
        name: "token.revoke-orphan",
        at: "revoke-orphan",
        before_token: Some(check),
        act: Act::Later(|context, _| Box::pin(revoke::revoke(context, Reach::Alone))),
        ..CHANGES
    },
    Endpoint { name: "token.tidy", at: "tidy", act: Act::Later(|context, _| Box::pin(tidy(context))), ..CHANGES },
];

const BOTH: &[Operation] = &[Operation::Read, Operation::Update];
const TOLD: Told = Told::new(EventKind::TokenRead, "", "token");
const ASKS: Endpoint = Endpoint { verbs: &[Operation::Update], told: TOLD, ..Endpoint::READ };
const CHANGES: Endpoint = Endpoint { told: TOLD, ..Endpoint::WRITE };

/// Checks that the `token` parameter, if present, is a string.
///
/// # Errors
/// [`Refusal::Forbidden`] if it has another type.
fn check(_: &Worker, _: &Request, params: &Params<'_>) -> Result<(), Refusal> {
    match params.get("token") {
        None | Some(Input::Query([_])) => Ok(()),
        Some(Input::Json(raw)) if raw.kind() == Kind::String => Ok(()),
        Some(_) => Err(Refusal::Forbidden("invalid token".into())),
    }
}

/// The token in a parameter; `None` if it is absent or empty.
pub fn token_parameter(context: &Context<'_>) -> Result<Option<Secret<String>>, Refusal> {
    let given = context.params.string("token")?.map(Cow::into_owned).map(Secret::new);
    Ok(given.filter(|token| !token.expose().is_empty()))
}

/// Rejects batch tokens, for operations that do not support them.
///
/// # Errors
/// `text` is a batch token; `why` is the message.
fn refuse_batch(context: &Context<'_>, text: &str, why: &'static str) -> Result<(), Refusal> {
    let session = if batch::is_like(text) { context.worker.session(text)? } else { None };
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
    let accessor = context.params.string("accessor")?.filter(|accessor| !accessor.is_empty());
    let accessor = accessor.ok_or(Refusal::MalformedList("missing accessor".into()))?;
    context.worker.session_by_accessor(&accessor)
}
