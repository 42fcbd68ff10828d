//! Removes expired certificates: at an interval without being asked, and on a `tidy` request.
//!
//! A request is stored, so the next leader finishes it. Only the position of a scan is in memory.
//!
//! A clock that is far ahead makes valid certificates look expired. An automatic scan therefore first stores its time,
//! and a later one removes what had ended by then, unless the clock was set back in between.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::rows::folder::Folder;
use keyward_core::rows::{Applied, Rows, StateView};
use keyward_core::runtime::app::App;
use keyward_core::runtime::due::{AT_ONCE, Due, TenantRows};
use keyward_core::runtime::job::{JOB_INTERVAL, Job, RunsOn, repeat};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{self, Mount};
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::tenant::size::Allowance;
use keyward_wire::response::ApiResponse;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::config::{AutoTidy, Settings as _, TidyOptions};
use super::expired::{self, EXPIRED};
use super::stored::{self, CERTS, NOTICED, StoredCertificate};
use crate::authority::Authority;
use crate::{for_each_mount, job_audit};

/// The row at [`NOTICED`].
const NOTICE: Folder<i64> = Folder::TOP;

const NAME: &str = "expired certificates";
/// The rows of one command, after which other requests of the thread get a turn.
const PAGE_ROWS: usize = 128;
/// The pages of one mount in each run of the job.
const PAGES_PER_RUN: usize = 64;
/// The time in which a wrong clock can be corrected without a loss, unless `safety_buffer` is shorter.
const CORRECTION_S: i64 = 72 * 3600;
const RUNNING: &str = "Running";
const REMOVED: &str = "cert_store_deleted_count";
const REMOVED_REVOKED: &str = "revoked_cert_deleted_count";
/// Vault's counts. Only the first two ever grow.
const COUNTS: [&str; 11] = [
    REMOVED,
    REMOVED_REVOKED,
    "missing_issuer_cert_count",
    "revocation_queue_deleted_count",
    "cross_revoked_cert_deleted_count",
    "cert_metadata_deleted_count",
    "cmpv2_nonce_deleted_count",
    "total_acme_account_count",
    "acme_account_deleted_count",
    "acme_account_revoked_count",
    "acme_orders_deleted_count",
];

pub(crate) const JOB: Job = Job {
    name: NAME,
    run: |worker, stop| Box::pin(repeat(worker, stop, NAME, (RunsOn::Leader, JOB_INTERVAL), tidy_due)),
};

/// The scan of each mount.
#[derive(Default)]
struct Scans(Mutex<BTreeMap<Id, Scan>>);

#[derive(Clone, Default)]
struct Scan {
    /// The `time_started` of its request; empty for an automatic scan.
    request: String,
    /// The last key of an unfinished scan.
    after: Option<Vec<u8>>,
    /// Whether the pages so far have an expired certificate that stays.
    keeps_expired: bool,
    /// The end of the last automatic scan.
    finished: Option<Timestamp>,
    /// The clock at the last run of the job, in Unix seconds.
    seen_s: i64,
}

/// The last `tidy` request.
#[derive(Default, Serialize, Deserialize)]
struct Status {
    #[serde(flatten)]
    options: TidyOptions,
    /// The other members of `tidy-status`.
    #[serde(flatten)]
    progress: Map<String, Value>,
}

/// Continues the removal of expired certificates in each mount where it is due.
///
/// # Errors
/// The last failure of a mount, after all others were tried.
pub async fn tidy_due(worker: &Worker) -> Result<(), Refusal> {
    for_each_mount(worker, advance).await
}

pub(crate) fn next_due(rows: &TenantRows<'_>, mount: Id) -> Due {
    let view = &mut StateView { keyring: rows.keys, reader: rows.reader };
    let is_scanning = rows.app.is_some_and(|app| scans(app).get(&mount).is_some_and(|scan| scan.after.is_some()));
    if is_scanning || Status::get(view, mount)?.text("state") == RUNNING {
        return Ok(Some(AT_ONCE));
    }
    let interval_s = AutoTidy::get(view, mount)?.interval_duration;
    let any = rows.while_any(Table::Entries, &rows.keys.names().folder(mount, CERTS.as_bytes()).0)?;
    let any = any.or(rows.while_any(Table::Entries, &EXPIRED.prefix(rows.keys, mount).0)?);
    Ok(any.map(|_| rows.every(interval_s)))
}

