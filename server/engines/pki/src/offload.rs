//! Runs slow cryptography on blocking threads, a few at a time, so that it delays no other request.

use std::num::NonZero;

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use tokio::sync::Semaphore;

use crate::x509::{KeyKind, PrivateKey};

/// The most requests that run or wait for a slow signature. Exceeding the limit gives 503.
const SLOW_OPERATIONS_MAX: usize = 4096;
/// The most requests that generate an RSA key or wait for it. Exceeding the limit gives 503.
const WAITING_RSA_KEYS_MAX: usize = 256;
/// The same for keys of more than 4096 bits, which can take minutes.
const LARGE_GENERATIONS_MAX: usize = 4;

/// Shorter work does not queue behind longer work.
struct Queues {
    operations: Queue,
    generations: Queue,
    large_generations: Queue,
}

struct Queue {
    admitted: Semaphore,
    running: Permits,
}

/// Runs `work`: on a blocking thread if it `is_slow`, otherwise at once.
pub(crate) async fn run<T: Send + 'static>(
    worker: &Worker,
    is_slow: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    if is_slow { worker.app.state::<Queues>().operations.run(Box::new(work)).await } else { Ok(work()) }
}

pub(crate) async fn generate(worker: &Worker, kind: KeyKind) -> Result<PrivateKey, Refusal> {
    let work = move || PrivateKey::generate(kind);
    let generated = match kind {
        KeyKind::Rsa(..=4096) => worker.app.state::<Queues>().generations.run(Box::new(work)).await?,
        KeyKind::Rsa(_) => worker.app.state::<Queues>().large_generations.run(Box::new(work)).await?,
        _ => run(worker, kind.is_slow(), work).await?,
    };
    generated.map_err(Refusal::malformed)
}

impl NodeState for Queues {
    fn new(app: &App) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let queue = |admitted, name, running| Queue {
            admitted: Semaphore::new(admitted),
            running: Permits::new(app, name, running),
        };
        Self {
            operations: queue(SLOW_OPERATIONS_MAX, "pki signatures", cores),
            generations: queue(WAITING_RSA_KEYS_MAX, "pki keys", cores.div_ceil(2)),
            large_generations: queue(LARGE_GENERATIONS_MAX, "large pki keys", 1),
        }
    }
}

impl Queue {
    async fn run<T: Send + 'static>(&self, work: Box<dyn FnOnce() -> T + Send>) -> Result<T, Refusal> {
        let _admitted = self.admitted.try_acquire().map_err(|_| {
            Refusal::Unavailable("too many keys or signatures are being made; try again in a moment".into())
        })?;
        let running = self.running.acquire().await;
        let done = tokio::task::spawn_blocking(move || {
            // Held by the thread, which continues if the caller disconnects.
            let _running = running;
            work()
        });
        done.await.map_err(|error| Refusal::internal(format!("a PKI operation failed: {error}")))
    }
}
