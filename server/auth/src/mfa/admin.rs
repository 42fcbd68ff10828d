//! Vault's routes that generate and destroy keys. Such a key counts at once, and comes without recovery codes.

use keyward_api::mfa::Status;
use keyward_api::routes::mfa::GET_ENTITY_MFA_STATUS;
use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::rows::Applied;
use keyward_model::Id;
use keyward_model::event::EventKind;
use keyward_notifications::Notification;
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::config::{Config, Method};
use super::factors::{Factor, Factors};
use super::{notify, own, totp};
use crate::identity::{audit, entity_by_id, text};
use crate::membership::logins::{gate_credential, holds_logins};
use crate::userpass::account::{end_sessions, has_untraced_password};

const FIELDS: &[Field] = &[Field::text("method_id"), Field::text("entity_id")];

/// The endpoints below `identity/`.
pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "identity.mfa.totp.generate",
        pattern: "mfa/method/totp/generate",
        credential: Some(&credential::SECOND_FACTOR),
        effect: Effect::Neutral,
        verb: "enrol",
        fields: FIELDS,
        handler: Handler::Async(|context, _| Box::pin(generate(context, Owner::Caller))),
        ..writes(EventKind::MfaEnrolled)
    },
    Endpoint {
        name: "identity.mfa.totp.admin-generate",
        pattern: "mfa/method/totp/admin-generate",
        credential: Some(&credential::SECOND_FACTOR),
        effect: Effect::Widens(Safeguard::Membership),
        verb: "enrol",
        fields: FIELDS,
        handler: Handler::Async(|context, _| Box::pin(generate(context, Owner::Named))),
        ..writes(EventKind::MfaEnrolled)
    },
    Endpoint {
        name: "identity.mfa.totp.admin-destroy",
        pattern: "mfa/method/totp/admin-destroy",
        effect: Effect::Widens(Safeguard::Membership),
        verb: "remove",
        fields: FIELDS,
        handler: Handler::Async(|context, _| Box::pin(destroy(context))),
        ..writes(EventKind::MfaRemoved)
    },
    Endpoint {
        name: "identity.mfa.status",
        audit: AuditSpec::system("second factor"),
        handler: Handler::Sync(status),
        ..Endpoint::READ.serving(&GET_ENTITY_MFA_STATUS)
    },
];

/// The entity that gets a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Caller,
    Named,
}

const fn writes(kind: EventKind) -> Endpoint {
    Endpoint { audit: AuditSpec { kind, ..AuditSpec::config("second factor") }, ..Endpoint::WRITE }
}

/// The factors of the entity with this id. Vault has no such route.
fn status(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let entity = entity_by_id(&mut Applied::of(context.worker)?, id)?;
    let mut status = Status::default();
    own::describe(context, &entity.ok_or(Refusal::malformed("invalid entity ID"))?, &mut status)?;
    respond(&GET_ENTITY_MFA_STATUS, &status)
}

async fn generate(context: &Context<'_>, owner: Owner) -> Result<ApiResponse, Refusal> {
    let token = &context.session()?.token;
    let administrator = Administrator::of(context)?;
    let generated = context.write(|draft| {
        let config = Config::get(draft)?;
        let method = method(context, &config)?;
        let entity = if owner == Owner::Caller { own::entity(draft, token)? } else { entity(context, draft)? };
        audit::entity(context, draft, &entity)?;

        // An existing key is neither shown again nor replaced.
        let mut factors = Factors::get(draft, &config, entity.id)?;
        if factors.has(method.id) {
            context.update_audit(|audit| audit.kind = EventKind::SysRead);
            return Ok((method.clone(), None, Vec::new()));
        }

        let target = Target::Entity(entity.id);
        if owner == Owner::Caller || administrator.is_own(draft, &target)? {
            own::check_may_enrol(context, &factors, draft.wall_time())?;
        }
        gate_credential(context, &administrator, draft, &target, true, "generate a second factor for")?;

        let key = method.generate_key(draft.entropy());
        let url = key.url(&method.issuer, &entity.id.to_uuid());
        factors.activate(Factor { method: method.id, key, created: draft.now() })?;
        factors.put(draft, entity.id)?;

        administrator.note(draft, target, format_args!("generated a second factor for `{}`", entity.name))?;
        report(context, draft, &entity, method, Notification::new("mfa.enrolled", "A second factor was generated"))?;
        Ok((method.clone(), Some(url), other_keys(&config, &factors, method.id)))
    });

    let (method, url, warnings) = generated.await?;
    let Some(url) = url else {
        let warning = format!("Entity already has a secret for MFA method {:?}", method.name);
        return Ok(ApiResponse::with_warnings(vec![warning]));
    };

    let barcode = if method.qr_size > 0 { Some(totp::barcode(&url, method.qr_size)?) } else { None };
    Ok(ApiResponse::data(&json!({ "barcode": barcode.as_ref().map_or("", |image| image.expose()), "url": url }))
        .and_warn(warnings))
}

