//! The checks that a request passes because of its tenant. `server/http/src/tenant.rs` selects the tenant.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use http::HeaderName;
use keyward_api::error::Code;
use keyward_model::Timestamp;
use keyward_state::tenant::counts::{Counts, over_limit};
use keyward_state::tenant::{Tenant, directory};

use crate::error::{Problem, Refusal};
use crate::identity::token;
use crate::pipeline::endpoint::{Endpoint, Handler};
use crate::request::{Api, Request};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

static TENANT_ID: HeaderName = HeaderName::from_static("x-tenant-id");

/// The first segments below `sys/` that every tenant has. All others manage the cluster, unless an endpoint declares
/// [`Endpoint::serves_every_tenant`].
const TENANT_PATHS: &[&str] = &[
    "access",
    "access-requests",
    "approvals",
    "audit-checkpoints",
    "audit-hash",
    "audit-proofs",
    "audit-search",
    "auth",
    "authz",
    "capabilities",
    "capabilities-accessor",
    "capabilities-self",
    "connection",
    "database-passwords",
    "deadlines",
    "directory",
    "egress",
    "egress-rules",
    "egress-test",
    "engines",
    "hooks",
    "incidents",
    "internal",
    "invitation",
    "key-classes",
    "leases",
    "locked-users",
    "machines",
    "mfa",
    "mounts",
    "namespaces",
    "notifications",
    "oauth",
    "password",
    "people",
    "plugins",
    "policies",
    "policy",
    "quotas",
    "readers",
    "remount",
    "renew",
    "reports",
    "revoke",
    "revoke-force",
    "revoke-prefix",
    "services",
    "spiffe",
    "tools",
    "wrapping",
];
/// Endpoints among those that reach the node's files or another store.
const CLUSTER_ENDPOINTS: [&str; 3] = ["sys.mounts.migration", "sys.mounts.store", "audit.records"];

/// Takes the place of an endpoint that only the tenant `default` has.
pub(super) const CLUSTER_ONLY: Endpoint = Endpoint {
    name: "sys.cluster-only",
    pattern: "**",
    verbs: &[],
    handler: Handler::Sync(|_, _| Err(cluster_only())),
    ..Endpoint::READ
};

const SECOND: i64 = 1_000_000_000;

/// The error for something that only the tenant `default` can do.
pub fn cluster_only() -> Refusal {
    Refusal::malformed_as(Code::CLUSTER_ONLY, "operation only available in root namespace")
}

/// Whether a tenant other than `default` has this endpoint of Vault's API.
pub(super) fn is_for_tenants(path: &str, endpoint: &Endpoint) -> bool {
    let first = path.strip_prefix("sys/").map(|below| below.split('/').next().unwrap_or_default());
    first.is_none_or(|first| endpoint.serves_every_tenant || TENANT_PATHS.contains(&first))
        && !CLUSTER_ENDPOINTS.contains(&endpoint.name)
}

