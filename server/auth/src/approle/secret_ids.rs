//! `role/…/secret-id` and related paths: creates, lists, looks up and destroys secret IDs.

use keyward_core::error::Refusal;
use keyward_core::identity::credentials;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::one_name;
use keyward_model::{Id, Secret};
use keyward_wire::answer::{Answer, Form};
use keyward_wire::fields::Field;
use keyward_wire::{go_json, gotext};
use serde_json::json;

use super::role::Role;
use super::roles::find;
use super::rows::{self, Key, Rows as _, Seen};
use super::secret_id::{FIELDS, SecretId};

const NAME: Field = Field::captured("role_name");
const SECRET_ID: Field = Field::text("secret_id");
const ACCESSOR: Field = Field::text("secret_id_accessor");

/// Creates a random secret ID.
pub(super) async fn create(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    context.params.check(&FIELDS)?;
    let drawn = Secret::new(Id::random(context.worker.app.barrier.entropy()).to_uuid());
    issue(context, name, &drawn, &FIELDS).await
}

/// Creates a secret ID chosen by the caller.
pub(super) async fn create_custom(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    let fields = [&FIELDS[..], &[SECRET_ID]].concat();
    context.params.check(&fields)?;
    issue(context, name, &given(context, "secret_id")?, &fields).await
}

async fn issue(context: &Context<'_>, name: &str, text: &Secret<String>, fields: &[Field]) -> Result<Answer, Refusal> {
    let (mount, name) = (context.mount()?, one_name(context, name)?);
    let accessor = Id::random(context.worker.app.barrier.entropy()).to_uuid();
    let secret = context
        .write(|draft| {
            let role =
                rows::role(draft, mount.id, &name)?.ok_or_else(|| Refusal::AbsentBecause(no_role(&name).into()))?;
            let now = draft.now();
            let secret = SecretId::asked(context.params, &role, accessor.clone(), mount.max_lease(), now)?;
            let key = rows::secret_id_key(draft.keyring(), Some(&role), text.expose());
            if let Some(before) = rows::secret_id(draft, &key)? {
                if !before.is_expired(now) {
                    return Err(Refusal::Unnamed("failed to store secret_id: SecretID is already registered".into()));
                }
                rows::remove_secret_id(draft, mount.id, &key, &before)?;
            }
            rows::put_secret_id(draft, mount.id, role.id, &key, &secret)?;
            Ok(secret)
        })
        .await?;
    let mut answer = Answer::data(&secret.handed_out(text.expose()));
    if let Form::Envelope(envelope) = &mut answer.form {
        envelope.accessor = Some(accessor);
    }
    Ok(context.with_parameter_warnings(answer, fields))
}

/// Lists the accessors of a role's secret IDs.
pub(super) fn list(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    let fields = [&listing::FIELDS[..], &[NAME]].concat();
    context.params.check(&fields)?;
    let role = find(context, name)?.ok_or_else(|| Refusal::malformed(no_role(&name.to_ascii_lowercase())))?;
    let accessors = listing::page(context, rows::accessors(context.worker, role.id)?)?;
    if accessors.is_empty() {
        return Err(Refusal::Absent);
    }
    Ok(context.with_parameter_warnings(Answer::data(&json!({ "keys": accessors })), &fields))
}

pub(super) fn look_up(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    let text = given(context, "secret_id")?;
    let role = role(context, name)?;
    let mut rows = Seen::by(context.worker)?;
    let key = rows::secret_id_key(rows.keyring(), Some(&role), text.expose());
    Ok(shown(context, rows::secret_id(&mut rows, &key)?, SECRET_ID))
}

pub(super) fn look_up_accessor(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    let accessor = given(context, "secret_id_accessor")?;
    let role = role(context, name)?;
    let mut rows = Seen::by(context.worker)?;
    match rows::by_accessor(&mut rows, context.mount()?.id, accessor.expose())? {
        None => Ok(Answer::raw(404, go_json::to_vec(&json!({ "error": no_accessor(accessor.expose()) })))),
        Some((_, owner)) if owner != role.id => Ok(Answer::no_content()),
        Some((key, _)) => Ok(shown(context, rows::secret_id(&mut rows, &key)?, ACCESSOR)),
    }
}

/// Destroys a secret ID. A missing one is not an error.
pub(super) async fn destroy(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    let text = given(context, "secret_id")?;
    let role = role(context, name)?;
    let key = rows::secret_id_key(&*context.keys()?, Some(&role), text.expose());
    remove(context, &key).await
}

/// Destroys the secret id that an accessor names.
pub(super) async fn destroy_by_accessor(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    let accessor = given(context, "secret_id_accessor")?;
    let role = role(context, name)?;
    let found = rows::by_accessor(&mut Seen::by(context.worker)?, context.mount()?.id, accessor.expose())?;
    match found.filter(|(_, owner)| *owner == role.id) {
        Some((key, _)) => remove(context, &key).await,
        None => Err(Refusal::AbsentBecause(no_accessor(accessor.expose()).into())),
    }
}

/// Removes expired secret IDs before responding. The response is Vault's, although Vault only starts the cleanup.
pub(super) async fn tidy(context: &Context<'_>) -> Result<Answer, Refusal> {
    while credentials::reap(context.worker, credentials::REAP_ROWS_MAX).await? > 0 {}
    let mut answer = Answer::warned(vec![
        "Tidy operation successfully started. Any information from the operation will be printed to OpenBao's server logs."
            .into(),
    ]);
    answer.status = 202;
    Ok(context.with_parameter_warnings(answer, &[]))
}

async fn remove(context: &Context<'_>, key: &Key) -> Result<Answer, Refusal> {
    let mount = context.mount()?.id;
    context
        .write_answer(
            |draft| match rows::secret_id(draft, key)? {
                Some(secret) => rows::remove_secret_id(draft, mount, key, &secret),
                None => Ok(()),
            },
            |()| Ok(Answer::no_content()),
        )
        .await
}

/// Builds a lookup response. An expired secret ID is treated as missing.
fn shown(context: &Context<'_>, secret: Option<SecretId>, field: Field) -> Answer {
    let now = context.worker.app.barrier.judged_at();
    match secret.filter(|secret| !secret.is_expired(now)) {
        Some(secret) => context.with_parameter_warnings(Answer::data(&secret.shown()), &[NAME, field]),
        None => Answer::no_content(),
    }
}

/// Returns a required parameter, trimmed.
fn given(context: &Context<'_>, field: &str) -> Result<Secret<String>, Refusal> {
    let text = context.params.string(field)?.map(|text| Secret::new(text.trim().to_owned()));
    text.filter(|text| !text.expose().is_empty()).ok_or_else(|| Refusal::malformed(format!("missing {field}")))
}

fn role(context: &Context<'_>, name: &str) -> Result<Role, Refusal> {
    find(context, name)?.ok_or_else(|| Refusal::Unnamed(no_role(&name.to_ascii_lowercase()).into()))
}

fn no_role(name: &str) -> String {
    format!("role {} does not exist", gotext::quote(name))
}

fn no_accessor(accessor: &str) -> String {
    format!("failed to find accessor entry for secret_id_accessor: {}", gotext::quote(accessor))
}
