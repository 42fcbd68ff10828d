//! `crls/<name>`: revocation lists. The signature of one that an administrator uploads is not checked.

use std::collections::BTreeSet;

use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::certificates::{CertificateId, Certificates, RevocationStatus};
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Prepared, state_of};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::SecretBytes;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use x509_parser::num_bigint::BigUint;

use super::certificate::Certificate;
use super::crl_source::Source;
use crate::entries;
use crate::entries::Entry;
use crate::import::prepared;
use crate::logins::meta;
use crate::text::{check_name, pem};

/// The serial numbers of a CRL, in decimal. As in OpenBao, they apply to every CA of the mount.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Crl {
    pub(super) serials: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<Source>,
}

/// All CRLs of a mount, by name, and the revocations of the tenant's own authorities.
pub(super) struct RevocationLists<'a> {
    worker: &'a Worker,
    lists: Vec<entries::Named<Crl>>,
}

impl Entry for Crl {
    const FOLDER: &'static str = "crls";
    const METADATA_KEY: Option<&'static str> = None;

    const PARAMETERS: &'static [Field] = &[Field::captured("name"), Field::text("crl"), Field::text("url").restricts()];

    fn update(&mut self, params: &Params<'_>, _: &Mount, _: &str) -> Result<Vec<String>, Refusal> {
        *self = Self::default();
        if !params.text("url")?.is_empty() {
            // The handler has fetched the list, and adds it.
            return Ok(Vec::new());
        }

        let text = pem(&params.text("crl")?);
        let unreadable = || Refusal::malformed("failed to parse CRL: give it in 'crl', as PEM");
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
        for der in lists.ok().filter(|lists| !lists.is_empty()).ok_or_else(unreadable)? {
            let (_, list) = x509_parser::parse_x509_crl(&der).map_err(|_| unreadable())?;
            self.serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.serial().to_string()));
        }

        Ok(Vec::new())
    }

    fn to_response(&self) -> Value {
        let serials: Map<_, _> = self.serials.iter().map(|serial| (serial.clone(), json!({}))).collect();
        json!({ "cdp": self.source.as_ref().map(Source::describe), "serials": serials })
    }

    fn missing(name: &str) -> Option<Refusal> {
        Some(Refusal::malformed(format!("no such CRL {name}")))
    }
}

impl<'a> RevocationLists<'a> {
    pub(super) fn of(worker: &'a Worker, mount: &Mount) -> Result<Self, Refusal> {
        Ok(Self { worker, lists: entries::all(worker, mount)? })
    }

    /// Rejects a revoked certificate.
    pub(super) fn check(&self, certificate: &Certificate<'_>) -> Result<(), String> {
        if let Some(name) = self.list_with(&certificate.parsed.serial.to_string()) {
            return Err(format!("{} is revoked by crls/{name}", certificate.subject()));
        }

        // An outdated list may lack a revocation, so it refuses all certificates that it covers.
        let now_s = self.worker.app.barrier.now().seconds();
        for (name, list) in &self.lists {
            if list.source.as_ref().is_some_and(|source| source.is_outdated_for(certificate, now_s)) {
                return Err(format!("crls/{name} has expired or was never fetched, and its url gives no usable list"));
            }
        }

        match mount_with(self.worker, certificate.id(), RevocationStatus::Revoked).map_err(|why| why.to_string())? {
            Some(path) => Err(format!("{} or an issuer above it is revoked by {path}", certificate.subject())),
            None => Ok(()),
        }
    }

    /// Whether the certificate with which a token logged in is revoked.
    pub(super) fn has_certificate_of(&self, token: &Token) -> Result<bool, Refusal> {
        let member = |name: &str| meta(token, name).unwrap_or_default();
        let decimal = member("serial_number");
        let Ok(serial) = decimal.parse::<BigUint>() else { return Ok(false) };
        let key_id = hex::decode(member("authority_key_id").replace(':', "")).unwrap_or_default();
        let id = CertificateId { serial: &serial.to_bytes_be(), authority_key_id: &key_id, der: None };
        Ok(self.list_with(decimal).is_some() || mount_with(self.worker, id, RevocationStatus::Revoked)?.is_some())
    }

    /// Returns the name of a CRL that contains this serial number.
    fn list_with(&self, serial: &str) -> Option<&str> {
        self.lists.iter().find(|(_, list)| list.serials.contains(serial)).map(|(name, _)| name.as_str())
    }
}

/// The path of an engine of the tenant that gives the certificate this status.
pub(super) fn mount_with(
    worker: &Worker,
    id: CertificateId<'_>,
    status: RevocationStatus,
) -> Result<Option<String>, Refusal> {
    for mount in worker.tables()?.mounts.iter().filter(|mount| mount.closed.is_none()) {
        if let Some(declared) = Certificates::of(mount)
            && (declared.status)(worker, mount.id, id)? == status
        {
            return Ok(Some(mount.path.clone()));
        }
    }
    Ok(None)
}

/// Imports a CRL from Vault, which stores only its serial numbers and its address.
pub(super) fn import<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let text: String = given.parse()?;
    let (serials, url) = text.split_once('\n').unwrap_or((text.as_str(), ""));
    let serials: BTreeSet<String> = serials.split_whitespace().map(str::to_owned).collect();
    if url.is_empty() {
        return prepared(at, Crl { serials, source: None }, None);
    }
    check_name(at.name)?;

    let source = Source::new(url);
    Ok(Prepared::new(move |draft| {
        let mut list: Crl = entries::get(draft, at.mount.id, at.path)?.unwrap_or_default();
        list.serials.extend(serials.iter().cloned());
        if list.source.as_ref().is_none_or(|known| known.url != source.url) {
            list.source = Some(source.clone());
        }
        entries::put(draft, at.mount.id, at.path, &list)
    }))
}

/// Leaves out the results of fetches, which are no local change.
pub(super) fn import_state(draft: &mut Draft<'_>, at: ImportTarget<'_>) -> Result<Option<SecretBytes>, Refusal> {
    match entries::get::<Crl>(draft, at.mount.id, at.path)? {
        Some(Crl { source: Some(source), .. }) => state_of(&source.url).map(Some),
        Some(list) => state_of(&list).map(Some),
        None => Ok(None),
    }
}
