//! Token roles: what `auth/token/create/<role>` may give, whatever the caller holds.

mod role;

use keyward_model::event::EventKind;
use keyward_model::{Id, SecretBytes, Table};
use keyward_policy::Operation;
use keyward_state::error::storage;
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use keyward_wire::answer::Answer;
use keyward_wire::fields::Field;
use serde_json::json;

use super::CHANGES;
use crate::core::context::Context;
use crate::core::endpoint::{Act, Endpoint, Told};
use crate::core::formats;
use crate::core::import::{At, Given, Importer, Prepared, unknown_form};
use crate::core::refusal::Refusal;
pub(super) use role::{Role, lesser};

/// The family.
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
/// The first format whose members know what a role sets for its tokens: others would forget it when they change one.
const FORMAT: u32 = 2;
const NAME: Field = Field::captured("role_name");

/// The roles of a Vault, by the parameters of a write.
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

/// The rows of roles: entries of the token store's own mount.
fn rows(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}

/// The role of this name, as the state has it.
///
/// # Errors
/// Its row cannot be read.
pub(super) fn load(context: &Context<'_>, name: &str) -> Result<Option<Role>, Refusal> {
    let key = rows(context.mount()?.id).key(&*context.keys()?, name);
    let row = context.worker.app.barrier.read(context.reader(), Table::Entries, &key)?;
    row.map(|opened| Role::decode(opened.body.expose())).transpose()
}

/// The same as all commands before this one leave it.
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

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use serde_json::Value;

    use super::*;
    use crate::core::app::Worker;
    use crate::testing::{ask, on_a_node};

    async fn done(worker: &Rc<Worker>, path: &str, body: &Value) -> Value {
        let (status, answer) = ask(worker, "root", "POST", path, &body.to_string()).await;
        assert!(matches!(status, 200 | 204), "{path}: {answer}");
        answer
    }

    #[test]
    fn renewals_keep_to_the_stricter_of_token_and_role() {
        on_a_node(async |worker, _| {
            for (own, of_role, seconds) in
                [("10m", "0", 600), ("0", "20m", 1200), ("10m", "20m", 600), ("1h", "20m", 1200)]
            {
                done(worker, "auth/token/roles/r", &json!({ "token_explicit_max_ttl": of_role })).await;
                let call = json!({ "policies": ["default"], "ttl": "1m", "explicit_max_ttl": own });
                let made = done(worker, "auth/token/create/r", &call).await;
                assert_eq!(made["auth"]["lease_duration"], 60);
                let token = &made["auth"]["client_token"];
                let renewed = done(worker, "auth/token/renew", &json!({ "token": token, "increment": "5h" })).await;
                assert_eq!(renewed["auth"]["lease_duration"], seconds, "{own} {of_role}");
            }
            // By now the role is stricter.
            let made = done(worker, "auth/token/create/r", &json!({ "policies": ["default"], "ttl": "1m" })).await;
            done(worker, "auth/token/roles/r", &json!({ "token_explicit_max_ttl": "5m" })).await;
            let token = json!({ "token": made["auth"]["client_token"], "increment": "5h" });
            assert_eq!(done(worker, "auth/token/renew", &token).await["auth"]["lease_duration"], 300);
        });
    }

    #[test]
    fn a_role_gives_what_its_caller_lacks_and_never_root() {
        on_a_node(async |worker, _| {
            let policy = r#"path "auth/token/create/*" { capabilities = ["update"] }"#;
            done(worker, "sys/policies/acl/starter", &json!({ "policy": policy })).await;
            done(worker, "auth/token/create", &json!({ "id": "ci", "policies": ["starter"] })).await;
            done(
                worker,
                "auth/token/roles/batch",
                &json!({ "token_type": "batch", "orphan": true, "renewable": false }),
            )
            .await;
            done(worker, "auth/token/roles/any", &json!({ "disallowed_policies": "x", "path_suffix": "wave" })).await;
            for (role, policies, status) in [
                ("any", json!(["app"]), 200),
                ("any", json!(["root"]), 400),
                ("batch", json!(["app"]), 400),
                ("none", json!([]), 400),
            ] {
                let body = json!({ "policies": policies }).to_string();
                let (came, answer) = ask(worker, "ci", "POST", &format!("auth/token/create/{role}"), &body).await;
                assert_eq!(came, status, "{role} {policies}: {answer}");
            }
            let made = ask(worker, "ci", "POST", "auth/token/create/batch", "{}").await.1;
            assert_eq!((&made["auth"]["token_type"], &made["auth"]["orphan"]), (&json!("batch"), &json!(true)));
            assert_eq!(ask(worker, "root", "GET", "auth/token/roles/none", "").await.0, 404);
            assert_eq!(
                ask(worker, "root", "LIST", "auth/token/roles", "").await.1["data"]["keys"],
                json!(["any", "batch"])
            );
        });
    }
}
