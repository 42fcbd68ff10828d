//! Responses and headers for [rate-limit quotas](keyward_core::tables::quotas).

use std::time::Duration;

use http::HeaderMap;
use keyward_core::error::Refusal;
use keyward_core::pipeline::pep;
use keyward_core::request::{Api, Request, error_response};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::quotas::Usage;
use keyward_wire::response::ApiResponse;
use serde_json::json;

/// The delay of the response to a request over its tenant's rate. A client that retries at once then takes little
/// processor time from the other tenants.
const TENANT_REFUSAL_DELAY: Duration = Duration::from_millis(250);

/// The response to a request over its tenant's rate. It has no audit record, which would cost as much as the request.
pub(super) async fn reject_for_tenant(request: &Request, wait: Duration) -> ApiResponse {
    tokio::time::sleep(TENANT_REFUSAL_DELAY).await;
    error_response::render(request, &Refusal::TooMany(wait.as_secs() + 1))
}

/// The response to a request that exceeds its quota.
pub(super) async fn reject(worker: &Worker, request: &Request, usage: Usage) -> ApiResponse {
    let refusal = Refusal::TooMany(usage.reset_s.into());
    let response = if usage.audit {
        pep::reject(worker, request, &refusal).await
    } else {
        error_response::render(request, &refusal)
    };
    if request.api != Api::Vault || response.status != 429 {
        return response;
    }
    let text = format!("request path \"{}\": rate limit quota exceeded", request.path);
    ApiResponse { form: ApiResponse::bare(429, &json!({ "errors": [text] })).form, ..response }
}

/// Adds the `x-ratelimit-*` headers to a response.
pub(super) fn add_headers(usage: Usage, headers: &mut HeaderMap) {
    headers.insert("x-ratelimit-limit", usage.limit.into());
    headers.insert("x-ratelimit-remaining", usage.remaining.into());
    headers.insert("x-ratelimit-reset", usage.reset_s.into());
}
