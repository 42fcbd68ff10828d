//! The details of a policy denial that are cached and returned to the caller. They are computed after the request has
//! failed, so that allowed requests pay nothing for them.

use std::cell::RefCell;
use std::sync::Arc;

use http::HeaderValue;
use keyward_api::conditions::ENTITY_DISABLED;
use keyward_api::error::{CAUSE_HEADER, Code, DECISION_HEADER, HINT_HEADER};
use keyward_cedar::{Sender, is_purpose};
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::{Value, json};

use super::{canonicalise, verdict};
use crate::audit::denial::Denial;
use crate::audit::record::AuditContext;
use crate::audit::references;
use crate::error::{Problem, Refusal};
use crate::pipeline::endpoint::Handler;
use crate::pipeline::route::Route;
use crate::request::access::AccessRequest;
use crate::request::{Api, Request};
use crate::runtime::worker::Worker;

/// Maximum length of a hint in a header, in bytes.
const HINT_BYTES_MAX: usize = 256;

/// Whether this error may result from a decision about a secret.
fn is_policy_denial(refusal: &Refusal) -> bool {
    let problems = [Problem::OBLIGATION_UNSUPPORTED, Problem::TENANT_MOUNT_MISMATCH];
    matches!(refusal, Refusal::Denied | Refusal::Items(Problem::ACCESS_DENIED, _))
        || problems.contains(&refusal.problem())
}

/// If a policy denied access to a secret, caches the denial and adds the decision id to the audit record.
pub(super) fn cache(worker: &Worker, request: &Request, refusal: &Refusal, audit: &mut AuditContext) {
    let is_early = matches!(refusal, Refusal::Unauthenticated | Refusal::Forbidden(_))
        || refusal.problem() == Problem::INSUFFICIENT_SCOPE;
    if is_early && audit.resource_ref.is_none() {
        audit_secret(worker, request, audit);
    }
    if refusal.problem() == Problem::INSUFFICIENT_SCOPE {
        audit_purpose(request, audit);
    }
    if refusal.is_denial() && audit.resource_ref.is_some() {
        name_secret(worker, request, audit);
    }

    if !is_policy_denial(refusal) {
        audit.denial = None; // an earlier denial did not cause this error
        return;
    }

    if audit.denial.is_none() {
        audit.denial = reconstruct(worker, request, audit);
    }
    if let Some(denial) = &audit.denial {
        audit.details.get_or_insert_default().decision_id = Some(denial.id.clone().into());
    }
}

/// The error that replaces a denial which a second factor or a ticket would avoid.
pub(super) fn missing_condition(refusal: &Refusal, audit: &AuditContext) -> Option<Refusal> {
    let missing = audit.denial.as_ref()?.details.as_ref()?.missing.as_ref()?;
    match refusal {
        Refusal::Items(_, items) => {
            // The denial is that of the first denied item.
            let mut items = items.clone();
            let first = items.iter_mut().find(|item| item.problem == Problem::ACCESS_DENIED)?;
            *first = missing.for_item(first.index);
            Some(Refusal::Items(missing.problem(), items))
        }
        _ => Some(missing.clone()),
    }
}

/// Adds the secret and the action to the audit record of a caller who was rejected before the request was parsed.
fn audit_secret(worker: &Worker, request: &Request, audit: &mut AuditContext) {
    let route = Route::find(worker, request);
    let Ok(params) = request.parameters() else { return };
    if let Some((uri, action)) = route.endpoint.first_secret.and_then(|first| first(&params)) {
        let Ok(keys) = worker.app.barrier.keyring() else { return };
        audit.action = Some(action.name());
        audit.engine = Some(route.endpoint.audit.engine);
        audit.set_denied_secret(uri.mount(), &uri.stored_path());
        return audit.set_secret(references::of_uri(&keys, &uri.to_string()));
    }

    let named = RefCell::new(AuditContext::for_request(request));
    route.fill_audit(&mut named.borrow_mut());

    // A malformed request still fills in as much as it can.
    drop(canonicalise(worker, request, &params, route, &named));
    let named = named.into_inner();
    if named.resource_ref.is_some() {
        audit.engine = named.engine;
        audit.provider = named.provider;
        audit.copy_resource_from(named);
    }
}

/// Adds the purpose that a request states to its record, as the handler would have.
fn audit_purpose(request: &Request, audit: &mut AuditContext) {
    let Ok(params) = request.parameters() else { return };
    if let Ok(Some(purpose)) = params.string("purpose")
        && request.api != Api::Vault
        && is_purpose(&purpose)
    {
        audit.set_purpose(&purpose);
    }
}

