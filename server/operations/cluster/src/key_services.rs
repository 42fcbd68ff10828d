//! Key services as seals. A node calls one to unseal, for a periodic probe ([`job`]) and for a change of seals
//! ([`members`]); never for a request.

pub(crate) mod job;
pub mod members;
pub(crate) mod rewrap;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::metrics::{Distribution, Histogram, Milliseconds};
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_crypto::RootKey;
use keyward_kms::{Cause, KeyService, KmsError, Warnings};
use keyward_model::{Id, Secret, Timestamp};
use keyward_peers::unseal::key_service;
use keyward_state::seal::{self, SealName, SealRecord, ServiceKey};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replicas;

/// Minimum time between two requests without a token that make a node call a key service. An earlier one waits.
const ANONYMOUS_CALL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for a check with its warnings. It ends before the member that asked stops waiting.
const WARNINGS_TIMEOUT: Duration = Duration::from_secs(33);

/// The key services of a node, and the results of its calls.
pub struct KeyServices {
    services: [Service; SealName::KEY_SERVICES.len()],
    /// Whether an operator sealed the node since it started, or earlier if its key file opens it. It is then not unsealed by a key service.
    is_held: AtomicBool,
}

struct Service {
    name: SealName,
    client: Result<Arc<dyn KeyService>, KmsError>,
    latency: Histogram<Milliseconds>,
    errors: Mutex<HashMap<Cause, u64>>,
    last_probe: Mutex<Option<Probe>>,
    /// The earliest time of the next call for a request without a token.
    next_anonymous_call: tokio::sync::Mutex<Instant>,
}

/// The result of decrypting the stored record.
#[derive(Clone)]
struct Probe {
    /// The `wrapped` of the record.
    record: String,
    time: Timestamp,
    error: Option<KmsError>,
    warnings: Warnings,
}

/// The metrics of one key service.
#[derive(Debug)]
pub struct Measurements {
    /// The service.
    pub name: SealName,
    /// Whether it is a seal whose last probe failed.
    pub is_failing: bool,
    /// The reasons why it may stop unsealing.
    pub warnings: Warnings,
    /// The durations of all calls.
    pub latency: Distribution,
    /// The number of failed calls for each cause.
    pub errors: Vec<(&'static str, u64)>,
}

/// The records with which key services unseal this node. A replica with its own seal uses none of the cluster's.
///
/// # Errors
/// A row cannot be read.
pub fn records(worker: &Worker) -> Result<Vec<SealRecord>, Refusal> {
    let own = &worker.app.cluster.own_seal;
    if own.exists() {
        return Ok(Vec::from_iter(own.record(replicas::seal::root_epoch(worker.reader())?)));
    }
    Ok(seal::records(worker.reader())?.into_iter().filter(|record| record.name().is_key_service()).collect())
}

/// Wraps `root` for the key service `name` with its configured key, and verifies the record by decrypting it.
///
/// # Errors
/// The service is not configured or is this cluster itself, or a call fails.
pub async fn wrap(app: &App, name: SealName, root: &RootKey, domain: Id) -> Result<SealRecord, Refusal> {
    let service = service(app, name)?;
    service.check_is_external(app).await.map_err(|error| service.refusal(&error))?;
    let record = encrypted_key(app, name, domain).await?.wrap(root, app.barrier.entropy())?;
    unwrap(app, &record, domain).await?;
    Ok(record)
}

/// Unwraps the root key from the record of a key service.
///
/// # Errors
/// The service is not configured, or the call fails.
pub async fn unwrap(app: &App, record: &SealRecord, domain: Id) -> Result<RootKey, Refusal> {
    let service = service(app, record.name())?;
    service.unwrap(record, domain).await.map_err(|error| service.refusal(&error))
}

/// Like [`unwrap`], for a caller without a token. The details of a failure go to the log only.
///
/// # Errors
/// The cause of the failure.
pub async fn unwrap_for_anyone(app: &App, record: &SealRecord, domain: Id) -> Result<RootKey, String> {
    let call = async |client: &dyn KeyService| key_service::unwrap(client, record, domain).await;
    call_for_anyone(app, record.name(), "a backup", call).await
}

/// Calls a service to open `subject` for a caller without a token, at a limited rate.
pub(crate) async fn call_for_anyone<T>(
    app: &App,
    name: SealName,
    subject: &str,
    call: impl AsyncFnOnce(&dyn KeyService) -> Result<T, KmsError>,
) -> Result<T, String> {
    let service = service(app, name).map_err(|refusal| refusal.to_string())?;
    let _turn = service.anonymous_turn().await;
    service.measure(async { call(service.client()?).await }).await.map_err(|error| {
        tracing::warn!(service = %service.name, error = %error, "the key service does not open {subject}");
        format!("the key service {} {}; the node's log has details", service.name, describe(error.cause))
    })
}

/// Returns the key of the first seal of a new installation, verified by decrypting it.
///
/// # Errors
/// As [`wrap`].
pub async fn first_key(app: &App, name: SealName) -> Result<ServiceKey, Refusal> {
    let entropy = app.barrier.entropy();
    let _turn = service(app, name)?.anonymous_turn().await;
    let new = encrypted_key(app, name, Id::random(entropy)).await?;
    let copy = ServiceKey { key: Secret::new(*new.key.expose()), encrypted: new.encrypted.clone(), ..new };
    unwrap(app, &copy.wrap(&RootKey::generate(entropy), entropy)?, new.domain).await?;
    Ok(new)
}

async fn encrypted_key(app: &App, name: SealName, domain: Id) -> Result<ServiceKey, Refusal> {
    let service = service(app, name)?;
    let key = Secret::new(*RootKey::generate(app.barrier.entropy()).expose());
    let encrypted =
        service.measure(async { key_service::encrypt(service.client()?, key.expose(), domain).await }).await;
    Ok(ServiceKey { name, domain, key, encrypted: encrypted.map_err(|error| service.refusal(&error))? })
}

fn service(app: &App, name: SealName) -> Result<&Service, Refusal> {
    let found = app.state::<KeyServices>().services.iter().find(|service| service.name == name);
    found.ok_or_else(|| Refusal::internal(format!("the seal `{name}` is not a key service")))
}

impl KeyServices {
    /// Stops, or again allows, unsealing by key services.
    pub fn set_held(&self, is_held: bool) {
        self.is_held.store(is_held, Ordering::Release);
    }

