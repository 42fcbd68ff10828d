//! Chooses the queue for the engine's slow cryptography.

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::offload::CryptoQueue;
use keyward_core::runtime::state::NodeState;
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
    run(worker, matches!(key_type, KeyType::Rsa(_)), move |entropy| KeyPair::generate(key_type, entropy)).await
}

pub(crate) async fn run<T: Send + 'static>(
    worker: &Worker,
    takes_seconds: bool,
    work: impl FnOnce(&dyn Entropy) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let queues = worker.app.state::<Queues>();
    let queue = if takes_seconds { &queues.generations } else { &queues.signatures };
    queue.run(worker, work).await?
}

impl NodeState for Queues {
    fn new(app: &App) -> Self {
        Self {
            signatures: CryptoQueue::for_operations(app, "SSH signatures"),
            generations: CryptoQueue::for_generations(app, "SSH keys", RSA_GENERATIONS_MAX),
        }
    }
}
