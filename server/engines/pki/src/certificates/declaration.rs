//! Describes a mount's certificates to reports, alerts and incidents.

use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{Certificate, Certificates, Kind, Page, Revocation};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use serde_json::json;

use super::stored::{self, CERTS, StoredCertificate};
use crate::authority::{Authority, DEFAULT, Issuer};
use crate::role::{self, Role};
use crate::{rows, x509};

pub(crate) static DECLARATION: Certificates = Certificates {
    list_route: "certs/",
    issuers,
    page,
    unrecorded_roles: |worker, mount| roles(worker, mount, &|name, role| role.no_store.then_some(name)),
    revocation: |found| Some(Revocation { path: "revoke".into(), body: json!({ "serial_number": found.serial }) }),
    enrolments: crate::acme::enrolments,
};

fn issuers(worker: &Worker, mount: Id) -> Result<Vec<Certificate>, Refusal> {
    let authority = Authority::find(worker, mount)?;
    let mut references = roles(worker, mount, &|_, role| Some(role.issuer_ref.clone()))?;
    references.push(DEFAULT.to_owned());
    let selected = references.iter().filter_map(|reference| authority.issuer(reference).ok());
    let in_use: Vec<&Issuer> = selected.flat_map(|issuer| authority.chain(issuer)).collect();
    let mut all = Vec::new();
    for issuer in &authority.issuers {
        let own = &issuer.certificate;
        let is_outlasted = in_use.iter().any(|it| it.revoked.is_none() && it.certificate.not_after > own.not_after);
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
    let revoked_ids = revoked_issuers(worker, &authority)?;
    Page::of_folder(worker, mount, CERTS, after, &mut |body| {
        let StoredCertificate { der, role, requester, revoked, .. } = StoredCertificate::decode(body)?;
        let parsed = x509::Certificate::from_der(&der).map_err(Refusal::internal)?;
        // A root that was deleted from the mount needs no successor. A leaf with this mark replaces no other.
        let is_superseded =
            if parsed.is_ca { parsed.is_self_issued() } else { is_only_from(&authority, &revoked_ids, &parsed) };
        let is_own = parsed.is_ca && authority.issuers.iter().any(|issuer| issuer.certificate.der == der);
        let found = Certificate { role, requester, is_revoked: revoked.is_some(), is_superseded, ..describe(&parsed) };
        Ok((!is_own).then_some(found))
    })
}

/// The issuers that were revoked, here or in the mount that signed them, and those below them.
fn revoked_issuers(worker: &Worker, authority: &Authority) -> Result<Vec<Id>, Refusal> {
    let (tables, mut ids) = (worker.tables()?, Vec::<Id>::new());
    for issuer in &authority.issuers {
        let (own, mut is_revoked) = (&issuer.certificate, issuer.revoked.is_some());
        for mount in tables.mounts.iter().filter(|mount| mount.kind == crate::KIND) {
            let found = stored::find(worker, mount.id, &own.serial)?;
            is_revoked |= found.is_some_and(|found| found.revoked.is_some() && found.der == own.der);
        }
        ids.extend(is_revoked.then_some(issuer.id));
    }
    while let Some(below) =
        authority.issuers.iter().find(|it| !ids.contains(&it.id) && is_only_from(authority, &ids, &it.certificate))
    {
        ids.push(below.id);
    }
    Ok(ids)
}

/// Whether all issuers that the certificate names are among `ids`. Signatures would take too long to check.
fn is_only_from(authority: &Authority, ids: &[Id], certificate: &x509::Certificate) -> bool {
    let key_id = &certificate.authority_key_id;
    let named = authority.issuers.iter().filter(|it| it.certificate.subject == certificate.issuer);
    let mut signers = named.filter(|it| key_id.is_empty() || it.certificate.key_id == *key_id).peekable();
    signers.peek().is_some() && signers.all(|it| ids.contains(&it.id))
}

fn roles(worker: &Worker, mount: Id, pick: &dyn Fn(String, &Role) -> Option<String>) -> Result<Vec<String>, Refusal> {
    let mut picked = Vec::new();
    for name in rows::list(worker, mount, role::FOLDER)? {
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
        requester: None,
    }
}
