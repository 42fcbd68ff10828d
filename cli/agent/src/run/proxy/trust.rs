//! Collects the certificate authorities that the program's clients trusted before, so that they go on trusting them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_platform::files::is_public;
use keyward_sdk::{describe_io, files};
use keyward_trust::Authorities;

use super::environment::Inherited;
use crate::run::Reporter;

/// The variables that name a bundle: for OpenSSL, Python, httpx and Go; curl; requests; Node; AWS; pip; gRPC; Cargo; Deno;
/// Google's clients; Nix; and Git.
pub(super) const VARIABLES: [&str; 13] = [
    "SSL_CERT_FILE",
    "CURL_CA_BUNDLE",
    "REQUESTS_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "AWS_CA_BUNDLE",
    "PIP_CERT",
    "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH",
    "CARGO_HTTP_CAINFO",
    "DENO_CERT",
    "HTTPLIB2_CA_CERTS",
    "CLOUDSDK_CORE_CUSTOM_CA_CERTS_FILE",
    "NIX_SSL_CERT_FILE",
    GIT_VARIABLE,
];
pub(super) const GIT_VARIABLE: &str = "GIT_SSL_CAINFO";
/// Names the settings that Wget reads before the user's. Built with GnuTLS, it ignores all of `VARIABLES`.
pub(super) const WGET_VARIABLE: &str = "SYSTEM_WGETRC";
/// The system's bundle on common distributions. With `SSL_CERT_FILE` set, most clients still trust it.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The system's authorities and those that a variable names, in PEM form.
pub(super) fn authorities(inherited: Inherited<'_>, reporter: &mut dyn Reporter) -> String {
    let mut found: Vec<_> = Authorities::none().with_system().into_iter().collect();
    let mut paths = BTreeSet::new();
    for name in VARIABLES {
        let Some(path) = inherited(name).filter(|path| !path.is_empty() && paths.insert(path.clone())) else {
            continue;
        };
        match read(Path::new(&path)) {
            Ok(authorities) => found.push(authorities),
            Err(cause) => reporter.report(&format!("{name} is ignored: `{}`: {cause}", path.display())),
        }
    }

    found.extend(SYSTEM_BUNDLES.iter().find_map(|path| read(Path::new(path)).ok()));
    let certificates: BTreeSet<&[u8]> = found.iter().flat_map(Authorities::certificates).map(|der| &der[..]).collect();
    let mut pem = String::new();
    for der in certificates {
        let lines: Vec<_> = der.chunks(48).map(|chunk| STANDARD.encode(chunk)).collect();
        pem.push_str(&format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")));
    }

    pem
}

/// The system's settings of Wget. `None` if not everybody may read them: they may hold a password.
pub(super) fn wget_settings(inherited: Inherited<'_>) -> Option<String> {
    let path = inherited(WGET_VARIABLE).unwrap_or_else(|| "/etc/wgetrc".into());
    match fs::metadata(&path) {
        Ok(metadata) if !is_public(&metadata) => None,
        Ok(_) => files::read_text(Path::new(&path)).ok(),
        Err(_) => Some(String::new()),
    }
}

/// Reads a file or, as requests allows, a directory.
fn read(path: &Path) -> Result<Authorities, String> {
    let pem = match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files::read(&entry.path())).collect::<Vec<_>>().join(&b'\n'),
        Err(_) => files::read(path).map_err(|error| describe_io(&error))?,
    };
    Authorities::from_pem(&pem).map_err(|error| format!("it {error}"))
}
