//! The client's TLS configuration, shared by the CLI and the load generator.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use keyward_trust::{Authorities, Level, Verifier};
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::error::Error;
use crate::files::read_text;

/// Which certificates to accept. A trusted certificate is also accepted as the server's own, as when it is self-signed.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Certificates trusted by the operating system.
    System,
    /// Only certificates signed by a CA in this PEM file.
    File(String),
    /// Certificates signed by a CA in this PEM file or trusted by the operating system.
    FileOrSystem(String),
    /// Only certificates signed by a CA in the PEM files of this directory.
    Directory(String),
    /// Only certificates signed by a CA in this PEM text.
    Text(String),
    /// Certificates signed by a CA in this PEM text or trusted by the operating system.
    TextOrSystem(String),
    /// Any certificate. This protects against eavesdropping, but not against impersonation of the server.
    SkipVerify,
}

impl Trust {
    /// Also accepts the certificates that the operating system trusts.
    ///
    /// # Errors
    /// The directory of the authorities cannot be read.
    pub fn or_system(self) -> Result<Self, Error> {
        Ok(match self {
            Self::File(path) => Self::FileOrSystem(path),
            Self::Text(pem) => Self::TextOrSystem(pem),
            Self::Directory(path) => {
                Self::TextOrSystem(String::from_utf8_lossy(&read_all(Path::new(&path))?).into_owned())
            }
            Self::System | Self::FileOrSystem(_) | Self::TextOrSystem(_) | Self::SkipVerify => self,
        })
    }
}

/// A client certificate and its key, as PEM files.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate, followed by its chain.
    pub certificate: String,
    /// Its private key.
    pub key: String,
}

/// Builds the TLS configuration.
///
/// # Errors
/// A file cannot be read or lacks the expected PEM content.
pub fn configure(trust: &Trust, identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    configure_for(true, trust, identity)
}

/// Without `uses_tls`, the system's authorities are not trusted: reading them is slow, and a container may have none.
pub(crate) fn configure_for(uses_tls: bool, trust: &Trust, identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Local(format!("cannot set up TLS: {error}")))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier(uses_tls, trust, &provider)?);
    let Some(identity) = identity else { return Ok(builder.with_no_client_auth()) };
    let unreadable = |path: &str, error: &dyn std::fmt::Display| {
        Error::Local(format!("cannot use the client certificate in `{path}`: {error}"))
    };
    let text = |path: &str| read_pem(path).map_err(|error| unreadable(path, &error));
    let chain = CertificateDer::pem_slice_iter(text(&identity.certificate)?.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| unreadable(&identity.certificate, &error))?;
    let key = PrivateKeyDer::from_pem_slice(text(&identity.key)?.as_bytes())
        .map_err(|error| unreadable(&identity.key, &error))?;
    builder.with_client_auth_cert(chain, key).map_err(|error| unreadable(&identity.certificate, &error))
}

fn verifier(uses_tls: bool, trust: &Trust, provider: &CryptoProvider) -> Result<Arc<dyn ServerCertVerifier>, Error> {
    let parse =
        |pem: &[u8], name: &str| Authorities::from_pem(pem).map_err(|error| Error::Local(format!("`{name}` {error}")));

    let authorities = match trust {
        Trust::System if !uses_tls => Authorities::none(),
        Trust::System => return Ok(Arc::new(Verifier::new(system_authorities()?, Level::Name, provider))),
        Trust::File(path) | Trust::FileOrSystem(path) => parse(&read_authority(path)?, path)?,
        Trust::Directory(path) => parse(&read_all(Path::new(path))?, path)?,
        Trust::Text(pem) | Trust::TextOrSystem(pem) => parse(pem.as_bytes(), "the given authority")?,
        Trust::SkipVerify => return Ok(Arc::new(Verifier::new(Authorities::none(), Level::Signature, provider))),
    };
    if matches!(trust, Trust::FileOrSystem(_) | Trust::TextOrSystem(_)) {
        return Ok(Arc::new(Verifier::new(authorities, Level::Name, provider).or_system()));
    }
    Ok(authorities.into_verifier(provider))
}

/// A command makes several clients at once, and reading these takes longer than its requests. A later client reads them
/// again, so that a program that runs for long sees changes.
fn system_authorities() -> Result<Arc<Authorities>, Error> {
    const FRESH: Duration = Duration::from_secs(1);
    static LAST: Mutex<Option<(Instant, Arc<Authorities>)>> = Mutex::new(None);

    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, authorities)) = last.as_ref().filter(|(read_at, _)| read_at.elapsed() < FRESH) {
        return Ok(Arc::clone(authorities));
    }
    let authorities = Arc::new(Authorities::none().with_system().map_err(|error| Error::Local(error.to_string()))?);
    *last = Some((Instant::now(), Arc::clone(&authorities)));
    Ok(authorities)
}

fn read_pem(path: &str) -> io::Result<Zeroizing<String>> {
    let bytes = Zeroizing::new(crate::files::read(Path::new(path))?);
    crate::files::pem::decode(&bytes).map_err(io::Error::other)
}

fn read_authority(path: &str) -> Result<Vec<u8>, Error> {
    let path = Path::new(path);
    let unreadable = |error: io::Error| Error::file(path, "cannot read the authority", &error);
    let bytes = crate::files::read(path).map_err(unreadable)?;
    match crate::files::pem::decode(&bytes) {
        Ok(text) => Ok(text.as_bytes().to_vec()),
        // The comments of a bundle may be in any encoding.
        Err(_) if Authorities::from_pem(&bytes).is_ok() => Ok(bytes),
        Err(why) => Err(unreadable(io::Error::other(why))),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    // A CA directory may contain binary files.
    let read = read_text(path).map(String::into_bytes).or_else(|_| crate::files::read(path));
    read.map_err(|error| Error::file(path, "cannot read the authority", &error))
}

/// Concatenates all files in a directory. The PEM parser later skips other content.
fn read_all(dir: &Path) -> Result<Vec<u8>, Error> {
    let unreadable = |error: io::Error| Error::file(dir, "cannot read the authorities in", &error);
    let mut paths = fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>())
        .map_err(unreadable)?;
    paths.retain(|path| path.is_file());
    paths.sort();

    let mut pem = Vec::new();
    for path in paths {
        pem.extend(read(&path)?);
        pem.push(b'\n');
    }

    Ok(pem)
}
