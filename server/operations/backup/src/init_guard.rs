//! Keeps nodes that lost their disks from founding an empty cluster instead of being restored.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{RunsOn, Stop, repeat};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_node::config::Location;
use tokio::sync::{Mutex, oneshot};

use crate::destination::Destination;

/// The time for the destination to answer. It is below the timeout of clients, so that they see the cause.
const LISTING_MAX: Duration = Duration::from_secs(20);
/// The time for which [`look`] waits. A later answer still counts.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// The time between two listings of an empty node.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Checks that the destination has no backup. With `initialize` or `backup.guard_init`, that holds for every client, and
/// the destination must answer. Otherwise it holds for the backups that are found, unless that harm is `accepted`.
///
/// # Errors
/// It has one, or cannot be listed.
pub async fn check(app: &App, accepted: &Accepted) -> Result<(), Refusal> {
    let Some(location) = &app.config.backup.destination else { return Ok(()) };
    if !app.config.backup.guard_init && app.config.initialize.is_empty() {
        if accepted.covers(HarmKind::Mistake) {
            return Ok(());
        }
        look(app).await;
        let finding = has_backups(app).then(|| {
            let text = format!("{location} has backups of a cluster, and an empty one would take its place");
            Finding::new(HarmKind::Mistake, text).remedy(format!(
                "if all its nodes are lost, run `keyward operator restore {location}`; for a new cluster, set another \
                 backup.destination"
            ))
        });
        return Refusal::unless_accepted(accepted, Vec::from_iter(finding));
    }

    match list(app, location).await {
        Ok(false) => Ok(()),
        Ok(true) => Err(Refusal::malformed(format!(
            "no cluster was founded, because {location} has backups of one\n\
             if all its nodes are lost, run `keyward operator restore {location}`; for a new cluster, set another \
             backup.destination"
        ))),
        Err(error) => Err(Refusal::unavailable(format!(
            "no cluster was founded, because {location} may have backups and cannot be listed: {error}"
        ))),
    }
}

/// Whether the destination had backups at its last listing. Only an empty node lists it.
pub fn has_backups(app: &App) -> bool {
    app.state::<Listings>().has_backups.load(Ordering::Relaxed)
}

/// Updates [`has_backups`] on an empty node. Gives up soon, because a start or a stop waits for it.
pub async fn look(app: &App) {
    if let Some(location) = &app.config.backup.destination
        && !app.is_initialised()
    {
        tokio::time::timeout(LOOK_MAX, list(app, location)).await.ok();
    }
}

/// Keeps looking, since a volume may be mounted after the start.
pub(crate) async fn run(worker: Rc<Worker>, stop: Stop) {
    repeat(worker, stop, "backup-look", (RunsOn::EveryNode, LOOK_INTERVAL), async |worker| {
        if !worker.is_initialised() {
            look(&worker.app).await;
        }
        Ok(())
    })
    .await;
}

/// Returns whether the destination has backups.
async fn list(app: &App, location: &Location) -> io::Result<bool> {
    let listing = async {
        let turn = Arc::clone(&app.state::<Listings>().turn).lock_owned().await;
        let has_backups = Arc::clone(&app.state::<Listings>().has_backups);
        let location = location.clone();
        let settings = app.config.backup.clone();
        let clock = Arc::clone(app.barrier.clock());
        let (sender, receiver) = oneshot::channel();

        // Not on the runtime's pool: a hanging destination must not delay shutdown.
        std::thread::Builder::new().name("backup-list".into()).spawn(move || {
            let backups = Destination::open(&location, &settings, clock).and_then(|opened| opened.backups());
            let found = backups.map(|backups| !backups.is_empty());
            drop(sender.send(found.inspect(|found| has_backups.store(*found, Ordering::Relaxed))));
            drop(turn);
        })?;
        receiver.await.map_err(io::Error::other)?
    };
    tokio::time::timeout(LISTING_MAX, listing).await.unwrap_or_else(|elapsed| Err(io::Error::other(elapsed)))
}

#[derive(Default)]
struct Listings {
    /// Allows one at a time, so that a hanging destination holds only one thread.
    turn: Arc<Mutex<()>>,
    has_backups: Arc<AtomicBool>,
}

impl NodeState for Listings {}
