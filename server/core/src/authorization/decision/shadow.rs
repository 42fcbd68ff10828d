//! Shadow mode: refusals that are recorded and not enforced.

use crate::identity::token::Session;
use crate::request::Request;
use crate::request::access::AccessRequest;
use crate::runtime::worker::Worker;

impl Worker {
    /// Reports that a request lacks a scope. Returns whether it may go on, because scopes are in shadow mode.
    pub fn shadow_scope_refusal(&self, _: &Session, request: &Request, _: Option<&AccessRequest<'_>>) -> bool {
        let is_shadowed = self.app.config.enforcement.shadow_scopes;
        if is_shadowed {
            tracing::info!(request.id = %request.id, "a request lacks a scope");
        }
        is_shadowed
    }
}
