//! The PKI secrets engine: an X.509 authority with Vault's API.
//!
//! `authority` holds a mount's keys and issuers. Every certificate is made in `issuance`, which checks its finished
//! names against a `role`. `x509` has the formats and the cryptography.

#![allow(dead_code, unused_imports, reason = "the handlers follow")]

mod authority;
mod certificates;
mod issuance;
mod offload;
mod role;
mod rows;
mod x509;

use keyward_core::formats;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::endpoint::Engine;

pub use crate::certificates::{LEASES, accompanies_import, ocsp_serials, tidy_due};

/// The engine's type in the mount table.
pub const KIND: &str = "pki";

/// The PKI secrets engine.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    family: RouteFamily::Pki,
    endpoints: &[certificates::ENDPOINTS],
    certificates: Some(&certificates::DECLARATION),
    importers: certificates::IMPORTERS,
    jobs: &[certificates::JOB],
    next_due: Some(certificates::next_due),
    min_format: formats::PKI,
    ..Engine::SECRETS
};
