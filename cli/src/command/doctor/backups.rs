//! Checks of backups and rehearsals, from `sys/backups/status`.

use serde_json::Value;

use super::report::{Check, Report, span};

/// Without a schedule, a backup is old after two days: a daily job has missed one.
const BACKUP_OLD_S: u64 = 2 * 86_400;
/// A rehearsal is old when a monthly job has missed one.
const REHEARSAL_OLD_S: u64 = 35 * 86_400;
const PAGE: &str = "scheduled-backups";

pub(super) fn check(status: &Value, report: &mut Report) {
    if status.is_object() {
        backup(status, report);
        rehearsal(status, report);
    }
}

fn backup(status: &Value, report: &mut Report) {
    let age_s = status["last_backup"]["age_s"].as_u64();
    let what = age_s.map_or("no backup was made".to_owned(), |age_s| format!("the last backup is {} old", span(age_s)));
    let why = "what is in no backup is lost with the data folders";
    let destination = status["schedule"]["destination"].as_str();
    let fix = match destination {
        Some(destination) => {
            format!("keyward operator backup FILE    # now; then see that the leader can write to {destination}")
        }
        None => {
            "keyward operator backup /var/backups/keyward/    # or set backup.destination for a schedule".to_owned()
        }
    };
    if let Some(error) = status["failure"]["error"].as_str() {
        let what = format!("scheduled backups fail, and {what}: {}", error.lines().next().unwrap_or_default());
        report.fail(Check::Backups, &what, why, &fix).see(PAGE);
    } else if status["overdue"] == true {
        report.fail(Check::Backups, &format!("the schedule is overdue: {what}"), why, &fix).see(PAGE);
    } else if age_s.is_none_or(|age_s| destination.is_none() && age_s > BACKUP_OLD_S) {
        report.warn(Check::Backups, &what, why, &fix).see(PAGE);
    } else {
        report.ok(Check::Backups, &what);
    }
}

fn rehearsal(status: &Value, report: &mut Report) {
    let (last, why) = (&status["last_rehearsal"], "only a restore shows that the backups and their key work");
    let fix =
        if status["schedule"].is_null() { "keyward operator rehearse BACKUP" } else { "keyward operator rehearse" };
    let Some(age_s) = last["age_s"].as_u64() else {
        report.warn(Check::Rehearsal, "no restore was rehearsed", why, fix).see(PAGE);
        return;
    };
    let what = format!("the last rehearsal succeeded {} ago", span(age_s));
    if last["ok"] != true {
        let error = last["error"].as_str().and_then(|error| error.lines().next()).unwrap_or_default();
        let what = format!("the last rehearsal failed {} ago: {error}", span(age_s));
        let fix = "keyward operator backup FILE && keyward operator rehearse FILE";
        report.fail(Check::Rehearsal, &what, "that backup may not be restorable", fix).see(PAGE);
    } else if age_s > REHEARSAL_OLD_S {
        report.warn(Check::Rehearsal, &what, why, fix).see(PAGE);
    } else {
        report.ok(Check::Rehearsal, &what);
    }
}
