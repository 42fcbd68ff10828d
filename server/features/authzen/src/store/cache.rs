//! The compiled store of a tenant. It is compiled on a blocking thread, one version at a time, and unchanged documents
//! are not parsed again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use keyward_cedar::generic::{EntityDocument, PolicyDocument, Store};
use keyward_core::error::Refusal;
use keyward_core::rows::works;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::spawn_blocking;

use super::{Contents, Document, Kind, Profile, SETTINGS, SETTINGS_KEY};

struct Cache {
    /// Increases when a row changes, so that rows which were read before are known to be stale.
    generation: AtomicU64,
    current: ArcSwapOption<Loaded>,
    /// Held while compiling.
    turn: Arc<Mutex<()>>,
    /// Held, too, so that not all tenants compile at once.
    compiler: Permits,
}

struct Loaded {
    generation: u64,
    version: u64,
    /// `None` for the profile `keyward`. A fault is kept too, so that not every request compiles the store.
    store: Option<Result<Arc<Store>, String>>,
    parsed: Parsed,
}

/// Documents by the hash of their name and text.
#[derive(Default)]
struct Parsed {
    policies: HashMap<[u8; 32], Arc<PolicyDocument>>,
    entities: HashMap<[u8; 32], Arc<EntityDocument>>,
}

/// The right to compile, and to change the store on the basis of the result.
pub(super) type Turn = OwnedMutexGuard<()>;

/// The store and its version, if the tenant's profile is `generic`.
pub(crate) async fn generic(worker: &Worker) -> Result<Option<(Arc<Store>, u64)>, Refusal> {
    let loaded = match worker.app.state::<Cache>().fresh() {
        Some(loaded) => loaded,
        None => Box::pin(load(worker)).await?,
    };
    let store = loaded.store.clone().transpose();
    let store =
        store.map_err(|_| Refusal::internal("the AuthZEN store does not compile: write its documents again"))?;
    Ok(store.map(|store| (store, loaded.version)))
}

pub(super) async fn turn(worker: &Worker) -> Turn {
    Arc::clone(&worker.app.state::<Cache>().turn).lock_owned().await
}

/// Checks that these documents form a store.
pub(super) async fn check(worker: &Worker, documents: Vec<Document>) -> Result<(), Refusal> {
    let before = worker.app.state::<Cache>().current.load_full();
    let permit = worker.app.state::<Cache>().compiler.acquire().await;
    let checked = spawn_blocking(move || {
        let _permit = permit;
        compile(&documents, before.as_deref(), &mut Parsed::default()).map(drop)
    });
    checked.await.map_err(Refusal::internal)?.map_err(Refusal::malformed)
}

async fn load(worker: &Worker) -> Result<Arc<Loaded>, Refusal> {
    let cache = worker.app.state::<Cache>();
    let turn = turn(worker).await;
    if let Some(loaded) = cache.fresh() {
        return Ok(loaded);
    }

    let generation = cache.generation.load(Ordering::SeqCst);
    let settings = SETTINGS.find(worker, SETTINGS_KEY)?.unwrap_or_default();
    let contents = (settings.profile == Profile::Generic).then(|| Contents::load(worker)).transpose()?;
    let Some(contents) = contents.filter(|contents| contents.settings.profile == Profile::Generic) else {
        return Ok(cache.keep(Loaded { generation, version: 0, store: None, parsed: Parsed::default() }));
    };

    // The thread holds the turn and keeps the result, so a caller that disconnects wastes no work.
    let app = Arc::clone(&worker.app);
    let turn = (turn, cache.compiler.acquire().await);
    let compiled = spawn_blocking(move || {
        let cache = app.state::<Cache>();
        let _turn = turn;
        let mut parsed = Parsed::default();
        let store = compile(&contents.documents, cache.current.load_full().as_deref(), &mut parsed).map(Arc::new);
        cache.keep(Loaded { generation, version: contents.settings.version, store: Some(store), parsed })
    });
    compiled.await.map_err(Refusal::internal)
}

fn compile(documents: &[Document], before: Option<&Loaded>, parsed: &mut Parsed) -> Result<Store, String> {
    let before = before.map(|loaded| &loaded.parsed);
    let mut policies = Vec::new();
    let mut entities = Vec::new();
    for Document { kind, name, text } in documents {
        let hash: [u8; 32] = Sha256::new_with_prefix(name).chain_update([0]).chain_update(text).finalize().into();
        if *kind == Kind::Policies {
            let known = before.and_then(|before| before.policies.get(&hash)).cloned();
            let document = known.map_or_else(|| compile_policies(name, text).map(Arc::new), Ok)?;
            parsed.policies.insert(hash, Arc::clone(&document));
            policies.push(document);
        } else {
            let known = before.and_then(|before| before.entities.get(&hash)).cloned();
            let document = known.map_or_else(|| EntityDocument::parse(text).map(Arc::new), Ok)?;
            parsed.entities.insert(hash, Arc::clone(&document));
            entities.push(document);
        }
    }

    Store::new(policies, &entities)
}

fn compile_policies(name: &str, text: &str) -> Result<PolicyDocument, String> {
    PolicyDocument::compile(name, text).map_err(|faults| {
        let lines = faults.iter().map(|fault| format!("{name}:{}:{}: {}", fault.line, fault.column, fault.text));
        lines.collect::<Vec<_>>().join("\n")
    })
}

impl Cache {
    fn fresh(&self) -> Option<Arc<Loaded>> {
        self.current.load_full().filter(|loaded| loaded.generation == self.generation.load(Ordering::SeqCst))
    }

    /// Drops it again if it has become stale, since that may have been by a seal.
    fn keep(&self, loaded: Loaded) -> Arc<Loaded> {
        let loaded = Arc::new(loaded);
        self.current.store(Some(Arc::clone(&loaded)));
        if self.fresh().is_none() {
            self.current.store(None);
        }
        loaded
    }

    fn invalidate(&self) {
        self.generation.fetch_add(1, Ordering::SeqCst);
    }
}

impl FromApp for Cache {
    fn from_app(app: &App) -> Self {
        let compiler = Permits::new(app, "AuthZEN stores", 1);
        Self { generation: AtomicU64::new(0), current: ArcSwapOption::empty(), turn: Arc::default(), compiler }
    }
}

impl NodeState for Cache {
    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Works && key.starts_with(works::AUTHZEN) {
            self.invalidate();
        }
    }

    fn on_snapshot(&self) {
        self.invalidate();
    }

    fn on_seal(&self) {
        self.invalidate();
        self.current.store(None);
    }
}
