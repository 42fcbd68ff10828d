//! Vault's way to join: `retry_join` and `sys/storage/raft/join`.
//!
//! An empty node reads the seal records of a member, and opens one with its key service or with the shares that
//! operators enter. It sends the keys that opened the record, and the leader responds with an ordinary join token. Both
//! messages are encrypted with the root key, so they need no TLS and tell a false leader nothing. The root key alone is
//! no proof, because former members and replaced shares yield it too.

mod claim;
mod client;
mod endpoints;
mod messages;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use keyward_api::error::Code;
use keyward_api::status::SealStatus;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::Stop;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_crypto::RootKey;
use keyward_model::{Secret, SecretBytes};
use keyward_node::config::JoinTarget;
use keyward_node::files;
use keyward_peers::discovery::Stage;
use keyward_peers::unseal::key_service;
use keyward_peers::{join_client, pending, rows, waiting};
use keyward_state::seal::{self, SealName};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

pub(crate) use self::claim::claim;
pub use self::claim::init_warning;
pub use self::endpoints::ENDPOINTS;
use self::messages::{Challenge, NodeStatus, Proof, ProofKey};
use crate::ceremony::UnsealCeremony;
use crate::{key_services, seal_keys};

/// Interval between attempts to join.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The same after a failure that may have cost a call of a key service, or left a join token pending.
const FAILURE_DELAY: Duration = Duration::from_secs(10);
/// Interval at which a new member checks whether it has the state to unseal.
const UNSEAL_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of remembered nodes. One address may lead to many.
const SEEN_MAX: usize = 64;

const NON_VOTER: &str = "a node without a vote cannot join by the seal: use `keyward operator join-token -replica`";

/// A node's progress in joining by the seal.
pub struct Joiner {
    state: Mutex<State>,
    /// Held while the node joins, or claims the right to be initialised.
    turn: Arc<tokio::sync::Mutex<()>>,
    joined: watch::Sender<bool>,
}

struct State {
    stage: Stage,
    /// The target of `sys/storage/raft/join`.
    requested: Option<JoinTarget>,
    /// The Raft ids of the nodes that have responded at the targets.
    seen: BTreeSet<u64>,
    /// The last challenge of a cluster that was found.
    challenge: Option<Challenge>,
    /// Shares that have opened it, until the node is admitted.
    shares: Vec<SecretBytes>,
    /// The root key from those shares, from the admission until the node is unsealed.
    root: Option<RootKey>,
    report: Option<String>,
}

impl Joiner {
    /// Becomes true once the node is admitted. It must then restart to run as a member.
    pub fn joined(&self) -> watch::Receiver<bool> {
        self.joined.subscribe()
    }

    /// Takes the key that spares the operators entering their shares again after that restart.
    pub fn take_root_key(&self) -> Option<Secret<[u8; 32]>> {
        self.state().root.take().map(|root| Secret::new(*root.expose()))
    }

