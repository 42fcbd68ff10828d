//! Vault's endpoints `static-roles`, `static-creds` and `rotate-role`.

use std::mem;

use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_approvals::changes::{self, Change};
use keyward_core::authorization::secret::Read;
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::{SecretsRead, SecretsReadMetadata, SecretsRotate};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential::{Credential, Ending};
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard, ScopeRule};
use keyward_core::pipeline::listing;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::credentials::{credentials, last_rotation};
use super::locked::{Halt, Locked};
use super::settings::FIELDS;
use super::state::{STATIC_ROLES, Selector};
use super::{OBJECT, lifecycle, link};
use crate::KIND;
use crate::endpoints::{reads, writes};

const PASSWORD: Credential = Credential::new(
    "static password",
    Ending::Replacement(Some(|worker, query| Box::pin(link::sessions(worker, query)))),
);
const CREDS_FIELDS: &[Field] = &[Field::captured("name"), Field::int("version"), Field::text("alias")];
const FORCE_FIELDS: &[Field] = &[Field::captured("name"), Field::texts("force")];
const ROTATE_FIELDS: &[Field] = &[Field::captured("name"), Field::texts("force"), Field::bool("complete")];
/// Vault's words before the cause.
const ROTATION_FAILED: &str = "unable to finish rotating credentials; retries will continue in the background but it is also safe to retry manually";

/// The endpoints of static roles.
pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "database.static-creds",
        pattern: "static-creds/*",
        credential: Some(&PASSWORD),
        scopes: ScopeRule::AnyOf(&[SecretsRead]),
        family: Some(RouteFamily::Credentials),
        audit: AuditSpec::secret(EventKind::SecretPermit, "read", KIND),
        fields: CREDS_FIELDS,
        handler: Handler::Sync(read_credentials),
        ..Endpoint::READ
    },
    Endpoint {
        name: "database.rotate-role",
        pattern: "rotate-role/*",
        effect: Effect::Neutral,
        scopes: ScopeRule::AnyOf(&[SecretsRotate]),
        audit: AuditSpec::secret(EventKind::RotationPromoted, "rotate", KIND),
        fields: ROTATE_FIELDS,
        handler: Handler::Async(|context, name| Box::pin(rotate(context, name))),
        ..Endpoint::WRITE
    },
    Endpoint { name: "database.static-roles", pattern: "static-roles", verbs: &[], ..reads(OBJECT) },
    Endpoint {
        name: "database.static-roles.list",
        pattern: "static-roles/",
        scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]),
        handler: Handler::Sync(|context, _| listing::of_folder(context, STATIC_ROLES.name)),
        ..reads(OBJECT).listing()
    },
    Endpoint {
        name: "database.static-role.read",
        pattern: "static-roles/*",
        scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]),
        audit: AuditSpec::secret(EventKind::MetadataRead, "read_metadata", KIND),
        fields: FIELDS,
        handler: Handler::Sync(read),
        ..Endpoint::READ
    },
    Endpoint {
        name: "database.static-role.write",
        pattern: "static-roles/*",
        effect: Effect::Widens(Safeguard::Approval),
        existence_check: Some(|worker, _, mount, name| {
            Ok(STATIC_ROLES.parsed(worker, mount.id, name)?.is_some_and(|role| !role.is_abandoned()))
        }),
        fields: FIELDS,
        handler: Handler::Async(|context, name| Box::pin(write(context, name))),
        ..writes(OBJECT)
    },
    Endpoint {
        name: "database.static-role.delete",
        pattern: "static-roles/*",
        effect: Effect::Destroys(Safeguard::Approval),
        verbs: &[Operation::Delete],
        fields: FORCE_FIELDS,
        handler: Handler::Async(|context, name| Box::pin(delete(context, name))),
        ..writes(OBJECT)
    },
];

fn read_credentials(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let mut found = credentials(&context.authorization::<Read>()?)?;
    let mut response = ApiResponse::json(mem::take(found.data.expose_mut()));
    if !found.has_password {
        response.warn("the password is not known until the first rotation; `rotate-role` rotates now".into());
    }
    Ok(response)
}

fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = STATIC_ROLES.parsed(context.worker, context.mount()?.id, name)?.ok_or(Refusal::Absent)?;
    let mut data = role.settings.describe();
    let current = role.select(Selector::Current);
    data["last_vault_rotation"] = json!(last_rotation(current));
    if role.alternates()
        && let Some(current) = current
    {
        data["current_username"] = json!(current.username);
    }
    if let Some(delay) = &role.delay {
        data[if delay.is_failure { "last_error" } else { "waiting" }] = json!(delay.cause);
    }
    Ok(ApiResponse::data(&data))
}

async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let warnings = lifecycle::save(context, name).await?;
    Ok(ApiResponse::no_content().and_warn(warnings))
}

/// A role whose users cannot be dropped is removed if the caller accepts that harm.
async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let accepted = context.named_harm()?;
    let mount = context.mount()?.id;
    let Some(mut locked) = Locked::open(context.worker, mount, name, context.audit()).await? else {
        return Ok(ApiResponse::no_content());
    };

    if !locked.role.is_abandoned() {
        if !accepted.covers(HarmKind::InUse) && !context.request.accepted().covers(HarmKind::InUse) {
            Box::pin(locked.ensure_unused(context)).await?;
        }
        let summary =
            format!("delete the static role {name:?} of {}, and destroy its passwords", context.mount()?.path);
        changes::consume(context.authorizer()?, &Change::new(OBJECT, summary).bound_to(&locked.role.id.0)).await?;
    }

    let was_abandoned = locked.role.is_abandoned();
    let Err(halt) = locked.delete().await else { return Ok(ApiResponse::no_content()) };
    let users = locked.role.created_users.join(", ");
    let finding = Finding::new(HarmKind::Exposes, format!("the role's users ({users}) would stay in the database"))
        .remedy(format!("try again when they can be dropped ({halt})"));

    if !accepted.accepts(&finding) {
        let is_abandoned = locked.role.is_abandoned();
        if is_abandoned {
            locked.note(&halt).await;
        }

        // A refusal for harm promises that the request has changed nothing.
        let is_harm = is_abandoned == was_abandoned && !matches!(halt, Halt::Refused(_));
        return Err(if is_harm && context.request.is_guarded() {
            Refusal::harm(finding)
        } else if is_abandoned {
            halt.into_refusal("cannot drop the role's users yet; the server keeps trying")
        } else {
            halt.into_refusal("nothing was deleted")
        });
    }

    locked.write(EventKind::SysConfig, |draft, role| lifecycle::remove(draft, mount, &role)).await?;
    Ok(ApiResponse::no_content()
        .and_warn(vec![format!("the role is deleted, but its users ({users}) may remain: {halt}")]))
}

/// If the caller accepts that, the idle one of two users gets a new password although it is still in use.
async fn rotate(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let locked = Locked::open(context.worker, context.mount()?.id, name, context.audit()).await?;
    let mut locked = locked
        .filter(|locked| !locked.role.is_abandoned())
        .ok_or_else(|| Refusal::malformed("no static role found for role name"))?;
    if let Some(cause) = locked.role.held_by() {
        return Err(Refusal::malformed(format!("{cause}: complete it, abort it or roll it back first")));
    }
    if context.params.flag("complete")? {
        if locked.role.old.is_some() {
            locked.retire(true).await.map_err(|halt| halt.into_refusal("the former password still works"))?;
        }
        return Ok(ApiResponse::no_content());
    }

    let in_use = Finding::new(HarmKind::InUse, format!("this could lock out clients of the former user of {name:?}"));
    let mut accepted = context.named_harm()?;
    if accepted.accepts(&in_use) {
        accepted.add(&Accepted::kinds([HarmKind::InUse]));
    }

    match locked.rotate(&accepted).await {
        Ok(()) => Ok(ApiResponse::no_content()),
        Err(Halt::Wait(cause)) if locked.role.next.is_none() && context.request.is_guarded() => {
            Err(Refusal::harm(in_use.remedy(format!("wait until it is unused ({cause})"))))
        }
        Err(Halt::Wait(cause)) if locked.role.next.is_none() => {
            Err(Refusal::malformed(format!("nothing was rotated: {cause}; force=true would lock those clients out")))
        }
        Err(halt) => {
            // The job retries only a rotation that is due.
            let is_retried = locked.role.due <= locked.now();
            if is_retried {
                locked.note(&halt).await;
            }
            Err(halt.into_refusal(if is_retried { ROTATION_FAILED } else { "nothing was rotated" }))
        }
    }
}