pub(super) async fn start(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?;
    let mut status = Status::default();
    let warning = status.options.update(context.params)?;

    let respond = |status: u16, text: &str| {
        let warnings = [text].into_iter().chain(warning).map(str::to_owned).collect();
        Ok(ApiResponse { status, ..ApiResponse::with_warnings(warnings) })
    };
    if !status.options.has_operation() {
        return respond(
            202,
            "Manual tidy requested but no tidy operations were set. Enable one, such as tidy_cert_store.",
        );
    }

    COUNTS.iter().for_each(|name| status.set(name, 0.into()));
    status.set("state", RUNNING.into());
    let decide = |draft: &mut Draft<'_>| {
        if Status::get(draft, mount.id)?.text("state") == RUNNING {
            return Ok(false);
        }
        status.set("time_started", draft.now().rfc3339().into());
        status.put(draft, mount.id).map(|()| true)
    };
    if !context.write(decide).await? {
        return respond(200, "Tidy operation already in progress.");
    }

    if let Err(refusal) = advance(context.worker, mount).await {
        tracing::warn!(job = NAME, error = %refusal, "a job failed and will be retried");
    }
    respond(202, "Tidy operation successfully started. Read tidy-status for its result.")
}

pub(super) async fn cancel(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        let mut status = Status::get(draft, mount)?;
        if status.text("state") != RUNNING {
            return Ok(false);
        }
        status.set("state", "Cancelled".into());
        status.set("time_finished", draft.now().rfc3339().into());
        status.put(draft, mount).map(|()| true)
    };
    if context.write(decide).await? {
        return status(context, "");
    }
    Ok(ApiResponse::with_warnings(vec!["Tidy operation cannot be cancelled as none is currently running.".into()]))
}

pub(super) fn status(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let mut data = json!(Status::get(&mut Applied::of(context.worker)?, mount)?);
    if data["state"].is_null() {
        data.as_object_mut().into_iter().flatten().for_each(|(_, value)| *value = Value::Null);
        data["state"] = "Inactive".into();
    }

    let others =
        ["error", "message", "time_started", "time_finished", "current_cert_store_count", "current_revoked_cert_count"];
    for name in COUNTS.into_iter().chain(others) {
        if data.get(name).is_none() {
            data[name] = Value::Null;
        }
    }

    let finished = scans(&context.worker.app).get(&mount).and_then(|scan| scan.finished);
    data["last_auto_tidy_finished"] = finished.map(Timestamp::rfc3339).into();
    if data["state"] == "Inactive" {
        // `vault pki health-check` reads only this time.
        data["time_finished"] = finished.map(Timestamp::rfc3339).into();
    }

    data["internal_backend_uuid"] = mount.to_uuid().into();
    Ok(ApiResponse::data(&data))
}

