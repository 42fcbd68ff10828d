//! TLS client configurations.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls_platform_verifier::Verifier;

/// Trusts the system's certificate authorities and the PEM certificates in `authorities`.
///
/// # Errors
/// `authorities` has no certificate or an invalid one, or the system has no authorities.
pub(crate) fn with_system_roots(authorities: Option<&str>) -> Result<ClientConfig, &'static str> {
    let certificates = authorities.map(read).transpose()?.map(|(certificates, _)| certificates).unwrap_or_default();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = Verifier::new_with_extra_roots(certificates, Arc::clone(&provider))
        .map_err(|_| "this machine has no certificate authorities; configure the store's CA certificate")?;
    Ok(builder(provider)?
        .dangerous() // required for any custom verifier; this one does the full verification
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// Trusts only the PEM certificates in `authorities`.
///
/// # Errors
/// `authorities` has no certificate or an invalid one.
pub(crate) fn pinned(authorities: &str) -> Result<ClientConfig, &'static str> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    Ok(builder(provider)?.with_root_certificates(read(authorities)?.1).with_no_client_auth())
}

fn read(pem: &str) -> Result<(Vec<CertificateDer<'static>>, RootCertStore), &'static str> {
    let (mut certificates, mut store) = (Vec::new(), RootCertStore::empty());
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|_| "its CA certificate is not PEM")?;
        store.add(certificate.clone()).map_err(|_| "its CA certificate cannot be read")?;
        certificates.push(certificate);
    }
    if certificates.is_empty() { Err("its CA certificate is not PEM") } else { Ok((certificates, store)) }
}

/// Trusts no authority; for addresses without TLS.
///
/// # Errors
/// Only because of a bug.
pub(crate) fn without_roots() -> Result<ClientConfig, &'static str> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    Ok(builder(provider)?.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

fn builder(
    provider: Arc<rustls::crypto::CryptoProvider>,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, &'static str> {
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|_| "TLS cannot be set up")
}
