//! Revokes certificates, and publishes them in OpenSSH's key revocation list (`PROTOCOL.krl`).

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_api::engines::RevokedSshCertificate;
use keyward_api::routes::engines::{GET_SSH_REVOCATIONS, REVOKE_SSH_CERTIFICATE};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler};
use keyward_core::pipeline::revocations::{Comparison, Found, Revocation, RevocationKind};
use keyward_core::rows::decode;
use keyward_core::rows::folder::Folder;
use keyward_core::tables::mounts::{self, Mount};
use keyward_model::Id;
use keyward_state::Draft;
use keyward_state::tenant::size::Allowance;
use keyward_wire::fields::Field;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::KIND;
use crate::records::{self, RECORDS, Record};

/// The routes below `sys/`. Each ends with the path of a mount.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.ssh.krl",
        serves_every_tenant: true,
        handler: Handler::Sync(read),
        // A host may add a parameter to get past a cache.
        fields: Field::OPEN,
        ..Endpoint::PUBLISHED.serving(&GET_SSH_REVOCATIONS)
    },
    Endpoint {
        name: "sys.ssh.revoke",
        is_essential: true,
        serves_every_tenant: true,
        verb: "revoke",
        audit: AuditSpec { engine: KIND, ..AuditSpec::config("SSH certificate") },
        effect: Effect::Neutral,
        handler: Handler::Async(|context, path| Box::pin(revoke(context, path))),
        ..Endpoint::WRITE.serving(&REVOKE_SSH_CERTIFICATE)
    },
];

/// Keeps the revocations from after the time of a restore.
pub static REVOCATIONS: &[RevocationKind] =
    &[RevocationKind { noun: "ssh certificate", find: find_later, apply: repeat }];

const LIST: Folder<RevocationList> = Folder::TOP;
const PATH: &str = "revocations";
/// They share one row. Only a full list drops an expired certificate, because the clock may be wrong.
const SERIALS_MAX: usize = 8000;
/// The digits of the largest serial number in decimal.
const SERIAL_CHARS_MAX: usize = 20;
const SECTION_CERTIFICATES: u8 = 1;
const SECTION_SERIALS: u8 = 0x20;

#[derive(Default, Serialize, Deserialize)]
struct RevocationList {
    version: u64,
    changed_s: i64,
    /// The end of each certificate in Unix seconds, by serial number.
    ends: BTreeMap<u64, i64>,
}

fn read(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let mount = find_mount(context, path)?.id;
    let load = || -> Result<Option<RevocationList>, Refusal> { LIST.find(context.worker, mount, PATH) };
    let list = LIST.cached(context.worker, mount, PATH, &load)?.unwrap_or_default();
    Ok(ApiResponse::new(200, ResponseBody::Text("application/octet-stream", list.encode())))
}

async fn revoke(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let mount = find_mount(context, path)?;
    let given = context.input(&REVOKE_SSH_CERTIFICATE)?.serial_number.to_ascii_lowercase();
    if !(1..=SERIAL_CHARS_MAX).contains(&given.len()) || !given.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Refusal::malformed("give serial_number in hexadecimal or decimal"));
    }

    let unknown = || Refusal::malformed(format!("{} has no record of the certificate {given}", mount.path));
    let record = Record { is_revoked: true, ..records::find(context.worker, mount.id, &given)?.ok_or_else(unknown)? };
    let serial = record.serial_number();
    context.name_object(&format!("{}certs/{serial}", mount.path), "");

    let decide = |draft: &mut Draft<'_>| -> Result<(), Refusal> {
        mounts::ensure_unchanged(draft, &mount)?;
        // Neither a full disk nor a full tenant may keep a certificate valid.
        draft.mark_urgent();
        draft.allow(Allowance::Unlimited);
        let mut list = LIST.get(draft, mount.id, PATH)?.unwrap_or_default();
        list.insert(record.serial, record.not_after.seconds(), draft.wall_time().seconds())?;
        LIST.put(draft, mount.id, PATH, &list)?;
        RECORDS.put(draft, mount.id, &serial, &record)
    };
    context.write(decide).await?;

    let revoked = RevokedSshCertificate { serial_number: serial, state: "revoked".into() };
    let mut response = respond(&REVOKE_SSH_CERTIFICATE, &revoked)?;
    response.warn(format!("the certificate works on each machine until that fetches sys/ssh/krl/{path}"));
    Ok(response)
}

