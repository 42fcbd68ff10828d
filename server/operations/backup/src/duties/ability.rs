//! Which duties a node can meet: it needs their settings, and for backups a destination that it can use.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use keyward_core::runtime::app::App;
use keyward_core::runtime::node_call::{self, BYTES_MAX, NodeCall, NodeResponse};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_node::config::{Config, Location};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::Duties;
use crate::changes::progress::Progress;
use crate::destructions::ask_destination;
use crate::status::BackupStatus;

const BACKUPS: &str = "backup.destination";
const CHANGES: &str = "backup.continuous";
/// Begins the duties that concern a node's own audit log.
const AUDIT: &str = "audit.";

/// The time for which a check of the destination counts. Each request to a bucket has a price.
const DIRECTORY_CHECK_AGE: Duration = Duration::from_secs(2);
const BUCKET_CHECK_AGE: Duration = Duration::from_secs(600);
const DOUBTED_BUCKET_CHECK_AGE: Duration = Duration::from_secs(10);
/// Keeps a node's reports below [`BYTES_MAX`].
const FAILURE_CHARS_MAX: usize = 300;

/// The time for a voter to answer, which may include a check of its destination.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);
/// A voter that has been silent for longer is not asked.
const SILENT_MS_MAX: u64 = 2000;

/// Node call that returns a member's abilities. Its body says whether the member must check its destination now.
pub const ASK: NodeCall = NodeCall {
    path: "/node/duties",
    handler: |worker, _, body| {
        Box::pin(async move {
            let Ok(must_check) = serde_json::from_slice::<bool>(&body) else { return NodeResponse::status(400) };
            let check = if must_check { Check::Now } else { Check::Routine };
            NodeResponse::json(&Ability::of(worker, check).await)
        })
    },
};

/// What one node can do.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Ability {
    /// The duties that its configuration has.
    pub(super) settings: Duties,
    /// Why it cannot use its backup destination.
    pub(super) failure: Option<String>,
}

/// How recent the check of the destination must be.
#[derive(Clone, Copy)]
pub(super) enum Check {
    Routine,
    /// Backups fail, so a bucket is checked more often.
    Doubted,
    Now,
}

/// When the last check of the destination began, and its failure.
#[derive(Default)]
struct LastCheck(Mutex<Option<(Instant, Option<String>)>>);

