//! Checks of backups and rehearsals, from `sys/backups/status`.

use keyward_api::backup::{BackupStatus, Placement, VerdictState};
use keyward_api::verdict::Gap;

use crate::report::{Check, Report};
use crate::text::span;

/// Without a schedule, a backup is old after two days: a daily job has missed one.
const BACKUP_OLD_S: u64 = 2 * 86_400;
/// A rehearsal is old when a monthly job has missed one.
const REHEARSAL_OLD_S: u64 = 35 * 86_400;
const FAILURE_PAGE: &str = "docs/operate/backup.md#when-a-backup-fails";
const SCHEDULE_PAGE: &str = "docs/operate/backup.md#schedule-backups";
const PLACEMENT_PAGE: &str = "docs/operate/backup.md#keep-backups-off-the-machines-disk";
const SECOND_CLUSTER_PAGE: &str = "docs/operate/runbooks.md#two-clusters-are-alive";
const REHEARSAL_PAGE: &str = "docs/operate/backup.md#rehearse-a-restore";

pub(crate) fn check(status: &BackupStatus, seals: &[String], report: &mut Report) {
    backup(status, report);
    if let Some(what) = &status.reset {
        let why = "secrets of that time are missing, and what was revoked then works again";
        let fix = "keyward operator restore -history-id=NUMBER -key-file=SAVED DESTINATION    # on an empty node";
        report.warn(Check::Backups, what, why, fix).see(FAILURE_PAGE);
    }

    if let Some(evidence) = &status.second_cluster {
        let what = format!("two clusters are alive after a recovery or restore: the cluster {evidence}");
        let why = "writes and revocations reach only one of them, and both rotate the same passwords";
        let fix =
            "systemctl disable --now keyward    # on each node of the cluster that you give up, usually the old one";
        report.fail(Check::Server, &what, why, fix).see(SECOND_CLUSTER_PAGE);
    } else if let Some(time) = &status.predecessor_ended {
        let what = format!("the old cluster ran on after a recovery or restore, and has shown no life since {time}");
        let why = "any writes and revocations that it took meanwhile are missing here";
        let fix = "keyward audit search -from=FOLDER    # in the audit log of each old node; repeat what is missing";
        report.warn(Check::Backups, &what, why, fix).see(SECOND_CLUSTER_PAGE);
    }

    rehearsal(status, seals, report);
    if let Some(location) = &status.spared_backup {
        let what = format!("a key may be retired and no present one was rehearsed, so retention spares {location}");
        let why = "the key that you saved may open no later backup";
        let fix = "keyward operator rehearse -key-file=SAVED    # if that fails, save a present key";
        report.warn(Check::Rehearsal, &what, why, fix).see(REHEARSAL_PAGE);
    }
}

