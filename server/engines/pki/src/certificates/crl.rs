//! Builds and serves CRLs.
//!
//! No CRL is stored. Its content follows from the rows and the time, so any node builds it when it is first asked for
//! after a change. Its number is its time in microseconds, which also grows across a restore and a migration.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::request::error_response::vault_error;
use keyward_core::rows::StateView;
use keyward_core::rows::folder::get_body;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_storage::Reader;
use keyward_wire::response::{ApiResponse, Body, ResponseBody};
use parking_lot::Mutex;
use serde_json::json;

use super::config::{CrlConfig, Settings as _, seconds};
use super::stored::{self, CHANGE, REVOKED, Revocation, Scope};
use crate::authority::{Authority, DEFAULT, Issuer, changed_meanwhile};
use crate::x509::{der, oid, to_pem};

/// The label of a CRL in PEM.
pub(super) const LABEL: &str = "X509 CRL";
/// The OID of the extension `cRLNumber`, 2.5.29.20.
pub(super) const NUMBER: &[u8] = &[85, 29, 20];
/// A DER tag.
pub(super) const INTEGER: u8 = 0x02;
/// A DER tag.
pub(super) const ENUMERATED: u8 = 0x0a;
/// The OID of the extension `reasonCode`, 2.5.29.21.
const REASON_CODE: &[u8] = &[85, 29, 21];
/// The OID of the extension `deltaCRLIndicator`, 2.5.29.27.
pub(super) const DELTA_INDICATOR: &[u8] = &[85, 29, 27];
/// Microseconds in a second.
const MICROS: i64 = 1_000_000;
/// The longest time for which an unchanged CRL is served.
const RENEWAL_MAX_S: i64 = 3600;
/// A time that is further in the future than this was taken from a wrong clock, which has been corrected since.
const CLOCK_SKEW_MAX_S: i64 = 60;
const PAGE_ROWS: usize = 4096;
/// Responses from this size on share their bytes, so that slow clients cost no memory.
const SHARED_BYTES_MIN: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Der,
    Pem,
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Complete,
    /// Always empty: its base is the current complete CRL, so no verifier can apply it to one that lacks a revocation.
    Delta,
}

/// By mount, issuer and kind.
type Lists = BTreeMap<(Id, Id, Kind), Arc<Crl>>;

/// The number and the validity of a CRL.
#[derive(Clone, Copy)]
pub(super) struct Edition {
    pub(super) number: i64,
    pub(super) this_update_s: i64,
    pub(super) next_update_s: i64,
}

struct Crl {
    edition: Edition,
    authority_revision: u64,
    der: Bytes,
    /// Ends with a line break.
    pem: Bytes,
    /// The response of `issuer/…/crl`, if it is large.
    json: OnceLock<Bytes>,
    /// The same for the older route `cert/crl`.
    older_json: OnceLock<Bytes>,
}

struct Cache {
    lists: Mutex<Lists>,
    /// Lets one CRL be built at a time.
    builder: Permits,
}

/// Serves the CRL that the path names. An empty `reference` is one of the older routes, which serve the default issuer
/// in slightly different forms.
pub(super) async fn read(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let is_older_route = reference.is_empty();
    let (route, form) = match context.relative_path().rsplit_once('/') {
        Some((route, "der")) => (route, Form::Der),
        Some((route, "pem")) => (route, Form::Pem),
        None | Some(("crl", _)) => (context.relative_path(), Form::Der),
        Some(_) => (context.relative_path(), Form::Json),
    };
    let kind = if route.ends_with("crl/delta") || route == "cert/delta-crl" { Kind::Delta } else { Kind::Complete };
    let media_type = match form {
        Form::Der => "application/pkix-crl",
        Form::Pem => "application/x-pem-file",
        Form::Json => "application/json",
    };

    let authority = Authority::find(context.worker, mount)?;
    let reference = if is_older_route { DEFAULT } else { reference };
    let issuer = match authority.issuer(reference).and_then(|it| signer(&authority, it)) {
        Ok(issuer) => issuer.id,
        Err(_) if is_older_route && form != Form::Json => {
            return Ok(ApiResponse::new(204, ResponseBody::Text(media_type, Vec::new())));
        }
        // Vault does not put this error into a list.
        Err(why) => {
            let form = ApiResponse::bare(500, &json!({ "errors": [&why] })).form;
            return Ok(ApiResponse { form, ..vault_error(false, &Refusal::MalformedAs500(why.into())) });
        }
    };

    let crl = current(context.worker, mount, authority, issuer, kind).await?;

    // The older routes serve the PEM without its last line break.
    let pem = if is_older_route { crl.pem.slice(..crl.pem.len() - 1) } else { crl.pem.clone() };
    let envelope = || {
        let pem = String::from_utf8_lossy(&pem);
        ApiResponse::data(&match is_older_route {
            true => json!({ "certificate": pem, "revocation_time": 0, "revocation_time_rfc3339": "" }),
            false => json!({ "crl": pem }),
        })
    };

    let body = match form {
        Form::Der => crl.der.clone(),
        Form::Pem => pem.clone(),
        Form::Json if pem.len() < SHARED_BYTES_MIN => return Ok(envelope()),
        Form::Json => {
            let shared = if is_older_route { &crl.older_json } else { &crl.json };
            shared.get_or_init(|| envelope().body(context.request.id).into()).clone()
        }
    };
    if body.len() < SHARED_BYTES_MIN || context.request.head {
        return Ok(ApiResponse::new(200, ResponseBody::Text(media_type, body.to_vec())));
    }
    Ok(ApiResponse::new(200, ResponseBody::Stream(media_type, Box::pin(Body::new(body)))))
}

