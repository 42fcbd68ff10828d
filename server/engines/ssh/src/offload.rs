//! Runs cryptography on blocking threads, a few at a time, so that it delays no other request.

use std::num::NonZero;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::Entropy;
use tokio::sync::Semaphore;

use crate::keys::{KeyPair, KeyType};

/// The most requests that sign or wait for it. Exceeding the limit gives 503.
const SIGNATURES_MAX: usize = 4096;
/// The most requests that generate an RSA key or wait for it. Exceeding the limit gives 503.
const RSA_GENERATIONS_MAX: usize = 64;

/// The requests that are admitted, and those that run.
type Queue = (Semaphore, Permits);

/// An RSA key takes seconds, so signatures do not queue behind it.
struct Queues {
    signatures: Queue,
    generations: Queue,
}

pub(crate) async fn generate(worker: &Worker, key_type: KeyType) -> Result<KeyPair, Refusal> {
    run(worker, matches!(key_type, KeyType::Rsa(_)), move |entropy| KeyPair::generate(key_type, entropy)).await
}

pub(crate) async fn run<T: Send + 'static>(
    worker: &Worker,
    takes_seconds: bool,
    work: impl FnOnce(&dyn Entropy) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let queues = worker.app.state::<Queues>();
    let (admitted, running) = if takes_seconds { &queues.generations } else { &queues.signatures };
    let _admitted = admitted
        .try_acquire()
        .map_err(|_| Refusal::Unavailable("too many SSH keys are waiting; try again in a moment".into()))?;
    let (running, barrier) = (running.acquire().await, Arc::clone(&worker.app.barrier));
    let done = tokio::task::spawn_blocking(move || {
        // Held by the thread, which continues if the caller disconnects.
        let _running = running;
        work(barrier.entropy())
    });
    done.await.map_err(|_| Refusal::internal("the work on an SSH key was cancelled"))?
}

impl NodeState for Queues {
    fn new(app: &App) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            signatures: (Semaphore::new(SIGNATURES_MAX), Permits::new(app, "SSH signatures", cores)),
            generations: (Semaphore::new(RSA_GENERATIONS_MAX), Permits::new(app, "SSH keys", cores.div_ceil(2))),
        }
    }
}
