//! OpenBao and HashiCorp Vault as providers. Every request is forwarded to the store, and nothing is cached.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use keyward_api::mounts::{StoreChange, StoreInfo, StoreState};
use keyward_core::authorization::regions;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::provider::external::ProviderCache;
use keyward_core::pipeline::provider::{ExternalStore, Provider, ValidatedSettings, external};
use keyward_core::request::Reply;
use keyward_core::runtime::pause;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{Closed, Mount};
use keyward_model::Timestamp;
use keyward_providers::Fault;
use keyward_providers::kv::{Change, ChangeResult, Metadata, RequestedVersion, Value};
pub use keyward_providers::vault::CredentialEnd;
use keyward_providers::vault::{Engine, MountType, Vault};
use parking_lot::Mutex;
use serde_json::json;

use super::settings::Settings;
use crate::migration;

/// Names of the stores that this module handles.
const NAMES: [&str; 2] = ["openbao", "hashicorp"];
/// OpenBao.
pub(super) static OPENBAO: ExternalStore = ExternalStore {
    name: NAMES[0],
    scheme: "openbao+kv2",
    provider,
    validate: |context, mount, store| Box::pin(validate_settings(context, mount, store, &OPENBAO_KINDS)),
    describe: |context, mount| Box::pin(show(context, mount)),
};
/// HashiCorp Vault.
pub(super) static HASHICORP: ExternalStore = ExternalStore {
    name: NAMES[1],
    scheme: "hashicorp+kv2",
    validate: |context, mount, store| Box::pin(validate_settings(context, mount, store, &HASHICORP_KINDS)),
    ..OPENBAO
};

/// The engines for the types of mounts in one kind of store.
struct Kinds {
    kv1: &'static str,
    kv2: &'static str,
    database: &'static str,
    database_scheme: &'static str,
}

const OPENBAO_KINDS: Kinds =
    Kinds { kv1: "openbao-kv1", kv2: "openbao", database: "openbao-database", database_scheme: "openbao+db" };
const HASHICORP_KINDS: Kinds =
    Kinds { kv1: "hashicorp-kv1", kv2: "hashicorp", database: "hashicorp-database", database_scheme: "hashicorp+db" };

/// The store of a mount, for all threads of this node.
struct Remote {
    vault: Vault,
    /// Whether the last request to the store failed.
    is_failing: AtomicBool,
    /// When the failures began, and their cause.
    failure: Mutex<Option<(Timestamp, Box<str>)>>,
    /// Number of failing stores on this node.
    failing: Arc<AtomicU64>,
}