    /// Whether a key service may unseal this node, which has these [`records`].
    pub fn may_unseal(&self, records: &[SealRecord]) -> bool {
        !self.is_held() && !records.is_empty()
    }

    /// Explains why a node with a key service is sealed. Anyone may read the text, so it has the cause but not the
    /// service's message, which names accounts, keys and addresses.
    pub fn waiting(&self, records: &[SealRecord]) -> Option<String> {
        if records.is_empty() {
            return None;
        }
        if self.is_held() {
            return Some(
                "an operator sealed this node: enter the keys of another seal, or restart it if it has no key file"
                    .to_owned(),
            );
        }

        let each = self.services.iter().filter_map(|service| {
            let cause = service.probe_of(service.record_in(records)?).and_then(|probe| probe.error);
            let state = cause.map_or("is being asked", |error| describe(error.cause));
            Some(format!("the key service {} {state}", service.name))
        });
        Some(format!("{}; the node keeps trying, and its log has details", each.collect::<Vec<_>>().join("; ")))
    }

    /// The metrics of the services that are configured or among the `records`.
    pub fn measurements(&self, records: &[SealRecord]) -> Vec<Measurements> {
        let used =
            self.services.iter().filter(|service| service.client.is_ok() || service.record_in(records).is_some());
        let measure = |service: &Service| {
            let errors = service.errors.lock();
            let count = |cause: Cause| (cause.name(), errors.get(&cause).copied().unwrap_or(0));
            let probe = service.record_in(records).and_then(|record| service.probe_of(record));
            Measurements {
                name: service.name,
                is_failing: probe.as_ref().is_some_and(|probe| probe.error.is_some()),
                warnings: probe.map(|probe| probe.warnings).unwrap_or_default(),
                latency: Distribution::of([&service.latency].into_iter()),
                errors: Cause::ALL.map(count).into(),
            }
        };
        used.map(measure).collect()
    }

    fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }
}

impl FromApp for KeyServices {
    fn from_app(app: &App) -> Self {
        let service = |name: SealName| Service {
            name,
            client: app.config.seal.key_service(name.as_str(), app.barrier.clock()),
            latency: Histogram::default(),
            errors: Mutex::default(),
            last_probe: Mutex::default(),
            next_anonymous_call: tokio::sync::Mutex::new(Instant::now()),
        };
        Self { services: SealName::KEY_SERVICES.map(service), is_held: AtomicBool::new(false) }
    }
}

impl NodeState for KeyServices {}

