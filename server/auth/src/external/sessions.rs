//! The cache of verified credentials.
//!
//! A session is reused until its credential expires, its issuer's keys are fetched again, or a row changes in the table
//! that has the settings and the deny lists. Rejections are not cached.

use std::sync::Arc;
use std::time::Duration;

use keyward_core::error::Refusal;
use keyward_core::identity::external::{self, Credential, Keys, Rejection, denied};
use keyward_core::identity::token::{Session, Token};
use keyward_core::metrics::Cache;
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{self, Job, RunsOn};
use keyward_core::runtime::row_cache::RowCache;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Table, Timestamp};
use parking_lot::Mutex;

use super::entries::{self, Entry, Named};
use super::issuer::Issuer;
use super::keys::{KeySource, Material};
use super::trust_domain::TrustDomain;
use super::workload::Workload;
use super::{access_token, svid};

/// Fetches the keys of the tenant `default` at the start and when they are due, so that an issuer's outage finds them
/// recent even on an idle node. Other tenants are loaded on demand, and so are their keys.
pub const JOB: Job = Job {
    name: JOB_NAME,
    run: |worker, stop| {
        let run_once = async |worker: &Worker| fetch_due_keys(worker);
        Box::pin(job::repeat(worker, stop, JOB_NAME, (RunsOn::EveryNode, JOB_INTERVAL), run_once))
    },
};
const JOB_NAME: &str = "keys of issuers";
const JOB_INTERVAL: Duration = Duration::from_secs(5);

/// Entries with their keys.
type WithKeys<T> = Vec<(Named<T>, Arc<KeySource>)>;

/// The settings at one generation of their table.
pub(super) struct Trusted {
    generation: u64,
    pub(super) issuers: WithKeys<Issuer>,
    pub(super) domains: WithKeys<TrustDomain>,
    pub(super) workloads: Vec<Named<Workload>>,
}

/// A credential that its issuer's keys and settings accept.
pub(super) struct Checked {
    pub(super) token: Token,
    pub(super) source: Arc<KeySource>,
    /// The keys that verified it.
    pub(super) material: Material,
    /// When it must be verified again.
    pub(super) until: Timestamp,
    /// Whether the result depends on the identity store.
    pub(super) has_entities: bool,
}

struct Verified {
    session: Arc<Session>,
    source: Arc<KeySource>,
    material: Material,
    until: Timestamp,
    /// The generation of the settings and the deny lists.
    settings: u64,
    /// The generation of the identity store, if it was read.
    subjects: Option<u64>,
}

struct Callers {
    trusted: Mutex<Option<Arc<Trusted>>>,
    verified: RowCache<Verified>,
}

impl FromApp for Callers {
    fn from_app(app: &App) -> Self {
        Self {
            trusted: Mutex::default(),
            verified: RowCache::new(app, |it| size_of::<Session>() + it.session.heap_bytes()),
        }
    }
}

impl NodeState for Callers {
    fn on_seal(&self) {
        *self.trusted.lock() = None;
        self.verified.clear();
    }

    fn on_snapshot(&self) {
        self.verified.clear();
    }
}

/// Returns the session of an access token or an SVID.
///
/// # Errors
/// See [`Rejection`].
pub fn verify(worker: &Worker, credential: Credential<'_>, keys: Keys) -> Result<Arc<Session>, Rejection> {
    let text = match credential {
        Credential::AccessToken(text) => text,
        Credential::Certificate(chain) if svid::may_be_svid(chain) => chain.thumbprint(),
        Credential::Certificate(_) => return Err(Rejection::NotApplicable),
    };

    let barrier = &worker.app.barrier;
    let callers = worker.app.state::<Callers>();
    let key = external::session_key(&*barrier.keyring().map_err(Refusal::from)?, text);

    // The generations are read first: a concurrent change then makes the result stale, never wrongly current.
    let settings = barrier.generations().of(Table::Tenants);
    let subjects = barrier.generations().of(Table::Subjects);
    let (cached, generation) = callers.verified.get(&key);

    let cached = cached.filter(|cached| {
        let now = barrier.effective_now();
        cached.settings == settings
            && cached.subjects.is_none_or(|read| read == subjects)
            && (now < cached.until || (barrier.now() < cached.until && !cached.session.token.is_expired(now)))
    });
    if let Some(cached) = cached
        && Arc::ptr_eq(&cached.source.get(keys)?, &cached.material)
    {
        worker.metrics.count_lookup(Cache::Token, true);
        return Ok(Arc::clone(&cached.session));
    }

    let trusted = callers.trusted(worker, settings)?;
    let Checked { mut token, source, material, until, has_entities } = match credential {
        Credential::AccessToken(text) => access_token::check(worker, &trusted, text, keys)?,
        Credential::Certificate(chain) => svid::check(worker, &trusted, chain, keys)?,
    };

    // `until` is by the issuer's clock. Grants and leases end by the cluster's time, which is ahead after a clock jump.
    let ahead_s = (barrier.effective_now().0.saturating_sub(barrier.now().0) / 1_000_000_000).max(0);
    token.expires = token.expires.map(|end| end.plus_seconds(ahead_s));
    worker.metrics.count_lookup(Cache::Token, false);

    // A cached session needs no such check: the deny lists are in the table whose generation it has.
    if let Some(cause) = denied::cause(worker, &token)? {
        return Err(format!("the credential of {} is denied: {cause}", crate::text::quoted(&token.display_name)).into());
    }

    let session = Arc::new(Session::new(key, token, Vec::new()));
    let subjects = has_entities.then_some(subjects);
    let verified = Verified { session: Arc::clone(&session), source, material, until, settings, subjects };
    callers.verified.put(key, Arc::new(verified), generation);
    Ok(session)
}

