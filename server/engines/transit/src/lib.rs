//! The transit secrets engine: encryption and signatures with keys that stay in the server.
//!
//! `rows` stores keys and their versions, and `cache` holds those in use. `uses` has the handlers that use a key and
//! change nothing, so any node runs them; `lifecycle` has those that change one. The cryptography is in
//! [`keyward_transit_keys`].

mod backup;
mod batch;
mod cache;
mod config;
mod describe;
mod endpoints;
mod export;
mod import;
mod import_snapshot;
mod key;
mod later_keys;
mod lifecycle;
mod offload;
mod operation;
pub mod removal;
mod resources;
mod rows;
pub mod schedule;
pub mod tools;
mod unsupported;
mod upsert;
mod uses;

use keyward_api::error::Code;
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::runtime::due::earliest;
use keyward_transit_keys::KeyError;

pub use crate::import_snapshot::accompanies_key;
pub use crate::later_keys::LATER_KEYS;
pub use crate::rows::protected_keys;

/// The engine's type in the mount table.
pub const KIND: &str = "transit";

/// The transit secrets engine.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    resources: Some(&resources::KEYS),
    family: RouteFamily::Transit,
    endpoints: &[endpoints::KEYS, endpoints::USES, endpoints::TRANSFERS, endpoints::MOUNT],
    excludes_path: Some(|path, _| !endpoints::has_valid_names(path)),
    importers: &[import_snapshot::KEY, import_snapshot::CONFIG],
    jobs: &[schedule::JOB, removal::JOB],
    next_due: Some(|rows, mount| earliest([schedule::next_due(rows), removal::next_due(rows, mount)])),
    ..Engine::SECRETS
};

/// Gives an error the status that Vault gives it.
fn refusal(error: KeyError) -> Refusal {
    let cause = error.lacks_context().then_some(Code::MISSING_CONTEXT);
    let cause = cause.or(error.is_not_authentic().then_some(Code::NOT_AUTHENTIC));
    let message = |text: String| match cause {
        Some(cause) => Message::coded(cause, text),
        None => text.into(),
    };
    match error {
        KeyError::Invalid(text) => Refusal::Malformed(message(text)),
        KeyError::Failed(text) => Refusal::MalformedAs500(message(text)),
    }
}
