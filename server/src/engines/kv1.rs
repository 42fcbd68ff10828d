//! KV version 1: one value per path, no versions.

use keyward_kv::{from_stored, to_stored};
use keyward_model::event::EventKind;
use keyward_model::{Id, Table};
use keyward_policy::Operation;
use keyward_state::Columns;
use keyward_state::error::storage;
use keyward_state::tree::Tree;
use keyward_wire::answer::{Answer, Form};
use keyward_wire::duration;
use keyward_wire::fields::Field;
use keyward_wire::json::{Kind, Raw};
use serde_json::json;

use crate::core::app::Worker;
use crate::core::context::Context;
use crate::core::endpoint::{Act, Endpoint, Engine, Told};
use crate::core::events::tell_place;
use crate::core::listing;
use crate::core::refusal::Refusal;

/// All that an entry's path declares: the path itself.
pub const FIELDS: [Field; 1] = [Field::captured("path")];

/// Its names in the rows of mounts.
pub const KIND: &str = "kv1";
/// KV version 1.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    endpoints: &[ENDPOINTS],
    names: Some(Table::Entries),
    imports: &[super::imported::KV1],
    ..Engine::SECRETS
};
/// The same under its old name.
pub static GENERIC: Engine = Engine { kind: "generic", ..ENGINE };

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "kv1.read",
        at: "**",
        told: Told::secret(EventKind::SecretPermit, "read", "kv1"),
        act: Act::Now(show),
        ..Endpoint::READ
    },
    Endpoint {
        name: "kv1.list",
        at: "**",
        verbs: &[Operation::List, Operation::Scan],
        told: Told::secret(EventKind::Listed, "list", "kv1"),
        act: Act::Now(|context, path| list(context, context.mount()?.id, path)),
        ..Endpoint::READ
    },
    Endpoint {
        name: "kv1.write",
        at: "**",
        told: Told::secret(EventKind::VersionCreated, "write", "kv1"),
        exists: Some(|worker, _, mount, path| exists(worker, mount.id, path)),
        act: Act::Later(|context, path| Box::pin(put(context, path))),
        ..Endpoint::WRITE
    },
    Endpoint {
        name: "kv1.delete",
        at: "**",
        verbs: &[Operation::Delete],
        told: Told::secret(EventKind::SecretDeleted, "delete", "kv1"),
        act: Act::Later(|context, path| Box::pin(async { delete(context, context.mount()?.id, path).await })),
        ..Endpoint::WRITE
    },
];

/// Whether there is an entry at `path`.
///
/// # Errors
/// The row cannot be read.
pub fn exists(worker: &Worker, mount: Id, path: &str) -> Result<bool, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let key = entries(mount).key(&keys, path);
    Ok(worker.reader().row(Table::Entries, &key).map_err(storage)?.is_some())
}

/// The names of the entries below a mount (or of one token's cubbyhole).
pub fn entries(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}

fn show(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    let mount = context.mount()?;
    let value = read(context, mount.id, path)?;
    let lease = lease_of(Raw::trusted(&value)).unwrap_or(mount.default_lease());
    let mut answer = Answer::json(value.into_bytes());
    if let Form::Envelope(envelope) = &mut answer.form {
        envelope.lease_duration = lease;
    }
    Ok(context.with_parameter_warnings(answer, &FIELDS))
}

async fn put(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    if path.is_empty() {
        return Err(Refusal::malformed("missing path"));
    }
    let body = body(context).ok_or_else(|| Refusal::malformed("missing data fields"))?;
    write(context, context.mount()?.id, path, &body).await
}

/// The text of an entry.
///
/// # Errors
/// [`Refusal::Absent`].
pub fn read(context: &Context<'_>, mount: Id, path: &str) -> Result<String, Refusal> {
    canonical(path)?;
    let keys = context.keys()?;
    let key = entries(mount).key(&keys, path);
    let opened = context.worker.app.barrier.read(context.reader(), Table::Entries, &key)?.ok_or(Refusal::Absent)?;
    let value = from_stored(opened.body);
    std::str::from_utf8(value.expose()).map(str::to_owned).map_err(|_| Refusal::internal("an entry is not UTF-8"))
}

