//! From a configuration to a serving node, and back to a clean stop.

mod inspect;
mod unseal;

pub mod recovery;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use keyward_audit::{Journal, JournalError};
use keyward_model::event::{EventKind, EventOutcome, LogPlace};
use keyward_model::{Clock, Entropy, Id, Secret, SecretBytes};
use keyward_raft::fs::OsFs;
use keyward_raft::{Candidacy, Node, REMOVED, StartError, Timing};
use keyward_state::idempotency::Remembered;
use keyward_state::keys::KeySlot;
use keyward_state::seal::{self, NewSeal};
use keyward_state::{Barrier, Draft, Generations, StateError};
use keyward_storage::{Store, StoreError};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::watch;

use crate::build;
use crate::cluster::heads;
use crate::config::{Config, ConfigError, Durability, SealKind};
use crate::core::app::{App, Applied, Failure, OpenedRows, Worker};
use crate::core::audit_stream::AuditStream;
use crate::core::events::Events;
use crate::core::formats;
use crate::core::mounts::{self, Mount};
use crate::core::policies;
use crate::core::record::{Facts, Outcomes};
use crate::core::refusal::Refusal;
use crate::core::token::{self, Token, TokenKind};
use crate::engines::{cubbyhole, kv2};
use crate::files;
use crate::http::serve::{self, Serving};
use crate::identity::{self, Identity, IdentityError};
use crate::key_file::{self, KeyFileError};
use crate::limits;
use crate::peers::Cluster;
use crate::peers::authority::Authority;
use crate::peers::dialer::Members;
use crate::peers::node::{self, ClusterError};
use crate::peers::{pending, rows, waiting};
use crate::tls::{Acceptor, TlsError};
use crate::{auth, house, system};
use keyward_model::{OsEntropy, SystemClock};

pub use crate::boot::inspect::inspect;
pub use crate::boot::unseal::{kind_in_folder, unseal_by_key_file};

/// Free space below which writes are refused: what the state database, its write-ahead log and a checkpoint may still
/// need for the writes that are under way. Should that not do, they wait for space.
pub const RESERVE_BYTES: u64 = 192 << 20;
/// The same for a development server, whose disk may be as small as 64 MiB of memory.
const DEV_RESERVE_BYTES: u64 = 8 << 20;
/// Size of the Raft log above which the state is made durable and the log before it let go.
const LOG_BYTES_MAX: u64 = 256 << 20;
/// Segments of the log of a development server, whose disk is memory.
const DEV_SEGMENT_BYTES: u32 = 4 << 20;
/// Stack of a worker thread. Futures live on the heap; what is deep is bounded.
const WORKER_STACK_BYTES: usize = 1 << 20;

