//! Describes a mount's certificates to reports, alerts and incidents.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{Certificate, Certificates, KeyHolder, Kind, Page, Revocation};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use serde_json::json;

use super::stored::{self, CERTS, StoredCertificate};
use crate::authority::{Authority, DEFAULT, Issuer};
use crate::role::{ROLES, Role};
use crate::x509::{self, der, oid};

pub(crate) static DECLARATION: Certificates = Certificates {
    list_route: "certs/",
    issuers,
    page,
    unrecorded_roles: |worker, mount| roles(worker, mount, &|name, role| role.no_store.then_some(name)),
    revocation: |found| Some(Revocation { path: "revoke".into(), body: json!({ "serial_number": found.serial }) }),
    is_revoked,
    enrolments: crate::acme::enrolments,
};

fn is_revoked(worker: &Worker, mount: Id, serial: &[u8], key: &[u8]) -> Result<bool, Refusal> {
    let Some(found) = stored::find(worker, mount, serial)? else { return Ok(false) };
    Ok(found.revoked.is_some() && stored::parse(&found.der)?.public_key().raw == key)
}

fn issuers(worker: &Worker, mount: Id) -> Result<Vec<Certificate>, Refusal> {
    let authority = Authority::find(worker, mount)?;
    let mut references = roles(worker, mount, &|_, role| Some(role.issuer_ref.clone()))?;
    references.push(DEFAULT.to_owned());
    let selected = references.iter().filter_map(|reference| authority.issuer(reference).ok());
    let in_use: Vec<&Issuer> = selected.clone().flat_map(|issuer| authority.chain(issuer)).collect();
    let authorities = authorities(worker)?;
    let ancestry = Ancestry::of(worker, &authority, &authorities)?;
    let is_trusted = |issuer: &&Issuer| !ancestry.is_revoked(&issuer.certificate);
    let successors = selected.filter(is_trusted).flat_map(|issuer| authority.chain(issuer)).filter(is_trusted);
    let last_end = successors.map(|issuer| issuer.certificate.not_after).max();
    let mut all = Vec::new();
    for issuer in &authority.issuers {
        let own = &issuer.certificate;
        let is_outlasted = last_end > Some(own.not_after);
        all.push(Certificate {
            is_revoked: issuer.revoked.is_some(),
            is_superseded: is_outlasted && in_use.iter().all(|used| used.id != issuer.id),
            requester: stored::find(worker, mount, &own.serial)?.and_then(|found| found.requester),
            ..describe(own)
        });
    }
    Ok(all)
}

fn page(worker: &Worker, mount: Id, after: Option<&[u8]>) -> Result<Page, Refusal> {
    let authority = Authority::find(worker, mount)?;
    let authorities = authorities(worker)?;
    let ancestry = Ancestry::of(worker, &authority, &authorities)?;
    Page::of_folder(worker, mount, CERTS, after, &mut |body| {
        let StoredCertificate { der, role, requester, revoked, .. } = StoredCertificate::decode(body)?;
        let parsed = x509::Certificate::from_der(&der).map_err(Refusal::internal)?;
        // A root that was deleted from the mount needs no successor.
        let is_superseded = parsed.is_ca && parsed.is_self_issued();
        let has_revoked_issuer = ancestry.has_revoked_issuer(&parsed);
        let is_own = parsed.is_ca && authority.issuers.iter().any(|issuer| issuer.certificate.der == der);
        let found = Certificate {
            role,
            requester,
            is_revoked: revoked.is_some(),
            is_superseded,
            has_revoked_issuer,
            key_holder: key_holder(&parsed, &authorities),
            ..describe(&parsed)
        };
        Ok((!is_own).then_some(found))
    })
}

