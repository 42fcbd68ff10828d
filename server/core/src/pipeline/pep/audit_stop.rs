//! Refuses requests while the audit sinks are down or too far behind.
//!
//! The refusal comes before authentication and has no record: the request learns and changes nothing, and records would
//! fill the disk that the limit protects.

use std::sync::atomic::Ordering;

use keyward_wire::response::ApiResponse;

use crate::error::{Problem, Refusal};
use crate::pipeline::endpoint::Endpoint;
use crate::request::{Request, error_response};
use crate::runtime::app::App;

const RETRY_AFTER_S: u64 = 5;

/// Whether a request for `endpoint` is refused. A sealed node gives its own answer.
#[inline]
pub(super) fn applies(app: &App, endpoint: &Endpoint) -> bool {
    app.is_audit_stopped.load(Ordering::Relaxed)
        && !endpoint.guard.is_public(&app.config.listen)
        && (!endpoint.is_published || endpoint.writes)
        && !endpoint.is_essential
        && !app.barrier.is_sealed()
}

#[cold]
pub(super) fn response(request: &Request) -> ApiResponse {
    let text = "an audit sink is down or too far behind, so nothing was done; `keyward doctor` shows the cause";
    let response = error_response::render(request, &Refusal::Described(Problem::AUDIT_UNAVAILABLE, text.into()));
    ApiResponse { retry_after_s: Some(RETRY_AFTER_S), ..response }
}
