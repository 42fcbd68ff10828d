//! The client of a remote AuthZEN decision point.
//!
//! | module | content |
//! |---|---|
//! | `consult` | repeats a request's work until its questions are answered |
//! | `batches`, [`answer`] | the bodies of calls, and what counts as an answer |
//! | `call` | one call: its place among the others, its deadlines and its retry |
//! | `endpoints`, `credentials` | addresses, metadata and certificates; the OAuth token |
//! | `breaker`, `negative` | the circuit breakers of an origin; the cache of denials |

pub mod answer;
mod batches;
mod breaker;
mod call;
mod consult;
mod credentials;
mod endpoints;
mod negative;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use keyward_model::Entropy;
use keyward_node::config::PdpMode;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

pub(super) use self::consult::RUNS_MAX;
use self::credentials::Credentials;
use self::endpoints::Endpoints;
use self::negative::NegativeCache;
use crate::error::NoDecision;
use crate::request::consultation::{Answer, Question, QuestionKey, RemoteDenial};
use crate::runtime::app::App;
use crate::runtime::job::{JOB_INTERVAL, Job, RunsOn, repeat};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// Most calls that one request has under way. Further ones wait.
const REQUEST_CALLS_MAX: usize = 8;
/// Most questions of shadow mode that wait for their answers. Further ones are not asked.
const SHADOW_QUESTIONS_MAX: usize = 256;

/// Refreshes the metadata, the certificates and the token, and probes a decision point that has failed.
pub const JOB: Job = Job {
    name: "remote decision point",
    run: |worker, stop| {
        let run_once = async |worker: &Worker| {
            maintain(worker).await;
            Ok(())
        };
        Box::pin(async move {
            if worker.app.config.enforcement.effective_pdp_mode() != PdpMode::Embedded {
                repeat(worker, stop, "remote decision point", (RunsOn::EveryNode, JOB_INTERVAL), run_once).await;
            }
        })
    },
};

/// The connection of a node to the remote decision point, which all tenants share.
pub struct RemoteEngine {
    endpoints: Endpoints,
    credentials: Credentials,
    denials: NegativeCache,
    shadow_places: Arc<Semaphore>,
    /// When the last check of its health ended, and whether it answered.
    health: Mutex<Option<(Instant, bool)>>,
}

impl Default for RemoteEngine {
    fn default() -> Self {
        Self {
            endpoints: Endpoints::default(),
            credentials: Credentials::default(),
            denials: NegativeCache::default(),
            health: Mutex::default(),
            shadow_places: Arc::new(Semaphore::new(SHADOW_QUESTIONS_MAX)),
        }
    }
}

impl NodeState for RemoteEngine {
    fn is_shared() -> bool {
        true
    }

    fn on_seal(&self) {
        self.denials.clear();
    }
}

/// Checks at startup that the files in the settings can be used.
///
/// # Errors
/// One cannot; the message names it.
pub fn check_settings(app: &App) -> Result<(), String> {
    let settings = &app.config.enforcement;
    if settings.effective_pdp_mode() == PdpMode::Embedded {
        return Ok(());
    }
    app.state::<RemoteEngine>().endpoints.routes(app)?;
    credentials::check(app)
}

/// Whether a decision point is configured, and fails a probe.
pub async fn is_down(worker: &Worker) -> bool {
    worker.app.config.enforcement.effective_pdp_mode() != PdpMode::Embedded
        && !Box::pin(worker.app.state::<RemoteEngine>().is_up(worker)).await
}

/// One run of [`JOB`].
pub async fn maintain(worker: &Worker) {
    let engine = worker.app.state::<RemoteEngine>();
    engine.endpoints.refresh(worker, &engine.credentials).await;
    engine.credentials.renew(&worker.app).await;
    engine.probe(worker).await;
}

impl RemoteEngine {
    /// The worst state of any tenant's circuit: 0 is closed, 1 half-open, 2 open.
    pub fn circuit_state(&self, app: &App) -> u64 {
        let Ok(routes) = self.endpoints.routes(app) else { return 2 };
        let now = app.barrier.now();
        routes
            .origins()
            .flat_map(|origin| origin.breakers.in_use(now))
            .map(|breaker| breaker.state(now))
            .max()
            .unwrap_or_default()
    }

    /// The cached denial of a question.
    pub(crate) fn cached_denial(&self, app: &App, question: &Question) -> Option<RemoteDenial> {
        self.denials.get(&question.cache_key, app.barrier.now())
    }

    /// A place for a question of shadow mode, unless too many wait.
    pub(crate) fn shadow_place(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.shadow_places).try_acquire_owned().ok()
    }

    /// Asks the questions. Returns the answers that arrived, and the failure that left the others without one.
    pub(crate) async fn ask(
        &self,
        worker: &Worker,
        questions: &[Question],
    ) -> (Vec<(QuestionKey, Answer)>, Option<NoDecision>) {
        let app = &worker.app;
        let Ok(routes) = self.endpoints.routes(app) else { return (Vec::new(), Some(NoDecision::Unavailable)) };

        let mut answers = Vec::with_capacity(questions.len());
        let mut failure = None;

        // Only one call counts for the circuit, so that one request cannot open it for everybody.
        let mut is_first = true;
        let mut waiting = VecDeque::from(batches::split(questions, routes.has_batches()));
        while failure.is_none() && !waiting.is_empty() {
            let count = waiting.len().min(REQUEST_CALLS_MAX);
            let calls: Vec<_> = waiting.drain(..count).collect();
            let results =
                join_all(calls.iter().map(|batch| self.call(worker, &routes, batch, std::mem::take(&mut is_first))))
                    .await;

            for (batch, result) in calls.iter().zip(results) {
                if result.as_ref().is_ok_and(Vec::is_empty) {
                    waiting.extend(batch.iter().map(|question| vec![*question]));
                }
                failure = failure.or(result.as_ref().err().copied());
                for (question, answer) in batch.iter().zip(result.unwrap_or_default()) {
                    if let Answer::Deny(denial) = &answer {
                        self.cache_denial(app, question, denial);
                    }
                    answers.push((question.key, answer));
                }
            }
        }

        (answers, failure)
    }

    fn cache_denial(&self, app: &App, question: &Question, denial: &RemoteDenial) {
        let ttl = Duration::from_secs(app.config.enforcement.negative_cache_ttl_s.into());
        if !denial.is_error && !ttl.is_zero() {
            let ttl = between(app.barrier.entropy(), ttl * 4 / 5, ttl * 6 / 5);
            self.denials.put(question.cache_key, denial, app.barrier.now(), ttl);
        }
    }
}

/// A random time in a range.
fn between(entropy: &dyn Entropy, least: Duration, most: Duration) -> Duration {
    let mut random = [0];
    entropy.fill(&mut random);
    least + most.saturating_sub(least) * u32::from(random[0]) / u32::from(u8::MAX)
}
