//! The schedule of backups, the last backup, and the rehearsal that proves it.
//!
//! A rehearsal is a trial restore that decrypts every entry. `Proof` sums up what is known in the page's first
//! statement.

use askama::Template;
use keyward_api::backup::{BackupStatus, BackupStatusQuery, LastBackup, Schedule, VerdictState};
use keyward_api::routes::backups::GET_BACKUP_STATUS;
use keyward_doctor::text::span;
use keyward_doctor::{Check, Finding, Report, Status, Survey};

use super::{BACKUPS, call_if};
use crate::call::Failure;
use crate::context::Context;
use crate::reply::{Outcome, Page};
use crate::view::{Command, Count, Time};

fn interval(schedule: &Schedule) -> String {
    match schedule.interval_s {
        3600 => "hour".to_owned(),
        86_400 => "day".to_owned(),
        seconds => span(seconds),
    }
}

fn size(backup: &LastBackup) -> String {
    match backup.bytes {
        0..1_048_576 => format!("{:.1} KiB", backup.bytes as f64 / 1024.0),
        _ => format!("{:.1} MiB", backup.bytes as f64 / 1_048_576.0),
    }
}

/// The name has the time and the cluster's id, so it identifies a backup wherever it was copied.
fn file_name(location: &str) -> &str {
    location.rsplit_once('/').map_or(location, |(_, name)| name)
}

/// The evidence from the verification and from rehearsals that the last backup can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    NoBackup,
    Unrestorable,
    Unverified,
    NotRehearsed,
    Proven,
    Failed,
    OtherBackup,
    /// The server does not know the file of a manual backup.
    Unknown,
}

impl Proof {
    fn of(backups: &BackupStatus) -> Self {
        let state = backups.verdict.as_ref().map_or(VerdictState::Ok, |verdict| verdict.state);
        match (&backups.last_backup, &backups.last_rehearsal) {
            (None, _) => Self::NoBackup,
            (_, Some(rehearsal)) if !rehearsal.ok => Self::Failed,
            _ if matches!(state, VerdictState::Failed | VerdictState::Behind) => Self::Unrestorable,
            _ if state != VerdictState::Ok => Self::Unverified,
            (_, None) => Self::NotRehearsed,
            (Some(backup), Some(rehearsal)) => match backup.location.as_deref().map(file_name) {
                Some(name) if file_name(&rehearsal.location) == name => Self::Proven,
                None if rehearsal.time >= backup.time => Self::Unknown,
                _ => Self::OtherBackup,
            },
        }
    }

    /// The tone, the statement and its reason.
    const fn text(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::NoBackup => ("warn", "There is no backup yet.", "Make one now, and set up a schedule."),
            Self::Unrestorable => ("bad", "A restore would not bring everything back.", "Make a backup now."),
            Self::Unverified => ("warn", "The backups are not verified.", "Rehearse a restore with the saved key."),
            Self::NotRehearsed => ("warn", "The last backup is not proven.", "No restore was rehearsed."),
            Self::Proven => ("ok", "The last backup is proven.", "A rehearsal restored it and decrypted every entry."),
            Self::Failed => ("bad", "The last rehearsal failed.", "Make a new backup, and rehearse it."),
            Self::OtherBackup => {
                ("info", "The last backup is not rehearsed yet.", "The last rehearsal restored another backup.")
            }
            Self::Unknown => (
                "info",
                "A rehearsal succeeded after the last backup.",
                "That backup was manual, so the server cannot tell whether it is the file that was restored.",
            ),
        }
    }
}

#[derive(Template)]
#[template(path = "cluster/backups.html")]
struct View {
    backups: Result<BackupStatus, Failure>,
    proof: Proof,
    /// The command that comes next.
    step: Command,
    problems: Vec<Finding>,
}

pub(super) async fn page(context: &Context) -> Outcome {
    let is_permitted = context.may("read", BACKUPS).await;
    let backups = call_if(context, is_permitted, GET_BACKUP_STATUS.with(&BackupStatusQuery::default())).await;
    let mut report = Report::default();
    keyward_doctor::check(&Survey { backups: backups.as_ref().ok().cloned(), ..Survey::default() }, &mut report);
    let proof = backups.as_ref().map_or(Proof::NoBackup, Proof::of);

    // The statement at the top of the page says the same as the findings that are left out here.
    report.findings.retain(|finding| match (finding.check, finding.status) {
        (Check::Backups, Status::Fail) => true,
        (Check::Backups, Status::Warn) => proof != Proof::NoBackup,
        (Check::Rehearsal, Status::Warn) => !matches!(proof, Proof::NoBackup | Proof::NotRehearsed),
        _ => false,
    });

    let step = match backups.as_ref().ok().and_then(|backups| backups.last_backup.as_ref()) {
        Some(last) if !matches!(proof, Proof::Failed | Proof::Unrestorable) => {
            Command::new("operator rehearse -key-file=SAVED").arg(last.location.as_deref().unwrap_or("FILE"))
        }
        _ => Command::new("operator backup").arg("/var/backups/keyward/"),
    };
    let view = View { backups, proof, step, problems: report.findings };
    Ok(Page::new("Backups", &view)?.command(Command::new("read").arg(BACKUPS)).reply())
}

#[cfg(test)]
mod tests {
    use keyward_api::backup::Rehearsal;

    use super::*;

    #[test]
    fn only_a_rehearsal_of_the_same_file_proves_a_backup() {
        let backup = |location: Option<&str>| {
            Some(LastBackup { time: "2".into(), location: location.map(str::to_owned), ..LastBackup::default() })
        };
        let scheduled = || backup(Some("s3://b/2.snap"));
        let run = |time: &str, location: &str, ok: bool| {
            Some(Rehearsal { time: time.into(), location: location.into(), ok, ..Rehearsal::default() })
        };
        for (last_backup, last_rehearsal, proof) in [
            (None, run("3", "2.snap", true), Proof::NoBackup),
            (scheduled(), None, Proof::NotRehearsed),
            (scheduled(), run("3", "/copy/2.snap", true), Proof::Proven),
            (scheduled(), run("3", "s3://b/2.snap", false), Proof::Failed),
            (scheduled(), run("3", "s3://b/1.snap", true), Proof::OtherBackup),
            (backup(None), run("3", "copy.snap", true), Proof::Unknown),
            (backup(None), run("1", "copy.snap", true), Proof::OtherBackup),
        ] {
            let backups = BackupStatus { last_backup, last_rehearsal, ..BackupStatus::default() };
            assert_eq!(Proof::of(&backups), proof, "{backups:?}");
        }
    }
}
