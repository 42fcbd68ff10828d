//! The PKI secrets engine: an X.509 authority with Vault's API.
//!
//! `authority` holds a mount's keys and issuers. Every certificate is made in `issuance`, which checks its finished
//! names against a `role`. `x509` has the formats and the cryptography.

pub mod acme;
mod authority;
mod bundle;
mod ca;
mod certificates;
mod chain;
mod endpoints;
mod issuance;
mod issuers;
mod keys;
mod leaves;
mod logins;
mod offload;
mod renewal;
mod resources;
mod role;
mod roles;
mod urls;
mod x509;

use std::cell::RefCell;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::runtime::due::earliest;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{Mount, background_audit_context};

pub use crate::certificates::{LEASES, REVOCATIONS, accompanies_import, ocsp_serials, tidy_due};
pub use crate::issuance::names_allowed_below;
pub use crate::renewal::renew_due;

/// The engine's type in the mount table.
pub const KIND: &str = "pki";

/// The PKI secrets engine.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    family: RouteFamily::Pki,
    resources: Some(&resources::ROLES),
    fallback: &endpoints::FALLBACK,
    endpoints: &[
        endpoints::SIGNATURES,
        endpoints::PUBLISHED,
        endpoints::ISSUERS,
        endpoints::KEYS,
        endpoints::ROLES,
        endpoints::CONFIG,
        certificates::ENDPOINTS,
        acme::ENDPOINTS,
    ],
    certificates: Some(&certificates::DECLARATION),
    importers: certificates::IMPORTERS,
    jobs: &[certificates::JOB, acme::JOB, renewal::JOB],
    next_due: Some(|rows, mount| {
        earliest([certificates::next_due(rows, mount), acme::next_due(rows, mount), renewal::next_due(rows, mount)])
    }),
    ..Engine::SECRETS
};

/// A caller's mistake that Vault reports with status 500.
fn failure(text: impl Into<Message>) -> Refusal {
    Refusal::MalformedAs500(text.into())
}

/// Runs a job's `work` for each open mount. Returns the last failure, after all mounts were tried.
async fn for_each_mount(
    worker: &Worker,
    work: impl AsyncFn(&Worker, &Mount) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut result = Ok(());
    for mount in worker.tables()?.mounts.iter().filter(|mount| mount.kind == KIND && mount.closed.is_none()) {
        result = Box::pin(work(worker, mount)).await.and(result);
    }
    result
}

/// The audit record of a job's command.
fn job_audit(worker: &Worker, object: &'static str) -> RefCell<AuditContext> {
    RefCell::new(AuditContext { engine: Some(KIND), object: Some(object), ..background_audit_context(worker) })
}
