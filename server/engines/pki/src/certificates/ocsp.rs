//! The OCSP responder (RFC 6960). The issuer's own key signs each response.

use std::num::NonZero;

use aws_lc_rs::digest::{self, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::rows::{Applied, folder};
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_wire::response::{ApiResponse, ResponseBody};
use tokio::sync::Semaphore;

use super::config::{CrlConfig, Settings as _, seconds};
use super::crl::{ENUMERATED, INTEGER};
use super::stored::{self, REVOKED, Revocation, Scope};
use crate::authority::{Authority, DEFAULT, Issuer};
use crate::x509::{Algorithm, der};

/// Vault's limit, which allows about 25 certificates.
const REQUEST_BYTES_MAX: usize = 2048;
/// The most requests that wait for a signature. Others get `tryLater`.
const WAITING_MAX: usize = 512;
/// The longest nonce of RFC 9654, as an OCTET STRING.
const NONCE_BYTES_MAX: usize = 131;
const MEDIA_TYPE: &str = "application/ocsp-response";
const BASIC_RESPONSE: &[u8] = &[43, 6, 1, 5, 5, 7, 48, 1, 1];
const NONCE: &[u8] = &[43, 6, 1, 5, 5, 7, 48, 1, 2];

/// The HTTP status and the `OCSPResponseStatus` of failures.
const MALFORMED: (u16, u8) = (400, 1);
const TRY_LATER: (u16, u8) = (503, 3);
const UNAUTHORIZED: (u16, u8) = (401, 6);

struct Request<'a> {
    certificates: Vec<CertId<'a>>,
    nonce: Option<&'a [u8]>,
}

struct CertId<'a> {
    encoded: &'a [u8],
    hash: &'static digest::Algorithm,
    name_hash: &'a [u8],
    key_hash: &'a [u8],
    serial: &'a [u8],
}

/// Anybody can ask, so RSA signatures get a quarter of the cores, and not those that issue certificates.
struct Signers {
    waiting: Semaphore,
    running: Permits,
}

/// Parses an OCSP request, and returns the serial numbers that it asks about. For fuzzing.
pub fn ocsp_serials(request: &[u8]) -> Option<Vec<&[u8]>> {
    Some(Request::parse(request)?.certificates.iter().map(|id| id.serial).collect())
}

pub(super) async fn by_get(context: &Context<'_>, encoded: &str) -> Result<ApiResponse, Refusal> {
    respond(context, &STANDARD.decode(encoded).unwrap_or_default()).await
}

pub(super) async fn respond(context: &Context<'_>, request: &[u8]) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?.id;
    let settings = CrlConfig::find(worker, mount)?;
    if settings.ocsp_disable {
        return Ok(failure(UNAUTHORIZED));
    }
    let Some(request) = Request::parse(request) else { return Ok(failure(MALFORMED)) };
    let signers = worker.app.state::<Signers>();
    let Ok(_waiting) = signers.waiting.try_acquire() else { return Ok(failure(TRY_LATER)) };
    let authority = Authority::find(worker, mount)?;
    let Some(issuer) = responder(&authority, &request) else { return Ok(failure(UNAUTHORIZED)) };

    let now_s = worker.app.barrier.now().seconds();
    let now = der::generalized_time(now_s);
    let next_update = match seconds(&settings.ocsp_expiry) {
        0 => Vec::new(),
        expiry_s => der::tagged(0, &der::generalized_time(now_s + expiry_s)),
    };
    let mut responses = Vec::new();
    for id in &request.certificates {
        let status = status(worker, mount, &authority, issuer, id, now_s)?;
        responses.extend(der::sequence(&[id.encoded, &status, &now, &next_update]));
    }
    let nonce = request.nonce.map(|nonce| der::tagged(1, &der::sequence(&[&der::extension(NONCE, false, nonce)])));
    // By key, because the issuers before and after a rotation often have the same name.
    let key_hash = digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &issuer.certificate.public_key.bytes);
    let responder_id = der::tagged(2, &der::octets(key_hash.as_ref()));
    let data = der::sequence(&[&responder_id, &now, &der::sequence(&[&responses]), &nonce.unwrap_or_default()]);

    let key = authority.signer(issuer)?;
    let algorithm = match issuer.revocation_algorithm(&key) {
        // Go's clients cannot verify PSS here.
        Algorithm::Pss(hash) => Algorithm::Rsa(hash),
        other => other,
    };
    let signed = if key.kind().is_slow() {
        let running = signers.running.acquire().await;
        let signed = tokio::task::spawn_blocking(move || {
            let _running = running;
            key.sign(algorithm, &data)
        });
        signed.await.map_err(Refusal::internal)?
    } else {
        key.sign(algorithm, &data)
    };

    let signed = signed.map_err(Refusal::internal)?;
    let bytes = der::tagged(0, &der::sequence(&[&der::oid(BASIC_RESPONSE), &der::octets(&signed)]));
    Ok(ApiResponse::new(200, ResponseBody::Text(MEDIA_TYPE, der::sequence(&[&[ENUMERATED, 1, 0], &bytes]))))
}