async fn advance(worker: &Worker, mount: &Mount) -> Result<(), Refusal> {
    let mut scan = scans(&worker.app).get(&mount.id).cloned().unwrap_or_default();
    let status = Status::get(&mut Applied::of(worker)?, mount.id)?;
    let (request, settings, interval_s) = if status.text("state") == RUNNING {
        (status.text("time_started").to_owned(), status.options, 0)
    } else {
        let AutoTidy { enabled, interval_duration, mut options, .. } = AutoTidy::find(worker, mount.id)?;
        options.tidy_expired_issuers &= enabled;
        options.tidy_cert_store = true;
        options.tidy_revoked_certs = true;
        (String::new(), options, interval_duration.unsigned_abs())
    };
    if scan.request != request {
        scan.request = request;
        scan.after = None;
    }

    let now_s = worker.app.barrier.now().seconds();

    // The pages so far were judged by a clock that was ahead, so a scan begins again when it is set back.
    let is_set_back = now_s < scan.seen_s;
    scan.seen_s = now_s;
    if is_set_back {
        scan.after = None;
    }

    let is_due = scan.finished.is_none_or(|at| at.seconds().abs_diff(now_s) >= interval_s);
    if is_set_back || scan.after.is_some() || is_due {
        scan.keeps_expired &= scan.after.is_some();
        for _ in 0..PAGES_PER_RUN {
            scan.after = remove_page(worker, mount, &settings, &mut scan).await?;
            if scan.after.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
        if scan.after.is_none() && scan.request.is_empty() {
            scan.finished = Some(worker.app.barrier.now());
        }
    }

    scans(&worker.app).insert(mount.id, scan);
    Ok(())
}

/// Returns the position of the next page; `None` at the end, or if the request was cancelled.
async fn remove_page(
    worker: &Worker,
    mount: &Mount,
    settings: &TidyOptions,
    scan: &mut Scan,
) -> Result<Option<Vec<u8>>, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let now_s = worker.app.barrier.now().seconds();
    let folder = keys.names().folder(mount.id, CERTS.as_bytes());
    let page =
        worker.reader().children(Table::Entries, &folder.0, scan.after.as_deref(), PAGE_ROWS).map_err(storage)?;
    let noticed = NOTICE.find(worker, mount.id, NOTICED)?;
    let wait_s = settings.safety_buffer.min(CORRECTION_S);
    let trusted_s = match Timestamp::parse_rfc3339(&scan.request) {
        Some(requested) => requested.seconds(),
        None => noticed.filter(|at| now_s - *at >= wait_s).unwrap_or(i64::MIN),
    };

    if scan.after.is_none() {
        Box::pin(expired::review(worker, mount)).await?;
    }

    let limit_s = |buffer_s: i64| now_s.saturating_sub(buffer_s).min(trusted_s);
    let ended_before_s = limit_s(settings.safety_buffer);
    let mut serials = Vec::new();
    for row in &page {
        let found = StoredCertificate::decode(open(&keys, Table::Entries, row)?.body.expose())?;
        let is_selected = if found.revoked.is_some() { settings.tidy_revoked_certs } else { settings.tidy_cert_store };
        if found.not_after_s <= ended_before_s && is_selected {
            serials.extend(stored::serials_in_keys(&keys, folder, std::slice::from_ref(&row.key))?);
        } else if found.not_after_s <= now_s {
            scan.keeps_expired = true;
        }
    }

    let next = page.into_iter().nth(PAGE_ROWS - 1).map(|last| last.key);
    let is_requested = !scan.request.is_empty();
    let removes_issuers = settings.tidy_expired_issuers;
    let is_waiting = noticed.is_some_and(|at| (0..wait_s).contains(&(now_s - at)));
    let notice = if is_waiting || is_requested || next.is_some() {
        noticed
    } else {
        (scan.keeps_expired || removes_issuers).then_some(now_s)
    };
    if serials.is_empty() && notice == noticed && (next.is_some() || !(is_requested || removes_issuers)) {
        return Ok(next);
    }

    let decide = |draft: &mut Draft<'_>| {
        mounts::ensure_unchanged(draft, mount)?;
        let mut status = Status::get(draft, mount.id)?;
        if is_requested && (status.text("state"), status.text("time_started")) != (RUNNING, scan.request.as_str()) {
            return Ok(None);
        }

        for serial in &serials {
            expired::keep_if_revoked(draft, mount.id, serial)?;
        }

        let (removed, revoked) = stored::remove_certificates(draft, mount.id, &serials)?;
        if next.is_none() && removes_issuers {
            remove_issuers(draft, mount.id, limit_s(settings.issuer_safety_buffer))?;
        }

        if notice != noticed {
            // Without this row, a full tenant or disk would never get its space back.
            draft.mark_urgent();
            draft.allow(Allowance::Unlimited);
            match notice {
                Some(at) => NOTICE.put(draft, mount.id, NOTICED, &at)?,
                None => NOTICE.remove(draft, mount.id, NOTICED)?,
            }
        }

        if is_requested {
            status.set(REMOVED, (status.number(REMOVED) + removed).into());
            status.set(REMOVED_REVOKED, (status.number(REMOVED_REVOKED) + revoked).into());
            if next.is_none() {
                status.set("state", "Finished".into());
                status.set("time_finished", draft.now().rfc3339().into());
            }
            status.put(draft, mount.id)?;
        }

        Ok(next.clone())
    };
    Ok(worker.write(&job_audit(worker, NAME), decide).await?.0)
}

/// Their keys and the default issuer stay, as in Vault.
fn remove_issuers(draft: &mut Draft<'_>, mount: Id, ended_before_s: i64) -> Result<(), Refusal> {
    let updated = Authority::update(draft, mount, |_, authority| {
        let default = authority.config.default_issuer;
        authority.issuers.retain(|issuer| issuer.certificate.not_after > ended_before_s || Some(issuer.id) == default);
        Ok(())
    });
    updated.map(drop)
}

fn scans(app: &App) -> MutexGuard<'_, BTreeMap<Id, Scan>> {
    app.state::<Scans>().0.lock()
}

impl Status {
    const PATH: &str = "tidy-status";

    fn get(rows: &mut dyn Rows, mount: Id) -> Result<Self, Refusal> {
        Ok(Folder::TOP.get(rows, mount, Self::PATH)?.unwrap_or_default())
    }

    fn put(&self, draft: &mut Draft<'_>, mount: Id) -> Result<(), Refusal> {
        Folder::TOP.put(draft, mount, Self::PATH, self)
    }

    fn text(&self, name: &str) -> &str {
        self.progress.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    fn number(&self, name: &str) -> i64 {
        self.progress.get(name).and_then(Value::as_i64).unwrap_or(0)
    }

    fn set(&mut self, name: &str, value: Value) {
        self.progress.insert(name.to_owned(), value);
    }
}

impl NodeState for Scans {}
