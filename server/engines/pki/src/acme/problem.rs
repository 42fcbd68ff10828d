//! Errors as the problem documents of RFC 8555, section 6.7.

use keyward_core::error::Refusal;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::{Value, json};

pub(super) type Outcome<T = ApiResponse> = Result<T, Failure>;

pub(super) enum Failure {
    Problem { status: u16, kind: &'static str, detail: String },
    Server(Refusal),
}

impl Failure {
    pub(super) fn new(status: u16, kind: &'static str, detail: impl Into<String>) -> Self {
        Self::Problem { status, kind, detail: detail.into() }
    }

    pub(super) fn malformed(detail: impl Into<String>) -> Self {
        Self::new(400, "malformed", detail)
    }

    pub(super) fn unauthorized(detail: impl Into<String>) -> Self {
        Self::new(401, "unauthorized", detail)
    }

    /// The mount's settings forbid the request. The status is Vault's.
    pub(super) fn misconfigured(detail: impl Into<String>) -> Self {
        Self::new(500, "serverInternal", detail)
    }

    /// Returns as errors those on which the enforcement point must act.
    pub(super) fn into_response(self) -> Result<ApiResponse, Refusal> {
        let (status, body) = match self {
            Self::Problem { status, kind, detail } => (status, document(status, kind, &detail)),
            Self::Server(refusal @ (Refusal::NotLeader | Refusal::Internal(_) | Refusal::Integrity(_))) => {
                return Err(refusal);
            }
            Self::Server(refusal) => {
                let parts = refusal.parts();
                let detail = parts.body.as_ref().and_then(|body| body["errors"][0].as_str()).unwrap_or(parts.code);
                (503, document(503, "serverInternal", detail))
            }
        };
        let mut response = ApiResponse::new(status, ResponseBody::Problem(body.to_string().into_bytes()));
        response.retry_after_s = (status == 429).then_some(3600);
        Ok(response)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Server(refusal)
    }
}

pub(super) fn document(status: u16, kind: &str, detail: &str) -> Value {
    let mut body = json!({ "type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail, "status": status });
    if kind == "badSignatureAlgorithm" {
        body["algorithms"] = "ES256 ES384 ES512 EdDSA RS256 RS384 RS512 PS256 PS384 PS512".split(' ').collect();
    }
    body
}