/// The issuer of the first certificate. If the mount does not have it, the default issuer answers `unknown`.
fn responder<'a>(authority: &'a Authority, request: &Request<'_>) -> Option<&'a Issuer> {
    let first = request.certificates.first()?;
    let mut found: Vec<_> = authority.issuers.iter().filter(|it| it.key.is_some() && first.is_of(it)).collect();
    if found.is_empty() {
        found.extend(authority.issuer(DEFAULT).ok());
    }
    found.into_iter().find(|issuer| issuer.signs_ocsp && issuer.key.is_some())
}

/// A serial number without a row is `good`, because a role may store no certificates.
fn status(
    worker: &Worker,
    mount: Id,
    authority: &Authority,
    issuer: &Issuer,
    id: &CertId<'_>,
    now_s: i64,
) -> Result<Vec<u8>, Refusal> {
    if !id.is_of(issuer) {
        return Ok(der::implicit(2, &[]));
    }

    let row = folder::get_body(&mut Applied::of(worker)?, mount, &stored::path(REVOKED, id.serial))?;
    let Some(row) = row else { return Ok(der::implicit(0, &[])) };
    let revocation = Revocation::decode(row.expose())?;
    if !Scope::of(authority, issuer).contains(&revocation) {
        return Ok(der::implicit(2, &[]));
    }

    let mut info = der::generalized_time(revocation.at.seconds().min(now_s));
    if revocation.reason != 0 {
        info.extend(der::tagged(0, &[ENUMERATED, 1, revocation.reason]));
    }
    Ok(der::tagged(1, &info))
}

fn failure((status, code): (u16, u8)) -> ApiResponse {
    ApiResponse::new(status, ResponseBody::Text(MEDIA_TYPE, der::sequence(&[&[ENUMERATED, 1, code]])))
}

fn first_member(sequence: &[u8]) -> Option<&[u8]> {
    der::members(sequence)?.first().copied()
}

impl<'a> Request<'a> {
    /// The version, the requester's name and the signature are ignored.
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let parts = der::members(first_member(Some(bytes).filter(|bytes| bytes.len() < REQUEST_BYTES_MAX)?)?)?;
        let list = parts.iter().copied().find_map(der::members).filter(|list| !list.is_empty())?;
        let certificates = list.into_iter().map(|one| CertId::parse(first_member(one)?)).collect::<Option<_>>()?;
        let mut nonce = None;
        if let Some(extensions) = der::content(0xa2, parts.last().copied()?) {
            for extension in der::members(extensions)? {
                if der::content(der::OID, first_member(extension)?)? == NONCE {
                    let value = der::content(der::OCTET_STRING, der::members(extension)?.pop()?);
                    nonce = Some(value.filter(|value| value.len() <= NONCE_BYTES_MAX)?);
                }
            }
        }

        Some(Self { certificates, nonce })
    }
}

impl<'a> CertId<'a> {
    fn parse(encoded: &'a [u8]) -> Option<Self> {
        let [algorithm, name_hash, key_hash, serial] = <[&[u8]; 4]>::try_from(der::members(encoded)?).ok()?;
        let hash = match der::content(der::OID, first_member(algorithm)?)? {
            [43, 14, 3, 2, 26] => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            [96, 134, 72, 1, 101, 3, 4, 2, 1] => &digest::SHA256,
            [96, 134, 72, 1, 101, 3, 4, 2, 2] => &digest::SHA384,
            [96, 134, 72, 1, 101, 3, 4, 2, 3] => &digest::SHA512,
            _ => return None,
        };

        Some(Self {
            encoded,
            hash,
            name_hash: der::content(der::OCTET_STRING, name_hash)?,
            key_hash: der::content(der::OCTET_STRING, key_hash)?,
            serial: der::content(INTEGER, serial).filter(|serial| !serial.is_empty())?,
        })
    }

    fn is_of(&self, issuer: &Issuer) -> bool {
        digest(self.hash, &issuer.certificate.subject).as_ref() == self.name_hash
            && digest(self.hash, &issuer.certificate.public_key.bytes).as_ref() == self.key_hash
    }
}

impl FromApp for Signers {
    fn from_app(app: &App) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self { waiting: Semaphore::new(WAITING_MAX), running: Permits::new(app, "OCSP", cores.div_ceil(4)) }
    }
}

impl NodeState for Signers {}
