//! Fetches the revocation lists that have a `url`. The leader stores them, so no login waits for a list.
//!
//! A later fetch only adds serial numbers, so that an old list undoes no revocation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::probe::Probe;
use keyward_core::runtime::due::{Due, TenantRows};
use keyward_core::runtime::job::{JOB_INTERVAL, Job, RunsOn, repeat};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount};
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use rustls_pki_types::CertificateRevocationListDer;
use rustls_pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use x509_parser::revocation_list::CertificateRevocationList;

use super::KIND;
use super::certificate::Certificate;
use super::crl::Crl;
use super::role::Role;
use crate::entries::{self, Entry as _};
use crate::remote::Trust;

const NAME: &str = "revocation lists of logins";
/// The largest list that is fetched.
const LIST_BYTES_MAX: usize = 4 << 20;
/// The most serial numbers that the fetches of one list collect.
const SERIALS_MAX: usize = 100_000;
/// The most issuers whose lists one address may return.
const ISSUERS_MAX: usize = 16;
/// The longest time between two fetches.
const INTERVAL_MAX_S: i64 = 3600;
/// The time after which a failed fetch is repeated.
const RETRY_S: u64 = 15;
const DELTA_INDICATOR: &[u8] = &[85, 29, 27];

pub(super) const JOB: Job = Job {
    name: NAME,
    run: |worker, stop| Box::pin(repeat(worker, stop, NAME, (RunsOn::Leader, JOB_INTERVAL), fetch_due)),
};

/// The address of a list, and the result of its last fetch. Times are Unix seconds.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) url: String,
    /// By the name of the issuer, so that the list of a successor does not prolong that of its predecessor.
    next_updates_s: BTreeMap<String, Option<i64>>,
    due_s: i64,
    #[serde(skip)]
    tried_s: Arc<AtomicI64>,
}

impl Source {
    /// An address that is fetched at once.
    pub(super) fn new(url: &str) -> Self {
        Self { url: url.to_owned(), ..Self::default() }
    }

    /// Whether the list covers the certificate, and may lack its revocation. Before its first fetch, it covers all.
    pub(super) fn is_outdated_for(&self, certificate: &Certificate<'_>, now_s: i64) -> bool {
        let mut outdated = self.next_updates_s.iter().filter(|(_, end_s)| end_s.is_some_and(|end_s| end_s < now_s));
        self.next_updates_s.is_empty() || outdated.any(|(issuer, _)| certificate.parsed.issuer().to_string() == *issuer)
    }

    pub(super) fn describe(&self) -> Value {
        let end_s = self.next_updates_s.values().copied().flatten().min();
        let valid_until = end_s.map(|end_s| Timestamp(0).plus_seconds(end_s).rfc3339());
        json!({ "url": self.url, "valid_until": valid_until })
    }
}

pub(super) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let url = context.params.text("url")?;
    if url.is_empty() {
        return entries::write::<Crl>(context, name, None).await;
    }
    if !context.params.text("crl")?.is_empty() {
        return Err(Refusal::malformed("give either 'crl' or 'url'"));
    }
    let fetched = fetch(context.worker, context.mount()?, &url, Crl::default()).await?;
    entries::write::<Crl>(context, name, Some(&|list: &mut Crl| list.clone_from(&fetched))).await
}

pub(super) fn next_due(rows: &TenantRows<'_>, mount: Id) -> Due {
    let folder = rows.keys.names().folder(mount, Crl::FOLDER.as_bytes());
    rows.first_of(Table::Entries, &folder.0, |list: Crl| {
        Some(Timestamp(0).plus_seconds(list.source?.due_s).min(rows.every(INTERVAL_MAX_S)))
    })
}

async fn fetch_due(worker: &Worker) -> Result<(), Refusal> {
    let mut result = Ok(());
    for mount in worker.tables()?.mounts.iter().filter(|mount| mount.kind == KIND && mount.closed.is_none()) {
        for name in entries::names::<Crl>(worker, mount)? {
            // One failed fetch must not keep the other lists from being updated.
            result = Box::pin(update(worker, mount, &name)).await.and(result);
        }
    }
    result
}