/// Why the server does not start. Every message says what is wrong and what to do.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A file or folder.
    #[error("{path}: {source}")]
    File {
        /// Which.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// The node's identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The audit journal.
    #[error("the audit journal cannot be opened: {0}")]
    Audit(#[from] JournalError),
    /// The state database.
    #[error(transparent)]
    Storage(#[from] StoreError),
    /// The audit stream is not what the cluster remembers of it.
    #[error("{0}")]
    AuditCut(String),
    /// The Raft log.
    #[error(transparent)]
    Raft(#[from] StartError),
    /// The seal.
    #[error("{0}")]
    Seal(String),
    /// TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The listening address.
    #[error(
        "cannot listen on {address}: {source}\nis another server running there? choose another address: `--listen=HOST:PORT`, or listen.address in the configuration"
    )]
    Listen {
        /// Which.
        address: std::net::SocketAddr,
        /// What the system says.
        source: io::Error,
    },
    /// The node among its peers.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The address for other nodes.
    #[error("cannot listen for other nodes: {source}\nis another server running there? choose another cluster.listen")]
    NodePort {
        /// What the system says.
        source: io::Error,
    },
    /// A request to ourselves during start.
    #[error("start failed: {0:?}")]
    Start(Refusal),
}

impl From<KeyFileError> for BootError {
    fn from(error: KeyFileError) -> Self {
        match error {
            KeyFileError::File { path, source } => Self::File { path, source },
            KeyFileError::Seal(text) => Self::Seal(text),
        }
    }
}

impl From<StateError> for BootError {
    fn from(error: StateError) -> Self {
        Self::Start(error.into())
    }
}

/// A development server: initialised and unsealed, with a KV v2 mount at `secret/`.
#[derive(Debug, Clone, Default)]
pub struct Dev {
    /// The root token; drawn if `None`.
    pub root_token: Option<String>,
}

/// A serving node.
#[derive(Debug)]
pub struct Running {
    /// The shared parts.
    pub app: Arc<App>,
    /// The root token of a development server.
    pub root_token: Option<Secret<String>>,
    /// What unseals it, where it is sealed by a share.
    pub unseal_key: Option<SecretBytes>,
    /// TLS, for reloading certificates.
    pub tls: Option<Acceptor>,
    stop: watch::Sender<bool>,
    failure: Arc<Failure>,
    workers: Vec<JoinHandle<()>>,
}

/// What init gives back, once.
#[derive(Debug)]
pub struct Initialised {
    /// Shares that unseal.
    pub keys: Vec<SecretBytes>,
    /// Shares that recover.
    pub recovery_keys: Vec<SecretBytes>,
    /// The root token.
    pub root_token: Secret<String>,
}

/// Starts a node and serves.
///
/// # Errors
/// [`BootError`].
pub fn start(mut config: Config, dev: Option<&Dev>) -> Result<Running, BootError> {
    config.check()?;
    if dev.is_some() {
        config.lifecycle.retention_min_s = 0;
    }
    drop(keyward_crypto::memory::harden_process().inspect_err(|error| {
        tracing::warn!(error = %error, "core dumps and tracing of this process could not be switched off");
    }));
    config.limits.connections_max = limits::make_room(config.limits.connections_max);
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let entropy: Arc<dyn Entropy> = Arc::new(OsEntropy);
    make_folder(&config.data)?;
    settle_waiting(&config)?;
    // One that waits for its peers is invited again.
    if config.cluster.peers.is_empty() || !waiting::is_marked(&config.data) {
        node::refuse_unfinished(&config.data)?;
    }
    recovery::forget_void_restore(&config.data)?;
    let identity = Identity::of_folder(&config.data, &*entropy)?;
    let called = identity::last_name(&config.data);
    config.cluster.node_name = config.cluster.node_name.or_else(|| called.clone());
    let cluster = Arc::new(Cluster::of_folder(&config, &identity, &*entropy)?.with_discovery(&config)?);
    if called.as_deref() != Some(cluster.name()) {
        if let Some(called) = called {
            tracing::warn!("this node is called `{}` from now on; it was `{called}`", cluster.name());
        }
        identity::keep_name(&config.data, cluster.name())?;
    }
    let journal = Arc::new(open_journal(&config, identity)?);
    let audit_stream = AuditStream::start(&config, &journal);
    let audit_stream = audit_stream.map_err(|source| BootError::File { path: "thread".into(), source })?;
    let store_options = keyward_storage::Options::default();
    let store = Store::open(&config.data.join("state"), &store_options)?;
    system::restore::staging::clean(&store);
    let copies = Arc::new(OpenedRows::default());
    let (generations, keys) = (Arc::new(Generations::default()), Arc::new(KeySlot::default()));
    *generations.repeats() = Remembered::of_state(&store.reader()?)?;
    generations.note_time(store.reader()?.newest()?);
    let failure = Arc::new(Failure::default());
    let outcomes = Arc::new(Outcomes::new(Arc::clone(&journal), Arc::clone(&failure)));
    let fail = Arc::clone(&failure);
    let remembered = Arc::clone(&copies);
    let observer = Applied::new(
        Arc::clone(&generations),
        Arc::clone(&keys),
        Arc::clone(&copies),
        Arc::clone(&outcomes),
        Box::new(move |error| fail.stop(error)),
    );
    let held = store.reader()?.meta()?.applied.map_or(0, |at| at.index);
    let node = Node::start(
        keyward_raft::Options {
            dir: config.data.join("log"),
            node_id: cluster.number(),
            fresh: cluster.fresh(),
            fs: Arc::new(OsFs),
            entropy: Arc::clone(&entropy),
            clock: Arc::clone(&clock),
            log: log_options(dev),
            log_bytes_max: LOG_BYTES_MAX,
            timing: Timing::default(),
            dialer: Arc::new(Members(Arc::clone(&cluster))),
            address: cluster.address().unwrap_or_default(),
        },
        store.clone(),
        Arc::new(observer),
    )?;
    if cluster.is_recovering() && node.status().voters != [cluster.number()] {
        return Err(ClusterError::Content(
            "the recovery of this node was cut off: run `keyward operator recover` again".into(),
        )
        .into());
    }
    let is_gone = rows::is_gone(&store.reader()?, cluster.number())?;
    // While a membership counts on its word, what takes it away cannot be committed without it.
    if is_gone && !node.members().iter().any(|member| member.node == cluster.number()) {
        return Err(ClusterError::Content(REMOVED.to_owned()).into());
    }
    // Before anything is added: the log would make good for some of what is missing.
    heads::check_own(&journal, &store.reader()?).map_err(BootError::AuditCut)?;
    make_audit_good(&node, held, &outcomes)?;
    recall_events(&node, held, &remembered.events)?;
    let barrier = Arc::new(Barrier::new(node, Arc::clone(&clock), Arc::clone(&entropy), generations, keys));
    // A backup that was installed without keys knows only the key files of its old nodes.
    if !cluster.restore().is_some_and(|restore| restore.sealed) {
        unseal_by_key_file(&config, &store, &barrier, cluster.node())?;
    }
    if let Ok(keyring) = barrier.keyring() {
        let format = formats::load(&keyring, &store.reader()?).map_err(BootError::Start)?;
        formats::check(format).map_err(ClusterError::Content)?;
    }
    // What it is otherwise barred from: it could not write, or is about to be taken away.
    if barrier.node().is_alone() || !(barrier.is_sealed() || is_gone) {
        barrier.node().campaign(Candidacy::Willing);
    }
    let tls = Acceptor::from_config(&config.listen, &config.data.join("tls"), clock.now().seconds())?;
    let listeners = listen(&mut config)?;
    if cluster.trust().is_some() || cluster.discovery().is_some() {
        cluster.open(&barrier, &store).map_err(|source| BootError::NodePort { source })?;
    }
    let app = App::new(barrier, cluster, copies, config, store, outcomes, &house::REGISTRY);
    let app = Arc::new(app.with_tls(tls.clone()).with_audit_stream(audit_stream));
    let made = on_this_thread(&app, async |worker| {
        note_start(&worker).await;
        match dev {
            Some(dev) => prepare_dev(&worker, dev).await.map(Some),
            None => Ok(None),
        }
    })?;
    let (root_token, unseal_key) =
        made.map_or((None, None), |made| (Some(made.root_token), made.keys.into_iter().next()));
    let (stop, stopping) = watch::channel(false);
    let serving = Serving { app: Arc::clone(&app), tls: tls.clone(), runs_jobs: false, stop: stopping };
    let mut workers = Vec::new();
    for (number, listener) in listeners.into_iter().enumerate() {
        let serving = Serving { runs_jobs: number == 0, ..serving.clone() };
        let thread = std::thread::Builder::new()
            .name(format!("api-{number}"))
            .stack_size(WORKER_STACK_BYTES)
            .spawn(move || {
                if let Err(error) = serve::run(&serving, listener) {
                    tracing::error!(error = %error, "a worker ended");
                }
            })
            .map_err(|source| BootError::File { path: "thread".into(), source })?;
        workers.push(thread);
    }
    Ok(Running { app, root_token, unseal_key, tls, stop, failure, workers })
}

impl Running {
    /// Renews a certificate of the local CA that is due, and reads certificate and key again; the old ones stay in use if
    /// that fails.
    pub fn reload(&self) {
        let now_s = self.app.barrier.now().seconds();
        match self.tls.as_ref().map(|tls| tls.renew_if_due(now_s).and_then(|_| tls.reload(now_s))) {
            Some(Ok(())) => tracing::info!("certificate and key were read again"),
            Some(Err(error)) => {
                tracing::error!(error = %error, "the certificate in use stays: the one on the disk cannot be taken");
            }
            None => {}
        }
    }

    /// Becomes ready when the node must stop because of a failure.
    pub fn failure(&self) -> watch::Receiver<bool> {
        self.failure.watch()
    }

    /// Lets requests under way finish, then stops node and journal. Returns whether all was well.
    pub fn stop(self) -> bool {
        // First of all: whoever leads next takes what comes while this node finishes what it has, and does not give it back.
        let node = self.app.barrier.node();
        node.retire();
        if node.leads() && !node.is_alone() {
            let handing_over = Builder::new_current_thread().enable_time().build();
            if let Ok(Err(error)) = handing_over.map(|runtime| runtime.block_on(node.hand_over(None))) {
                tracing::warn!(error = %error, "nobody took over before this node stops");
            }
        }
        self.stop.send_replace(true);
        for worker in self.workers {
            drop(worker.join());
        }
        self.app.catch_up_audit();
        let well = !self.failure.happened();
        if well {
            let given = on_this_thread(&self.app, async |worker| {
                heads::last(&worker).await;
                Ok(())
            });
            if let Err(error) = given {
                tracing::warn!(error = %error, "the last head of the audit stream was not given away");
            }
        }
        self.app.seal();
        let runtime = Builder::new_current_thread().build();
        let stopped = runtime.and_then(|runtime| runtime.block_on(self.app.barrier.node().shutdown()));
        if let Err(error) = stopped {
            tracing::error!(error = %error, "the node did not stop cleanly; it recovers at the next start");
        }
        if !self.app.catch_up_audit() {
            tracing::warn!("records of writes have no space in the audit file: the next start makes them of the log");
        }
        let journal = self.app.journal();
        if let Err(error) = journal.last_checkpoint(self.app.barrier.now()).and_then(|()| journal.sync()) {
            tracing::error!(error = %error, "the audit journal was not flushed");
        }
        if let Some(stream) = &self.app.audit_stream {
            stream.finish();
        }
        well && !self.failure.happened()
    }
}

/// Makes the rows of a fresh installation: seals, keyring, mounts, policies, the root token. Leaves the barrier open.
///
/// # Errors
/// Already initialised, or nothing can be written.
pub async fn initialise(
    worker: &Worker,
    request: Id,
    new_seal: NewSeal,
    recovery: Option<(u8, u8)>,
    dev: Option<&Dev>,
) -> Result<Initialised, Refusal> {
    let app = &worker.app;
    let barrier = &app.barrier;
    let entropy = barrier.entropy();
    // Two at once would seal rows under the keys of one and keep those of the other.
    let _turn = app.rotating.lock().await;
    if seal::installation(worker.reader())?.is_some() {
        return Err(Refusal::malformed("Vault is already initialized"));
    }
    let prepared = seal::prepare(new_seal, recovery, barrier.now(), entropy)?;
    let root_token = match dev.and_then(|dev| dev.root_token.clone()) {
        Some(chosen) => Secret::new(chosen),
        None => token::fresh(entropy),
    };
    let seal::Initialised { keys, recovery_keys, opened, records } = prepared;
    let installation = records.installation();
    let authority = Authority::generate(installation.cluster, barrier.now().seconds())
        .map_err(|error| Refusal::internal(error.to_string()))?
        .to_row(installation.domain, &opened.root, entropy);
    barrier.unseal(opened, &app.store)?;
    let mut facts = Facts::new(request, barrier.now(), None, "system");
    facts.set(EventKind::SysConfig, "administer", "system");
    facts.object = Some("installation");
    let written = worker
        .write(&RefCell::new(facts), |draft| {
            records.write(draft)?;
            formats::demand(draft, build::FORMAT)?;
            rows::put_authority(draft, &authority)?;
            for mount in first_mounts(draft.entropy(), dev.is_some()) {
                mounts::put(draft, &mount)?;
            }
            let text = keyward_policy::DEFAULT_POLICY.to_owned();
            policies::put(draft, &policies::Stored::new("default", text, draft.now()))?;
            put_root_token(draft, &root_token, dev.is_some())
        })
        .await;
    if let Err(refusal) = written {
        app.seal();
        return Err(refusal);
    }
    Ok(Initialised { keys, recovery_keys, root_token })
}

/// Puts a token with root's rights in place that never ends.
///
/// # Errors
/// A row cannot be read.
pub(crate) fn put_root_token(draft: &mut Draft<'_>, text: &Secret<String>, has_lease: bool) -> Result<(), Refusal> {
    let now = draft.now();
    let (path, name) = if has_lease { ("auth/token/create", "token") } else { ("auth/token/root", "root") };
    let root = Token {
        display_name: name.into(),
        issued: has_lease.then_some(now),
        ..Token::new(TokenKind::Service, path, vec!["root".into()], now, draft.entropy())
    };
    let key = token::key_of(draft.keyring(), text.expose());
    token::put(draft, &key, &root, b"")
}

fn first_mounts(entropy: &dyn Entropy, dev: bool) -> Vec<Mount> {
    let mount = |path: &str,
                 kind: &'static str,
                 description: &str,
                 accessor: &str,
                 options: Option<BTreeMap<String, String>>| Mount {
        id: Id::random(entropy),
        path: path.into(),
        kind: kind.into(),
        engine: None,
        description: description.into(),
        accessor: accessor_of(accessor, entropy),
        options,
        default_lease_s: 0,
        max_lease_s: 0,
        force_no_cache: false,
        listing_visibility: String::new(),
        local: kind == "cubbyhole",
        seal_wrap: kind == "system",
        external_entropy_access: false,
        lists: BTreeMap::new(),
        token_type: (kind == "token").then(|| "default-service".into()),
        lockout: None,
        kv: None,
        closed: None,
        moves: Vec::new(),
        scheme: None,
        told: 0,
    };
    let mut out = vec![
        mount("sys/", system::ENGINE.kind, "system endpoints used for control, policy and debugging", "system", None),
        mount("cubbyhole/", cubbyhole::ENGINE.kind, "per-token private secret storage", "cubbyhole", None),
        mount("auth/token/", auth::token::ENGINE.kind, "token based credentials", "auth_token", None),
    ];
    if dev {
        let options = BTreeMap::from([("version".to_owned(), "2".to_owned())]);
        out.push(mount("secret/", kv2::KIND, "key/value secret storage", "kv", Some(options)));
    }
    out
}

/// `kv_1a2b3c4d`.
pub fn accessor_of(prefix: &str, entropy: &dyn Entropy) -> String {
    let mut random = [0; 4];
    entropy.fill(&mut random);
    format!("{prefix}_{}", hex::encode(random))
}

/// Sizes of the log.
pub(crate) fn log_options(dev: Option<&Dev>) -> keyward_raft::log::Options {
    match dev {
        Some(_) => keyward_raft::log::Options {
            segment_bytes: DEV_SEGMENT_BYTES,
            reserve_bytes: DEV_RESERVE_BYTES,
            ..Default::default()
        },
        None => keyward_raft::log::Options { reserve_bytes: RESERVE_BYTES, ..Default::default() },
    }
}

pub(crate) fn open_journal(config: &Config, identity: Identity) -> Result<Journal, BootError> {
    let options = keyward_audit::Options {
        segment_bytes: config.audit.segment_bytes,
        durability: match config.audit.durability {
            Durability::Fsync => keyward_audit::Durability::Fsync,
            Durability::Kernel => keyward_audit::Durability::Kernel,
        },
        key: identity.audit_key,
    };
    let journal = Journal::open(&config.data.join("audit"), identity.node, identity.incarnation, options)?;
    if let Some(cut) = journal.cut() {
        tracing::warn!(?cut, "the last audit record was not written to its end before the last stop, and was cut");
    }
    Ok(journal)
}

/// Records that were durable in the log but not yet in the audit file when the node died are written now: of entries that the
/// state `held` before the start, up to the last one of them, from the log, which does not say what became of a command; of
/// those that were applied since, as they are from here on.
fn make_audit_good(node: &Node, held: u64, outcomes: &Outcomes) -> Result<(), BootError> {
    let missing = outcomes.first_missing()..=held;
    if !missing.is_empty() {
        let mut batch = outcomes.journal().batch();
        let entries = node.read_commands(missing).map_err(|source| BootError::File { path: "log".into(), source })?;
        for (position, commands) in entries {
            let place = LogPlace { term: position.term, index: position.index };
            outcomes.make_good(&mut batch, place, commands.iter().map(|command| command.intent.as_slice()));
        }
        outcomes.journal().append(&mut batch)?;
    }
    outcomes.open();
    Ok(())
}

/// Who watches for changes goes on where they were before the start, as far as that is not long ago.
fn recall_events(node: &Node, held: u64, events: &Events) -> Result<(), BootError> {
    events
        .recall(held, |range| node.read_commands(range))
        .map_err(|source| BootError::File { path: "log".into(), source })
}

/// Marks the empty folder of a node that has peers, and makes that of a node that joined them a member's.
fn settle_waiting(config: &Config) -> Result<(), BootError> {
    let (data, has_peers) = (&config.data, !config.cluster.peers.is_empty());
    let settled = match waiting::is_marked(data) {
        false if has_peers => waiting::mark_if_new(data),
        false => Ok(()),
        // A release that does not know the mark may have been initialised here.
        true if kind_in_folder(data)?.is_some() => waiting::unmark(data),
        true if node::cluster_of(data)?.is_some() => waiting::discard(data),
        true if has_peers || pending::is_kept(data) => Ok(()),
        true => waiting::unmark(data),
    };
    settled.map_err(|source| BootError::File { path: data.clone(), source })
}

fn listen(config: &mut Config) -> Result<Vec<std::net::TcpListener>, BootError> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let count = if config.listen.workers == 0 { cores } else { config.listen.workers };
    let address = config.listen.address;
    let listeners = serve::bind(address, count).map_err(|source| BootError::Listen { address, source })?;
    if let Some(bound) = listeners.first() {
        config.listen.address = bound.local_addr().map_err(|source| BootError::Listen { address, source })?;
    }
    Ok(listeners)
}

