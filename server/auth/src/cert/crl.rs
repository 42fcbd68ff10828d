//! `crls/<name>`: revocation lists. An administrator writes them, so neither their signature nor their dates are checked.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Prepared};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed::Parsed;
use keyward_wire::fields::{Field, Params};
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::certificate::Certificate;
use crate::entries;
use crate::entries::Entry;
use crate::import::prepared;
use crate::text::{pem, string_or_empty};

/// The serial numbers of a CRL, in decimal. As in OpenBao, they apply to every CA of the mount.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Crl {
    serials: BTreeSet<String>,
}

/// All CRLs of a mount, by name.
pub(super) struct RevocationLists(Vec<(String, Arc<Parsed<Crl>>)>);

impl entries::Stored for Crl {}

impl Entry for Crl {
    const FOLDER: &'static str = "crls";
    const METADATA_KEY: Option<&'static str> = None;

    const PARAMETERS: &'static [Field] = &[
        Field::captured("name"),
        Field::text("crl"),
        Field::text("url").restricts().refused("give the list in 'crl'"),
    ];

    fn update(&mut self, params: &Params<'_>, _: &Mount, _: &str) -> Result<Vec<String>, Refusal> {
        let text = pem(&string_or_empty(params, "crl")?);
        let unreadable = || Refusal::malformed("failed to parse CRL: give it in 'crl', as PEM");
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
        self.serials.clear();
        for der in lists.ok().filter(|lists| !lists.is_empty()).ok_or_else(unreadable)? {
            let (_, list) = x509_parser::parse_x509_crl(&der).map_err(|_| unreadable())?;
            self.serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.serial().to_string()));
        }
        Ok(Vec::new())
    }

    fn to_response(&self) -> Value {
        let serials: Map<_, _> = self.serials.iter().map(|serial| (serial.clone(), json!({}))).collect();
        json!({ "cdp": null, "serials": serials })
    }

    fn missing(name: &str) -> Option<Refusal> {
        Some(Refusal::malformed(format!("no such CRL {name}")))
    }
}

impl RevocationLists {
    pub(super) fn of(worker: &Worker, mount: &Mount) -> Result<Self, Refusal> {
        let mut lists = Vec::new();
        for name in entries::names::<Crl>(worker, mount)? {
            lists.extend(entries::find(worker, mount, &name)?.map(|list| (name, list)));
        }
        Ok(Self(lists))
    }

    /// Rejects a revoked certificate.
    pub(super) fn check(&self, certificate: &Certificate<'_>) -> Result<(), String> {
        match self.list_with(&certificate.parsed.serial.to_string()) {
            Some(name) => Err(format!("{} is revoked by crls/{name}", certificate.subject())),
            None => Ok(()),
        }
    }

    /// Returns the name of a CRL that contains this serial number.
    pub(super) fn list_with(&self, serial: &str) -> Option<&str> {
        self.0.iter().find(|(_, list)| list.serials.contains(serial)).map(|(name, _)| name.as_str())
    }
}

/// Imports a CRL from Vault, which stores only its serial numbers.
pub(super) fn import<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let serials = given.parse::<String>()?.split_whitespace().map(str::to_owned).collect();
    prepared(at, Crl { serials }, None)
}