impl Service {
    fn record_in<'a>(&self, records: &'a [SealRecord]) -> Option<&'a SealRecord> {
        records.iter().find(|record| record.name() == self.name)
    }

    fn client(&self) -> Result<&dyn KeyService, KmsError> {
        self.client.as_deref().map_err(KmsError::clone)
    }

    /// Waits until a request without a token may call the service. Anyone can send those to an empty node, and the
    /// service's quota also serves other nodes.
    async fn anonymous_turn(&self) -> tokio::sync::MutexGuard<'_, Instant> {
        let mut next = self.next_anonymous_call.lock().await;
        tokio::time::sleep_until(*next).await;
        *next = Instant::now() + ANONYMOUS_CALL_INTERVAL;
        next
    }

    async fn unwrap(&self, record: &SealRecord, domain: Id) -> Result<RootKey, KmsError> {
        self.measure(async { key_service::unwrap(self.client()?, record, domain).await }).await
    }

    /// Rejects this cluster's own transit engine. It passes every probe, and is gone once all nodes are sealed.
    async fn check_is_external(&self, app: &App) -> Result<(), KmsError> {
        if self.name != SealName::Transit {
            return Ok(());
        }
        let Some(settings) = &app.config.seal.transit else { return Ok(()) };

        let installation = app.store.reader().ok().and_then(|reader| seal::installation(&reader).ok()?);
        let installation = installation.ok_or_else(|| KmsError::new(Cause::Other, "this node has no state yet"))?;
        if settings.leads_to(&installation.cluster.to_uuid(), app.barrier.clock()).await {
            let text = "seal.transit.address leads to this cluster itself, which could not unseal its first node: use \
                        the transit engine of another cluster";
            return Err(KmsError::new(Cause::Configuration, text));
        }
        Ok(())
    }

    /// Unwraps the stored record, and keeps the result for status and metrics. Logs each change of the cause.
    async fn probe(&self, app: &App, record: &SealRecord, domain: Id) -> Result<RootKey, KmsError> {
        let root = self.unwrap(record, domain).await;
        let error = root.as_ref().err().cloned();
        let warnings = self.probe_of(record).map(|earlier| earlier.warnings).unwrap_or_default();
        let probe = Probe { record: record.wrapped.clone(), time: app.barrier.now(), error, warnings };
        let cause_before = self.last_probe.lock().replace(probe).and_then(|probe| Some(probe.error?.cause));

        match &root {
            Err(error) if cause_before != Some(error.cause) => {
                let effect = if app.barrier.is_sealed() { "does not unseal" } else { "would not unseal" };
                let service = self.name.as_str();
                let cause = error.cause.name();
                tracing::error!(service, cause, error = %error, "the key service {effect} this node; retrying");
            }
            Ok(_) if cause_before.is_some() => tracing::info!(service = %self.name, "the key service works again"),
            _ => {}
        }

        root
    }

    /// Adds warnings to a probe that succeeded. It is a separate step, so that unsealing does not wait for it.
    /// Without them a newer key goes unnoticed, so their failure is itself a warning.
    async fn update_warnings(&self, record: &SealRecord, began: Instant) -> Result<(), KmsError> {
        let (Ok(client), Some(stored)) = (self.client(), &record.service) else { return Ok(()) };
        let found = tokio::time::timeout_at(began + WARNINGS_TIMEOUT, client.warnings(&stored.key)).await;
        let found = found.unwrap_or_else(|_| Err(KmsError::new(Cause::Unreachable, "it did not answer in time")));

        if let Some(probe) = self.last_probe.lock().as_mut().filter(|probe| probe.record == record.wrapped) {
            match &found {
                Ok(warnings) => probe.warnings.clone_from(warnings),
                Err(error) => {
                    let earlier = probe.warnings.failure.replace(self.explain(error));
                    if earlier.is_none() {
                        tracing::warn!(service = %self.name, %error, "the key service unseals, but cannot rewrap the seal");
                    }
                }
            }
        }

        found.map(drop)
    }

    /// The last probe, unless it was of an earlier record.
    fn probe_of(&self, record: &SealRecord) -> Option<Probe> {
        self.last_probe.lock().clone().filter(|probe| probe.record == record.wrapped)
    }

    async fn measure<T>(&self, call: impl Future<Output = Result<T, KmsError>>) -> Result<T, KmsError> {
        let began = Instant::now();
        let result = call.await;
        if self.client.is_ok() {
            self.latency.observe_time(began.elapsed());
        }
        result.inspect_err(|error| *self.errors.lock().entry(error.cause).or_default() += 1)
    }

    fn explain(&self, error: &KmsError) -> String {
        format!("the key service {} {}: {error}", self.name, describe(error.cause))
    }

    fn refusal(&self, error: &KmsError) -> Refusal {
        let text = self.explain(error);
        if is_outage(error) { Refusal::Unavailable(text.into()) } else { Refusal::malformed(text) }
    }
}

fn is_outage(error: &KmsError) -> bool {
    matches!(error.cause, Cause::Unreachable | Cause::Throttled)
}

fn describe(cause: Cause) -> &'static str {
    match cause {
        Cause::Unreachable => "is unreachable",
        Cause::Configuration => "is not configured correctly",
        Cause::Credentials => "has no valid credentials",
        Cause::Denied => "denies access",
        Cause::KeyMissing => "does not have the key",
        Cause::KeyDisabled => "has the key disabled",
        Cause::WrongKey => "has a wrong key",
        Cause::Throttled => "throttles the calls",
        Cause::Other => "fails",
    }
}