/// Names the request's own secret as the denied one, unless a handler has named another.
fn name_secret(worker: &Worker, request: &Request, audit: &mut AuditContext) {
    if audit.denied_access.is_some() || audit.denied_secret.is_some() {
        return;
    }
    let Ok(params) = request.parameters() else { return };
    let Ok(tables) = worker.tables() else { return };
    let scratch = RefCell::new(AuditContext::for_request(request));
    let Ok(target) = canonicalise(worker, request, &params, Route::find(worker, request), &scratch) else { return };
    if let Some(question) = verdict::question(&tables.mounts, request, &params, &target) {
        audit.set_denied_secret(&question.mount, &question.path);
    }
}

/// Reconstructs and caches the denial; `None` if it was not about a secret.
fn reconstruct(worker: &Worker, request: &Request, audit: &AuditContext) -> Option<Arc<Denial>> {
    let session = worker.request_session(request).ok()??;
    let route = Route::find(worker, request);
    let params = request.parameters().ok()?;

    let is_call = matches!(route.endpoint.handler, Handler::Call(_));
    let has_role = route.endpoint.credential.is_some_and(|credential| credential.role.is_some());
    let is_secret = route.endpoint.audit.secret || route.endpoint.audit.resource.is_some() || has_role;
    if !is_call && !is_secret && audit.denied_access.is_none() {
        return None;
    }

    let scratch = RefCell::new(AuditContext::for_request(request));
    route.fill_audit(&mut scratch.borrow_mut());
    let target = canonicalise(worker, request, &params, route, &scratch);
    let call = target.as_ref().ok().and_then(|target| target.call.as_ref());

    let by_id = call.is_some_and(|call| call.secret().1.is_some());
    let cache = |question: &AccessRequest<'_>| {
        if by_id {
            worker.cache_denial_by_id(&session, request, question)
        } else {
            worker.cache_denial(&session, request, None, Some(question))
        }
    };

    if let Some(question) = &audit.denied_access {
        let purpose = audit.details.as_ref().and_then(|details| details.purpose_of_use.as_deref());
        return Some(cache(&AccessRequest { purpose, ..AccessRequest::clone(question) }));
    }

    let Ok(target) = &target else {
        // An unknown id is denied like the id of a secret that the caller may not access.
        return is_call.then(|| worker.cache_denial(&session, request, scratch.borrow().action, None));
    };

    let tables = worker.tables().ok()?;
    let question = verdict::question(&tables.mounts, request, &params, target)?;
    let sender = match &audit.token {
        Some(token) if token.jkt.is_some() => Sender::Dpop,
        Some(token) if token.x5t.is_some() => Sender::Mtls,
        _ => Sender::Unbound,
    };
    Some(cache(&AccessRequest { sender, ..question }))
}

/// Adds the details that the caller may see to an error response: in the problem document, or in headers on Vault's
/// paths.
pub(super) fn add_to_response(
    request: &Request,
    refusal: &Refusal,
    audit: &AuditContext,
    mut response: ApiResponse,
) -> ApiResponse {
    if audit.login.is_some() {
        let id = audit.details.as_ref().and_then(|details| details.decision_id.as_deref());
        response.headers.extend(id.and_then(|id| HeaderValue::try_from(id).ok()).map(|id| (DECISION_HEADER, id)));
    }

    let (id, hint, cause) = match &audit.denial {
        Some(denial) => (Some(&*denial.id), denial.hint(), denial.cause()),
        None if *refusal == Refusal::ENTITY_DISABLED => (None, Some(ENTITY_DISABLED), Some(Code::ENTITY_DISABLED)),
        None => return response,
    };
    if let Some(cause) = cause
        && response.headers.iter().all(|(name, _)| *name != CAUSE_HEADER)
    {
        response.headers.push((CAUSE_HEADER, HeaderValue::from_static(cause.as_str())));
    }

    if request.api != Api::Vault {
        if let ResponseBody::Problem(text) = &mut response.form
            && let Ok(mut problem) = serde_json::from_slice::<Value>(text)
        {
            if let Some(id) = id {
                problem["decision_id"] = json!(id);
            }
            if let Some(hint) = hint {
                problem["hint"] = json!(hint);
            }
            *text = format!("{problem}\n").into_bytes();
        }
        return response;
    }

    // Vault's clients depend on the body of an error, so the details go into headers.
    let fields = [(DECISION_HEADER, id), (HINT_HEADER, hint)];
    let fields =
        fields.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::try_from(header_safe(text?)).ok()?)));
    response.headers.extend(fields);
    response
}

/// Makes text safe for a header: replaces all but visible ASCII and spaces with `?`, and truncates it.
fn header_safe(text: &str) -> String {
    let safe = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    text.chars().take(HINT_BYTES_MAX).map(safe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_contains_only_visible_ascii() {
        assert_eq!(header_safe("needs the purpose `a b`"), "needs the purpose `a b`");
        assert_eq!(header_safe("a\r\nSet-Cookie: x\u{e4}\0"), "a??Set-Cookie: x??");
        assert_eq!(header_safe(&"\u{1f511}".repeat(1000)).len(), HINT_BYTES_MAX);
    }
}
