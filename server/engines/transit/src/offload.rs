//! Chooses the queue for the engine's slow cryptography.

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::offload::CryptoQueue;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::Entropy;
use keyward_transit_keys::{KeyVersion, Parameters};

use crate::refusal;

/// The most requests that generate an RSA key or wait for it. Exceeding the limit gives 503.
const RSA_GENERATIONS_MAX: usize = 64;
/// The most items, and bytes of a request, for which fast operations stay on the request's thread.
pub(crate) const INLINE_ITEMS_MAX: usize = 32;
pub(crate) const INLINE_BYTES_MAX: usize = 64 << 10;

/// Generations take seconds, so operations do not queue behind them.
struct Queues {
    operations: CryptoQueue,
    generations: CryptoQueue,
}

/// Runs `work`: on a blocking thread if it `is_slow`, otherwise at once.
pub(crate) async fn run<T: Send + 'static>(
    worker: &Worker,
    is_slow: bool,
    work: impl FnOnce(&dyn Entropy) -> T + Send + 'static,
) -> Result<T, Refusal> {
    if !is_slow {
        return Ok(work(worker.app.barrier.entropy()));
    }
    Box::pin(worker.app.state::<Queues>().operations.run(worker, work)).await
}

/// Generates a version of a key.
pub(crate) async fn generate(worker: &Worker, parameters: Parameters) -> Result<KeyVersion, Refusal> {
    let now = worker.app.barrier.effective_now();
    let work = move |entropy: &dyn Entropy| KeyVersion::generate(parameters, now, entropy);
    let generated = if parameters.key_type.is_rsa() {
        worker.app.state::<Queues>().generations.run(worker, work).await?
    } else {
        work(worker.app.barrier.entropy())
    };
    generated.map_err(refusal)
}

impl FromApp for Queues {
    fn from_app(app: &App) -> Self {
        Self {
            operations: CryptoQueue::for_operations(app, "slow transit operations"),
            generations: CryptoQueue::for_generations(app, "transit keys", RSA_GENERATIONS_MAX),
        }
    }
}

impl NodeState for Queues {}