pub(super) async fn rotate(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let response = |()| Ok(ApiResponse::data(&json!({ "success": true })));
    context.write_with_response(|draft| stored::renew_crls(draft, mount), response).await
}

/// Issuers with the same name and key share the CRL that the first of them signs.
pub(super) fn signer<'a>(authority: &'a Authority, issuer: &Issuer) -> Result<&'a Issuer, String> {
    let mut able = authority.issuers.iter().filter(|other| other.signs_crls && other.key.is_some());
    let own = &issuer.certificate;
    able.find(|it| it.key == issuer.key && it.certificate.subject == own.subject && it.certificate.key_id == own.key_id)
        .ok_or_else(|| {
            format!("unable to find CRL for issuer {}: it lacks its key or crl-signing", issuer.id.to_uuid())
        })
}

/// `serial` and `extensions` are encoded.
pub(super) fn entry(serial: &[u8], revoked_s: i64, extensions: &[u8]) -> Vec<u8> {
    der::sequence(&[serial, &der::time(revoked_s), &sequence_unless_empty(extensions)])
}

/// Signs a CRL with these encoded entries and further extensions.
pub(super) fn sign(
    authority: &Authority,
    issuer: &Issuer,
    edition: Edition,
    entries: &[u8],
    extensions: &[u8],
) -> Result<Vec<u8>, Refusal> {
    let key = authority.signer(issuer)?;
    let certificate = &issuer.certificate;
    let algorithm = issuer.revocation_algorithm(&key);
    let key_id = match certificate.key_id.as_slice() {
        [] => Vec::new(),
        id => der::extension(oid::AUTHORITY_KEY_ID, false, &der::sequence(&[&der::implicit(0, id)])),
    };

    let number = der::extension(NUMBER, false, &der::integer(&edition.number.to_be_bytes()));
    let content = der::sequence(&[
        &der::integer(&[1]), // version 2
        &algorithm.identifier(),
        &certificate.subject,
        &der::time(edition.this_update_s),
        &der::time(edition.next_update_s),
        &sequence_unless_empty(entries),
        &der::tagged(0, &der::sequence(&[&key_id, &number, extensions])),
    ]);
    key.sign(algorithm, &content).map_err(Refusal::internal)
}

/// Returns the cached CRL, or builds one if that is out of date.
async fn current(
    worker: &Worker,
    mount: Id,
    authority: Arc<Authority>,
    issuer: Id,
    kind: Kind,
) -> Result<Arc<Crl>, Refusal> {
    let cache = worker.app.state::<Cache>();
    let (wanted, _) = edition(&worker.app, worker.reader(), mount)?;
    let revision = authority.config.revision;

    // A CRL that is newer than the wanted one will do, unless a wrong clock has dated it in the future.
    let cached = || {
        let valid_times = wanted.this_update_s..=worker.app.barrier.now().seconds() + CLOCK_SKEW_MAX_S;
        let found = Arc::clone(cache.lists.lock().get(&(mount, issuer, kind))?);
        let is_current = found.edition.number >= wanted.number && valid_times.contains(&found.edition.this_update_s);
        (is_current && found.authority_revision >= revision).then_some(found)
    };
    if let Some(found) = cached() {
        return Ok(found);
    }

    // Another request may build the CRL while this one waits.
    let permit = cache.builder.acquire().await;
    if let Some(found) = cached() {
        return Ok(found);
    }
    let app = Arc::clone(&worker.app);

    // The thread keeps the permit and stores the result, so a client that disconnects causes no second build.
    let built = tokio::task::spawn_blocking(move || -> Result<Arc<Crl>, Refusal> {
        let _permit = permit;
        let crl = Arc::new(build(&app, mount, &authority, issuer, kind)?);

        // Old CRLs are dropped, so that those of deleted mounts and issuers do not stay in memory.
        let mut lists = app.state::<Cache>().lists.lock();
        lists.retain(|_, old| old.edition.this_update_s + 2 * RENEWAL_MAX_S > crl.edition.this_update_s);
        lists.insert((mount, issuer, kind), Arc::clone(&crl));
        Ok(crl)
    });
    built.await.map_err(|error| Refusal::internal(format!("a CRL was not built: {error}")))?
}

