//! `sys/import/<source>`: imports data from Vault or OpenBao in batches.

mod batch;

use std::sync::Arc;

use keyward_api::import::{Begin, Known, Names, NamesAsked};
use keyward_core::error::Refusal;
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Told};
use keyward_core::pipeline::import;
use keyward_core::pipeline::import::{FORMAT, id_of, unknown_form};
use keyward_core::tables::ledger;
use keyward_core::tables::ledger::{Fact, Ledger};
use keyward_core::tables::mounts::{Closed, Mount};
use keyward_model::Id;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::answer::Answer;
use serde::de::DeserializeOwned;
use serde_json::json;

/// Import endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.import.read", at: "import/*", act: Act::Now(read), ..READ },
    Endpoint {
        name: "sys.import",
        at: "import/*",
        act: Act::Later(|context, source| Box::pin(begin(context, source))),
        ..WRITE
    },
    Endpoint {
        name: "sys.import.names",
        at: "import/*/names",
        verbs: &[Operation::Update],
        act: Act::Now(names),
        ..READ
    },
    Endpoint {
        name: "sys.import.items",
        at: "import/*/items",
        act: Act::Later(|context, source| Box::pin(batch::run(context, source))),
        ..WRITE
    },
];

const READ: Endpoint = Endpoint { told: Told::system("import"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { told: Told::config("import"), ..Endpoint::WRITE };

fn read(context: &Context<'_>, source: &str) -> Result<Answer, Refusal> {
    let (source, tables) = (ledger::source(context.worker, id_of(source)?)?, context.worker.tables()?);
    let mounts = tables.mounts.iter().filter(|mount| !mount.is_fixed()).map(|mount| mount.path.clone()).collect();
    Ok(Answer::data(&json!(Known { source, mounts, policies: tables.policies.keys().cloned().collect() })))
}

async fn begin(context: &Context<'_>, source: &str) -> Result<Answer, Refusal> {
    let (source, begin): (Id, Begin) = (id_of(source)?, body(context)?);
    let settings = import::state_of(&begin.source)?;
    let decide = |draft: &mut Draft<'_>| {
        formats::demand(draft, FORMAT)?;
        if let Some(key) = &begin.token_key {
            Fact::TokenKey.put(draft, source, Some(key.expose().as_bytes()))?;
        }
        Fact::Settings.put(draft, source, Some(settings.expose()))
    };
    context.write_answer(decide, |()| Ok(Answer::no_content())).await
}

fn names(context: &Context<'_>, source: &str) -> Result<Answer, Refusal> {
    let (source, asked): (Id, NamesAsked) = (id_of(source)?, body(context)?);
    let after = asked.after.map(hex::decode).transpose().map_err(|_| unknown_form())?;
    let page = |mount| Ledger { source, mount }.names(context.worker, after.as_deref());
    let names = match asked.mount.map(|uuid| mount(context, source, &uuid)).transpose()? {
        None => page(Id::ZERO)?,
        Some(Some(mount)) => Names { mount: Some((mount.path.clone(), mount.kind.to_string())), ..page(mount.id)? },
        Some(None) => Names::default(),
    };
    Ok(Answer::data(&json!(names)))
}

/// Returns the local mount imported from the source mount with this UUID, if it still exists.
fn mount(context: &Context<'_>, source: Id, uuid: &str) -> Result<Option<Arc<Mount>>, Refusal> {
    let Some(id) = Fact::Mount(uuid).load(context.worker, source)? else { return Ok(None) };
    let tables = context.worker.tables()?;
    let found = tables.mounts.iter().find(|mount| mount.id.0[..] == id.expose()[..]);
    Ok(found.filter(|mount| mount.closed != Some(Closed::Removing)).cloned())
}

fn body<T: DeserializeOwned>(context: &Context<'_>) -> Result<T, Refusal> {
    serde_json::from_str(context.params.body().ok_or_else(unknown_form)?.raw().text()).map_err(|_| unknown_form())
}

#[cfg(test)]
mod tests;