/// Runs something that needs a worker before there are any.
pub(crate) fn on_this_thread<T>(
    app: &Arc<App>,
    work: impl AsyncFnOnce(Worker) -> Result<T, BootError>,
) -> Result<T, BootError> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())
        .map_err(|source| BootError::File { path: "runtime".into(), source })?;
    let worker = Worker::new(Arc::clone(app))?;
    runtime.block_on(work(worker))
}

async fn note_start(worker: &Worker) {
    let barrier = &worker.app.barrier;
    let mut facts = Facts::of_server(barrier);
    facts.kind = EventKind::SysStart;
    let mut recorded = worker.record(&facts, EventOutcome::Success, None).await;
    if worker.app.config.seal.peer_unseal {
        // What a node was told in a file shows nowhere else.
        facts.set(EventKind::SysConfig, "administer", "system");
        facts.object = Some("peer unseal");
        recorded = worker.record(&facts, EventOutcome::Success, None).await;
    }
    if recorded.is_err() {
        tracing::error!("the audit journal cannot be written: requests are refused until it can");
    }
}

async fn prepare_dev(worker: &Worker, dev: &Dev) -> Result<Initialised, BootError> {
    let new_seal = match worker.app.config.seal.kind {
        SealKind::KeyFile => NewSeal::KeyFile(key_file::ensure(&worker.app.config, worker.app.barrier.entropy())?),
        SealKind::Shamir | SealKind::Passphrase => NewSeal::Shamir { shares: 1, threshold: 1 },
    };
    let id = Id::random(worker.app.barrier.entropy());
    initialise(worker, id, new_seal, None, Some(dev)).await.map_err(BootError::Start)
}

fn make_folder(path: &Path) -> Result<(), BootError> {
    files::make_folder(path).map_err(|source| BootError::File { path: path.to_owned(), source })
}

#[cfg(test)]
pub(crate) mod tests;