/// Only the exact path counts, because that is what the policy has allowed.
fn find_mount(context: &Context<'_>, path: &str) -> Result<Arc<Mount>, Refusal> {
    let tables = context.worker.tables()?;
    let found = tables.mounts.iter().find(|mount| mount.kind == KIND && mount.path.strip_suffix('/') == Some(path));
    // A mount that is being removed may have lost its list already.
    let open = found.filter(|mount| mount.closed.is_none());
    open.cloned().ok_or_else(|| Refusal::AbsentBecause("no SSH engine is mounted at this path".into()))
}

fn find_later(states: &Comparison<'_>) -> Found {
    let mut earlier = states.earlier;
    let mut later = states.later;
    let mut found = Vec::new();
    for mount in states.mounts()?.iter().filter(|mount| mount.kind == KIND) {
        let known = LIST.get(&mut earlier, mount.id, PATH)?.unwrap_or_default().ends;
        let all = LIST.get(&mut later, mount.id, PATH)?.unwrap_or_default().ends;
        for (serial, end_s) in all.into_iter().filter(|(serial, _)| !known.contains_key(serial)) {
            let name = format!("{}certs/{serial:x}", mount.path);
            found.push(Revocation {
                name,
                key: mount.id.0.to_vec(),
                data: json!([serial, end_s]).to_string().into_bytes(),
            });
        }
    }

    Ok(found)
}

fn repeat(draft: &mut Draft<'_>, revoked: &Revocation) -> Result<(), Refusal> {
    let mount =
        revoked.key.first_chunk().copied().map(Id).ok_or_else(|| Refusal::internal("a revocation names no mount"))?;
    let (serial, end_s): (u64, i64) = decode(&revoked.data)?;
    let mut list = LIST.get(draft, mount, PATH)?.unwrap_or_default();
    // The limit does not apply, because an error would stop the restore.
    list.ends.insert(serial, end_s);
    list.version += 1;
    LIST.put(draft, mount, PATH, &list)?;
    let name = format!("{serial:x}");
    let Some(record) = RECORDS.get(draft, mount, &name)? else { return Ok(()) };
    RECORDS.put(draft, mount, &name, &Record { is_revoked: true, ..record })
}

impl RevocationList {
    fn insert(&mut self, serial: u64, end_s: i64, now_s: i64) -> Result<(), Refusal> {
        if self.ends.len() >= SERIALS_MAX && !self.ends.contains_key(&serial) {
            let oldest = self.ends.iter().map(|(serial, end_s)| (*end_s, *serial)).min();
            let Some((_, expired)) = oldest.filter(|(end_s, _)| *end_s < now_s) else {
                let text = format!("{SERIALS_MAX} unexpired certificates are revoked already: rotate the authority");
                return Err(Refusal::malformed(text));
            };
            self.ends.remove(&expired);
        }

        self.ends.insert(serial, end_s);
        self.version += 1;
        self.changed_s = now_s;
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        let mut file = b"SSHKRL\n\0".to_vec();
        file.extend(1_u32.to_be_bytes()); // format
        file.extend(self.version.to_be_bytes());
        file.extend(self.changed_s.to_be_bytes());
        file.extend(0_u64.to_be_bytes()); // flags
        push_string(&mut file, b""); // reserved
        push_string(&mut file, b""); // comment

        if !self.ends.is_empty() {
            let serials: Vec<u8> = self.ends.keys().flat_map(|serial| serial.to_be_bytes()).collect();
            let mut section = Vec::new();
            // An empty key means any authority. Serial numbers are random, and hosts may still trust a deleted issuer.
            push_string(&mut section, b"");
            push_string(&mut section, b""); // reserved
            section.push(SECTION_SERIALS);
            push_string(&mut section, &serials);
            file.push(SECTION_CERTIFICATES);
            push_string(&mut file, &section);
        }

        file
    }
}

fn push_string(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    buffer.extend_from_slice(bytes);
}
