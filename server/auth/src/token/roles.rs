//! Token roles: what `auth/token/create/<role>` may grant, regardless of the caller's own policies.

mod role;

use keyward_core::error::Refusal;
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Told};
use keyward_core::pipeline::import::{At, Given, Importer, Prepared, unknown_form};
use keyward_model::event::EventKind;
use keyward_model::{Id, SecretBytes, Table};
use keyward_policy::Operation;
use keyward_state::error::storage;
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use keyward_wire::answer::Answer;
use keyward_wire::fields::Field;
pub(super) use role::{Role, lesser};
use serde_json::json;

use super::CHANGES;

/// The token role endpoints.
pub(super) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "token.roles.list",
        at: "roles/",
        verbs: &[Operation::List],
        told: Told::new(EventKind::Listed, "list", "token"),
        act: Act::Now(|context, _| list(context)),
        ..Endpoint::READ
    },
    Endpoint { name: "token.roles", at: "roles", verbs: &[], told: READS, ..Endpoint::READ },
    Endpoint { name: "token.role.read", at: "roles/*", told: READS, act: Act::Now(read), ..Endpoint::READ },
    Endpoint {
        name: "token.role.write",
        at: "roles/*",
        told: SETS,
        exists: Some(|worker, _, mount, name| {
            let key = rows(mount.id).key(&*worker.app.barrier.keyring()?, name);
            Ok(worker.reader().row(Table::Entries, &key).map_err(storage)?.is_some())
        }),
        act: Act::Later(|context, name| Box::pin(write(context, name))),
        ..CHANGES
    },
    Endpoint {
        name: "token.role.delete",
        at: "roles/*",
        verbs: &[Operation::Delete],
        told: SETS,
        act: Act::Later(|context, name| Box::pin(delete(context, name))),
        ..CHANGES
    },
];

const READS: Told = Told { object: Some("token role"), ..Told::new(EventKind::SysRead, "read", "token") };
const SETS: Told = Told { object: Some("token role"), ..Told::new(EventKind::SysConfig, "administer", "token") };
/// The first data format that supports the token fields set by roles. Older nodes would drop them when updating a
/// token.
const FORMAT: u32 = 2;
const NAME: Field = Field::captured("role_name");

/// Imports token roles from Vault, as the parameters of a write.
pub(super) const IMPORTER: Importer = Importer {
    below: "roles/",
    object: "imported token roles",
    look: |draft, at| {
        Ok(draft.get(Table::Entries, &rows(at.mount.id).key(draft.keyring(), at.name))?.map(|row| row.body))
    },
    prepare: import,
    remove: |draft, at| Ok(draft.remove(Table::Entries, &rows(at.mount.id).key(draft.keyring(), at.name))?),
    keeps_removals: false,
    tell: None,
};

fn import<'a>(at: At<'a>, given: Given<'a>) -> Result<Prepared<'a>, Refusal> {
    if at.name.is_empty() || at.name.contains('/') {
        return Err(unknown_form());
    }
    let ((params, note), mut role) = (given.params(&role::FIELDS)?, Role::default());
    role.update(&params, at.mount.max_lease())?;
    let body = role.encode()?;
    let state = Some(SecretBytes::new(body.clone()));
    let put = move |draft: &mut Draft<'_>| {
        let key = rows(at.mount.id).key(draft.keyring(), at.name);
        Ok(draft.put(Table::Entries, &key, Columns::default(), &body)?)
    };
    Ok(Prepared { state, note, ..Prepared::new(put) })
}

/// Returns the index of roles, which are entries of the token store's own mount.
fn rows(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}

/// Reads a role from the applied state.
///
/// # Errors
/// Its row cannot be read.
pub(super) fn load(context: &Context<'_>, name: &str) -> Result<Option<Role>, Refusal> {
    let key = rows(context.mount()?.id).key(&*context.keys()?, name);
    let row = context.worker.app.barrier.read(context.reader(), Table::Entries, &key)?;
    row.map(|opened| Role::decode(opened.body.expose())).transpose()
}

/// Reads a role, including the effects of all earlier commands.
///
/// # Errors
/// Its row cannot be read.
pub(super) fn get(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<Option<Role>, Refusal> {
    let key = rows(mount).key(draft.keyring(), name);
    draft.get(Table::Entries, &key)?.map(|opened| Role::decode(opened.body.expose())).transpose()
}

fn list(context: &Context<'_>) -> Result<Answer, Refusal> {
    let names = rows(context.mount()?.id).list(&*context.keys()?, context.reader(), "")?;
    if names.is_empty() {
        return Err(Refusal::Absent);
    }
    Ok(context.with_parameter_warnings(Answer::data(&json!({ "keys": names })), &[]))
}

fn read(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    context.params.check(&role::FIELDS)?;
    let role = load(context, name)?.ok_or(Refusal::Absent)?;
    Ok(context.with_parameter_warnings(Answer::data(&role.shown(name)), &[NAME]))
}

async fn write(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    context.params.check(&role::FIELDS)?;
    let mount = context.mount()?;
    let warnings = context
        .write(|draft| {
            formats::demand(draft, FORMAT)?;
            let mut role = get(draft, mount.id, name)?.unwrap_or_default();
            let warnings = role.update(context.params, mount.max_lease())?;
            let key = rows(mount.id).key(draft.keyring(), name);
            draft.put(Table::Entries, &key, Columns::default(), &role.encode()?)?;
            Ok(warnings)
        })
        .await?;
    Ok(context.with_parameter_warnings(Answer::warned(warnings), &role::FIELDS))
}

async fn delete(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    let mount = context.mount()?.id;
    let remove = |draft: &mut Draft<'_>| {
        let key = rows(mount).key(draft.keyring(), name);
        Ok(draft.remove(Table::Entries, &key)?)
    };
    context.write_answer(remove, |()| Ok(Answer::no_content())).await
}
