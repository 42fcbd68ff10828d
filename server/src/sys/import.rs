//! `sys/import/<source>`: imports data from Vault or OpenBao in batches.
//!
//! The client reads the source, and sends its objects here as items: a secret, a policy or a mount, for example. A
//! ledger remembers what was imported from each source, so that a repeated import can tell which side has changed.

mod batch;

use std::sync::Arc;

use keyward_api::import::{Names, SourceStatus};
use keyward_api::route::Route;
use keyward_api::routes::engines::{BEGIN_IMPORT, GET_IMPORT, IMPORT_ITEMS, LIST_IMPORTED_NAMES};
use keyward_approvals::Settings;
use keyward_core::error::{Problem, Refusal};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::pipeline::import;
use keyward_core::pipeline::import::{parse_id, unknown_format};
use keyward_core::tables::ledger;
use keyward_core::tables::ledger::{Ledger, SourceProperty};
use keyward_core::tables::mounts::{Closed, Mount};
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use serde::de::DeserializeOwned;

/// Import endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.import.read", handler: Handler::Sync(read), ..READ.serving(&GET_IMPORT) },
    Endpoint {
        name: "sys.import",
        effect: Effect::Neutral,
        handler: Handler::Async(|context, source| Box::pin(begin(context, source))),
        ..WRITE.serving(&BEGIN_IMPORT)
    },
    Endpoint {
        name: "sys.import.names",
        verb: "list",
        handler: Handler::Sync(names),
        ..READ.serving(&LIST_IMPORTED_NAMES)
    },
    Endpoint {
        name: "sys.import.items",
        effect: Effect::WidensAndDestroys(Safeguard::Approval),
        verb: "import",
        handler: Handler::Async(|context, source| Box::pin(batch::run(context, source))),
        ..WRITE.serving(&IMPORT_ITEMS)
    },
];

const READ: Endpoint =
    Endpoint { family: Some(RouteFamily::Backup), audit: AuditSpec::system("import"), ..Endpoint::READ };
const WRITE: Endpoint =
    Endpoint { family: Some(RouteFamily::Backup), audit: AuditSpec::config("import"), ..Endpoint::WRITE };

fn read(context: &Context<'_>, source: &str) -> Result<ApiResponse, Refusal> {
    let source = ledger::source(context.worker, parse_id(source)?)?;
    let tables = context.worker.tables()?;
    let mounts = tables.mounts.iter().filter(|mount| !mount.is_fixed()).map(|mount| mount.path.clone()).collect();
    respond(&GET_IMPORT, &SourceStatus { source, mounts, policies: tables.policies.keys().cloned().collect() })
}

async fn begin(context: &Context<'_>, source: &str) -> Result<ApiResponse, Refusal> {
    let source: Id = parse_id(source)?;
    let begin = body(context, &BEGIN_IMPORT)?;
    let settings = import::state_of(&begin.source)?;
    let decide = |draft: &mut Draft<'_>| {
        check_approvals_off(draft)?;
        if let Some(key) = &begin.token_key {
            SourceProperty::TokenKey.put(draft, source, Some(key.expose().as_bytes()))?;
        }
        SourceProperty::Settings.put(draft, source, Some(settings.expose()))
    };
    context.write_no_content(decide).await
}

/// An import writes policies, users and tokens in many commands, so no approver could be shown the exact change.
fn check_approvals_off(draft: &mut Draft<'_>) -> Result<(), Refusal> {
    const TEXT: &str = "nothing can be imported while changes need an approval: run `keyward approvals disable` first";
    if Settings::load(draft)?.is_on() {
        Err(Refusal::Described(Problem::APPROVAL_REQUIRED, TEXT.into()))
    } else {
        Ok(())
    }
}

fn names(context: &Context<'_>, source: &str) -> Result<ApiResponse, Refusal> {
    let source: Id = parse_id(source)?;
    let query = body(context, &LIST_IMPORTED_NAMES)?;
    let after = query.after.map(hex::decode).transpose().map_err(|_| unknown_format())?;
    let page = |mount| Ledger { source, mount }.names(context.worker, after.as_deref());
    let names = match query.mount.map(|uuid| mount(context, source, &uuid)).transpose()? {
        None => page(Id::ZERO)?,
        Some(Some(mount)) => Names { mount: Some((mount.path.clone(), mount.kind.to_string())), ..page(mount.id)? },
        Some(None) => Names::default(),
    };
    respond(&LIST_IMPORTED_NAMES, &names)
}

/// Returns the local mount imported from the source mount with this UUID, if it still exists.
fn mount(context: &Context<'_>, source: Id, uuid: &str) -> Result<Option<Arc<Mount>>, Refusal> {
    let Some(id) = SourceProperty::Mount(uuid).load(context.worker, source)? else { return Ok(None) };
    let tables = context.worker.tables()?;
    let found = tables.mounts.iter().find(|mount| mount.id.0[..] == id.expose()[..]);
    Ok(found.filter(|mount| mount.closed != Some(Closed::Removing)).cloned())
}

/// Only Keyward's command line sends these bodies, so an error means that its release differs.
fn body<In: DeserializeOwned, Out>(context: &Context<'_>, _: &Route<In, Out, 1>) -> Result<In, Refusal> {
    serde_json::from_str(context.params.body().ok_or_else(unknown_format)?.raw().text()).map_err(|_| unknown_format())
}

#[cfg(test)]
mod tests;
