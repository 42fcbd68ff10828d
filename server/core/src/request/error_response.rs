//! Error responses: in Vault's format, or as a problem document (RFC 9457) on the native API.

use http::{HeaderName, HeaderValue, header};
use keyward_api::error::{self as api, APPROVAL_HEADER, CAUSE_HEADER, CODE_HEADER, Code, PROBLEM_TYPE_PREFIX};
use keyward_dpop::ALGORITHMS;
use keyward_model::Id;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::json;

use crate::error::held::{approval_required, change_id};
use crate::error::{Detail, ItemError, Problem, Refusal, harm_message, outcome_unknown, rotation_active, rotation_id};
use crate::request::{Api, Request};

/// The `Retry-After` seconds for errors that do not specify any.
const RETRY_AFTER_S: u64 = 1;

/// Renders an error in the format of the request's API.
pub fn render(request: &Request, refusal: &Refusal) -> ApiResponse {
    let response = if request.api == Api::Vault {
        vault_error(request.token().is_some(), refusal)
    } else {
        problem(request.id, request.token().is_some(), refusal)
    };
    ApiResponse { is_repeat: matches!(refusal, Refusal::Repeated(_)), ..response }
}

/// Renders an error for the Vault API. `presented` is whether the request had a token.
pub fn vault_error(presented: bool, refusal: &Refusal) -> ApiResponse {
    let parts = if presented { refusal.parts_with_token() } else { refusal.parts() };
    let response = match &parts.body {
        Some(body) => ApiResponse::bare(parts.status, body),
        None => ApiResponse::empty(parts.status),
    };

    // On this API, only requests with a proof of possession get a 401.
    let mut headers = challenges(parts.status, parts.code, true);
    let (code, cause) = refusal.vault_codes(presented);
    headers.extend(code_headers(code, cause));
    if let Refusal::Explained(_, Detail::Approval(id)) = refusal {
        headers.extend(HeaderValue::try_from(change_id(*id)).ok().map(|id| (APPROVAL_HEADER, id)));
    }
    ApiResponse { retry_after_s: parts.retry_after, headers, ..response }
}

/// Renders a problem document, which never holds a secret value. `presented` is whether the request had a token.
pub fn problem(request: Id, presented: bool, refusal: &Refusal) -> ApiResponse {
    let problem = match refusal {
        Refusal::Unauthenticated if !presented => Problem::UNAUTHENTICATED,
        other => other.problem(),
    };
    let mut body = api::Problem {
        kind: format!("{PROBLEM_TYPE_PREFIX}{}", problem.code),
        title: Some(problem.title.into()),
        status: problem.status,
        code: Some(problem.code.into()),
        request_id: request.to_uuid(),
        retryable: problem.retryable,
        ..api::Problem::default()
    };

    match refusal {
        Refusal::Explained(_, Detail::Text(text)) | Refusal::BoundToken(_, text) => body.detail = Some((*text).into()),
        Refusal::Described(_, text) => body.detail = Some(text.to_string()),
        Refusal::Harm(_, findings) => {
            body.detail = Some(harm_message(findings));
            body.findings.clone_from(findings);
        }
        Refusal::Store(fault) => body.detail = Some(fault.to_string()),
        Refusal::Explained(_, Detail::Actual(actual)) => body.actual = (*actual).into(),
        Refusal::Explained(_, Detail::Rotation(id)) => {
            body.detail = Some(rotation_active(*id));
            body.rotation_id = Some(rotation_id(*id));
        }
        Refusal::Explained(_, Detail::Approval(id)) => {
            body.detail = Some(approval_required(*id));
            body.approval_id = Some(change_id(*id));
        }
        Refusal::Items(_, items) => {
            body.errors = items.iter().map(item_error).collect();
            if problem == Problem::NEEDS_FORCE {
                body.findings = items.iter().flat_map(|item| &item.findings).cloned().collect();
                body.detail = Some(harm_message(&body.findings));
            }
        }
        // Constant server messages, including the one for an unknown outcome.
        Refusal::Unavailable(text) => body.detail = Some(text.to_string()),
        Refusal::NoDecision(cause) => body.detail = Some(cause.text().into()),
        Refusal::OutcomeUnknown => body.detail = Some(outcome_unknown()),
        _ => {}
    }

    let retry_after_s = match refusal {
        Refusal::TooMany(seconds) => Some(*seconds),
        Refusal::Store(_) if !problem.retryable => None,
        _ => matches!(problem.status, 429 | 503).then_some(RETRY_AFTER_S),
    };
    body.retry_after_ms = retry_after_s.map(|seconds| seconds.saturating_mul(1000));

    let mut text = json!(body).to_string().into_bytes();
    text.push(b'\n');
    let mut headers = challenges(problem.status, problem.code, presented);
    headers.extend(code_headers(problem.code, refusal.native_cause(body.detail.is_some())));
    ApiResponse { retry_after_s, headers, ..ApiResponse::new(problem.status, ResponseBody::Problem(text)) }
}