async fn update(worker: &Worker, mount: &Mount, name: &str) -> Result<(), Refusal> {
    let Some(list) = entries::find::<Crl>(worker, mount, name)? else { return Ok(()) };
    let Some(source) = &list.source else { return Ok(()) };
    let now_s = worker.app.barrier.now().seconds();

    // A time that is further ahead comes from a clock that has been corrected since.
    let is_waiting = (1..=INTERVAL_MAX_S).contains(&(source.due_s - now_s));
    if is_waiting || source.tried_s.load(Ordering::Relaxed).abs_diff(now_s) < RETRY_S {
        return Ok(());
    }

    source.tried_s.store(now_s, Ordering::Relaxed);
    let fetched = fetch(worker, mount, &source.url, Crl::clone(&list)).await?;

    // The list may have been replaced or deleted during the fetch.
    let decide = |draft: &mut Draft<'_>| -> Result<(), Refusal> {
        mounts::ensure_unchanged(draft, mount)?;
        list.confirm(draft)?;
        entries::put(draft, mount.id, &format!("{}/{name}", Crl::FOLDER), &fetched)
    };

    let audit =
        AuditContext { engine: Some(KIND), object: Some("cert crl"), ..mounts::background_audit_context(worker) };
    worker.write(&RefCell::new(audit), decide).await.map(drop)
}

/// Adds the list at `url` to `known`.
async fn fetch(worker: &Worker, mount: &Mount, url: &str, mut known: Crl) -> Result<Crl, Refusal> {
    let failed = |why: String| Refusal::malformed(format!("failed to fetch the CRL: {why}"));
    let remote = Trust::new(&worker.app, "").public_remote(url).map_err(failed)?;
    let body = Box::pin(remote.bytes(None, LIST_BYTES_MAX))
        .await
        .map_err(|error| crate::remote::refusal(error.within("failed to fetch the CRL")))?;

    let mut blocks = CertificateRevocationListDer::pem_slice_iter(body.expose());
    let decoded = blocks.next().and_then(Result::ok);
    let has_more = decoded.is_some() && blocks.next().is_some();
    let der: &[u8] = match &decoded {
        Some(decoded) => decoded,
        None => body.expose(),
    };
    let list = match x509_parser::parse_x509_crl(der) {
        Ok(([], list)) if !has_more => list,
        _ => return Err(failed(format!("{url} did not return exactly one list, as DER or PEM"))),
    };

    let now_s = worker.app.barrier.now().seconds();
    let next_update_s = list.next_update().map(|end| end.timestamp());
    if next_update_s.is_some_and(|end_s| end_s < now_s) {
        return Err(failed(format!("the list at {url} has expired")));
    }
    if list.extensions().iter().any(|extension| extension.oid.as_bytes() == DELTA_INDICATOR) {
        return Err(failed(format!("the list at {url} is a delta CRL, which lacks earlier revocations")));
    }

    // The address may be plain HTTP, so only the signature shows who made the list.
    if !is_signed_by_role(worker, mount, &list)? {
        return Err(failed(format!(
            "the list at {url} is not signed by a certificate of this mount's roles: add its issuer to a role first"
        )));
    }

    let mut source = known.source.take().unwrap_or_default();
    source.next_updates_s.insert(list.issuer().to_string(), next_update_s);
    if source.next_updates_s.len() > ISSUERS_MAX {
        return Err(failed(format!("{url} has had more than {ISSUERS_MAX} issuers since it was written")));
    }

    known.serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.serial().to_string()));
    if known.serials.len() > SERIALS_MAX {
        return Err(failed(format!("{url} has listed more than {SERIALS_MAX} certificates since it was written")));
    }

    let wait_s = next_update_s.map_or(INTERVAL_MAX_S, |end_s| ((end_s - now_s) / 2).clamp(1, INTERVAL_MAX_S));
    known.source = Some(Source { url: url.to_owned(), due_s: now_s + wait_s, tried_s: Arc::default(), ..source });
    Ok(known)
}

fn is_signed_by_role(worker: &Worker, mount: &Mount, list: &CertificateRevocationList<'_>) -> Result<bool, Refusal> {
    let algorithm = list.signature_algorithm.algorithm.as_bytes();
    for (_, role) in entries::all::<Role>(worker, mount)? {
        let certificates = role.trusted().iter().filter_map(|der| Certificate::parse(der).ok());
        for issuer in certificates.filter(|it| it.parsed.subject().as_raw() == list.issuer().as_raw()) {
            if issuer.has_signed(algorithm, list.tbs_cert_list.as_ref(), &list.signature_value.data) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Fetches each list that has an address, without storing it.
pub(super) fn probes<'a>(context: &'a Context<'a>, mount: &'a Mount) -> Result<Vec<Probe<'a>>, Refusal> {
    let worker = context.worker;
    let mut probes = Vec::new();
    for (name, list) in entries::all::<Crl>(worker, mount)? {
        if let Some(source) = list.source.clone() {
            let known = Crl { source: Some(source.clone()), ..Crl::default() };
            let call = async move { fetch(worker, mount, &source.url, known).await.map(drop) };
            probes.push(Probe::new(mount, &format!("{}/{name}", Crl::FOLDER), call));
        }
    }
    Ok(probes)
}
