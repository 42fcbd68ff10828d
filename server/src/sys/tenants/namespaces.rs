//! `sys/namespaces`: tenants in the form of OpenBao's namespaces, of one level.

use std::collections::BTreeMap;

use keyward_api::outcome::{Finding, HarmKind};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Effect, Endpoint, Handler, Safeguard};
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_state::tenant::directory::{self, Record, Status};
use keyward_wire::fields::Field;
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use super::settings::Changes;
use super::{READ, WRITE, add, begin_deletion, counts, edit, existing, note_in_audit, page, stored};

const PATTERN: &str = "namespaces/**";

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.namespaces.list",
        pattern: "namespaces/",
        verbs: &[Operation::List, Operation::Scan],
        handler: Handler::Sync(list),
        ..READ
    },
    Endpoint { name: "sys.namespaces.read", pattern: PATTERN, handler: Handler::Sync(read), ..READ },
    Endpoint {
        name: "sys.namespaces.write",
        effect: Effect::Neutral,
        pattern: PATTERN,
        fields: &[Field::pairs("custom_metadata")],
        handler: Handler::Async(|context, name| Box::pin(write(context, name))),
        ..WRITE
    },
    Endpoint {
        name: "sys.namespaces.patch",
        effect: Effect::Neutral,
        pattern: PATTERN,
        verbs: &[Operation::Patch],
        fields: &[Field::map("custom_metadata")],
        handler: Handler::Async(|context, name| Box::pin(patch(context, name))),
        ..WRITE
    },
    Endpoint {
        name: "sys.namespaces.delete",
        effect: Effect::Destroys(Safeguard::Approval),
        pattern: PATTERN,
        verbs: &[Operation::Delete],
        handler: Handler::Async(|context, name| Box::pin(delete(context, name))),
        ..WRITE
    },
];

fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    require_children(context)?;
    let (keys, key_info) = page(context, "/", describe)?;
    Ok(ApiResponse::data(&json!({ "keys": keys, "key_info": key_info })))
}

fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    require_children(context)?;
    note_in_audit(context, name);
    Ok(ApiResponse::data(&describe(&stored(context, name)?)))
}

/// Creates a tenant without an administrator, or replaces the metadata of one.
async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    if require_children(context).is_err() {
        return Err(Refusal::malformed("a namespace cannot contain another: create it in the root namespace"));
    }
    if name.starts_with("api-lock/") {
        return Err(Refusal::malformed("a namespace cannot be locked: use `keyward tenant suspend` and `resume`"));
    }
    if name.contains('/') {
        return Err(Refusal::malformed("namespace name cannot contain /"));
    }
    if name.contains(char::is_whitespace) {
        let text = format!("{} contains space characters that cannot be used in a namespace name", quote(name));
        return Err(Refusal::malformed(text));
    }

    note_in_audit(context, name);
    let changes = Changes::of_metadata(context.params.pairs("custom_metadata")?);
    let write = |draft: &mut Draft<'_>| match directory::find(draft, name)? {
        None => add(draft, name, &changes),
        Some(_) => edit(draft, name, &changes),
    };
    context.write_with_response(write, |record| Ok(ApiResponse::data(&describe(&record)))).await
}

async fn patch(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    require_children(context)?;
    note_in_audit(context, name);

    let patch = context.params.map("custom_metadata")?.unwrap_or("{}".into());
    let patch: Option<BTreeMap<String, Option<String>>> = serde_json::from_str(&patch)
        .map_err(|_| Refusal::malformed("`custom_metadata` takes strings, and null to remove a key"))?;
    let merge = |draft: &mut Draft<'_>| {
        let mut metadata = if patch.is_some() { existing(draft, name)?.settings.metadata } else { BTreeMap::new() };
        for (key, value) in patch.iter().flatten() {
            metadata.remove(key);
            metadata.extend(value.clone().map(|value| (key.clone(), value)));
        }
        edit(draft, name, &Changes::of_metadata(Some(metadata)))
    };
    Ok(ApiResponse::data(&describe(&context.write(merge).await?)))
}

async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    note_in_audit(context, name);
    crate::sys::require_sudo_as_at(context, &format!("sys/tenants/{name}"))?;
    if context.request.is_guarded() && require_children(context).is_ok() {
        ensure_empty(context, name)?;
    }
    if require_children(context).is_ok() && begin_deletion(context, name, false).await?.is_some() {
        return Ok(ApiResponse::data(&json!({ "status": "in-progress" })));
    }
    Ok(ApiResponse::ok_empty().and_warn(vec!["requested namespace does not exist".to_owned()]))
}

/// `tenant delete` shows what a tenant holds, and needs consent. This path does not.
fn ensure_empty(context: &Context<'_>, name: &str) -> Result<(), Refusal> {
    let count = counts(context, name, &[Status::Active, Status::Suspended])?.secrets;
    if count == 0 {
        return Ok(());
    }
    let text = format!("the namespace has secrets, users or keys ({count}), which would be destroyed");
    let finding = Finding::new(HarmKind::Erases, text)
        .remedy(format!("to keep them and only stop its use, run `keyward tenant suspend {name}`"));
    Refusal::unless_accepted(&context.request.accepted(), vec![finding])
}

/// Only the root namespace has others below it.
fn require_children(context: &Context<'_>) -> Result<(), Refusal> {
    if context.worker.app.tenant().is_default() { Ok(()) } else { Err(Refusal::Absent) }
}

fn describe(record: &Record) -> Value {
    let id = record.tenant.id().to_uuid();
    let status = record.settings.status;
    json!({
        "custom_metadata": record.settings.metadata,
        "id": id,
        "locked": status == Status::Suspended,
        "path": format!("{}/", record.tenant.name()),
        "tainted": status == Status::Deleting,
        "uuid": id,
    })
}