impl Drop for Remote {
    fn drop(&mut self) {
        if *self.is_failing.get_mut() {
            self.failing.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The store of a mount, for one request.
pub(super) struct Store {
    remote: Arc<Remote>,
    mount: Arc<Mount>,
}

/// Returns the provider of a mount.
pub(super) fn provider(worker: &Worker, mount: &Arc<Mount>) -> Result<Rc<dyn Provider>, Refusal> {
    Ok(Rc::new(store(worker, mount)?))
}

/// Returns the store of a mount.
pub(super) fn store(worker: &Worker, mount: &Arc<Mount>) -> Result<Store, Refusal> {
    Ok(Store { remote: remote(worker, mount)?, mount: Arc::clone(mount) })
}

/// Returns the URLs of a mount's store; none unless that is OpenBao or Vault.
///
/// # Errors
/// The server is sealed, or the settings cannot be read.
pub fn store_addresses(worker: &Worker, mount: &Mount) -> Result<Vec<String>, Refusal> {
    // A mount that is being removed may have lost its settings already.
    if !mount.external_store().is_some_and(|name| NAMES.contains(&name)) || mount.closed == Some(Closed::Removing) {
        return Ok(Vec::new());
    }
    let settings = Settings::decode(&external::settings(worker, mount)?)?;
    Ok(settings.address.split(',').map(|address| address.trim().to_owned()).collect())
}

/// Asks the store of a mount for the end of Keyward's credential; `None` unless that is OpenBao or Vault.
///
/// # Errors
/// The store cannot be asked from this node, or has not answered within `patience`.
pub async fn credential_end(
    worker: &Worker,
    mount: &Mount,
    patience: Duration,
) -> Result<Option<CredentialEnd>, Refusal> {
    if !mount.external_store().is_some_and(|name| NAMES.contains(&name)) {
        return Ok(None);
    }
    if worker.app.is_replica() || !regions::is_served(&mount.regions, worker.app.region()) {
        return Err(Refusal::malformed("only a voter that serves the mount asks its store"));
    }

    // In a task of its own, so that a slow store's answer is there for the next question.
    let remote = remote(worker, mount)?;
    let question = tokio::spawn(async move { remote.vault.credential_end().await });
    match tokio::time::timeout(patience, question).await {
        Ok(Ok(answer)) => Ok(Some(answer?)),
        _ => Err(Fault::Unavailable("it has not answered yet").into()),
    }
}

/// Whether calls to the store of a mount fail at once on this node.
pub fn is_circuit_open(worker: &Worker, mount: &Mount) -> bool {
    worker.app.state::<ProviderCache>().peek::<Remote>(mount).is_some_and(|remote| remote.vault.is_circuit_open())
}

fn remote(worker: &Worker, mount: &Mount) -> Result<Arc<Remote>, Refusal> {
    worker.app.state::<ProviderCache>().get(worker, mount, |settings| {
        // A restore clears the cache, so every use reaches this check during the pause.
        pause::ensure_resumed(worker)?;
        // The settings worked when they were saved, but `strict` may have been enabled since.
        let vault = connect(worker, &Settings::decode(&settings)?)
            .map_err(|_| Fault::Unavailable("its settings do not work any more: `keyward secrets store` says why"))?;
        let failing = Arc::clone(&worker.app.state::<ProviderCache>().failing);
        Ok(Remote { vault, is_failing: AtomicBool::new(false), failure: Mutex::default(), failing })
    })
}

fn connect(worker: &Worker, settings: &Settings) -> Result<Vault, Fault> {
    let strict = worker.app.config.enforcement.strict;
    Vault::new(&settings.client(strict), settings.login(), Arc::clone(worker.app.barrier.clock()))
}

impl Store {
    /// The client.
    pub(super) fn vault(&self) -> &Vault {
        &self.remote.vault
    }

    /// Runs a request and records whether the store responded.
    pub(super) fn track<'a, T>(
        &'a self,
        worker: &'a Worker,
        request: impl Future<Output = Result<T, Fault>> + 'a,
    ) -> Reply<'a, T> {
        Box::pin(async move {
            let result = request.await;
            self.remote.record_outcome(&self.mount, worker.app.barrier.now(), result.as_ref().err());
            Ok(result?)
        })
    }
}

impl Remote {
    /// Logs when a store starts failing and when it recovers.
    fn record_outcome(&self, mount: &Mount, now: Timestamp, fault: Option<&Fault>) {
        let fault = fault.filter(|fault| fault.is_failure());
        // Most requests find the state unchanged, and take no lock.
        if fault.is_some() == self.is_failing.load(Ordering::Relaxed) {
            return;
        }

        let mut failure = self.failure.lock();
        *failure = fault.map(|fault| (now, fault.to_string().into()));
        // Another thread may have counted the same change meanwhile.
        if self.is_failing.swap(fault.is_some(), Ordering::Relaxed) == fault.is_some() {
            return;
        }

        match fault {
            Some(fault) => {
                self.failing.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(mount = %mount.path, error = %fault, "the store of a mount is failing")
            }
            None => {
                self.failing.fetch_sub(1, Ordering::Relaxed);
                tracing::info!(mount = %mount.path, "the store of a mount has recovered");
            }
        }
    }
}

impl Provider for Store {
    fn read<'a>(&'a self, worker: &'a Worker, path: &'a str, selector: RequestedVersion) -> Reply<'a, Value> {
        self.track(worker, self.remote.vault.read(path, selector))
    }

    fn metadata<'a>(&'a self, worker: &'a Worker, path: &'a str) -> Reply<'a, Metadata> {
        self.track(worker, self.remote.vault.metadata(path))
    }

    fn list<'a>(&'a self, worker: &'a Worker, folder: &'a str) -> Reply<'a, Vec<String>> {
        self.track(worker, self.remote.vault.list(folder))
    }

    fn change<'a>(&'a self, worker: &'a Worker, path: &'a str, change: Change<'a>) -> Reply<'a, ChangeResult> {
        self.track(worker, self.remote.vault.change(path, change))
    }

    fn config<'a>(&'a self, worker: &'a Worker) -> Reply<'a, Box<str>> {
        self.track(worker, self.remote.vault.config())
    }

    fn configure<'a>(&'a self, worker: &'a Worker, settings: &'a str) -> Reply<'a, ChangeResult> {
        self.track(worker, self.remote.vault.configure(settings))
    }

    fn exists<'a>(&'a self, worker: &'a Worker, path: &'a str) -> Reply<'a, bool> {
        let vault = &self.remote.vault;
        self.track(worker, async move {
            let found = match vault.engine().await? {
                Engine::V1 => vault.read(path, RequestedVersion::Current).await.map(drop),
                Engine::V2 => vault.metadata(path).await.map(drop),
            };
            match found {
                Err(Fault::Absent) => Ok(false),
                found => found.map(|()| true),
            }
        })
    }
}

