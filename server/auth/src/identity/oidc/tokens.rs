//! `oidc/token/<role>` and `oidc/introspect`.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_model::event::LeaseDetails;
use keyward_model::{Id, Timestamp};
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use super::issuer::Issuer;
use super::keys::{self, Key};
use super::roles::Role;
use super::{KEYS, ROLES, find, template};
use crate::jose::{Jwt, KeySet};
use crate::namespace;
use crate::text::credential;

/// The clock of the node that signed may be ahead by this much.
const CLOCK_SKEW_S: i64 = 60;

pub(super) fn issue(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?.id;

    // Read before the key, so that a concurrent rotation keeps that key for the token's whole life.
    let now = worker.app.barrier.now().seconds();

    let missing = |kind: &str, name: &str| Refusal::malformed(format!("{kind} {} not found", quote(name)));
    let role = find::<Role>(worker, mount, ROLES, name)?.ok_or_else(|| missing("role", name))?;
    let Role { client_id, key: key_name, .. } = &**role;
    let key = find::<Key>(worker, mount, KEYS, key_name)?.ok_or_else(|| missing("key", key_name))?;
    if !key.settings.allowed_client_ids.iter().any(|allowed| allowed == "*" || allowed == client_id) {
        return Err(Refusal::malformed(format!(
            "the key \"{key_name}\" does not list the client ID of the role \"{name}\" as an allowed client ID"
        )));
    }

    let identity = worker.identity(context.session()?)?;
    let subject = identity.as_ref().and_then(|it| Some((it.subject.entity.as_ref()?, &it.subject.groups)));
    let subject = subject.filter(|(entity, _)| !entity.id.is_empty());
    let (entity, groups) = subject.ok_or(Refusal::malformed("no entity associated with the request's token"))?;

    let issuer = Issuer::of(context)?;
    let ttl = role.ttl.min(key.settings.verification_ttl);
    let mut claims = Value::Object(template::render(&role.template, entity, groups, now).map_err(Refusal::malformed)?);
    claims["iss"] = json!(issuer.url);
    claims["sub"] = json!(entity.id);
    claims["aud"] = json!(client_id);
    claims["iat"] = json!(now);
    claims["exp"] = json!(now.saturating_add(ttl));
    claims["namespace"] = json!(namespace::id(worker.app.tenant()));
    let token = key.current.sign(&claims).ok_or_else(|| Refusal::internal("an identity token could not be signed"))?;

    // Only the audit record tells an incident how long the token works.
    let life = LeaseDetails { id: "".into(), ttl_s: ttl.unsigned_abs(), renewable: false };
    context.update_audit(|audit| audit.details.get_or_insert_default().lease = Some(life));
    Ok(issuer.with_warning(ApiResponse::data(&json!({ "client_id": client_id, "token": token, "ttl": ttl }))))
}

pub(super) fn introspect(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let body = match defect(context)? {
        Some(error) => json!({ "active": false, "error": error }),
        None => json!({ "active": true }),
    };
    Ok(ApiResponse::bare(200, &body))
}

/// The reason why the token in the parameters is not active.
fn defect(context: &Context<'_>) -> Result<Option<String>, Refusal> {
    let text = credential(context.params, "token")?;
    let client_id = context.params.text("client_id")?;
    let token = match Jwt::parse(text.expose()) {
        Ok(token) => token,
        Err(why) => return Ok(Some(format!("error parsing token: {why}"))),
    };

    let keys = keys::published(context)?;
    let now = context.worker.app.barrier.effective_now();
    let jwk = keys.iter().flat_map(|key| key.public(now)).find(|jwk| jwk["kid"].as_str() == token.key_id());
    let Some(claims) = jwk.and_then(|jwk| KeySet::from_jwks(&json!({ "keys": [jwk] })).ok()?.verify(&token).ok())
    else {
        return Ok(Some("unable to validate the token signature".into()));
    };

    let text = |name: &str| claims.named(name).and_then(Value::as_str).unwrap_or_default();
    let time = |name: &str| claims.named(name).and_then(Value::as_i64).unwrap_or(0);
    let issuer = Issuer::of(context)?;

    let checks = [
        (!issuer.is_of_one_node && text("iss") != issuer.url, "invalid issuer claim (iss)"),
        (!client_id.is_empty() && text("aud") != client_id, "invalid audience claim (aud)"),
        (time("nbf") > now.seconds() + CLOCK_SKEW_S, "token not valid yet (nbf)"),
        (time("exp") <= now.seconds(), "token is expired (exp)"),
    ];
    if let Some((_, cause)) = checks.into_iter().find(|(fails, _)| *fails) {
        return Ok(Some(format!("error validating claims: validation failed, {cause}")));
    }

    if context.worker.blocks(Id::from_uuid(text("sub")).as_slice(), Timestamp(0).plus_seconds(time("iat")))? {
        return Ok(Some("entity is disabled".into()));
    }

    let identity = Id::from_uuid(text("sub")).map(|id| context.worker.identity_of(id)).transpose()?;
    let Some(identity) = identity.filter(|identity| identity.subject.entity.is_some()) else {
        return Ok(Some("entity was not found".into()));
    };
    if !identity.enabled {
        return Ok(Some("entity is disabled".into()));
    }
    Ok(None)
}
