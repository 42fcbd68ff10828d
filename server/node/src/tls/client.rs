//! Client certificates. The handshake only proves that the client holds the certificate's key; roles of the `cert` auth
//! method decide which issuers are trusted, unless the listener requires certain ones.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::required::RequiredIssuers;

/// Maximum chain size. A larger chain is treated as no certificate.
pub const CHAIN_BYTES_MAX: usize = 16 << 10;
/// Maximum number of certificates in a chain. A longer chain is treated as no certificate.
pub const CHAIN_LENGTH_MAX: usize = 8;

/// A certificate whose key the client holds, and the unverified rest of the chain that it sent.
#[derive(Clone, Debug)]
pub struct ClientCertificate {
    leaf: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    thumbprint: String,
}

impl ClientCertificate {
    /// From the chain of a finished handshake; `None` if it is empty or over the limits.
    pub fn new(chain: &[CertificateDer<'static>]) -> Option<Self> {
        let bytes: usize = chain.iter().map(|certificate| certificate.len()).sum();
        let (leaf, rest) =
            chain.split_first().filter(|_| chain.len() <= CHAIN_LENGTH_MAX && bytes <= CHAIN_BYTES_MAX)?;
        let thumbprint = URL_SAFE_NO_PAD.encode(Sha256::digest(leaf));
        Some(Self { leaf: leaf.clone(), intermediates: rest.to_vec(), thumbprint })
    }

    /// The client's own certificate.
    pub fn leaf(&self) -> &CertificateDer<'static> {
        &self.leaf
    }

    /// The other certificates that the client sent.
    pub fn intermediates(&self) -> &[CertificateDer<'static>] {
        &self.intermediates
    }

    /// `x5t#S256` of RFC 8705.
    pub fn thumbprint(&self) -> &str {
        &self.thumbprint
    }

    /// The chain as a header value, for the link to the leader.
    pub fn encode(&self) -> String {
        let chain = std::iter::once(&self.leaf).chain(&self.intermediates);
        chain.map(|certificate| URL_SAFE_NO_PAD.encode(certificate)).collect::<Vec<_>>().join(",")
    }

    /// Parses the output of [`ClientCertificate::encode`].
    pub fn decode(text: &str) -> Option<Self> {
        let chain = text.split(',').map(|part| URL_SAFE_NO_PAD.decode(part).ok().map(CertificateDer::from));
        Self::new(&chain.collect::<Option<Vec<_>>>()?)
    }
}

/// Verifies the handshake's signature. Without `required`, it accepts a certificate of any issuer, or none.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) request_certificate: bool,
    pub(super) required: Option<RequiredIssuers>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.request_certificate
    }

    fn client_auth_mandatory(&self) -> bool {
        self.required.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.required.as_ref().map(RequiredIssuers::subjects).unwrap_or_default()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match &self.required {
            Some(required) => required.verify(leaf, intermediates, now),
            None => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // A TLS 1.2 scheme names no curve, so it maps to several algorithms.
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Extracts only the public key, because webpki rejects some certificates, such as X.509 version 1. A client configured
/// with one must still be able to connect and use its token.
fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate.subject_pki.raw.into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::{ClientConfig, RootCertStore, version};
    use rustls_pki_types::pem::PemObject as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::config::Listen;
    use crate::tls::Acceptor;

    #[tokio::test]
    async fn client_certificate_requires_matching_key() {
        let folder = tempfile::tempdir().unwrap();
        let now = UnixTime::now().as_secs().try_into().unwrap();
        let acceptor = Acceptor::from_config(&Listen::default(), folder.path(), now).unwrap().unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(folder.path().join("ca.pem")).unwrap()).unwrap();
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["web".to_owned()]).unwrap());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for version in [&version::TLS12, &version::TLS13] {
            for (signer, is_accepted) in [(&own, true), (&other, false)] {
                let key =
                    provider.key_provider.load_private_key(signer.signing_key.serialize_der().try_into().unwrap());
                let presented = SingleCertAndKey::from(CertifiedKey::new(vec![own.cert.der().clone()], key.unwrap()));
                let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
                    .with_protocol_versions(&[version])
                    .unwrap()
                    .with_root_certificates(roots.clone())
                    .with_client_cert_resolver(Arc::new(presented));
                let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
                let client =
                    tokio_rustls::TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream);
                let (accepted, _client) = tokio::join!(acceptor.accept(listener.accept().await.unwrap().0), client);
                assert_eq!(accepted.is_ok(), is_accepted, "{version:?}");
            }
        }
    }
}
