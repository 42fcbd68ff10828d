//! Makes certificates.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_model::Id;

use crate::role::Role;
use crate::x509::{Csr, Names};

/// A new certificate. The caller stores it before anybody sees it.
pub(crate) struct NewCertificate {
    pub(crate) der: Vec<u8>,
    /// Big-endian, without leading zeros.
    pub(crate) serial: Vec<u8>,
    pub(crate) issuer: Id,
    pub(crate) names: Names,
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
    pub(crate) is_ca: bool,
}

/// Checks names against a role, for a caller without an identity. The error is a text for the caller.
pub(crate) fn check_names(_role: &Role, _names: &Names) -> Result<(), String> {
    Err("no name is allowed".to_owned())
}

/// Issues for exactly these names, if the role allows them. Of the request only the key and the signature count.
/// The certificate ends after `ttl_max_s` or with its issuer, if the role does not end it before.
/// A refused name or key is `Refusal::Malformed`.
pub(crate) async fn for_names(
    _context: &Context<'_>,
    _role: &Role,
    _issuer_ref: &str,
    _csr: &Csr,
    _names: Names,
    _ttl_max_s: i64,
) -> Result<NewCertificate, Refusal> {
    Err(Refusal::UnsupportedPath)
}
