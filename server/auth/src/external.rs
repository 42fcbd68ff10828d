//! Callers without a login: OAuth access tokens and SPIFFE X.509-SVIDs.
//!
//! `issuer`, `trust_domain` and `workload` are the settings, which `entries` stores and serves, and `keys` supplies
//! the keys that they name. `access_token` and `svid` verify a credential, and `sessions` caches the result.

mod entries;

mod keys;

mod access;

mod profile;

mod issuer;

mod access_token;

mod spiffe_id;

mod trust_domain;

mod workload;

mod svid;

mod sessions;

mod registered;

mod denied;

mod logins;

mod authors;

mod probe;

pub use authors::reissue;
pub use denied::ENDPOINTS as DENIED;
pub(crate) use denied::deny_own;
use keyward_core::pipeline::endpoint::Endpoint;
pub(crate) use logins::{jwt_obstacle, jwt_origins, svid_obstacle};
pub use probe::probes;
pub use registered::{IssuerNames, issuers, may_name_with, registered_sessions};
pub(crate) use registered::{domains_trusting, workload_of};
pub use sessions::{JOB, failing_sources, verify};
pub use spiffe_id::SpiffeId;

/// `sys/oauth/issuers`.
pub const ISSUERS: [Endpoint; 4] = entries::endpoints::<issuer::Issuer>([
    "sys.oauth.issuers.list",
    "sys.oauth.issuers.read",
    "sys.oauth.issuers.write",
    "sys.oauth.issuers.delete",
]);

/// `sys/spiffe/trust-domains`.
pub const TRUST_DOMAINS: [Endpoint; 4] = entries::endpoints::<trust_domain::TrustDomain>([
    "sys.spiffe.domains.list",
    "sys.spiffe.domains.read",
    "sys.spiffe.domains.write",
    "sys.spiffe.domains.delete",
]);

/// `sys/spiffe/workloads`.
pub const WORKLOADS: [Endpoint; 4] = entries::endpoints::<workload::Workload>([
    "sys.spiffe.workloads.list",
    "sys.spiffe.workloads.read",
    "sys.spiffe.workloads.write",
    "sys.spiffe.workloads.delete",
]);
