//! Chooses the queue for the engine's slow cryptography.

use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::offload::CryptoQueue;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;

use crate::x509::{KeyKind, PrivateKey};

/// The most requests that generate an RSA key or wait for it. Exceeding the limit gives 503.
const WAITING_RSA_KEYS_MAX: usize = 256;
/// The same for keys of more than 4096 bits, which can take minutes.
const LARGE_GENERATIONS_MAX: usize = 4;

/// Shorter work does not queue behind longer work.
struct Queues {
    operations: CryptoQueue,
    generations: CryptoQueue,
    large_generations: CryptoQueue,
}

/// Runs `work`: on a blocking thread if it `is_slow`, otherwise at once.
pub(crate) async fn run<T: Send + 'static>(
    worker: &Worker,
    is_slow: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    if is_slow { worker.app.state::<Queues>().operations.run(worker, move |_| work()).await } else { Ok(work()) }
}

pub(crate) async fn generate(worker: &Worker, kind: KeyKind) -> Result<PrivateKey, Refusal> {
    let work = move || PrivateKey::generate(kind);
    let generated = match kind {
        KeyKind::Rsa(..=4096) => worker.app.state::<Queues>().generations.run(worker, move |_| work()).await?,
        KeyKind::Rsa(_) => worker.app.state::<Queues>().large_generations.run(worker, move |_| work()).await?,
        _ => work(),
    };
    generated.map_err(Refusal::malformed)
}

impl FromApp for Queues {
    fn from_app(app: &App) -> Self {
        Self {
            operations: CryptoQueue::for_operations(app, "PKI signatures"),
            generations: CryptoQueue::for_generations(app, "PKI keys", WAITING_RSA_KEYS_MAX),
            large_generations: CryptoQueue::new(app, "large PKI keys", LARGE_GENERATIONS_MAX, 1),
        }
    }
}

impl NodeState for Queues {}
