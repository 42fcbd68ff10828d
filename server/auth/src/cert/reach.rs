//! The logins that would accept a certificate which this server is about to hand out.
//!
//! Authorities are compared by name, since the holder can present a chain that the issuer's mount does not know.

use keyward_core::error::Refusal;
use keyward_core::runtime::worker::Worker;

use super::certificate::Certificate;
use super::leaf::Leaf;
use super::role::Role;
use super::{KIND, svid};
use crate::{entries, external};

/// See [`CertificateLogins`](keyward_core::pipeline::registry::CertificateLogins).
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn logins_of(worker: &Worker, der: &[u8], authorities: &[Vec<u8>]) -> Result<Vec<String>, Refusal> {
    // No login accepts a certificate that it cannot read.
    let Ok(certificate) = Certificate::parse(der) else { return Ok(Vec::new()) };
    let is_authority = certificate.extensions.is_ca;
    let leaf = Leaf::parse(der).ok().filter(|_| !certificate.extensions.lacks_client_auth);
    let is_above = |der: &[u8]| {
        Certificate::parse(der).is_ok_and(|it| authorities.iter().any(|name| name == it.parsed.subject().as_raw()))
    };

    let mut logins = Vec::new();
    for mount in worker.tables()?.mounts.iter().filter(|mount| mount.kind == KIND) {
        for (name, role) in entries::all::<Role>(worker, mount)? {
            let is_admitted = is_authority || leaf.as_ref().is_some_and(|leaf| role.permits(leaf).is_ok());
            let trusts_authorities =
                role.trusted().first().is_some_and(|der| Certificate::parse(der).is_ok_and(|it| it.extensions.is_ca));
            if is_admitted && trusts_authorities && role.trusted().iter().any(|der| is_above(der)) {
                logins.push(format!("{}certs/{name}", mount.path));
            }
        }
    }

    if is_authority {
        logins.extend(external::domains_trusting(worker, &is_above)?);
    } else if let Ok(uri) = svid::uri(&certificate) {
        logins.extend(external::workload_of(worker, uri)?);
    }
    Ok(logins)
}