fn key_holder(certificate: &x509::Certificate, authorities: &[(Id, Arc<Authority>)]) -> KeyHolder {
    if certificate.is_ca {
        let mut keys = authorities.iter().filter_map(|(_, authority)| authority.key_for(&certificate.public_key));
        return if keys.any(|key| key.is_internal) { KeyHolder::ThisServer } else { KeyHolder::Service };
    }
    let server_auth = der::oid(oid::SERVER_AUTH);
    let usages = certificate.extensions.iter().find(|extension| extension.id == oid::EXTENDED_KEY_USAGE);
    let may_serve = usages.is_none_or(|it| it.value.windows(server_auth.len()).any(|usage| usage == server_auth));
    let names = &certificate.names;
    let has_address = !(names.dns.is_empty() && names.ips.is_empty() && names.uris.is_empty());
    if may_serve && has_address { KeyHolder::Service } else { KeyHolder::Requester }
}

fn authorities(worker: &Worker) -> Result<Vec<(Id, Arc<Authority>)>, Refusal> {
    let tables = worker.tables()?;
    let mounts = tables.mounts.iter().filter(|mount| mount.kind == crate::KIND && mount.closed.is_none());
    mounts.map(|mount| Ok((mount.id, Authority::find(worker, mount.id)?))).collect()
}

/// The issuers of a mount, and those above them in any mount.
struct Ancestry<'a> {
    all: Vec<&'a x509::Certificate>,
    /// Those that were revoked in any mount, and those below them.
    revoked: Vec<&'a x509::Certificate>,
}

impl<'a> Ancestry<'a> {
    fn of(worker: &Worker, own: &'a Authority, authorities: &'a [(Id, Arc<Authority>)]) -> Result<Self, Refusal> {
        let mut found = Self { all: own.issuers.iter().map(|it| &it.certificate).collect(), revoked: Vec::new() };
        let mut next = 0;
        while let Some(certificate) = found.all.get(next).copied() {
            let mut is_revoked = false;
            for (mount, authority) in authorities {
                let record = stored::find(worker, *mount, &certificate.serial)?;
                is_revoked |= record.is_some_and(|it| it.revoked.is_some() && it.der == certificate.der);
                for Issuer { certificate: other, revoked, .. } in &authority.issuers {
                    is_revoked |= revoked.is_some() && other.der == certificate.der;
                    if names_issuer(certificate, other) && found.all.iter().all(|it| it.der != other.der) {
                        found.all.push(other);
                    }
                }
            }
            found.revoked.extend(is_revoked.then_some(certificate));
            next += 1;
        }
        while let Some(below) =
            found.all.iter().copied().find(|it| !found.is_revoked(it) && found.has_revoked_issuer(it))
        {
            found.revoked.push(below);
        }
        Ok(found)
    }

    fn is_revoked(&self, issuer: &x509::Certificate) -> bool {
        self.revoked.iter().any(|it| it.der == issuer.der)
    }

    /// Whether all issuers that the certificate names are revoked.
    fn has_revoked_issuer(&self, certificate: &x509::Certificate) -> bool {
        let mut signers = self.all.iter().filter(|it| names_issuer(certificate, it)).peekable();
        signers.peek().is_some() && signers.all(|it| self.is_revoked(it))
    }
}

/// Signatures would take too long to check.
fn names_issuer(certificate: &x509::Certificate, issuer: &x509::Certificate) -> bool {
    let key_id = &certificate.authority_key_id;
    issuer.subject == certificate.issuer && (key_id.is_empty() || issuer.key_id == *key_id)
}

fn roles(worker: &Worker, mount: Id, pick: &dyn Fn(String, &Role) -> Option<String>) -> Result<Vec<String>, Refusal> {
    let mut picked = Vec::new();
    for name in ROLES.names(worker, mount)? {
        picked.extend(Role::find(worker, mount, &name)?.and_then(|role| pick(name, &role)));
    }
    Ok(picked)
}

fn describe(certificate: &x509::Certificate) -> Certificate {
    Certificate {
        serial: x509::colon_hex(&certificate.serial),
        kind: if certificate.is_ca { Kind::Issuer } else { Kind::Leaf },
        names: certificate.names.texts(),
        role: None,
        not_before: Timestamp(0).plus_seconds(certificate.not_before),
        not_after: Timestamp(0).plus_seconds(certificate.not_after),
        is_revoked: false,
        is_superseded: false,
        has_revoked_issuer: false,
        key_holder: KeyHolder::Service,
        requester: None,
    }
}