/// Renews the sessions at all stores even when idle, including stores that a mount can still be switched back to. A
/// token that an operator created for Keyward would otherwise expire permanently.
///
/// # Errors
/// A row cannot be read.
pub fn renew_sessions(worker: &Worker) -> Result<(), Refusal> {
    if worker.app.barrier.is_sealed() || pause::is_paused(worker)? {
        return Ok(());
    }

    let mut mounts = migration::previous_mounts(worker)?;
    mounts.extend(worker.tables()?.mounts.iter().filter(|mount| mount.external_store().is_some()).cloned());
    mounts.retain(|mount| regions::is_served(&mount.regions, worker.app.region()));
    worker.app.state::<ProviderCache>().retain(&mounts);

    for mount in mounts.into_iter().filter(|mount| mount.external_store().is_some_and(|name| NAMES.contains(&name))) {
        // A replica calls a store only for its clients, and keeps just the sessions that they opened.
        if worker.app.is_replica() && worker.app.state::<ProviderCache>().peek::<Remote>(&mount).is_none() {
            continue;
        }

        let remote = match remote(worker, &mount) {
            // Requests to this mount report its settings.
            Err(Refusal::Store(_)) => continue,
            remote => remote?,
        };
        let clock = Arc::clone(worker.app.barrier.clock());

        // In a task of its own, so that a store that hangs delays no other.
        drop(tokio::spawn(async move {
            if let Err(fault) = remote.vault.maintain_session().await {
                remote.record_outcome(&mount, clock.now(), Some(&fault));
            }
        }));
    }

    Ok(())
}