    /// Gives that key to the restarted node.
    pub fn set_root_key(&self, key: Secret<[u8; 32]>) {
        self.state().root = Some(RootKey::from_secret(key));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn report(&self, text: &str) {
        if self.state().report.replace(text.to_owned()).as_deref() != Some(text) {
            tracing::info!("this node waits: {text}");
        }
    }
}

impl FromApp for Joiner {
    fn from_app(app: &App) -> Self {
        let state = State {
            stage: if pending::exists(&app.config.data) { Stage::Joining } else { Stage::Empty },
            requested: None,
            seen: BTreeSet::new(),
            challenge: None,
            shares: Vec::new(),
            root: None,
            report: None,
        };
        Self { state: Mutex::new(state), turn: Arc::default(), joined: watch::Sender::new(false) }
    }
}

impl NodeState for Joiner {
    fn is_shared() -> bool {
        true
    }
}

/// Whether a node without data has found its cluster. As in Vault, it then reports that it is initialised and sealed.
pub fn has_cluster(app: &App) -> bool {
    app.config.cluster.seal_join.is_some()
        && (app.cluster.trust().is_some() || app.state::<Joiner>().state().challenge.is_some())
}

/// Completes the `sys/seal-status` of a node without data.
pub fn describe(app: &App, status: &mut SealStatus) {
    if app.config.cluster.seal_join.is_none() {
        return;
    }

    status.initialized = Some(has_cluster(app));
    let joiner = app.state::<Joiner>();
    status.keyward_restarting = *joiner.joined.borrow();

    let state = joiner.state();
    if let Some(record) = state.challenge.as_ref().and_then(Challenge::shares) {
        status.threshold = Some(record.threshold.into());
        status.shares = Some(record.shares.into());
    }
    if let Some(report) = &state.report {
        status.keyward_waiting = Some(report.clone());
    }
}

/// Takes a share at a node without data, and joins with the last one.
///
/// # Errors
/// The node knows no cluster with shares, or the shares are wrong.
pub async fn enter_share(app: &Arc<App>, share: &str) -> Result<(), Refusal> {
    let joiner = app.state::<Joiner>();
    if joiner.state().root.is_some() {
        return Ok(());
    }

    let found = if is_empty(app) { find(app, requested(app)).await.ok() } else { None };
    let Some((target, challenge)) = found else { return Err(Refusal::malformed("Vault is not initialized")) };
    let record = challenge.shares().ok_or_else(|| Refusal::malformed("the cluster to join has no unseal shares"))?;

    let share = seal_keys::parse(share, SealName::Shamir)?;
    let ceremony = app.state::<UnsealCeremony>();
    let Some(shares) = ceremony.add(SealName::Shamir, share, record.threshold, app.barrier.entropy()) else {
        return Ok(());
    };
    record
        .unlock(challenge.domain, &shares)
        .map_err(|_| Refusal::malformed_as(Code::WRONG_UNSEAL_KEYS, seal_keys::INVALID_KEY))?;
    joiner.state().shares = shares;

    // The job tries again, so the nodes can be unsealed in any order.
    if let Err(reason) = Box::pin(join(app, &target, &challenge)).await {
        joiner.report(&reason);
    }
    Ok(())
}

/// Joins as soon as possible, and after the restart unseals with the key from before it.
pub(crate) async fn run(worker: Rc<Worker>, mut stop: Stop) {
    let app = &worker.app;
    if app.config.cluster.seal_join.is_none() {
        return;
    }

    let joiner = app.state::<Joiner>();
    let work = async {
        while is_empty(app) {
            let mut delay = RETRY_DELAY;
            match find(app, requested(app)).await {
                Ok((target, challenge)) => {
                    if let Err(reason) = Box::pin(join(app, &target, &challenge)).await {
                        joiner.report(&reason);
                        delay = FAILURE_DELAY;
                    }
                }
                Err(reason) if !reason.is_empty() => joiner.report(&reason),
                Err(_) if marker(app).exists() => joiner.report("its join is unfinished: repeat `operator raft join`"),
                Err(_) => {}
            }

            tokio::time::sleep(delay).await;
        }

        std::fs::remove_file(marker(app)).ok();
        while app.barrier.is_sealed() && app.cluster.trust().is_some() {
            if let Err(refusal) = unseal(&worker).await {
                tracing::error!(error = %refusal, "this node has joined, but stays sealed: enter the shares again");
            }
            tokio::time::sleep(UNSEAL_DELAY).await;
        }

        joiner.state().root = None;
    };

    tokio::select! {
        () = work => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
}

async fn unseal(worker: &Worker) -> Result<(), Refusal> {
    let app = &worker.app;
    let joiner = app.state::<Joiner>();

    // The state before the node's own row may be under an earlier root key.
    if joiner.state().root.is_none() || rows::node(worker.reader(), app.cluster.number())?.is_none() {
        return Ok(());
    }

    let _guard = app.rotating.lock().await;
    // The key is taken first, so that it does not stay in memory if an operator has sealed or unsealed the node.
    let Some(root) = joiner.state().root.take() else { return Ok(()) };
    if !key_services::job::may_unseal(worker) {
        return Ok(());
    }

    let opened = seal_keys::open_with(app, root).await?.map_err(|error| Refusal::malformed(error.to_string()))?;
    key_services::job::load_keys(worker, SealName::Shamir, opened).await?;
    tracing::info!("the shares with which this node joined have unsealed it");
    Ok(())
}

/// An unreadable state does not count as empty.
fn is_empty(app: &App) -> bool {
    app.cluster.trust().is_none()
        && !app.cluster.is_recovering()
        && app.store.reader().is_ok_and(|reader| matches!(seal::installation(&reader), Ok(None)))
}

/// The targets of `retry_join`.
fn listed(app: &App) -> &[JoinTarget] {
    app.config.cluster.seal_join.as_ref().map(|settings| settings.targets.as_slice()).unwrap_or_default()
}

fn requested(app: &App) -> Option<JoinTarget> {
    app.state::<Joiner>().state().requested.clone()
}

/// The file that keeps a node from being initialised once it was told to join or has found its cluster.
fn marker(app: &App) -> PathBuf {
    app.config.data.join("must-join")
}

fn mark(app: &App) -> Result<(), String> {
    let path = marker(app);
    // Concurrent writers would share a temporary file.
    let _state = app.state::<Joiner>().state();
    if path.exists() {
        return Ok(());
    }
    files::write_private(&path, b"This node is to join a cluster, and refuses to be initialised.\n")
        .map_err(|error| format!("the data directory cannot be written: {error}"))
}

/// Asks all targets concurrently.
async fn query(app: &App, targets: &[JoinTarget]) -> Vec<Result<NodeStatus, client::CallError>> {
    let statuses = join_all(targets.iter().map(|target| client::status(app, target))).await;
    let mut state = app.state::<Joiner>().state();
    if state.seen.len() >= SEEN_MAX {
        state.seen.clear();
    }
    state.seen.extend(statuses.iter().flatten().map(|status| status.number));
    statuses
}

/// Chooses the member to join. Those of `retry_join` come first, because anyone can name a target. The error is empty
/// if there are no targets.
async fn find(app: &App, named: Option<JoinTarget>) -> Result<(JoinTarget, Challenge), String> {
    let found = match (member_among(app, listed(app)).await, named) {
        (Err(_), Some(target)) => member_among(app, &[target]).await?,
        (found, _) => found?,
    };
    mark(app)?;
    app.state::<Joiner>().state().challenge = Some(found.1.clone());
    Ok(found)
}

/// Returns a target that is a member of a cluster, by preference one that can admit a node now.
async fn member_among(app: &App, targets: &[JoinTarget]) -> Result<(JoinTarget, Challenge), String> {
    let mut members = Vec::new();
    let mut reasons = Vec::new();
    for (target, status) in targets.iter().zip(query(app, targets).await) {
        match status.map(|status| status.challenge) {
            Ok(Some(challenge)) => members.push((target.clone(), challenge)),
            Ok(None) => reasons.push(format!("{} is not initialised", target.address)),
            Err(error) => reasons.push(error.text),
        }
    }

    if members.windows(2).any(|pair| pair[0].1.cluster != pair[1].1.cluster) {
        return Err("the nodes of `retry_join` are in different clusters: choose one with `operator raft join`".into());
    }
    members.into_iter().min_by_key(|(_, challenge)| !challenge.is_led).ok_or_else(|| reasons.join("; "))
}

/// Joins, unless shares or a leader are still missing.
async fn join(app: &Arc<App>, target: &JoinTarget, challenge: &Challenge) -> Result<(), String> {
    let joiner = app.state::<Joiner>();
    let turn = Arc::clone(&joiner.turn).lock_owned().await;
    if *joiner.joined.borrow() {
        return Ok(());
    }
    if !is_empty(app) || joiner.state().stage == Stage::Founding {
        return Err("this node began to be initialised".into());
    }
    if app.config.cluster.seal_join.as_ref().is_some_and(|settings| settings.is_non_voter) {
        return Err(NON_VOTER.into());
    }
    if !challenge.is_led {
        joiner.report(&format!("{} is sealed or has no leader", target.address));
        return Ok(());
    }

    let address = app.cluster.address().map_err(|error| error.to_string())?;
    let Some((seal, keys, root)) = open(app, challenge).await? else {
        joiner.report("enter the cluster's unseal shares here to join it: `operator unseal`");
        return Ok(());
    };

    let keys = keys.iter().map(ProofKey::of).collect();
    let proof = Proof { seal, keys, address, number: app.cluster.number(), time_s: challenge.time_s };
    let token = client::answer(app, target, &proof, &root).await?;

    waiting::mark(&app.config.data).map_err(|error| format!("the data directory cannot be written: {error}"))?;
    joiner.state().stage = Stage::Joining;

    let app = Arc::clone(app);
    let (sender, outcome) = oneshot::channel();
    // The thread holds the turn and records the result, because the request that waits for it may be cancelled.
    let thread = std::thread::Builder::new().name("join".into()).spawn(move || {
        let joined = join_client::join(&app.config, token.expose(), &**app.barrier.clock(), app.barrier.entropy());
        if joined.is_ok() {
            let joiner = app.state::<Joiner>();
            joiner.state().shares.clear();
            joiner.state().root = (seal == SealName::Shamir).then_some(root);
            joiner.report("it has joined, and is restarting as a member");
            joiner.joined.send_replace(true);
        }
        drop(turn);
        drop(sender.send(joined.map_err(|error| error.to_string())));
    });
    thread.map_err(|error| error.to_string())?;
    outcome.await.map_err(|error| error.to_string())?
}

/// Opens a record of the challenge. Returns its seal, its keys and the root key, or `None` if that needs shares.
async fn open(app: &App, challenge: &Challenge) -> Result<Option<(SealName, Vec<SecretBytes>, RootKey)>, String> {
    let copy = |share: &SecretBytes| SecretBytes::new(share.expose().clone());
    let shares: Vec<_> = app.state::<Joiner>().state().shares.iter().map(copy).collect();
    if !shares.is_empty()
        && let Some(record) = challenge.shares()
        && let Ok(root) = record.unlock(challenge.domain, &shares)
    {
        return Ok(Some((SealName::Shamir, shares, root)));
    }

    let mut failure = "the cluster has neither unseal shares nor a key service: use a join token".to_owned();
    for name in SealName::KEY_SERVICES {
        let Some(record) = challenge.records.iter().find(|record| record.name() == name) else { continue };
        let decrypt = async |service: &dyn keyward_kms::KeyService| {
            let key = key_service::decrypt(service, record, challenge.domain).await?;
            key_service::unlock(record, challenge.domain, copy(&key)).map(|root| (name, vec![key], root))
        };
        match key_services::call_for_anyone(app, name, "the seal of the cluster to join", decrypt).await {
            Ok(opened) => return Ok(Some(opened)),
            Err(reason) => failure = reason,
        }
    }

    if challenge.shares().is_some() { Ok(None) } else { Err(failure) }
}