fn backup(status: &BackupStatus, report: &mut Report) {
    let age_s = status.last_backup.as_ref().map(|last| last.age_s);
    let what = age_s.map_or("no backup was made".to_owned(), |age_s| format!("the last backup is {} old", span(age_s)));
    let keys = status.last_backup.as_ref().map(|last| last.opened_by.join(" or ")).unwrap_or_default();
    let what = if keys.is_empty() { what } else { format!("{what} (opened by {keys})") };
    let why = "data that is not backed up is lost with the data directories";
    let destination = status.schedule.as_ref().map(|schedule| schedule.destination.as_str());
    let fix = match destination {
        Some(destination) => {
            format!("keyward operator backup FILE    # now; then check that the leader can write to {destination}")
        }
        None => "keyward operator backup FILE    # on another machine, not in a pod; or set backup.destination".into(),
    };

    let verdict = |state: VerdictState| status.verdict.as_ref().filter(|verdict| verdict.state == state);
    let what = match verdict(VerdictState::Ok).and_then(|verdict| verdict.node.as_deref()) {
        Some(node) => format!("{what}, verified by {node}"),
        None => what,
    };
    let reason = status.verdict.as_ref().and_then(|verdict| verdict.reason.as_deref()).unwrap_or_default();
    let placement = status.verdict.as_ref().map_or(Placement::Unknown, |verdict| verdict.placement);

    if let Some(error) = status.failure.as_ref().map(|failure| &failure.error) {
        let what = format!("scheduled backups fail, and {what}: {}", error.lines().next().unwrap_or_default());
        report.fail(Check::Backups, &what, why, &fix).see(SCHEDULE_PAGE);
    } else if status.overdue {
        report.fail(Check::Backups, &format!("the schedule is overdue: {what}"), why, &fix).see(SCHEDULE_PAGE);
    } else if verdict(VerdictState::Failed).is_some() {
        let what = format!("a restore would not bring everything back: {reason}");
        let fix = "keyward operator backup FILE    # now; the leader also makes a new backup by itself";
        report.fail(Check::Backups, &what, why, fix).see(FAILURE_PAGE);
    } else if let Some(changes) = status.changes.as_ref().filter(|changes| changes.is_behind()) {
        let cause = changes.error.as_deref().unwrap_or("the destination is slow, or the cluster is paused");
        let what = format!("the writes of the last {} are not backed up: {cause}", span(changes.unsaved_s));
        report.warn(Check::Backups, &what, why, &fix).see(SCHEDULE_PAGE);
    } else if status.last_backup.as_ref().is_some_and(|last| last.needs_old_keys) {
        let what = format!("{what}, and the present keys do not open it");
        let why = "the keys were replaced since, so a restore into a new node needs the old ones";
        report.warn(Check::Backups, &what, why, &fix).see(SCHEDULE_PAGE);
    } else if age_s.is_none_or(|age_s| destination.is_none() && age_s > BACKUP_OLD_S) {
        report.warn(Check::Backups, &what, why, &fix).see(SCHEDULE_PAGE);
    } else if verdict(VerdictState::Unverified).is_some() {
        let what = format!("the backups are not verified: {reason}");
        let fix = "keyward read sys/backups/status verify=true    # once every voter can read the destination";
        report.warn(Check::Backups, &what, "damage would show only in a restore", fix).see(FAILURE_PAGE);
    } else if let Some(place) = placement.unsafe_place() {
        let folder = destination.unwrap_or_default();
        let what = format!("the backups in {folder} are {place}");
        let fix = format!("mount DEVICE {folder}    # another disk or a share; or set backup.destination to a bucket");
        report.warn(Check::Backups, &what, "they are lost with the machine", &fix).see(PLACEMENT_PAGE);
    } else if verdict(VerdictState::Ok).is_none() {
        // The cluster knows neither where a manual backup went, nor whether it is still there.
        let command = match destination {
            Some(_) => "keyward read sys/backups/status verify=true    # once the leader is upgraded",
            None => "systemctl restart keyward    # with backup.destination, whose backups it verifies",
        };
        report.unknown(Check::Backups, &Gap::new(format!("{what}, and is not verified"), command));
    } else if placement == Placement::Unknown {
        let what = format!("{what}, but the leader does not tell whether the backups are on its own disk");
        let command =
            "keyward read sys/backups/status verify=true    # once the leader is upgraded, and can read /proc";
        report.unknown(Check::Backups, &Gap::new(what, command));
    } else if status.schedule.is_some() && status.changes.is_none() {
        // No warning, because `continuous = false` is a valid choice.
        report.ok(Check::Backups, &format!("{what}; the leader stores no later changes"));
    } else {
        report.ok(Check::Backups, &what);
    }
}

fn rehearsal(status: &BackupStatus, seals: &[String], report: &mut Report) {
    let why = "only a restore shows that the backups and their key work";
    // The command asks for shares or a passphrase, but not for a key file.
    let key_flag = if seals.iter().any(|seal| seal == "keyfile") { " -key-file=SAVED" } else { "" };
    let source = if status.schedule.is_none() { " BACKUP" } else { "" };
    let fix = &format!("keyward operator rehearse{key_flag}{source}");

    let Some(last) = &status.last_rehearsal else {
        report.warn(Check::Rehearsal, "no restore was rehearsed", why, fix).see(REHEARSAL_PAGE);
        return;
    };

    let age_s = last.age_s;
    let key = last.opened_by.as_ref().map(|key| format!(" with {key}")).unwrap_or_default();
    let what = format!("the last rehearsal succeeded {} ago{key}", span(age_s));
    if !last.ok {
        let error = last.error.as_deref().and_then(|error| error.lines().next()).unwrap_or_default();
        let what = format!("the last rehearsal failed {} ago: {error}", span(age_s));
        let fix = &format!("keyward operator backup FILE && keyward operator rehearse{key_flag} FILE");
        report.fail(Check::Rehearsal, &what, "that backup may not be restorable", fix).see(REHEARSAL_PAGE);
    } else if last.used_old_keys {
        report
            .warn(Check::Rehearsal, &format!("{what}, before the root key was rotated"), why, fix)
            .see(REHEARSAL_PAGE);
    } else if last.key_in_doubt {
        let what = format!("{what}, which does not show that the saved key opens new backups");
        let fix = format!("keyward operator rehearse -key-file=SAVED{source}    # if that fails, save a present key");
        report.warn(Check::Rehearsal, &what, why, &fix).see(REHEARSAL_PAGE);
    } else if age_s > REHEARSAL_OLD_S {
        report.warn(Check::Rehearsal, &what, why, fix).see(REHEARSAL_PAGE);
    } else {
        report.ok(Check::Rehearsal, &what);
    }
}