/// Checks that the request names no other tenant than the one that serves it, and that this one is active. The error
/// does not depend on whether the other tenant exists.
pub(super) fn check(worker: &Worker, request: &Request) -> Result<(), Refusal> {
    let own = worker.app.tenant().name();
    if let Some(named) = request.namespace().filter(|named| *named != own) {
        if request.token().and_then(token::tenant_of) == Some(named) {
            return Err(Refusal::Unauthenticated); // as for an invalid token of a tenant that exists
        }
        match (request.api == Api::Vault, directory::has_tenants(worker.reader())?) {
            // Never 404: Spring would start without its secrets, and Terraform would take a resource to be gone.
            (true, true) if request.token().is_some() => {
                return Err(Refusal::forbidden_as(
                    Code::TENANT_HEADER_MISMATCH,
                    "namespace not found, or the token belongs to another",
                ));
            }
            (true, _) => return Err(Refusal::forbidden_as(Code::TENANT_HEADER_MISMATCH, "namespace not found")),
            (false, true) => return Err(Refusal::Problem(Problem::TENANT_HEADER_MISMATCH)),
            // Keyward's own APIs ignored the header before there were tenants.
            (false, false) => {}
        }
    }

    let is_own = |named: &str| {
        let claimed = request.token().and_then(token::tenant_of).unwrap_or(own);
        named == claimed || (claimed == own && worker.app.is_tenant_named(named))
    };
    let names_other_tenant = crate::request::first_header(&request.headers, &TENANT_ID).is_some()
        && !request.headers.get_all(&TENANT_ID).iter().all(|named| named.to_str().is_ok_and(is_own));
    // Gateways add this header for their own purposes, and releases without tenants ignored it.
    if names_other_tenant
        && (request.token().is_some_and(crate::request::is_jwt)
            || worker.app.config.enforcement.tenant_id.is_some()
            || directory::has_tenants(worker.reader())?)
    {
        return Err(Refusal::Problem(Problem::TENANT_HEADER_MISMATCH));
    }

    worker.ensure_tenant_active()?;
    if request.wrap_ttl.is_some() { check_room_for_token(worker) } else { Ok(()) }
}

/// A response is wrapped after its request has taken effect, which is too late to refuse it.
fn check_room_for_token(worker: &Worker) -> Result<(), Refusal> {
    let limit = worker.tenant_settings()?.map_or(0, |settings| settings.limits.tokens);
    if limit > 0 && Counts::load(&*worker.app.barrier.keyring()?, worker.reader())?.tokens >= limit {
        return Err(over_limit("tokens", limit).into());
    }
    Ok(())
}

/// Whether a name is taken by Vault's or Keyward's own paths.
pub fn is_reserved_name(name: &str) -> bool {
    ["root", Tenant::DEFAULT.name(), "sys", "auth", "audit", "cubbyhole", "identity", "bulk"].contains(&name)
        || ["v1", "api", "ui", "access"].contains(&name) // AuthZEN has the tenant's name at the start of the path
        || crate::request::is_native(&format!("/v1/{name}"))
}

/// The request rate of a tenant on this node, by the generic cell rate algorithm: the time until which the accepted
/// requests have used it up. Callers without a valid token are counted apart, so that they cannot lock the others out.
#[derive(Default)]
struct Rate([AtomicI64; 2]);

impl NodeState for Rate {}

impl Worker {
    /// Counts a request against its tenant's rate. Returns the time until the next one passes if this one is refused.
    pub fn exceeds_tenant_rate(&self, request: &Request) -> Option<Duration> {
        let rate = self.tenant_settings().ok()??.rate_max;
        if rate == 0 {
            return None;
        }
        let is_authenticated = matches!(self.request_session(request), Ok(Some(_)));
        let wait = count(&self.app.state::<Rate>().0[usize::from(is_authenticated)], rate, request.received)?;
        self.app.gate.rejected.rate.increment();
        Some(wait)
    }
}

/// Allows a burst of one second's requests.
fn count(used_until: &AtomicI64, rate: u64, now: Timestamp) -> Option<Duration> {
    let interval = SECOND / i64::try_from(rate).unwrap_or(SECOND);
    let next = |until: i64| {
        // A clock that was set back must not block the tenant.
        let until = if until > now.0 + 2 * SECOND { now.0 } else { until.max(now.0) } + interval;
        (until <= now.0 + SECOND).then_some(until)
    };
    let until = used_until.try_update(Ordering::Relaxed, Ordering::Relaxed, next).err()?;
    Some(Duration::from_nanos((until + interval - SECOND - now.0).unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_the_steady_rate() {
        let used_until = AtomicI64::new(0);
        let passed = |ms: i64| (0..20).filter(|_| count(&used_until, 10, Timestamp(ms * 1_000_000)).is_none()).count();
        assert_eq!([9000, 9050, 9100, 9400, 20_000, 1000].map(passed), [10, 0, 1, 3, 10, 10]);
    }
}
