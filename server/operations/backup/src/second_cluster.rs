//! Looks for a second live cluster with the same origin: a predecessor, a successor, or another successor of a
//! predecessor. A place that cannot be asked shows nothing: after a disaster most cannot.

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use keyward_api::status::SealStatus;
use keyward_cluster::identity::{Answer, Census, Identity};
use keyward_cluster::succession::Predecessor;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{RunsOn, Stop, repeat};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use keyward_node::config::Location;
use keyward_outbound::Address;
use keyward_outbound::direct::{self, TlsClient, TlsSettings};
use keyward_peers::rows;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::destination::folder_of;
use crate::destructions::ask_destination;
use crate::selection::StoredCluster;
use crate::status::BackupStatus;

/// The time for an address to answer. Those of a lost cluster often stay silent.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// The part of an answer that is read.
const ANSWER_BYTES_MAX: u64 = 16 << 10;
/// The time between two searches, and the silence after which a member is asked too.
const INTERVAL: Duration = Duration::from_secs(5);
/// The time between two listings of a bucket, where each request has a price, or of a very large directory.
const LISTING_REST_MAX: Duration = Duration::from_secs(300);
/// A directory is listed again after this multiple of the time that it took.
const LISTING_REST_FACTOR: u32 = 100;
/// A cluster that serves requests stores a piece within this time.
const RECENT_S: i64 = 900;
/// The time for which the end of a predecessor that ran on is reported.
pub(crate) const END_REPORTED_S: i64 = 7 * 86_400;

/// The evidence of a second cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SecondCluster {
    cluster: Id,
    /// The address of a node, or a destination.
    place: String,
    /// When it stored a file at that destination.
    stored: Option<Timestamp>,
}

/// The places at which a second cluster would show.
pub(crate) struct Search {
    own: Id,
    census: Census,
    began: Timestamp,
    predecessor: Option<Id>,
    /// The result of [`Predecessor::displaced`].
    displaced: Option<Timestamp>,
    addresses: BTreeSet<String>,
    /// Only after a move can an original have this cluster's own id.
    has_moved: bool,
    locations: Vec<Location>,
}

