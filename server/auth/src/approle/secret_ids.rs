//! `role/…/secret-id` and related paths: creates, lists, looks up and destroys secret IDs.

use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Refusal;
use keyward_core::identity::token::accessor;
use keyward_core::identity::{credentials, origins};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::canonical_name;
use keyward_core::rows::{Applied, Rows as _};
use keyward_model::{Id, Secret, Timestamp};
use keyward_wire::response::{ApiResponse, ResponseBody};
use keyward_wire::{go_json, gotext};
use serde_json::json;

use super::role::Role;
use super::roles::find;
use super::rows::{self, Key};
use super::secret_id::SecretId;
use crate::membership::gives_policies;
use crate::membership::logins::gate_credential;
use crate::text::tidy_started;

/// Creates a random secret ID.
pub(super) async fn create(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let generated = Secret::new(Id::random(context.worker.app.barrier.entropy()).to_uuid());
    let accessor = accessor::of_secret_id(&*context.keys()?, generated.expose());
    issue(context, name, &generated, accessor).await
}

/// Creates a secret ID chosen by the caller.
pub(super) async fn create_custom(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let accessor = Id::random(context.worker.app.barrier.entropy()).to_uuid();
    issue(context, name, &required_param(context, "secret_id")?, accessor).await
}

async fn issue(
    context: &Context<'_>,
    name: &str,
    text: &Secret<String>,
    accessor: String,
) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?;
    let name = canonical_name(context, name)?;
    let administrator = Administrator::of(context)?;

    // A block of its creator also ends the secret ID and its tokens.
    let mut lineage = context.worker.lineage(context.session()?)?;
    lineage.push(origins::of_accessor(&accessor));

    let secret = context
        .write(|draft| {
            let role =
                rows::role(draft, mount.id, &name)?.ok_or_else(|| Refusal::AbsentBecause(no_role(&name).into()))?;
            let now = draft.now();
            let secret = SecretId::from_params(context.params, &role, accessor.clone(), mount.max_lease(), now)?;
            let predecessor_end = (secret.uses == 0).then_some(Timestamp::MAX);
            let secret = SecretId { lineage: lineage.clone(), predecessor_end, ..secret };

            let key = rows::secret_id_key(draft.keyring(), Some(&role), text.expose());
            if let Some(before) = rows::secret_id(draft, &key)? {
                if !before.is_expired(now) {
                    return Err(Refusal::MalformedAs500(
                        "failed to store secret_id: SecretID is already registered".into(),
                    ));
                }
                rows::remove_secret_id(draft, mount.id, &key, &before)?;
            }

            rows::put_secret_id(draft, mount.id, role.id, &key, &secret)?;
            rows::note_limits(draft, mount.id, role.id, &secret)?;

            let target = Target::Account { mount: mount.id, alias: role.role_id };
            let has_policies = gives_policies(mount, &role.token.policies);

            // A deployment may issue one for every start, which would bury the other changes of rights.
            if administrator.is_person() || context.session()?.token.entity.is_none() {
                gate_credential(context, &administrator, draft, &target, has_policies, "get a secret id of")?;
            }

            administrator.note(
                draft,
                target,
                format_args!("issued a secret id of the role `{name}` at `{}`", mount.path),
            )?;
            Ok(secret)
        })
        .await?;

    let mut response = ApiResponse::data(&secret.to_create_response(text.expose(), mount.max_lease()));
    if let ResponseBody::Envelope(envelope) = &mut response.form {
        envelope.accessor = Some(accessor.into());
    }

    if secret.ttl_s > mount.max_lease() {
        response.warn(format!(
            "the TTL of {}s is capped at the auth method's max_lease_ttl: this secret id ends at {}",
            secret.ttl_s,
            Timestamp(0).plus_seconds(secret.created.seconds() + mount.max_lease()).rfc3339()
        ));
    }

    Ok(response)
}