/// Names below `folder`; of a scan all leaves. Nothing there: 404.
///
/// # Errors
/// [`Refusal::Absent`].
pub fn list(context: &Context<'_>, mount: Id, folder: &str) -> Result<Answer, Refusal> {
    let keys = context.keys()?;
    let tree = entries(mount);
    let scan = context.request.operation == Operation::Scan;
    let mut names = match canonical_folder(folder) {
        None => Vec::new(),
        Some(folder) if scan => tree.scan(&keys, context.reader(), folder)?,
        Some(folder) => tree.list(&keys, context.reader(), folder)?,
    };
    if let Some(filter) = context.permit.keys_filter() {
        names = listing::readable(context, filter, names)?;
    }
    if names.is_empty() && !scan {
        return Err(Refusal::Absent);
    }
    let data = if names.is_empty() { json!({}) } else { json!({ "keys": names }) };
    Ok(context.with_parameter_warnings(Answer::data(&data), &FIELDS))
}

/// The whole body, as an object; `None` if there is nothing in it.
pub fn body(context: &Context<'_>) -> Option<String> {
    match context.params.body() {
        Some(body) if !body.is_empty() => Some(body.raw().text().to_owned()),
        _ => form(context),
    }
}

/// Stores `body` at `path`.
///
/// # Errors
/// The path is not canonical.
pub async fn write(context: &Context<'_>, mount: Id, path: &str, body: &str) -> Result<Answer, Refusal> {
    canonical(path)?;
    let (tree, body, is_told) = (entries(mount), to_stored(body.as_bytes()), has_name(context));
    context
        .write_answer(
            |draft| {
                let key = tree.key(draft.keyring(), path);
                if !draft.exists(Table::Entries, &key)? {
                    tree.add_folders(draft, path)?;
                }
                if is_told {
                    tell_place(draft, mount, path)?;
                }
                Ok(draft.put(Table::Entries, &key, Columns::default(), body.expose())?)
            },
            |()| Ok(Answer::no_content()),
        )
        .await
}

/// A form body as an object of strings.
fn form(context: &Context<'_>) -> Option<String> {
    let names = context.params.names();
    if names.is_empty() {
        return None;
    }
    let map: serde_json::Map<String, serde_json::Value> = names
        .into_iter()
        .filter_map(|name| {
            let value = context.params.string(&name).ok().flatten()?.into_owned();
            Some((name.into_owned(), value.into()))
        })
        .collect();
    serde_json::to_string(&map).ok()
}

/// Removes the entry at `path`; nothing there is no error.
///
/// # Errors
/// A row cannot be read.
pub async fn delete(context: &Context<'_>, mount: Id, path: &str) -> Result<Answer, Refusal> {
    if path.is_empty() || canonical(path).is_err() {
        return Ok(Answer::no_content());
    }
    let (tree, is_told) = (entries(mount), has_name(context));
    context
        .write_answer(
            |draft| {
                let key = tree.key(draft.keyring(), path);
                if draft.exists(Table::Entries, &key)? {
                    if is_told {
                        tell_place(draft, mount, path)?;
                    }
                    draft.remove(Table::Entries, &key)?;
                    tree.remove_empty_folders(draft, path)?;
                }
                Ok(())
            },
            |()| Ok(Answer::no_content()),
        )
        .await
}

/// Whether records name the entry, so that others hear that it changed: not what a token keeps for itself.
fn has_name(context: &Context<'_>) -> bool {
    context.facts().borrow().resource_ref.is_some()
}

/// One name, one key: no empty segment, no trailing slash.
///
/// # Errors
/// [`Refusal::Absent`]: nothing can be stored under such a name.
pub fn canonical(path: &str) -> Result<(), Refusal> {
    if path.is_empty() || path.split('/').any(str::is_empty) { Err(Refusal::Absent) } else { Ok(()) }
}

/// The folder to list, without its slash; empty for all of the mount. `None` where nothing can stand below such a name.
///
/// WHY: the policy judged the path as it came. An escaped slash is an empty segment of it, and no other name for the folder
/// around it.
pub fn canonical_folder(path: &str) -> Option<&str> {
    let folder = path.strip_suffix('/').unwrap_or(path);
    (path.is_empty() || canonical(folder).is_ok()).then_some(folder)
}

/// Seconds from the secret's own `ttl`, or `lease` where there is no `ttl`. `None` if neither is a duration.
pub(in crate::engines) fn lease_of(value: Raw<'_>) -> Option<i64> {
    let field = value.get("ttl").or_else(|| value.get("lease"))?;
    match field.kind() {
        Kind::Null => Some(0),
        Kind::String => Some(duration::parse(&field.string()?).ok()? / 1_000_000_000),
        // More seconds than a duration has are none.
        Kind::Number => field.text().parse().ok().filter(|seconds: &i64| seconds.checked_mul(1_000_000_000).is_some()),
        _ => None,
    }
}