/// Validates the settings in a request by logging in and querying the store's mount.
async fn validate_settings(
    context: &Context<'_>,
    mount: Option<&Arc<Mount>>,
    store: &StoreChange,
    kinds: &Kinds,
) -> Result<ValidatedSettings, Refusal> {
    let worker = context.worker;
    pause::ensure_resumed(worker)?;

    let before = mount.map(|mount| Settings::decode(&external::settings(worker, mount)?)).transpose()?;
    let version = before.as_ref().map(|before| before.version);

    let engine = |settings: &Settings| {
        let shown = settings.describe();
        (shown.namespace, shown.mount)
    };
    let engine_before = before.as_ref().map(engine);

    let location = |settings: &Settings| {
        let StoreInfo { address, namespace, mount, ca_cert, .. } = settings.describe();
        let [namespace, ca_cert] = [namespace, ca_cert].map(|text| text.get().cloned());
        let parts = [("address", address), ("namespace", namespace), ("mount", mount), ("ca_cert", ca_cert)];
        parts.map(|(name, value)| format!("{name}: {}\n", json!(value))).concat()
    };
    let location_before = before.as_ref().map(location).unwrap_or_default();

    let mut settings = Settings::read(store, before)?;
    let locations = [location_before, location(&settings)];
    let is_other_engine = engine_before.is_some_and(|before| before != engine(&settings));

    // The version is asked of the store, and not taken from the earlier settings.
    settings.version = 0;
    let vault = connect(worker, &settings).map_err(|fault| settings_error(&fault))?;
    let found = vault.mount_type().await;
    vault.end_session().await;
    let found = found.map_err(|fault| settings_error(&fault))?;

    // Each node logs in by itself, and again after each start, so the credentials must work a second time.
    if vault.mount_type().await.is_err() {
        return Err(Refusal::malformed(
            "the store accepted these credentials only once: Keyward logs in again after each start, so give it a secret \
             id or a token without a use limit",
        ));
    }
    vault.end_session().await;

    let (number, kind, shown, scheme) = match found {
        MountType::Database => (0, kinds.database, None, Some(kinds.database_scheme)),
        MountType::Kv(Engine::V1) => (1, kinds.kv1, Some("1"), None),
        MountType::Kv(Engine::V2) => (2, kinds.kv2, Some("2"), None),
    };
    settings.version = number;

    if mount.is_some_and(|mount| mount.has_resources() != (found == MountType::Database)) {
        return Err(Refusal::malformed("that is another engine than the mount has; enable it as another mount"));
    }
    if version.is_some_and(|version| version != settings.version) {
        return Err(Refusal::malformed("that is another version of KV than the mount has; enable it as another mount"));
    }

    Ok(ValidatedSettings { kind, version: shown, scheme, is_other_engine, locations, settings: settings.encode()? })
}

/// Converts a fault into the error for settings that do not work. It does not use the error codes of reads, since
/// retrying unchanged is pointless.
fn settings_error(fault: &Fault) -> Refusal {
    match fault {
        Fault::Invalid(why) => Refusal::malformed(format!("nothing was changed: {why}")),
        fault => Refusal::malformed(format!("nothing was changed: {fault}")),
    }
}

/// Returns a mount's settings and the current status of its store.
async fn show(context: &Context<'_>, mount: &Arc<Mount>) -> Result<StoreInfo, Refusal> {
    let settings = Settings::decode(&external::settings(context.worker, mount)?)?;
    Ok(StoreInfo { state: state(context.worker, mount, &settings).await?, ..settings.describe() })
}

async fn state(worker: &Worker, mount: &Mount, settings: &Settings) -> Result<StoreState, Refusal> {
    if pause::is_paused(worker)? {
        return Ok(StoreState::failing("not contacted before `keyward operator resume`".into()));
    }
    if let Err(fault) = connect(worker, settings) {
        return Ok(StoreState::failing(fault.to_string()));
    }

    let remote = remote(worker, mount)?;
    let found = remote.vault.mount_type().await;
    remote.record_outcome(mount, worker.app.barrier.now(), found.as_ref().err());

    let since = remote.failure.lock().as_ref().map(|(since, _)| since.rfc3339());
    let session_ends = remote.vault.session_ends().map(Timestamp::rfc3339);
    Ok(match found {
        Ok(_) => StoreState { ready: true, session_ends: session_ends.into(), ..StoreState::default() },
        Err(fault) => StoreState { since: since.into(), ..StoreState::failing(fault.to_string()) },
    })
}
