//! Chooses the queue for the engine's slow cryptography.

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::offload::CryptoQueue;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::Entropy;

use crate::keys::{KeyPair, KeyType};

/// The most requests that generate an RSA key or wait for it. Exceeding the limit gives 503.
const RSA_GENERATIONS_MAX: usize = 64;

/// An RSA key takes seconds, so signatures do not queue behind it.
struct Queues {
    signatures: CryptoQueue,
    generations: CryptoQueue,
}

pub(crate) async fn generate(worker: &Worker, key_type: KeyType) -> Result<KeyPair, Refusal> {
    let work = move |entropy: &dyn Entropy| KeyPair::generate(key_type, entropy);
    match key_type {
        KeyType::Rsa(_) => worker.app.state::<Queues>().generations.run(worker, work).await?,
        _ => work(worker.app.barrier.entropy()),
    }
}

/// Runs `work`: on a blocking thread if it `is_slow`, otherwise at once.
pub(crate) async fn run<T: Send + 'static>(
    worker: &Worker,
    is_slow: bool,
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    if is_slow { worker.app.state::<Queues>().signatures.run(worker, move |_| work()).await? } else { work() }
}

impl FromApp for Queues {
    fn from_app(app: &App) -> Self {
        Self {
            signatures: CryptoQueue::for_operations(app, "SSH signatures"),
            generations: CryptoQueue::for_generations(app, "SSH keys", RSA_GENERATIONS_MAX),
        }
    }
}

impl NodeState for Queues {}
