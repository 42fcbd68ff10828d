//! `sys/backups/status` reports the schedule, the last backup and the last rehearsal. `sys/backups/rehearsal` records
//! the result of a rehearsal.

use std::path::Path;
use std::time::Duration;

use keyward_api::backup as api;
use keyward_api::routes::backups::{GET_BACKUP_STATUS, REPORT_REHEARSAL};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SysOperate;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, RunsOn, ScopeRule};
use keyward_model::Timestamp;
use keyward_node::config::Location;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use crate::changes::progress;
use crate::destructions::publish;
use crate::key_names::KeyNames;
use crate::second_cluster::END_REPORTED_S;
use crate::status::{BackupStatus, Rehearsal, precedes_root_key};
use crate::verdict;

/// Maximum length of a rehearsal's location or error, in characters.
pub const TEXT_CHARS_MAX: usize = 1024;

/// The age at which a request renews the verdict on a directory, and on a bucket, where each request has a price.
const DIRECTORY_VERDICT_AGE: Duration = Duration::from_secs(2);
const BUCKET_VERDICT_AGE: Duration = Duration::from_secs(10);
/// The time for which it waits for that, and the same with `verify`.
const VERDICT_WAIT: Duration = Duration::from_secs(2);
const VERIFY_WAIT: Duration = Duration::from_secs(20);

/// The backup status endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.backups.status",
        is_essential: true,
        scopes: ScopeRule::AnyOf(&[SysOperate]),
        runs_on: RunsOn::PreferLeader,
        audit: AuditSpec::system("backup status"),
        handler: Handler::Async(|context, _| Box::pin(status(context))),
        ..Endpoint::READ.serving(&GET_BACKUP_STATUS)
    },
    Endpoint {
        name: "sys.backups.rehearsal",
        effect: Effect::Neutral,
        audit: AuditSpec::config("backup rehearsal"),
        handler: Handler::Async(|context, _| Box::pin(report(context))),
        ..Endpoint::WRITE.serving(&REPORT_REHEARSAL)
    },
];

async fn status(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    let must_verify = context.input(&GET_BACKUP_STATUS)?.verify;
    let (age_max, wait) = match app.config.backup.destination {
        _ if must_verify => (Duration::ZERO, VERIFY_WAIT),
        Some(Location::S3 { .. }) => (BUCKET_VERDICT_AGE, VERDICT_WAIT),
        _ => (DIRECTORY_VERDICT_AGE, VERDICT_WAIT),
    };
    let refreshed = tokio::time::timeout(wait, verdict::refresh(context.worker, age_max)).await;

    let status = BackupStatus::load(context.reader())?;
    let settings = &app.config.backup;
    let now = app.barrier.now();
    let mut verdict = verdict::current(context.worker, &status);
    if must_verify && !matches!(refreshed, Ok(Ok(()))) {
        verdict = Some(verdict::unfinished());
    }

    let keys = KeyNames::load(context.worker)?;
    let shown = |time: Timestamp| time.rounded_to_second().rfc3339();
    let age_s = |time: Timestamp| u64::try_from(now.seconds() - time.seconds()).unwrap_or(0);

    let schedule = settings.destination.as_ref().zip(status.next(settings, now));
    let message = api::BackupStatus {
        now: now.rfc3339(),
        schedule: schedule.map(|(destination, next)| api::Schedule {
            destination: destination.clone().into(),
            interval_s: settings.interval_s.into(),
            keep: settings.keep,
            keep_daily: settings.keep_daily,
            next: shown(next),
        }),
        last_backup: status.last().map(|last| api::LastBackup {
            time: shown(last.time),
            age_s: age_s(last.time),
            bytes: last.bytes,
            seconds: last.seconds,
            needs_old_keys: last.needs_old_keys(context.reader()),
            opened_by: keys.of_backup(last).into_iter().map(str::to_owned).collect(),
            scheduled: last.location.is_some(),
            location: last.location.clone(),
        }),
        failure: status.failing(app).map(|failure| api::Failure {
            time: shown(failure.time),
            age_s: age_s(failure.time),
            attempts: failure.attempts.into(),
            error: failure.error.clone(),
        }),
        changes: progress::status(context.worker, &status),
        verdict,
        reset: status.reset.and_then(|reset| reset.describe(now)),
        second_cluster: status.second_cluster.as_ref().map(ToString::to_string),
        predecessor_ended: status.predecessor_ended.filter(|at| now < at.plus_seconds(END_REPORTED_S)).map(shown),
        destructions_error: publish::error(app),
        spared_backup: status.spared_backup(context.reader()).and_then(|backup| backup.location.clone()),
        overdue: status.is_overdue(app),
        last_rehearsal: status.rehearsal.as_ref().map(|last| api::Rehearsal {
            time: shown(last.time),
            age_s: age_s(last.time),
            ok: last.error.is_none(),
            opened_by: keys.of_rehearsal(last).map(str::to_owned),
            own_key: last.own_key,
            key_in_doubt: keys.is_doubtful(last, status.last()),
            used_old_keys: precedes_root_key(last.time, context.reader()),
            location: last.location.clone(),
            entries: last.entries,
            seconds: last.seconds,
            error: last.error.clone(),
        }),
    };
    respond(&GET_BACKUP_STATUS, &message)
}

async fn report(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let report = context.input(&REPORT_REHEARSAL)?;
    let text = |name: &str, text: Option<String>| match text {
        Some(text) if text.chars().count() > TEXT_CHARS_MAX || text.contains(char::is_control) => {
            Err(Refusal::malformed(format!("`{name}` must be one line of at most {TEXT_CHARS_MAX} characters")))
        }
        text => Ok(text.filter(|text| !text.is_empty())),
    };

    let BackupStatus { cluster, rehearsal: previous, .. } = BackupStatus::load(context.reader())?;
    if report.cluster_id != cluster.to_uuid() {
        return Err(Refusal::malformed("`cluster_id` must be the id of this cluster"));
    }

    // The command line knows a node's key file only from its configuration. Nodes usually have it at the same path.
    let own_path = context.worker.app.config.key_file().canonicalize().ok();
    let key_file = text("key_file", report.key_file)?;
    let has_own_path = key_file.is_some_and(|path| own_path.as_deref() == Some(Path::new(&path)));
    let own_key = has_own_path || report.own_key;
    let proven_before = previous.filter(|previous| previous.error.is_none()).and_then(|previous| previous.seal);

    let location = text("location", Some(report.location))?;
    let rehearsal = Rehearsal {
        time: context.worker.app.barrier.now(),
        location: location.ok_or_else(|| Refusal::malformed("`location` must name the backup"))?,
        entries: report.entries,
        seconds: report.duration_ms as f64 / 1000.0,
        seal: if own_key { proven_before } else { text("seal", report.seal)? },
        own_key,
        error: text("error", report.error)?,
    };

    let has_present_key = rehearsal.proves_a_present_key(context.reader());
    let decide = |draft: &mut Draft<'_>| {
        BackupStatus::change(draft, cluster, |status| {
            status.rehearsal = Some(rehearsal.clone());
            if rehearsal.error.is_some() {
                status.failed_rehearsal = Some(rehearsal.time);
            }
            if has_present_key {
                status.spared = None;
            }
        })
    };
    context.write_with_response(decide, |()| Ok(ApiResponse::no_content())).await
}
