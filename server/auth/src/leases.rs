//! `sys/leases/tidy`, which removes expired tokens. Other leases leave nothing to tidy.

use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, SYS_WRITE};

use crate::token::tidy;

/// The endpoint.
pub static ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.leases.tidy",
    audit: AuditSpec::config("token"),
    pattern: "leases/tidy",
    effect: Effect::Neutral,
    verb: "tidy",
    family: Some(RouteFamily::Leases),
    fields: &[],
    handler: Handler::Async(|context, _| Box::pin(tidy(context))),
    ..SYS_WRITE
}];