/// Keeps [`BackupStatus::second_cluster`] up to date until the server stops.
pub(crate) async fn run(worker: Rc<Worker>, mut stop: Stop) {
    let destination = worker.app.config.backup.destination.clone();
    let has_bucket = matches!(destination, Some(Location::S3 { .. }));
    let mut list_after = Instant::now();
    let mut displaced_at_listing: Option<Timestamp> = None;
    let mut was_slow = false;
    let turn = async |worker: &Worker| {
        let status = BackupStatus::load(worker.reader())?;
        let mut search = Search::new(worker, status.cluster)?;

        // The predecessor's bucket needs S3 settings, and its directory may hang in a lost region.
        search.locations.retain(|location| match location {
            Location::S3 { .. } => has_bucket,
            Location::Directory(_) => !was_slow || Some(location) == destination.as_ref(),
        });

        let mut found = search.ask_nodes().await;
        let has_answered = status.second_cluster.as_ref().is_some_and(|known| known.stored.is_none());
        if found.is_none() && has_answered {
            // One lost answer must not end the alarm.
            tokio::time::sleep(ANSWER_WAIT).await;
            found = search.ask_nodes().await;
        }

        let now = worker.app.barrier.now();
        let mut has_ended = false;
        if found.is_none() && !has_answered {
            let began = Instant::now();
            if began < list_after && displaced_at_listing == search.displaced {
                return Ok(());
            }
            displaced_at_listing = search.displaced;

            let since = now.plus_seconds(-RECENT_S).max(status.alone_since);
            for other in search.read_destinations(&worker.app, since).await {
                if search.is_past(&other) {
                    has_ended |= other.stored > status.predecessor_ended;
                } else if found.is_none() {
                    found = Some(other);
                }
            }

            let rest = if has_bucket { LISTING_REST_MAX } else { began.elapsed() * LISTING_REST_FACTOR };
            list_after = began + rest.min(LISTING_REST_MAX);
            was_slow |= began.elapsed() > 2 * INTERVAL;
        }

        has_ended |= found.is_none() && status.second_cluster.as_ref().is_some_and(|it| search.is_predecessor(it));

        // A later time alone is not written, or the two clusters would keep each other writing.
        let identity = |second: &SecondCluster| (second.cluster, second.place.clone());
        if !has_ended && found.as_ref().map(identity) == status.second_cluster.as_ref().map(identity) {
            return Ok(());
        }
        let note = |status: &mut BackupStatus| {
            status.second_cluster.clone_from(&found);
            if has_answered {
                status.alone_since = now;
            }
            if has_ended {
                status.predecessor_ended = Some(now);
            }
        };
        BackupStatus::update(worker, note).await
    };

    let turns = repeat(worker, stop.clone(), "second-cluster", (RunsOn::ResumedLeader, INTERVAL), turn);
    tokio::select! {
        () = turns => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

impl Search {
    pub(crate) fn new(worker: &Worker, own: Id) -> Result<Self, Refusal> {
        let census = Census::new(worker, own);
        let locations = worker.app.config.backup.destination.iter().cloned().collect();
        let mut search = Self {
            own,
            census,
            began: Timestamp(0),
            predecessor: None,
            displaced: None,
            addresses: BTreeSet::new(),
            has_moved: false,
            locations,
        };

        if let Some(predecessor) = Predecessor::load(worker.reader()) {
            search.began = predecessor.replaced;
            search.predecessor = Some(predecessor.cluster);
            search.displaced = predecessor.displaced(worker.reader())?;
            search.addresses.extend(predecessor.addresses);
            search.locations.extend(predecessor.last_backup.as_deref().and_then(folder_of));
            search.locations.dedup();
        }

        // A silent member may have been recovered as a cluster of its own.
        for member in worker.app.barrier.node().members() {
            let is_silent = member.heard_ms.is_none_or(|ms| Duration::from_millis(ms) > INTERVAL);
            if is_silent && member.node != worker.app.cluster.number() {
                let row = rows::node(worker.reader(), member.node)?;
                search.addresses.extend(row.map(|row| row.reachable_api_address()));
            }
        }
        Ok(search)
    }

    /// Also looks for the original of a cluster that has moved away from these API addresses. Its own members may still
    /// answer there.
    pub(crate) async fn add_move(&mut self, worker: &Worker, former_addresses: Vec<String>) {
        self.has_moved = true;
        self.addresses.extend(former_addresses);
        self.census.add_members(worker).await;
    }

    pub(crate) async fn ask_nodes(&self) -> Option<SecondCluster> {
        let probes = self.addresses.iter().map(|address| async move {
            let status = timeout(ANSWER_WAIT, seal_status(address)).await.ok()??;
            let answer = Answer::of_status(address, &status).filter(|it| self.has_moved || it.cluster != self.own)?;
            let is_second = self.census.identify(&answer) == Identity::OtherLife;
            is_second.then_some(SecondCluster { cluster: answer.cluster, place: answer.address, stored: None })
        });
        join_all(probes).await.into_iter().flatten().next()
    }

    /// Finds the clusters that have stored a file after `since`, and after this one began.
    pub(crate) async fn read_destinations(&self, app: &Arc<App>, since: Timestamp) -> Vec<SecondCluster> {
        let own = self.own;
        let mut found = Vec::new();

        // The pieces of a cluster without a recent backup are not worth listing.
        let oldest = since.plus_seconds(-86_400 - i64::from(app.config.backup.interval_s));
        for location in &self.locations {
            let listed = ask_destination(app, location, move |destination| {
                StoredCluster::list(destination, |name| name.scheduled && name.cluster != own && name.time > oldest)
            });
            for other in listed.await.unwrap_or_default() {
                let stored = other.last_stored(app.barrier.now());
                if stored > Some(since.max(self.began)) && self.census.is_related(other.id, &other.predecessors) {
                    found.push(SecondCluster { cluster: other.id, place: location.to_string(), stored });
                }
            }

            // The predecessor's directory may hang in a lost region.
            if found.iter().any(|other| !self.is_past(other)) {
                break;
            }
        }

        found
    }

    fn is_predecessor(&self, other: &SecondCluster) -> bool {
        self.predecessor == Some(other.cluster)
    }

    /// Tells a file that the predecessor stored before it was displaced. A later one shows that it runs elsewhere.
    fn is_past(&self, other: &SecondCluster) -> bool {
        self.is_predecessor(other) && other.stored <= self.displaced
    }
}

impl fmt::Display for SecondCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.cluster.to_uuid();
        let place = &self.place;
        let Some(time) = self.stored else { return write!(f, "{id} is still running at {place}") };
        write!(f, "{id} was still running at {}, when it stored data in {place} that is missing here", time.rfc3339())
    }
}

/// Only an unsealed node names its cluster.
async fn seal_status(address: &str) -> Option<SealStatus> {
    let address = Address::parse_allowing_http(address).ok()?;
    let mut stream = direct::connect(address.host(), address.port(), None).await.ok()?;
    if address.is_https() {
        // Nothing secret is sent, and a forged answer only causes a warning.
        let tls = TlsSettings { authorities: "", skips_verification: true, identity: None, tls12: true, tls13: true };
        stream = TlsClient::new(&tls).ok()?.handshake(address.host(), stream).await.ok()?;
    }

    let request = format!("GET /v1/sys/seal-status HTTP/1.0\r\nHost: {}\r\n\r\n", address.host());
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;

    // The answer counts even if the connection does not end cleanly.
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await.ok();
    serde_json::from_str(str::from_utf8(&answer).ok()?.split_once("\r\n\r\n")?.1).ok()
}
