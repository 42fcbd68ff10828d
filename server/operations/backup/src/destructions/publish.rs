//! The leader stores the list beside the scheduled backups: after each destruction and each election, and after a
//! backup if it is missing or damaged.

use std::io;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{JOB_INTERVAL, RunsOn, Stop, repeat};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table, Timestamp};
use keyward_secrets::store::destroyed;
use parking_lot::Mutex;

use super::list::List;
use super::{at_destination, files};
use crate::destination::Destination;
use crate::schedule::check_leader;
use crate::status::BackupStatus;

/// The job rests this multiple of the time that it worked, up to [`REST_MAX`], because it writes the whole list.
const REST_FACTOR: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(60);
/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The state of the stored list, as this node knows it.
#[derive(Default)]
struct Publication {
    is_outdated: AtomicBool,
    error: Mutex<Option<String>>,
}

/// Keeps the list up to date, if a destination is configured, until the server stops.
pub(crate) async fn run(worker: Rc<Worker>, stop: Stop) {
    let Some(location) = worker.app.config.backup.destination.clone() else { return };
    let mut stored_for: Option<(u64, Option<Timestamp>)> = None;
    let mut not_before = Instant::now();
    let turn = async |worker: &Worker| {
        let app = &worker.app;
        let began = Instant::now();
        if began < not_before {
            return Ok(());
        }
        let Some(term) = app.barrier.node().settled_term() else { return Ok(()) };

        let state = app.state::<Publication>();
        let status = BackupStatus::load(worker.reader())?;

        // The mark is cleared before the record is read, so a destruction during this turn causes another.
        let occasion = Some((term, status.scheduled.map(|backup| backup.time)));
        let is_outdated = state.is_outdated.swap(false, Ordering::AcqRel);
        if !is_outdated && stored_for == occasion {
            return Ok(());
        }

        let is_unchanged = !is_outdated && stored_for.is_some_and(|(stored_term, _)| stored_term == term);
        let cluster = status.cluster;
        let stored = at_destination(app, &location, move |app, to| store(app, &to, cluster, term, is_unchanged)).await;

        let rest = if stored.is_ok() { (began.elapsed() * REST_FACTOR).min(REST_MAX) } else { RETRY_DELAY };
        not_before = Instant::now() + rest;
        stored_for = if stored.is_ok() { occasion } else { None };
        state.set_error(stored.err().map(|error| format!("cannot store the list in {location}: {error}")));
        Ok(())
    };
    repeat(worker, stop, "destructions-list", (RunsOn::ResumedLeader, JOB_INTERVAL), turn).await;
}

/// The reason why this node's last attempt did not store the list.
pub(crate) fn error(app: &App) -> Option<String> {
    if !app.barrier.node().is_leader() {
        return None;
    }
    app.state::<Publication>().error.lock().clone()
}

fn store(app: &App, destination: &Destination, cluster: Id, term: u64, is_unchanged: bool) -> io::Result<()> {
    let signed = List::signed_of(app).map_err(|refusal| io::Error::other(refusal.to_string()))?;

    let stored = files::scheduled(destination, cluster)?;
    // Without the right to read, only the size counts.
    let is_intact = |file: &str, bytes: u64| {
        bytes == signed.len() as u64 && !files::is_damaged(app, destination, file, bytes).unwrap_or(false)
    };
    if is_unchanged && stored.last().is_some_and(|(file, revision)| is_intact(file, revision.bytes)) {
        return Ok(());
    }

    // A former leader must not replace the list of its successor. A restore also starts a new term.
    check_leader(app, term)?;
    let write =
        |file: &str| destination.replace(file, |out| out.write_all(&signed).and_then(|()| check_leader(app, term)));

    // An object is never written twice. Some directories also accept each name only once.
    let mut name = files::name(cluster, true);
    let is_replaced = matches!(destination, Destination::Directory(_)) && write(&name).is_ok();
    if !is_replaced {
        let stem = name.trim_end_matches(files::EXTENSION);
        let last = stored.last().and_then(|(file, _)| files::split_numbered(file)).map_or(0, |(_, number)| number);
        name = format!("{stem}.{:010}{}", last.saturating_add(1), files::EXTENSION);
        write(&name)?;
    }

    if is_replaced || app.config.backup.keep > 0 {
        // A list that cannot be removed only takes space.
        let mut earlier = stored.iter().filter(|(file, _)| *file != name);
        earlier.try_for_each(|(file, _)| destination.remove(file)).ok();
    }
    Ok(())
}

impl Publication {
    fn set_error(&self, error: Option<String>) {
        let mut last = self.error.lock();
        if let Some(error) = error.as_ref().filter(|error| last.as_ref() != Some(*error)) {
            tracing::warn!(%error, "the list of destructions beside the backups is not up to date");
        }
        *last = error;
    }
}

impl NodeState for Publication {
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Works && key.starts_with(destroyed::PREFIX) {
            self.is_outdated.store(true, Ordering::Release);
        }
    }
}