/// All duties, the most important first, and whether `config` has each.
fn table(config: &Config) -> [(&'static str, bool); 8] {
    let has_destination = config.backup.destination.is_some();
    [
        (BACKUPS, has_destination),
        (CHANGES, has_destination && config.backup.continuous),
        ("audit.kafka", config.audit.kafka.is_some()),
        ("audit.http", config.audit.http.is_some()),
        ("audit.stream", config.audit.copies().next().is_some()),
        ("audit.archive", config.audit.archive),
        ("rotation.hook_destinations", !config.rotation.hook_destinations.is_empty()),
        ("tenants.destinations", !config.tenants.destinations.is_empty()),
    ]
}

impl Ability {
    /// That of this node. May wait for the destination.
    pub(super) async fn of(worker: &Worker, check: Check) -> Self {
        Self { settings: Self::settings_of(&worker.app.config), failure: destination_failure(worker, check).await }
    }

    pub(super) fn settings_of(config: &Config) -> Duties {
        table(config).into_iter().filter(|(_, is_set)| *is_set).map(|(duty, _)| duty.to_owned()).collect()
    }

    /// Whether it meets each duty, the most important first. A greater rank is that of a better leader, and all nodes
    /// use the same order, so leadership cannot go round in circles.
    pub(super) fn rank(&self, duties: &Duties) -> [bool; 8] {
        table(&Config::default()).map(|(duty, _)| !duties.contains(duty) || self.meets(duty))
    }

    /// Describes the duties that this node does not meet.
    pub(super) fn unmet(&self, duties: &Duties, is_replica: bool) -> Vec<String> {
        // A replica never leads, and its region may ship audit records in another way.
        let ships_audit = self.settings.iter().any(|duty| duty.starts_with(AUDIT));
        let applies = |duty: &str| !is_replica || (duty.starts_with(AUDIT) && !ships_audit);

        let mut unmet = Vec::new();
        for (duty, _) in table(&Config::default()) {
            let is_implied = duty == CHANGES && !self.meets(BACKUPS);
            if !duties.contains(duty) || !applies(duty) || self.meets(duty) || is_implied {
                continue;
            }
            unmet.push(match &self.failure {
                Some(failure) if duty == BACKUPS => format!("{duty} cannot be used: {failure}"),
                _ if duty == CHANGES => format!("{duty} is off"),
                _ => format!("{duty} is not set"),
            });
        }
        unmet
    }

    fn meets(&self, duty: &str) -> bool {
        let needs_destination = duty == BACKUPS || duty == CHANGES;
        self.settings.contains(duty) && !(needs_destination && self.failure.is_some())
    }
}

/// Returns the abilities of the other voters, by Raft id. Those that are down are left out.
pub(super) async fn ask_voters(worker: &Worker, must_check: bool) -> Vec<(u64, Ability)> {
    let me = worker.app.cluster.number();
    let status = worker.app.barrier.node().status();
    let heard = status.members.iter().filter(|member| member.is_heard_within(SILENT_MS_MAX)).map(|member| member.node);
    let voters = heard.filter(|number| *number != me && status.voters.contains(number));

    let answers = join_all(voters.map(|voter| ask(worker, voter, must_check))).await;
    answers.into_iter().flatten().collect()
}

async fn ask(worker: &Worker, voter: u64, must_check: bool) -> Option<(u64, Ability)> {
    let body = Bytes::from(must_check.to_string());
    let response = node_call::call_member(worker, voter, &ASK, body, (ANSWER_TIME_MAX, BYTES_MAX)).await?;
    Some((voter, response.parse()?))
}

/// Whether this node cannot use its destination, while another voter can. A backup of its own would hide that.
pub(crate) async fn is_for_another_voter(worker: &Worker) -> bool {
    !worker.app.barrier.node().is_alone()
        && destination_failure(worker, Check::Now).await.is_some()
        && ask_voters(worker, true).await.iter().any(|(_, voter)| voter.meets(BACKUPS))
}

async fn destination_failure(worker: &Worker, check: Check) -> Option<String> {
    let app = &worker.app;
    let location = app.config.backup.destination.as_ref()?;
    let last = last_check(app).clone();
    if let Some((began, failure)) = last {
        let age_max = match (check, location) {
            (Check::Now, _) => Duration::ZERO,
            (_, Location::Directory(_)) => DIRECTORY_CHECK_AGE,
            (Check::Routine, Location::S3 { .. }) if failure.is_none() => BUCKET_CHECK_AGE,
            (_, Location::S3 { .. }) => DOUBTED_BUCKET_CHECK_AGE,
        };
        if began.elapsed() < age_max {
            return failure;
        }
    }

    let began = Instant::now();
    let last_backup = BackupStatus::load(worker.reader()).ok().and_then(|status| status.scheduled?.name());
    let checked = ask_destination(app, location, move |destination| destination.check(last_backup)).await;
    let failure = match checked {
        Ok(()) => Progress::of(app).failed_write(),
        Err(error) => {
            // This explains a failed write, and ends with its cause.
            Progress::of(app).note_write(None);
            Some(error.to_string())
        }
    };
    let failure = failure.map(|text| text.chars().take(FAILURE_CHARS_MAX).collect::<String>());
    *last_check(app) = Some((began, failure.clone()));
    failure
}

fn last_check(app: &App) -> MutexGuard<'_, Option<(Instant, Option<String>)>> {
    app.state::<LastCheck>().0.lock()
}

impl NodeState for LastCheck {}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKUP: &str = "[backup]\ndestination = '/backups'\n";
    const STREAM: &str = "[audit]\nstream = 'stdout'\n";

    fn ability(settings: &str) -> Ability {
        Ability { settings: Ability::settings_of(&Config::parse(settings).unwrap()), failure: None }
    }

    #[test]
    fn backups_outrank_other_duties_and_a_failing_destination_counts_as_none() {
        let duties = ability(&format!("{BACKUP}{STREAM}")).settings;
        let failing = Ability { failure: Some("no folder".into()), ..ability(BACKUP) };

        let ranks = ["", STREAM, &format!("{BACKUP}continuous = false"), BACKUP].map(|it| ability(it).rank(&duties));
        assert!(ranks.windows(2).all(|pair| pair[0] < pair[1]), "{ranks:?}");
        assert_eq!(failing.rank(&duties), ranks[0]);
        assert_eq!(
            failing.unmet(&duties, false),
            ["backup.destination cannot be used: no folder", "audit.stream is not set"]
        );
    }

    #[test]
    fn a_replica_needs_only_some_way_to_ship_its_audit_log() {
        let duties = ability(&format!("{BACKUP}[audit]\narchive = true")).settings;
        assert_eq!(ability("").unmet(&duties, true), ["audit.archive is not set"]);
        assert!(ability(STREAM).unmet(&duties, true).is_empty());
    }
}