async fn destroy(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let administrator = Administrator::of(context)?;
    let decide = |draft: &mut Draft<'_>| {
        let config = Config::get(draft)?;
        let method = method(context, &config)?;
        let entity = entity(context, draft)?;
        audit::entity(context, draft, &entity)?;

        let factors = Factors::get(draft, &config, entity.id)?;
        if factors.has(method.id) || factors.has_external {
            let target = Target::Entity(entity.id);
            // One's own factor needs no approval, so a stolen token must not get rid of it here.
            if administrator.is_own(draft, &target)? {
                own::check_may_change(&context.session()?.token, &factors, draft.wall_time())?;
            }
            gate_credential(context, &administrator, draft, &target, true, "remove the second factor of")?;

            // An approved removal gives the caller nothing, unless only this factor kept an inviter out.
            let is_approved = holds_logins(context, &administrator, draft)?;
            if !is_approved || has_untraced_password(draft, entity.id)? {
                administrator.note(draft, target, format_args!("removed a second factor of `{}`", entity.name))?;
            }
            report(context, draft, &entity, method, Notification::new("mfa.removed", "A second factor was reset"))?;

            // The finder of the lost device may be logged in with it.
            let tables = context.worker.tables()?;
            for alias in rows::aliases_of(draft, entity.id)? {
                if tables.mounts.by_id(alias.place.mount).is_some_and(|mount| mount.admits_people()) {
                    end_sessions(draft, alias.place.mount, &alias.place.name, Some(&context.session()?.key))?;
                }
            }
        } else {
            context.update_audit(|audit| audit.kind = EventKind::SysRead);
        }

        // An enrolment may have been begun by the holder of the lost device.
        let mut left = factors.retained(|other| other != method.id);
        left.unconfirmed = None;
        left.has_external = false;
        left.put(draft, entity.id)?;
        Ok(other_keys(&config, &left, method.id))
    };
    context.write_with_response(decide, |warnings| Ok(ApiResponse::no_content().and_warn(warnings))).await
}

/// Warnings about keys of methods other than `method`. Somebody else may have enrolled them, and their recovery codes
/// work for every method.
fn other_keys(config: &Config, factors: &Factors, method: Id) -> Vec<String> {
    let others = config.methods.iter().filter(|other| other.id != method && factors.has(other.id));
    others.map(|other| format!("the entity still has a key of the method {}", other.label())).collect()
}

/// Notifies of a change to the factors of `entity`, and names the caller.
fn report(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    entity: &Entity,
    method: &Method,
    notification: Notification,
) -> Result<(), Refusal> {
    let caller = &context.session()?.token.display_name;
    notify(draft, entity, notification.field("method", method.label()).field("by", caller))
}

fn method<'a>(context: &Context<'_>, config: &'a Config) -> Result<&'a Method, Refusal> {
    config.require(&text(context, "method_id")?.ok_or(Refusal::malformed("missing method ID"))?)
}

fn entity(context: &Context<'_>, draft: &mut Draft<'_>) -> Result<Entity, Refusal> {
    let id = text(context, "entity_id")?.ok_or(Refusal::malformed("missing entity ID"))?;
    entity_by_id(draft, &id)?.ok_or(Refusal::malformed("invalid entity ID"))
}
