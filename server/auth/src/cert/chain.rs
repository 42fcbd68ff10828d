//! Chain verification. A role trusts a certificate if it pins it, or if webpki finds a path to one of the role's CAs.

use std::time::Duration;

use keyward_model::Timestamp;
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage};
use x509_parser::prelude::X509Certificate;

use super::crl::RevocationLists;
use super::leaf::{self, Leaf};
use super::role::Role;
use crate::text::quoted;
use keyward_node::tls::client::CHAIN_BYTES_MAX;
use keyward_node::tls::client::CHAIN_LENGTH_MAX;
use keyward_node::tls::client::ClientCertificate;

/// A client's chain whose leaf is within its validity period and in which no certificate is revoked.
pub(super) struct PresentedChain<'a> {
    pub(super) leaf: Leaf<'a>,
    chain: &'a ClientCertificate,
    revoked: &'a RevocationLists,
    now: Timestamp,
}

impl<'a> PresentedChain<'a> {
    pub(super) fn new(
        chain: Option<&'a ClientCertificate>,
        revoked: &'a RevocationLists,
        now: Timestamp,
    ) -> Result<Self, String> {
        let chain = chain.ok_or_else(|| {
            format!(
                "the connection has no client certificate: none was sent, a proxy ends TLS, listen.client_certificates is off, \
                 or the chain has more than {CHAIN_LENGTH_MAX} certificates or {CHAIN_BYTES_MAX} bytes"
            )
        })?;
        let presented = Self { leaf: Leaf::parse(chain.leaf())?, chain, revoked, now };
        presented.check_current(&presented.leaf.parsed)?;
        for intermediate in chain.intermediates() {
            revoked.check(&leaf::parse(intermediate)?)?;
        }
        Ok(presented)
    }

    /// Returns whether the role pins exactly this certificate.
    pub(super) fn is_pinned_by(&self, role: &Role) -> bool {
        role.trusted().first() == Some(self.chain.leaf())
    }

    /// Checks that the role permits the certificate's names and trusts it.
    pub(super) fn check(&self, role: &Role) -> Result<(), String> {
        role.permits(&self.leaf)?;
        if self.is_pinned_by(role) {
            return Ok(());
        }
        let mut cause = None;
        for (at, der) in role.trusted().iter().enumerate() {
            let authority = leaf::parse(der)?;
            if !authority.is_ca() && at == 0 {
                return Err("it trusts a single certificate, and this is another one".into());
            }
            if !authority.is_ca() {
                continue;
            }
            // webpki does not check the validity period of a trust anchor.
            match self.find_path(der).map(|()| self.check_current(&authority)) {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => cause = Some(why),
                Err(Error::UnknownIssuer) => {}
                Err(error) => cause = cause.or_else(|| Some(describe_error(&error))),
            }
        }
        Err(cause.unwrap_or_else(|| {
            let issuer = quoted(&self.leaf.parsed.issuer().to_string());
            format!("the issuer {issuer} is not trusted, or an intermediate certificate was not sent")
        }))
    }

    fn find_path(&self, authority: &CertificateDer<'_>) -> Result<(), Error> {
        let (anchors, leaf) =
            ([webpki::anchor_from_trusted_cert(authority)?], EndEntityCert::try_from(self.chain.leaf())?);
        // Both parsers must find the same key, since the handshake proved possession of only one.
        if leaf.subject_public_key_info().as_ref() != self.leaf.parsed.public_key().raw {
            return Err(Error::BadDer);
        }
        let now = UnixTime::since_unix_epoch(Duration::from_secs(self.now.seconds().unsigned_abs()));
        let (algorithms, usage) = (webpki::ALL_VERIFICATION_ALGS, KeyUsage::client_auth());
        leaf.verify_for_usage(algorithms, &anchors, self.chain.intermediates(), now, usage, None, None).map(drop)
    }

    fn check_current(&self, certificate: &X509Certificate<'_>) -> Result<(), String> {
        let (validity, subject) = (certificate.validity(), || quoted(&certificate.subject().to_string()));
        if self.now.seconds() > validity.not_after.timestamp() {
            return Err(format!("the certificate {} expired at {}", subject(), validity.not_after));
        }
        if self.now.seconds() < validity.not_before.timestamp() {
            return Err(format!("the certificate {} is not valid before {}", subject(), validity.not_before));
        }
        self.revoked.check(certificate)
    }
}

fn describe_error(error: &Error) -> String {
    match error {
        Error::UnsupportedCertVersion => {
            "the certificate is X.509 version 1; issue it with extendedKeyUsage=clientAuth".into()
        }
        Error::RequiredEkuNotFoundContext(_) => "the extended key usage lacks clientAuth".into(),
        Error::CaUsedAsEndEntity => "the certificate is a CA certificate; issue it with CA:FALSE".into(),
        Error::CertExpired { .. } | Error::CertNotValidYet { .. } => {
            "an intermediate certificate has expired or is not valid yet".into()
        }
        other => format!("the chain is not valid: {other}"),
    }
}
