//! The native face: `/v1/secrets…`, where secrets have ids, versions have a life, and aliases move by compare-and-swap.
//!
//! A call is turned into the path and the operation of the KV v2 mount that mean the same ([`Call`]), and policies decide
//! about those: one policy speaks for both faces, and both work on one record. Requests are read strictly (no unknown
//! member, no name twice, one spelling of a path), refusals are problem documents (RFC 9457) with a stable code.

mod call;

mod route;

mod reading;

mod elsewhere;

mod folder;

mod read;

mod write;

use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Engine};
use keyward_core::tables::engine::Stands;
use keyward_policy::Operation;
use keyward_wire::answer::Answer;

use self::call::Understood;
use self::route::Action;
use crate::api::{input, search};

/// The face, as the enforcement point knows it.
pub static FACE: Engine =
    Engine { kind: "native", stands: Stands::Fixed("secrets/"), endpoints: &[ENDPOINTS], ..Engine::SECRETS };

/// Its endpoints, below `secrets`. What a request means is read from its text ([`call`]); its record says that.
const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "native.list", at: "", ..READ },
    Endpoint { name: "native.create", at: "", ..WRITE },
    Endpoint { name: "native.read", at: "read", verbs: &[Operation::Update], ..READ },
    search::ENDPOINT,
    Endpoint { name: "native.read.path", at: "**", ..READ },
    Endpoint { name: "native.change", at: "**", verbs: &[Operation::Update, Operation::Delete], ..WRITE },
];

const READ: Endpoint = Endpoint { act: Act::Call(call::read), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { act: Act::Call(call::read), ..Endpoint::WRITE };

/// Answers a permitted call.
async fn act(context: &Context<'_>, call: &Understood) -> Result<Answer, Refusal> {
    check_mount(call)?;
    match &call.action {
        Action::List { after, limit } => read::list(context, call, after, *limit).await,
        Action::Read(reading) if call.is_elsewhere() => elsewhere::value(context, call, reading).await,
        _ if call.is_elsewhere() => Err(Refusal::explained(
            Problem::PROVIDER_NOT_SUPPORTED,
            "the secret stands in another store: change it, or read its metadata, on the paths of its mount",
        )),
        Action::Read(reading) => read::value(context, call, reading),
        Action::Show(view) => read::show(context, call, *view),
        Action::Create(..) | Action::Write { .. } | Action::Lifecycle(_) => write::apply(context, call).await,
    }
}

/// Only a caller whom a policy permits the call learns that its mount does not exist.
fn check_mount(call: &Understood) -> Result<(), Refusal> {
    match &call.place.mount {
        None => Err(input::invalid(
            "there is no KV v2 mount of this name (`secret`, if none is named); `sys/mounts` lists those there are",
        )),
        Some(mount) => mount.serving(),
    }
}

#[cfg(test)]
mod tests;
