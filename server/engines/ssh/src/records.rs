//! The records of issued certificates, for reports and incidents, and the job that removes old ones.

use std::cell::RefCell;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{
    Certificate, Certificates, KeyHolder, Kind, Requester, Revocation, RevocationStatus,
};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::rows::decode;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::due::{Due, TenantRows};
use keyward_core::runtime::job::{Job, RunsOn, repeat};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{background_audit_context, ensure_unchanged};
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use keyward_state::tenant::size::Allowance;
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::KIND;

const NAME: &str = "expired SSH certificates";
/// By serial number.
pub(crate) const RECORDS: Folder<Record> = Folder::new("certs");
/// The time, in Unix seconds, at which a search found expired certificates and kept them.
const NOTICE: Folder<i64> = Folder::TOP;
const NOTICE_PATH: &str = "expiry-noticed";
/// Seconds for which a record outlives its certificate, so that reports can show a missed renewal.
const KEPT_S: i64 = 3 * 86_400;
/// Seconds between two searches for such records. A search reads all.
const SEARCH_INTERVAL_S: i64 = 6 * 3600;
const RECORDS_PER_COMMAND: usize = 128;

pub(crate) const CERTIFICATES: Certificates = Certificates {
    list_route: "certs/",
    issuers: |_, _| Ok(Vec::new()),
    folder: RECORDS.name,
    decode: |_, _, bodies| bodies.iter().map(|body| Ok(decode::<Record>(body.expose())?.into())).collect(),
    unrecorded_roles: |_, _| Ok(Vec::new()),
    revocation: |mount, found| Revocation {
        path: format!("sys/ssh/revoke/{}", mount.path.trim_end_matches('/')),
        body: json!({ "serial_number": found.serial }),
    },
    status: |_, _, _| Ok(RevocationStatus::Unknown),
    forecasts: |_, _| Ok(Vec::new()),
    enrolments: |_, _| Ok(Vec::new()),
};

pub(crate) const JOB: Job = Job {
    name: NAME,
    run: |worker, stop| Box::pin(repeat(worker, stop, NAME, (RunsOn::Leader, Duration::from_secs(60)), remove_expired)),
};

#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) serial: u64,
    pub(crate) is_host: bool,
    pub(crate) key_id: String,
    pub(crate) principals: Vec<String>,
    pub(crate) role: String,
    pub(crate) issuer: String,
    pub(crate) not_before: Timestamp,
    pub(crate) not_after: Timestamp,
    pub(crate) requester: Requester,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_revoked: bool,
}

/// The time of the last search, in seconds.
#[derive(Default)]
struct LastSearch(AtomicI64);

/// Removes the records of certificates that ended days ago, unless that was done in the last hours.
///
/// # Errors
/// A row cannot be read, or a command fails.
pub async fn remove_expired(worker: &Worker) -> Result<(), Refusal> {
    let now = worker.app.barrier.now();
    let tables = worker.tables()?;
    let mut mounts = tables.mounts.iter().filter(|mount| mount.kind == KIND && mount.closed.is_none()).peekable();
    let last = || &worker.app.state::<LastSearch>().0;
    if mounts.peek().is_none() || (now.seconds() - last().load(Ordering::Relaxed)).abs() < SEARCH_INTERVAL_S {
        return Ok(());
    }

    for mount in mounts {
        // A revocation needs the record, so there must be time to correct a clock that has jumped ahead.
        let noticed_s = NOTICE.find(worker, mount.id, NOTICE_PATH)?;
        if noticed_s.is_some_and(|at_s| (0..KEPT_S).contains(&(now.seconds() - at_s))) {
            continue;
        }

        let trusted_s = noticed_s.filter(|at_s| *at_s < now.seconds());
        let mut serials = Vec::new();
        let mut keeps_expired = false;
        let mut visit = |it: Certificate| {
            if Some(it.not_after.seconds()) < trusted_s {
                serials.push(it.serial);
            } else {
                keeps_expired |= it.not_after < now;
            }
        };
        CERTIFICATES.each(worker, mount.id, &mut visit).await?;

        let audit = || {
            RefCell::new(AuditContext { engine: Some(KIND), object: Some(NAME), ..background_audit_context(worker) })
        };
        for serials in serials.chunks(RECORDS_PER_COMMAND) {
            let remove =
                |draft: &mut Draft<'_>| serials.iter().try_for_each(|serial| RECORDS.remove(draft, mount.id, serial));
            worker.write(&audit(), remove).await?;
        }

        let note = |draft: &mut Draft<'_>| -> Result<(), Refusal> {
            ensure_unchanged(draft, mount)?;
            if !keeps_expired {
                return NOTICE.remove(draft, mount.id, NOTICE_PATH);
            }
            // A full tenant or disk must still get its space back.
            draft.mark_urgent();
            draft.allow(Allowance::Unlimited);
            NOTICE.put(draft, mount.id, NOTICE_PATH, &now.seconds())
        };
        if keeps_expired || noticed_s.is_some() {
            worker.write(&audit(), note).await?;
        }
    }

    last().store(now.seconds(), Ordering::Relaxed);
    Ok(())
}

pub(crate) fn next_due(rows: &TenantRows<'_>, mount: Id) -> Due {
    let any = rows.while_any(Table::Entries, &RECORDS.prefix(rows.keys, mount).0)?;
    Ok(any.map(|_| rows.every(SEARCH_INTERVAL_S)))
}

pub(crate) fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    listing::response(context, RECORDS.names(context.worker, context.mount()?.id)?)
}

pub(crate) fn find(worker: &Worker, mount: Id, serial: &str) -> Result<Option<Record>, Refusal> {
    // The log of sshd has the number in decimal.
    match (RECORDS.find(worker, mount, serial)?, serial.parse::<u64>()) {
        (None, Ok(decimal)) => RECORDS.find(worker, mount, &format!("{decimal:x}")),
        (found, _) => Ok(found),
    }
}

pub(crate) fn read(context: &Context<'_>, serial: &str) -> Result<ApiResponse, Refusal> {
    let record = find(context.worker, context.mount()?.id, serial)?.ok_or(Refusal::Absent)?;
    let mut data = json!({
        "serial_number": record.serial_number(),
        "cert_type": record.kind().name(),
        "key_id": record.key_id,
        "valid_principals": record.principals,
        "role": record.role,
        "issuer_id": record.issuer,
        "not_before": record.not_before.rfc3339(),
        "not_after": record.not_after.rfc3339(),
        "requested_by": record.requester.subject,
    });
    if record.is_revoked {
        data["revoked"] = true.into();
    }
    Ok(ApiResponse::data(&data))
}

impl Record {
    pub(crate) fn serial_number(&self) -> String {
        format!("{:x}", self.serial)
    }

    const fn kind(&self) -> Kind {
        if self.is_host { Kind::Host } else { Kind::User }
    }
}

impl From<Record> for Certificate {
    fn from(record: Record) -> Self {
        Self {
            serial: record.serial_number(),
            kind: record.kind(),
            names: record.principals,
            role: Some(record.role),
            not_before: record.not_before,
            not_after: record.not_after,
            is_revoked: record.is_revoked,
            is_superseded: false,
            has_revoked_issuer: false,
            chain_end: None,
            key_holder: if record.is_host { KeyHolder::Service } else { KeyHolder::Requester },
            requester: Some(record.requester),
        }
    }
}

impl NodeState for LastSearch {}
