//! Reads and lists stored certificates.

use std::collections::BTreeSet;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::runtime::pause;
use keyward_model::{Table, Timestamp};
use keyward_state::error::storage;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::json;

use super::stored::{self, StoredCertificate};
use crate::authority::Authority;
use crate::x509::{colon_hex, to_pem};

const LABEL: &str = "CERTIFICATE";
/// The rows that are read before other requests of the thread get a turn.
const PAGE_ROWS: usize = 256;

pub(super) fn read(context: &Context<'_>, serial: &str) -> Result<ApiResponse, Refusal> {
    let found = find(context, serial)?.ok_or(Refusal::Absent)?;
    let parsed = stored::parse(&found.der)?;
    let key_id = stored::authority_key_id(&parsed);
    let mut data = json!({
        "authority_key_id": colon_hex(key_id),
        "certificate": to_pem(LABEL, &found.der),
        "revocation_time": found.revoked.map_or(0, Timestamp::seconds),
        "revocation_time_rfc3339": found.revoked.map(Timestamp::rfc3339).unwrap_or_default(),
    });
    if found.revoked.is_some() {
        let authority = Authority::find(context.worker, context.mount()?.id)?;
        let mut named = authority.issuers.iter().filter(|it| it.certificate.subject == parsed.issuer().as_raw());
        if let Some(issuer) = named.find(|it| it.certificate.key_id == key_id) {
            data["issuer_id"] = issuer.id.to_uuid().into();
        }
    }
    Ok(ApiResponse::data(&data))
}

pub(super) fn read_der(context: &Context<'_>, serial: &str) -> Result<ApiResponse, Refusal> {
    Ok(raw("application/pkix-cert", find(context, serial)?.map(|found| found.der)))
}

pub(super) fn read_pem(context: &Context<'_>, serial: &str) -> Result<ApiResponse, Refusal> {
    Ok(raw("application/pem-certificate-chain", find(context, serial)?.map(|found| to_pem(LABEL, &found.der).into())))
}

pub(super) async fn list(context: &Context<'_>, folder: &str) -> Result<ApiResponse, Refusal> {
    let folder = context.keys()?.names().folder(context.mount()?.id, folder.as_bytes());
    let (mut serials, mut after) = (BTreeSet::new(), None::<Vec<u8>>);
    loop {
        let page =
            context.reader().children(Table::Entries, &folder.0, after.as_deref(), PAGE_ROWS).map_err(storage)?;
        let keys = context.keys()?;
        for row in &page {
            serials.insert(colon_hex(&stored::serial_in_key(&keys, folder, &row.key)?));
        }
        let Some(last) = page.into_iter().nth(PAGE_ROWS - 1) else { break };
        after = Some(last.key);
        tokio::task::yield_now().await;
    }
    let mut response = listing::response(context, serials.into_iter().collect())?;
    if let Some(backup) = pause::paused_as_of(context.worker)? {
        response.warn(format!("restored from the backup of {backup}: later certificates and revocations are missing"));
    }
    Ok(response)
}

fn find(context: &Context<'_>, serial: &str) -> Result<Option<StoredCertificate>, Refusal> {
    match stored::parse_serial(serial) {
        Some(serial) => stored::find(context.worker, context.mount()?.id, &serial),
        None if serial.bytes().all(|byte| byte.is_ascii_hexdigit() || b":-".contains(&byte)) => Ok(None),
        None => Err(Refusal::UnsupportedPath),
    }
}

fn raw(media_type: &'static str, body: Option<Vec<u8>>) -> ApiResponse {
    ApiResponse::new(if body.is_some() { 200 } else { 204 }, ResponseBody::Text(media_type, body.unwrap_or_default()))
}