fn item_error(ItemError { index, problem, detail, defect, findings }: &ItemError) -> api::ItemError {
    let mut error = api::ItemError {
        index: Some(*index),
        code: Some(problem.code.into()),
        status: problem.status,
        findings: findings.clone(),
        ..api::ItemError::default()
    };
    match detail {
        Some(Detail::Text(text)) => error.detail = Some((*text).into()),
        Some(Detail::Rotation(id)) => {
            error.detail = Some(rotation_active(*id));
            error.rotation_id = Some(rotation_id(*id));
        }
        Some(Detail::Approval(id)) => {
            error.detail = Some(approval_required(*id));
            error.approval_id = Some(change_id(*id));
        }
        None if findings.is_empty() => error.detail.clone_from(defect),
        None => error.detail = Some(harm_message(findings)),
        Some(Detail::Actual(_)) => {}
    }
    error
}

fn code_headers(code: &'static str, cause: Option<Code>) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    let cause = cause.map(|cause| (CAUSE_HEADER, HeaderValue::from_static(cause.as_str())));
    std::iter::once((CODE_HEADER, HeaderValue::from_static(code))).chain(cause)
}

/// Returns the `WWW-Authenticate` headers of a 401, one per scheme (RFC 9110, section 11.6.1).
fn challenges(status: u16, code: &str, presented: bool) -> Vec<(HeaderName, HeaderValue)> {
    if code == Problem::INSUFFICIENT_SCOPE.code {
        // RFC 6750, section 3.1.
        return vec![(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer error=\"insufficient_scope\""))];
    }
    if status != 401 {
        return Vec::new();
    }
    if code == Problem::STEP_UP_REQUIRED.code {
        // RFC 9470, section 3.
        let challenge = HeaderValue::from_static("Bearer error=\"insufficient_user_authentication\"");
        return vec![(header::WWW_AUTHENTICATE, challenge)];
    }

    let bearer = if presented { "Bearer error=\"invalid_token\"" } else { "Bearer" };
    let (bearer, error) = match code {
        "INVALID_DPOP_PROOF" => (None, "error=\"invalid_dpop_proof\", "),
        "USE_DPOP_NONCE" => (None, "error=\"use_dpop_nonce\", "),
        "BINDING_REQUIRED" | "BINDING_DRIFT" => (None, ""),
        _ => (Some(HeaderValue::from_static(bearer)), ""),
    };
    let proof = HeaderValue::try_from(format!("DPoP {error}algs=\"{ALGORITHMS}\"")).ok();
    bearer.into_iter().chain(proof).map(|value| (header::WWW_AUTHENTICATE, value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unauthorized_response_lists_auth_schemes() {
        const ALGS: &str = "algs=\"ES256 ES384 Ed25519 EdDSA PS256\"";
        for (problem, presented, schemes) in [
            (Problem::UNAUTHENTICATED, false, vec!["Bearer".to_owned(), format!("DPoP {ALGS}")]),
            (Problem::INVALID_TOKEN, true, vec!["Bearer error=\"invalid_token\"".to_owned(), format!("DPoP {ALGS}")]),
            (Problem::INVALID_DPOP_PROOF, true, vec![format!("DPoP error=\"invalid_dpop_proof\", {ALGS}")]),
            (Problem::USE_DPOP_NONCE, true, vec![format!("DPoP error=\"use_dpop_nonce\", {ALGS}")]),
            (Problem::ACCESS_DENIED, true, vec![]),
        ] {
            let refusal = Refusal::Problem(problem);
            let header_values = |reply: ApiResponse| {
                let response = reply.into_response(Id::ZERO, false);
                let values = response.headers().get_all(header::WWW_AUTHENTICATE).iter();
                values.map(|value| value.to_str().unwrap().to_owned()).collect::<Vec<_>>()
            };
            assert_eq!(header_values(super::problem(Id::ZERO, presented, &refusal)), schemes);
            if presented {
                assert_eq!(header_values(vault_error(presented, &refusal)), schemes);
            }
        }
    }
}
