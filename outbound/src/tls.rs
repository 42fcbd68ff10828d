//! Whom to believe that they are the service.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls_platform_verifier::Verifier;

/// A configuration that trusts the authorities of this machine, and those in the PEM text.
///
/// # Errors
/// The text holds no certificate, or one that cannot be read; this machine has no authorities.
pub(crate) fn configure(authorities: Option<&str>) -> Result<ClientConfig, &'static str> {
    let own = authorities.map(read).transpose()?.map(|(own, _)| own).unwrap_or_default();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = Verifier::new_with_extra_roots(own, Arc::clone(&provider))
        .map_err(|_| "this machine has no certificate authorities; name the store's")?;
    Ok(builder(provider)?
        .dangerous() // WHY: the word for any verifier that is no plain list of roots; this one checks all that is to be checked.
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// A configuration that trusts the authorities in the PEM text and no others.
///
/// # Errors
/// The text holds no certificate, or one that cannot be read.
pub(crate) fn only(authorities: &str) -> Result<ClientConfig, &'static str> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    Ok(builder(provider)?.with_root_certificates(read(authorities)?.1).with_no_client_auth())
}

fn read(pem: &str) -> Result<(Vec<CertificateDer<'static>>, RootCertStore), &'static str> {
    let (mut own, mut store) = (Vec::new(), RootCertStore::empty());
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|_| "the certificate of its authority is not PEM")?;
        store.add(certificate.clone()).map_err(|_| "the certificate of its authority cannot be read")?;
        own.push(certificate);
    }
    if own.is_empty() { Err("the certificate of its authority is not PEM") } else { Ok((own, store)) }
}

/// A configuration that trusts nobody, for addresses without TLS.
///
/// # Errors
/// None but a defect of ours.
pub(crate) fn nobody() -> Result<ClientConfig, &'static str> {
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
