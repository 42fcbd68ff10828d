//! The TLS configuration of a sink, from the files that its section names.

use std::path::Path;
use std::sync::Arc;

use keyward_model::Secret;
use keyward_node::files::read_text;
use keyward_trust::Authorities;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::sink::{Cause, Failure};

/// The TLS settings of a section.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TlsFiles<'a> {
    /// The section's name, for messages.
    pub(crate) section: &'static str,
    /// Replaces the system's authorities.
    pub(crate) ca_file: Option<&'a Path>,
    pub(crate) cert_file: Option<&'a Path>,
    pub(crate) key_file: Option<&'a Path>,
}

impl TlsFiles<'_> {
    /// Reads the files. Without `is_used`, a machine that has no authorities is no error.
    pub(crate) fn load(self, is_used: bool) -> Result<ClientConfig, Failure> {
        let authorities = match self.ca_file {
            Some(path) => Authorities::from_pem(self.read("ca_file", path)?.expose().as_bytes()),
            None if is_used => Authorities::none().with_system(),
            None => Ok(Authorities::none()),
        };
        let authorities = authorities.map_err(|_| match self.ca_file {
            Some(_) => self.invalid("ca_file", "holds no valid certificate in PEM form"),
            None => self.invalid("ca_file", "is needed: this machine has no certificate authorities"),
        })?;

        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = authorities.into_verifier(&provider);
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|_| Cause::Tls)?
            .dangerous() // required for any custom verifier; this one does the full verification
            .with_custom_certificate_verifier(verifier);

        let Some((certificate, key)) = self.cert_file.zip(self.key_file) else {
            return Ok(builder.with_no_client_auth());
        };

        let text = self.read("cert_file", certificate)?;
        let chain = CertificateDer::pem_slice_iter(text.expose().as_bytes()).collect::<Result<Vec<_>, _>>();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        let chain = chain.ok_or_else(|| self.invalid("cert_file", "holds no certificate in PEM form"))?;
        let key = PrivateKeyDer::from_pem_slice(self.read("key_file", key)?.expose().as_bytes())
            .map_err(|_| self.invalid("key_file", "holds no unencrypted private key in PEM form"))?;
        let config = builder.with_client_auth_cert(chain, key);
        config.map_err(|_| self.invalid("key_file", "is not the key of the first certificate in cert_file"))
    }

    /// Reads a PEM file without the indentation that pasting adds.
    fn read(self, setting: &str, path: &Path) -> Result<Secret<String>, Failure> {
        let text = read_text(path).map_err(|error| self.invalid(setting, &format!("cannot be read: {error}")))?;
        Ok(keyward_model::text::pem(Secret::new(text).expose()))
    }

    fn invalid(self, setting: &str, why: &str) -> Failure {
        Cause::Settings.with(format!("{}.{setting} {why}", self.section))
    }
}
