//! The details of a policy denial that are cached and returned to the caller. They are computed after the request has
//! failed, so that allowed requests pay nothing for them.

use std::cell::RefCell;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};
use keyward_cedar::Sender;
use keyward_wire::answer::{Answer, Form};
use serde_json::{Value, json};

use super::{canonicalise, verdict};
use crate::audit::denial::Refused;
use crate::audit::record::Facts;
use crate::audit::references;
use crate::error::{Problem, Refusal};
use crate::pipeline::endpoint::Act;
use crate::pipeline::route::Route;
use crate::request::question::Question;
use crate::request::{Face, Request};
use crate::runtime::worker::Worker;

const CODE: HeaderName = HeaderName::from_static("keyward-code");
const DECISION: HeaderName = HeaderName::from_static("keyward-decision");
const HINT: HeaderName = HeaderName::from_static("keyward-hint");
/// Maximum length of a hint in a header, in bytes.
const HINT_BYTES_MAX: usize = 256;

/// Whether this error may result from a decision about a secret.
fn is_of_policy(refusal: &Refusal) -> bool {
    let problems = [Problem::OBLIGATION_UNSUPPORTED, Problem::TENANT_MOUNT_MISMATCH];
    matches!(refusal, Refusal::Denied | Refusal::Items(Problem::ACCESS_DENIED, _))
        || problems.contains(&refusal.problem())
}

/// If a policy denied access to a secret, caches the denial and adds the decision id to the audit record.
pub(super) fn note(worker: &Worker, request: &Request, refusal: &Refusal, facts: &mut Facts) {
    if matches!(refusal, Refusal::Unauthenticated | Refusal::Forbidden(_)) && facts.resource_ref.is_none() {
        name_secret(worker, request, facts);
    }
    if !is_of_policy(refusal) {
        facts.refused = None; // an earlier denial did not cause this error
        return;
    }
    if facts.refused.is_none() {
        facts.refused = find(worker, request, facts);
    }
    if let Some(refused) = &facts.refused {
        facts.details.get_or_insert_default().decision_id = Some(refused.id.clone().into());
    }
}

/// Adds the secret and the action to the audit record of a caller who was rejected before the request was parsed.
fn name_secret(worker: &Worker, request: &Request, facts: &mut Facts) {
    let (route, Ok(params)) = (Route::find(worker, request), request.parameters()) else { return };
    if let Some((uri, action)) = route.endpoint.first_secret.and_then(|first| first(&params)) {
        let Ok(keys) = worker.app.barrier.keyring() else { return };
        (facts.action, facts.engine) = (Some(action.name()), Some(route.endpoint.told.engine));
        return facts.tell_secret(references::of_uri(&keys, &uri.to_string()));
    }
    let named = RefCell::new(Facts::new(request.id, request.received, Some(request.source), request.face.channel()));
    route.describe(&mut named.borrow_mut());
    // A malformed request still fills in as much as it can.
    drop(canonicalise(worker, request, &params, route, &named));
    let named = named.into_inner();
    if named.resource_ref.is_some() {
        (facts.engine, facts.provider) = (named.engine, named.provider);
        facts.tell_as(named);
    }
}

/// Reconstructs and caches the denial; `None` if it was not about a secret.
fn find(worker: &Worker, request: &Request, facts: &Facts) -> Option<Arc<Refused>> {
    let session = worker.session(request.token()?).ok()??;
    let (route, params) = (Route::find(worker, request), request.parameters().ok()?);
    let (is_call, is_secret) = (matches!(route.endpoint.act, Act::Call(_)), route.endpoint.told.secret);
    if !is_call && !is_secret && facts.refused_question.is_none() {
        return None;
    }
    let anew = RefCell::new(Facts::new(request.id, request.received, Some(request.source), request.face.channel()));
    route.describe(&mut anew.borrow_mut());
    let target = canonicalise(worker, request, &params, route, &anew);
    let call = target.as_ref().ok().and_then(|target| target.call.as_ref());
    let by_id = call.is_some_and(|call| call.secret().1.is_some());
    let note = |question: &Question<'_>| {
        if by_id {
            worker.note_refused_by_id(&session, request, question)
        } else {
            worker.note_refused(&session, request, None, Some(question))
        }
    };
    if let Some(question) = &facts.refused_question {
        let purpose = facts.details.as_ref().and_then(|details| details.purpose_of_use.as_deref());
        return Some(note(&Question { purpose, ..Question::clone(question) }));
    }
    let Ok(target) = &target else {
        // An unknown id is denied like the id of a secret that the caller may not access.
        return is_call.then(|| worker.note_refused(&session, request, anew.borrow().action, None));
    };
    let tables = worker.tables().ok()?;
    let question = verdict::question(&tables.mounts, request, &params, target)?;
    let sender = match &facts.token {
        Some(token) if token.jkt.is_some() => Sender::Dpop,
        Some(token) if token.x5t.is_some() => Sender::Mtls,
        _ => Sender::Unbound,
    };
    Some(note(&Question { sender, ..question }))
}

/// Adds the details that the caller may see to an error response: in the problem document, or in headers on Vault's
/// paths.
pub(super) fn add(request: &Request, refusal: &Refusal, facts: &Facts, mut answer: Answer) -> Answer {
    if facts.login.is_some() {
        let id = facts.details.as_ref().and_then(|details| details.decision_id.as_deref());
        answer.headers.extend(id.and_then(|id| HeaderValue::try_from(id).ok()).map(|id| (DECISION, id)));
    }
    let Some(refused) = &facts.refused else { return answer };
    let hint = refused.hint();
    if request.face != Face::Compatible {
        if let Form::Problem(text) = &mut answer.form
            && let Ok(mut problem) = serde_json::from_slice::<Value>(text)
        {
            problem["decision_id"] = json!(refused.id);
            if let Some(hint) = hint {
                problem["hint"] = json!(hint);
            }
            *text = format!("{problem}\n").into_bytes();
        }
        return answer;
    }
    let fields = [(CODE, Some(refusal.parts().code)), (DECISION, Some(&*refused.id)), (HINT, hint)];
    let fields =
        fields.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::try_from(visible(text?)).ok()?)));
    answer.headers.extend(fields);
    answer
}

/// Makes text safe for a header: replaces all but visible ASCII and spaces with `?`, and truncates it.
fn visible(text: &str) -> String {
    let safe = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    text.chars().take(HINT_BYTES_MAX).map(safe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_contains_only_visible_ascii() {
        assert_eq!(visible("needs the purpose `a b`"), "needs the purpose `a b`");
        assert_eq!(visible("a\r\nSet-Cookie: x\u{e4}\0"), "a??Set-Cookie: x??");
        assert_eq!(visible(&"\u{1f511}".repeat(1000)).len(), HINT_BYTES_MAX);
    }
}
