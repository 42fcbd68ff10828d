//! Combines the URL's TLS mode with Vault's TLS fields.

use std::sync::Arc;

use keyward_model::Secret;
use keyward_trust::{Authorities, Defect, Level, Verifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys};

use crate::url::Url;
use crate::{Error, Kind, Settings, Tls};

/// libpq's `sslmode`, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Mode {
    Disable,
    /// TLS without verification if it works, or else plain text.
    Prefer,
    /// TLS without verification.
    Require,
    /// Any name is accepted in a certificate of a trusted authority.
    VerifyCa,
    VerifyFull,
}

/// The TLS configuration of one database.
pub(crate) struct Config {
    pub(crate) mode: Mode,
    /// The name to expect in place of the host's.
    pub(crate) server_name: Option<String>,
    pub(crate) client: ClientConfig,
}

impl Config {
    pub(crate) fn new(settings: &Settings, url: &Url) -> Result<Self, Error> {
        let tls = &settings.tls;
        let identity = identity(&settings.tls)?;
        let has_ca = !tls.ca.trim().is_empty();
        let mode = mode(url, has_ca, identity.is_some(), tls.skip_verify);
        if settings.strict && mode < Mode::VerifyCa {
            return Err(Error::invalid(
                "`strict` allows only verified TLS; set tls_ca, sslmode=verify-full or tls=true",
            ));
        }

        let authorities = match (has_ca, mode >= Mode::VerifyCa) {
            (true, _) => {
                Authorities::from_pem(tls.ca.replace('\0', "").as_bytes()).map_err(|error| format!("tls_ca {error}"))
            }
            (false, true) => Authorities::none().with_system().map_err(|error| format!("{error}; set tls_ca")),
            (false, false) => Ok(Authorities::none()),
        };
        let authorities = authorities.map_err(Error::invalid)?;
        let server_name = Some(tls.server_name.trim().to_owned()).filter(|name| !name.is_empty());
        if server_name.as_deref().is_some_and(|name| ServerName::try_from(name).is_err()) {
            return Err(Error::invalid("tls_server_name is not a host name"));
        }

        let provider = Arc::new(aws_lc_rs::default_provider());
        let level = match mode {
            Mode::VerifyFull => Level::Name,
            Mode::VerifyCa => Level::Chain,
            _ if url.channel_binding == Some(true) => Level::Signature,
            _ => Level::Nothing,
        };
        let mut verifier = Verifier::new(authorities, level, &provider);
        verifier.accepts_old_forms = has_ca;

        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|_| Error::invalid("TLS cannot be set up"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let client = match &identity {
            None => builder.with_no_client_auth(),
            Some(pem) => {
                let pem = pem.expose().as_bytes();
                let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().ok();
                let (Some(chain), Ok(key)) = (chain.filter(|c| !c.is_empty()), PrivateKeyDer::from_pem_slice(pem))
                else {
                    return Err(Error::invalid("the client certificate and its unencrypted key must both be PEM"));
                };

                let unusable = |why| Error::invalid(format!("the client certificate cannot be used: {why}"));
                let key = aws_lc_rs::sign::any_supported_type(&key);
                let pair =
                    CertifiedKey::new(chain, key.map_err(|_| unusable("its key is of an unsupported type or size"))?);

                // Other errors are for the server to judge, which accepts X.509 version 1.
                if pair.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
                    return Err(unusable("it does not belong to the key"));
                }
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
            }
        };
        Ok(Self { mode, server_name, client })
    }
}

/// The cause of a failed handshake and its remedy, as a clause about the server.
pub(crate) fn explain(error: &rustls::Error) -> &'static str {
    use rustls::{CertificateError as E, Error};
    match error {
        Error::InvalidCertificate(bad) if *bad == E::UnknownIssuer || Defect::of(bad) == Some(Defect::Version1) => {
            "its certificate is not from a trusted authority; give the certificate of its issuer as tls_ca"
        }
        Error::InvalidCertificate(E::NotValidForName | E::NotValidForNameContext { .. }) => {
            "its certificate is for another host; set tls_server_name, or check only the authority with \
             sslmode=verify-ca (PostgreSQL) or tls=verify-ca (MySQL)"
        }
        Error::InvalidCertificate(
            E::Expired | E::ExpiredContext { .. } | E::NotValidYet | E::NotValidYetContext { .. },
        ) => "its certificate has expired or is not valid yet",
        Error::InvalidCertificate(other) => Defect::of(other).map_or(
            "its certificate cannot be verified: it is malformed, or signed by another key than that of tls_ca",
            Defect::text,
        ),
        Error::AlertReceived(_) => {
            "it ended the TLS handshake: it may need another client certificate, or lack TLS 1.2 with ECDHE"
        }
        _ => "it does not speak TLS 1.2 with ECDHE, or TLS 1.3",
    }
}

/// The TLS fields turn TLS on, and an authority turns verification on.
fn mode(url: &Url, has_ca: bool, has_identity: bool, skip_verify: bool) -> Mode {
    let mode = match (url.kind, url.tls) {
        (_, Some(Mode::VerifyCa)) => Mode::VerifyCa,
        // In Vault the fields replace the DSN's `tls`.
        (Kind::MySql, _) if has_ca || has_identity => Mode::VerifyFull,
        (_, None) if has_ca => Mode::VerifyFull,
        (_, Some(Mode::Prefer | Mode::Require)) if has_ca => Mode::VerifyCa,
        (_, None | Some(Mode::Prefer)) if has_identity => Mode::Require,
        (_, mode) => mode.unwrap_or(Mode::Prefer),
    };
    if skip_verify { mode.min(Mode::Require) } else { mode }
}

/// Returns the client's certificates and key in one PEM text.
fn identity(tls: &Tls) -> Result<Option<Secret<String>>, Error> {
    let [both, key] =
        [&tls.certificate_key, &tls.private_key].map(|field| field.as_ref().map_or("", |s| s.expose().trim()));
    let parts = match (both, tls.certificate.trim(), key) {
        ("", "", "") => return Ok(None),
        (both, "", "") => [both, ""],
        ("", certificate, key) if !certificate.is_empty() && !key.is_empty() => [certificate, key],
        _ => return Err(Error::invalid("give either tls_certificate and private_key, or tls_certificate_key")),
    };
    let joined = Secret::new(parts.join("\n"));
    Ok(Some(keyward_model::text::pem(joined.expose())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_mysql_generated_can_be_joined() {
        let tls = Tls { certificate_key: Some(Secret::new("certificate\n\0key\n\0".to_owned())), ..Tls::default() };
        assert_eq!(identity(&tls).unwrap().unwrap().expose().trim(), "certificate\nkey");
    }
}