/// The number of issuers and trust domains whose last fetch failed on this node, in `default` and the loaded tenants.
pub fn failing_sources(app: &App) -> usize {
    let of = |app: &App| {
        let trusted = app.existing_state::<Callers>()?.trusted.lock().clone()?;
        Some(trusted.sources().filter(|source| source.is_failing()).count())
    };
    app.loaded_tenants().iter().map(|tenant| &**tenant).chain([app]).filter_map(of).sum()
}

fn fetch_due_keys(worker: &Worker) -> Result<(), Refusal> {
    let barrier = &worker.app.barrier;
    if barrier.is_sealed() {
        return Ok(());
    }
    let trusted = worker.app.state::<Callers>().trusted(worker, barrier.generations().of(Table::Tenants))?;
    for source in trusted.sources() {
        // The fetch logs its own failure.
        drop(source.get(Keys::Cached));
    }
    Ok(())
}

/// The present settings.
pub(super) fn trusted(worker: &Worker) -> Result<Arc<Trusted>, Refusal> {
    worker.app.state::<Callers>().trusted(worker, worker.app.barrier.generations().of(Table::Tenants))
}

impl Trusted {
    /// The issuer whose tokens have this `iss`.
    pub(super) fn issuer(&self, iss: &str) -> Option<&Issuer> {
        self.issuers.iter().map(|(entry, _)| &entry.settings).find(|issuer| issuer.issuer == iss)
    }

    pub(super) fn has_domain(&self, name: &str) -> bool {
        self.domains.iter().any(|(domain, _)| domain.name == name)
    }

    fn sources(&self) -> impl Iterator<Item = &Arc<KeySource>> {
        self.issuers.iter().map(|(_, source)| source).chain(self.domains.iter().map(|(_, source)| source))
    }
}

impl Callers {
    /// The settings, at least as new as `generation`. Fetched keys are kept while their location is the same.
    fn trusted(&self, worker: &Worker, generation: u64) -> Result<Arc<Trusted>, Refusal> {
        let mut current = self.trusted.lock();
        if let Some(trusted) = current.as_ref().filter(|trusted| trusted.generation == generation) {
            return Ok(Arc::clone(trusted));
        }

        let trusted = Arc::new(Trusted {
            generation,
            issuers: with_keys(worker, current.as_ref().map(|before| &before.issuers))?,
            domains: with_keys(worker, current.as_ref().map(|before| &before.domains))?,
            workloads: entries::all(worker)?,
        });
        *current = Some(Arc::clone(&trusted));
        Ok(trusted)
    }
}

fn with_keys<T: Entry>(worker: &Worker, before: Option<&WithKeys<T>>) -> Result<WithKeys<T>, Refusal> {
    let with_source = |entry: Named<T>| {
        let location = entry.settings.location()?;
        let known = before.into_iter().flatten().map(|(_, source)| source).find(|source| source.location == location);
        Some((entry, known.cloned().unwrap_or_else(|| Arc::new(KeySource::new(&worker.app, location)))))
    };
    Ok(entries::all::<T>(worker)?.into_iter().filter_map(with_source).collect())
}
