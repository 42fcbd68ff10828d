//! Responses and headers for [rate-limit quotas](keyward_core::tables::quotas).

use http::HeaderMap;
use keyward_core::error::Refusal;
use keyward_core::pipeline::pep;
use keyward_core::request::{Face, Request, error_response};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::quotas::Usage;
use keyward_wire::answer::Answer;
use serde_json::json;

/// The response to a request that exceeds its quota.
pub(super) async fn refuse(worker: &Worker, request: &Request, usage: Usage) -> Answer {
    let refusal = Refusal::TooMany(usage.reset_s.into());
    let answer = if usage.audit {
        pep::refuse(worker, request, &refusal).await
    } else {
        error_response::render(request, &refusal)
    };
    if request.face != Face::Compatible || answer.status != 429 {
        return answer;
    }
    let text = format!("request path \"{}\": rate limit quota exceeded", request.path);
    Answer { retry_after_s: answer.retry_after_s, ..Answer::bare(429, &json!({ "errors": [text] })) }
}

/// Adds the `x-ratelimit-*` headers to a response.
pub(super) fn describe(usage: Usage, headers: &mut HeaderMap) {
    headers.insert("x-ratelimit-limit", usage.limit.into());
    headers.insert("x-ratelimit-remaining", usage.remaining.into());
    headers.insert("x-ratelimit-reset", usage.reset_s.into());
}
