//! `role/…`: writes, reads, lists and deletes roles, as a whole or one setting at a time.

use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Account, canonical_name};
use keyward_core::pipeline::{author, listing};
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::LoginForm;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::fields::{Check, Field, Input, Params};
use keyward_wire::json::{Limits, Object, write_string};
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use super::role::Role;
use super::rows;
use crate::logins::delete_account;
use crate::membership;

const MAX_TTL_WARNING: &str = "token_max_ttl is greater than the backend mount's maximum TTL value; issued tokens' max TTL value \
                          will be truncated";

pub(super) fn exists(worker: &Worker, _: &Session, mount: &Mount, name: &str) -> Result<bool, Refusal> {
    Ok(rows::role(&mut Applied::of(worker)?, mount.id, &name.to_ascii_lowercase())?.is_some())
}

pub(super) fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    listing::response(context, rows::role_names(context.worker, context.mount()?.id)?)
}

/// Looks up the role named in the path with this thread's reader.
pub(super) fn find(context: &Context<'_>, name: &str) -> Result<Option<Role>, Refusal> {
    rows::role(&mut Applied::of(context.worker)?, context.mount()?.id, &canonical_name(context, name)?)
}

/// Looks up a role for queries about what its tokens may do.
pub(super) fn holder(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Account>, Refusal> {
    let role = rows::role(&mut Applied::of(worker)?, mount.id, &name.to_ascii_lowercase())?;
    Ok(role.map(|role| Account {
        source_cluster: None,
        form: LoginForm::Machine,
        alias: role.role_id,
        metadata: [("role_name".to_owned(), role.name)].into(),
        settings: role.token,
    }))
}

pub(super) fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = find(context, name)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&Value::Object(role.to_response())))
}

/// Applies `params` to a role. A missing role is created only if `create` is set.
pub(super) async fn update_role(
    context: &Context<'_>,
    name: &str,
    params: &Params<'_>,
    create: bool,
) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?;
    let name = canonical_name(context, name)?;
    let administrator = Administrator::of(context)?;

    context
        .write_with_response(
            |draft| {
                let before = rows::role(draft, mount.id, &name)?;
                if before.is_none() && !create {
                    return Err(Refusal::UnsupportedPath);
                }

                let mut role = before.clone().unwrap_or_else(|| fresh(draft, &name));
                let mut warnings = role.update(params, before.is_none())?;
                let is_ttl_cut = role.secret_id_ttl_s > mount.max_lease();
                if role.token.max_ttl_s > mount.max_lease() {
                    warnings.push(MAX_TTL_WARNING.to_owned());
                }

                rows::put_role(draft, mount.id, &role, before.as_ref())?;
                let policies = before.as_ref().map(|before| before.token.policies.as_slice()).unwrap_or_default();
                membership::gate_policies(context, draft, &format!("role/{name}"), policies, &role.token.policies)?;
                let has_policies = membership::gives_policies(mount, policies);

                // Under a new role id, the holder of a secret id gets a new entity.
                let is_renamed = before.as_ref().is_some_and(|before| before.role_id != role.role_id);
                let drops_secret_id = !role.bind_secret_id && before.is_none_or(|before| before.bind_secret_id);
                if is_renamed || drops_secret_id {
                    let target = Target::Account { mount: mount.id, alias: role.role_id };
                    let action = if is_renamed { "set the role id of" } else { "allow logins without a secret id as" };
                    membership::logins::gate_credential(context, &administrator, draft, &target, has_policies, action)?;
                    administrator.note(
                        draft,
                        target,
                        format_args!("changed the credentials of the role `{name}` at `{}`", mount.path),
                    )?;
                }
                Ok((warnings, is_ttl_cut))
            },
            |(warnings, is_ttl_cut)| {
                let mut response = ApiResponse::with_warnings(warnings);
                if is_ttl_cut {
                    response
                        .warn_in_header("secret_id_ttl is capped at the auth method's max_lease_ttl; 0 means no end");
                }
                Ok(response)
            },
        )
        .await
}

/// Deletes a role and its secret IDs. A missing role is not an error.
pub(super) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let name = canonical_name(context, name)?;
    delete_account(context, Some("role_name"), &name, &|draft| remove(draft, mount, &name)).await
}

/// Stores a new role without policies or secret ids, and returns its role id. It checks no right.
///
/// # Errors
/// The name is in use, or a row cannot be read.
pub fn add(draft: &mut Draft<'_>, mount: Id, name: &str, token_ttl_s: i64) -> Result<String, Refusal> {
    if rows::role(draft, mount, name)?.is_some() {
        return Err(Refusal::malformed(format!("`{name}` is already the name of a role")));
    }

    let mut role = fresh(draft, name);
    role.token.ttl_s = token_ttl_s;
    rows::put_role(draft, mount, &role, None)?;
    Ok(role.role_id)
}

fn fresh(draft: &Draft<'_>, name: &str) -> Role {
    Role::new(name, Id::random(draft.entropy()), Id::random(draft.entropy()).to_uuid())
}

/// The name of the role with this role id.
pub(super) fn name_by_id(worker: &Worker, mount: &Mount, role_id: &str) -> Result<Option<String>, Refusal> {
    Ok(rows::role_by_id(&mut Applied::of(worker)?, mount.id, role_id)?.map(|role| role.name))
}

/// Removes a role with its secret ids, if it exists.
pub(crate) fn remove(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<(), Refusal> {
    let Some(role) = rows::role(draft, mount, name)? else { return Ok(()) };
    author::note_account_removal(draft, mount, name)?;
    rows::remove_role(draft, mount, &role)
}

pub(super) fn read_role_id(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = find(context, name)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&json!({ "role_id": role.role_id })))
}

pub(super) async fn write_role_id(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    if context.params.verbatim("role_id")?.is_none_or(|role_id| role_id.is_empty()) {
        return Err(Refusal::malformed("missing role_id"));
    }
    let body = body_with_only(context.params, &[Field::text("role_id")]);
    update_role(context, name, &parse_params(&body)?, false).await
}

/// Builds a JSON body that contains only the named parameters, unmodified.
pub(super) fn body_with_only(params: &Params<'_>, fields: &[Field]) -> String {
    let mut body = vec![b'{'];
    for name in fields.iter().map(Field::name) {
        let Some(input) = params.get(name) else { continue };
        if body.len() > 1 {
            body.push(b',');
        }
        write_string(&mut body, name);
        body.push(b':');
        match input {
            Input::Json(raw) => body.extend_from_slice(raw.text().as_bytes()),
            Input::Query([one]) => write_string(&mut body, one),
            Input::Query(many) => body.extend_from_slice(json!(many).to_string().as_bytes()),
        }
    }

    body.push(b'}');
    String::from_utf8(body).unwrap_or_default()
}

pub(super) fn parse_params(body: &str) -> Result<Params<'_>, Refusal> {
    let body =
        Object::parse(body.as_bytes(), &Limits::DEFAULT).map_err(|error| Refusal::malformed(error.to_string()))?;
    Ok(Params::from_body(body, Check::Handler))
}