/// Returns the edition that is due, and whether CRLs are disabled.
///
/// There is a new edition at each change, and then after each whole period. So all nodes arrive at the same editions
/// without a write.
fn edition(app: &App, reader: &Reader, mount: Id) -> Result<(Edition, bool), Refusal> {
    let keys = app.barrier.keyring()?;
    let rows = &mut StateView { keyring: &keys, reader };
    let changed = stored::decode_change(get_body(rows, mount, CHANGE)?.as_ref());
    let settings = CrlConfig::get(rows, mount)?;

    // Times without the suffix `_s` are in microseconds.
    let now = app.barrier.now().0 / 1000;
    let expiry_s = seconds(&settings.expiry);
    let period = (expiry_s / 4).clamp(1, RENEWAL_MAX_S) * MICROS;

    // A renewal comes a quarter of a period late. Otherwise a node whose clock is ahead could use a greater number than
    // the next change gets.
    let periods_since_change = (now - period / 4 - changed).div_euclid(period);
    let renewed = changed + periods_since_change * period;
    let number = renewed.max(changed);

    // If a wrong clock has dated the change in the future, the number must not fall, but the CRL has to be valid now.
    // The count of periods is negative then, which puts `renewed` in the past.
    let is_change_in_future = changed > now + CLOCK_SKEW_MAX_S * MICROS;
    let this_update = if is_change_in_future { renewed } else { number };
    let this_update_s = this_update / MICROS;
    Ok((Edition { number, this_update_s, next_update_s: this_update_s + expiry_s }, settings.disable))
}

fn build(app: &App, mount: Id, authority: &Authority, issuer: Id, kind: Kind) -> Result<Crl, Refusal> {
    let issuer = authority.issuer_by_id(issuer).ok_or_else(changed_meanwhile)?;
    let reader = app.store.reader().map_err(storage)?.with_scope(app.tenant().scope());
    reader.pin().map_err(storage)?;

    let (edition, is_disabled) = edition(app, &reader, mount)?;
    let is_empty = is_disabled || kind == Kind::Delta;
    let entries = if is_empty { Vec::new() } else { entries(app, &reader, mount, authority, issuer, edition)? };
    drop(reader);

    let der = match kind {
        Kind::Complete => sign(authority, issuer, edition, &entries, &[])?,
        Kind::Delta => {
            // A delta CRL names its base, and needs a greater number than that.
            let base = der::extension(DELTA_INDICATOR, true, &der::integer(&edition.number.to_be_bytes()));
            sign(authority, issuer, Edition { number: edition.number + 1, ..edition }, &entries, &base)?
        }
    };
    let pem = to_pem(LABEL, &der) + "\n";
    let authority_revision = authority.config.revision;
    Ok(Crl {
        edition,
        authority_revision,
        der: der.into(),
        pem: pem.into(),
        json: OnceLock::new(),
        older_json: OnceLock::new(),
    })
}

/// The encoded entries of the certificates that this CRL lists as revoked.
fn entries(
    app: &App,
    reader: &Reader,
    mount: Id,
    authority: &Authority,
    issuer: &Issuer,
    edition: Edition,
) -> Result<Vec<u8>, Refusal> {
    let keys = app.barrier.keyring()?;
    let scope = Scope::of(authority, issuer);
    let own = &issuer.certificate;
    let folder = keys.names().folder(mount, REVOKED.as_bytes());

    let mut entries = Vec::new();
    let mut after = None::<Vec<u8>>;
    loop {
        let page = reader.children(Table::Entries, &folder.0, after.as_deref(), PAGE_ROWS).map_err(storage)?;
        for row in &page {
            let found = Revocation::decode(open(&keys, Table::Entries, row)?.body.expose())?;

            // A root is left out of its own CRL, as in Vault: it would revoke the key that signs the list.
            let is_own = own.serial == der::without_leading_zeros(&found.serial) && own.is_self_issued();
            if is_own || !scope.contains(&found) {
                continue;
            }

            let reason = match found.reason {
                0 => Vec::new(),
                reason => der::extension(REASON_CODE, false, &[ENUMERATED, 1, reason]),
            };

            // Some verifiers ignore a revocation that a wrong clock has dated in the future.
            let revoked_s = found.at.seconds().min(edition.this_update_s);
            entries.append(&mut entry(&der::element(INTEGER, &[&found.serial]), revoked_s, &reason));
        }

        // A page that is not full is the last.
        let Some(last) = page.into_iter().nth(PAGE_ROWS - 1) else { return Ok(entries) };
        after = Some(last.key);
    }
}

fn sequence_unless_empty(members: &[u8]) -> Vec<u8> {
    if members.is_empty() { Vec::new() } else { der::sequence(&[members]) }
}

impl FromApp for Cache {
    fn from_app(app: &App) -> Self {
        Self { lists: Mutex::default(), builder: Permits::new(app, "CRLs", 1) }
    }
}

impl NodeState for Cache {
    fn on_seal(&self) {
        self.lists.lock().clear();
    }

    fn on_snapshot(&self) {
        self.lists.lock().clear();
    }
}