/// Lists the accessors of a role's secret IDs.
pub(super) async fn list(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = find(context, name)?.ok_or_else(|| Refusal::malformed(no_role(&name.to_ascii_lowercase())))?;
    listing::response(context, rows::accessors(context.worker, role.id).await?)
}

pub(super) fn look_up(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let text = required_param(context, "secret_id")?;
    let role = role(context, name)?;
    let mut rows = Applied::of(context.worker)?;
    let key = rows::secret_id_key(rows.keyring(), Some(&role), text.expose());
    Ok(lookup_response(context, rows::secret_id(&mut rows, &key)?))
}

pub(super) fn look_up_accessor(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let accessor = required_param(context, "secret_id_accessor")?;
    let role = role(context, name)?;
    let mut rows = Applied::of(context.worker)?;
    match rows::by_accessor(&mut rows, context.mount()?.id, accessor.expose())? {
        None => Ok(ApiResponse::raw(404, go_json::to_vec(&json!({ "error": no_accessor(accessor.expose()) })))),
        Some((_, owner)) if owner != role.id => Ok(ApiResponse::no_content()),
        Some((key, _)) => Ok(lookup_response(context, rows::secret_id(&mut rows, &key)?)),
    }
}

/// Destroys a secret ID. A missing one is not an error.
pub(super) async fn destroy(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let text = required_param(context, "secret_id")?;
    let role = role(context, name)?;
    let key = rows::secret_id_key(&*context.keys()?, Some(&role), text.expose());
    remove(context, role.id, &key).await
}

/// Destroys the secret id that an accessor names.
pub(super) async fn destroy_by_accessor(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let accessor = required_param(context, "secret_id_accessor")?;
    let role = role(context, name)?;
    let found = rows::by_accessor(&mut Applied::of(context.worker)?, context.mount()?.id, accessor.expose())?;

    // The caller's policy was checked for the role in the path, so another role's secret ID counts as absent.
    match found {
        Some((key, owner)) if owner == role.id => remove(context, owner, &key).await,
        _ => Err(Refusal::AbsentBecause(no_accessor(accessor.expose()).into())),
    }
}

/// Removes expired secret IDs before responding. The response is Vault's, although Vault only starts the cleanup.
pub(super) async fn tidy(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    while credentials::reap(context.worker, credentials::REAP_ROWS_MAX).await? > 0 {}
    Ok(tidy_started())
}

async fn remove(context: &Context<'_>, role: Id, key: &Key) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    context
        .write_no_content(|draft| match rows::secret_id(draft, key)? {
            Some(secret) => {
                // It may come from an import or an earlier release.
                rows::note_limits(draft, mount, role, &secret)?;
                rows::remove_secret_id(draft, mount, key, &secret)
            }
            None => Ok(()),
        })
        .await
}

/// Builds a lookup response. An expired secret ID is treated as missing.
fn lookup_response(context: &Context<'_>, secret: Option<SecretId>) -> ApiResponse {
    let now = context.worker.app.barrier.effective_now();
    match secret.filter(|secret| !secret.is_expired(now)) {
        Some(secret) => ApiResponse::data(&secret.to_response()),
        None => ApiResponse::no_content(),
    }
}

/// Returns a required parameter, trimmed.
fn required_param(context: &Context<'_>, field: &str) -> Result<Secret<String>, Refusal> {
    let text = context.params.verbatim(field)?.map(|text| Secret::new(text.trim().to_owned()));
    text.filter(|text| !text.expose().is_empty()).ok_or_else(|| Refusal::malformed(format!("missing {field}")))
}

fn role(context: &Context<'_>, name: &str) -> Result<Role, Refusal> {
    find(context, name)?.ok_or_else(|| Refusal::MalformedAs500(no_role(&name.to_ascii_lowercase()).into()))
}

fn no_role(name: &str) -> String {
    format!("role {} does not exist", gotext::quote(name))
}

fn no_accessor(accessor: &str) -> String {
    format!("failed to find accessor entry for secret_id_accessor: {}", gotext::quote(accessor))
}
