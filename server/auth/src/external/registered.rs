//! The sessions that registered workloads would get, for questions about their rights.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::identity::external::denied;
use keyward_core::identity::token::Session;
use keyward_core::runtime::worker::Worker;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::entries::Entry as _;
use super::keys::Location;
use super::spiffe_id::{SCHEME, SpiffeId};
use super::{sessions, svid};

/// The way in which an issuer of access tokens names its callers.
#[derive(Debug)]
pub struct IssuerNames {
    /// Its name below `sys/oauth/issuers`.
    pub name: String,
    /// Its `iss`.
    pub issuer: String,
    /// The text before a subject in rules and reports.
    pub prefix: String,
    /// The accessor of the auth mount at which its callers have aliases; may be empty.
    pub entity_mount: String,
    /// Whether those aliases are the subjects.
    pub alias_is_subject: bool,
}

/// The configured issuers. None of them is called.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn issuers(worker: &Worker) -> Result<Vec<IssuerNames>, Refusal> {
    let trusted = sessions::trusted(worker)?;
    let names = trusted.issuers.iter().map(|(entry, _)| IssuerNames {
        name: entry.name.clone(),
        issuer: entry.settings.issuer.clone(),
        prefix: entry.settings.subject_prefix.clone().unwrap_or_default(),
        entity_mount: entry.settings.entity_mount_accessor.clone(),
        alias_is_subject: entry.settings.entity_claim == entry.settings.profile.subject(),
    });
    Ok(names.collect())
}

/// Whether an issuer or a registered workload may give a caller a name that begins with `start`.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn may_name_with(worker: &Worker, start: &str) -> Result<bool, Refusal> {
    let may_continue = |fixed: &str| !fixed.is_empty() && (fixed.starts_with(start) || start.starts_with(fixed));
    let trusted = sessions::trusted(worker)?;
    let mut principals = trusted.workloads.iter().filter_map(|entry| entry.settings.principal.split('{').next());
    Ok(principals.any(may_continue) || issuers(worker)?.iter().any(|issuer| may_continue(&issuer.prefix)))
}

/// The path of the workload that an SVID with this URI would be.
pub(crate) fn workload_of(worker: &Worker, uri: &str) -> Result<Option<String>, Refusal> {
    let trusted = sessions::trusted(worker)?;
    let registered = SpiffeId::parse(uri).and_then(|id| svid::registration(&trusted, id, uri).ok());
    Ok(registered.map(|(workload, _)| format!("sys/spiffe/workloads/{}", workload.name)))
}

/// The paths of the trust domains that have such an authority, or whose bundle is fetched and may have one.
pub(crate) fn domains_trusting(worker: &Worker, is_meant: &dyn Fn(&[u8]) -> bool) -> Result<Vec<String>, Refusal> {
    let mut paths = Vec::new();
    for (domain, _) in &sessions::trusted(worker)?.domains {
        let may_trust = match domain.settings.location() {
            Some(Location::BundlePem(pem)) => {
                CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().any(|der| is_meant(&der))
            }
            _ => true,
        };
        paths.extend(may_trust.then(|| format!("sys/spiffe/trust-domains/{}", domain.name)));
    }
    Ok(paths)
}

/// The sessions of new SVIDs with this SPIFFE ID, or with this name in rules. They cannot authenticate anybody.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn registered_sessions(worker: &Worker, name: &str) -> Result<Vec<Arc<Session>>, Refusal> {
    let trusted = sessions::trusted(worker)?;
    let now = worker.app.barrier.effective_now();
    let by_name = trusted
        .workloads
        .iter()
        .filter_map(|entry| id_with_name(entry.settings.template()?, &entry.settings.principal, name));
    let mut uris: Vec<String> = if name.starts_with(SCHEME) { vec![name.to_owned()] } else { by_name.collect() };
    uris.sort_unstable();
    uris.dedup();

    let mut sessions = Vec::new();
    for uri in &uris {
        let Some(id) = SpiffeId::parse(uri).filter(|id| trusted.has_domain(id.domain)) else { continue };
        let Ok(registration) = svid::registration(&trusted, id, uri) else { continue };
        let token = svid::token(worker, registration, (id, uri), "", (now, now))?;
        // A registration with fewer placeholders may give this ID another name.
        if (uri == name || token.display_name == name) && denied::cause(worker, &token)?.is_none() {
            sessions.push(Arc::new(Session::new([0; 32], token, Vec::new())));
        }
    }

    Ok(sessions)
}

/// An ID of `template` for which `principal` becomes `name`. A placeholder ends at the first match of the text after it.
fn id_with_name(template: SpiffeId<'_>, principal: &str, name: &str) -> Option<String> {
    let mut path = template.path.to_owned();
    let mut pattern = principal;
    let mut rest = name;
    while let Some(start) = pattern.find('{') {
        rest = rest.strip_prefix(&pattern[..start])?;
        let (placeholder, after) = pattern[start..].split_at(pattern[start..].find('}')? + 1);
        let following = after.split('{').next().unwrap_or_default();
        let (value, remainder) = rest.split_at(if following.is_empty() { rest.len() } else { rest.find(following)? });

        path = path.replace(placeholder, value);
        pattern = after;
        rest = remainder;
    }

    if principal.is_empty() || pattern != rest {
        return None;
    }
    Some(format!("{SCHEME}{}/{path}", template.domain))
}
