//! The interface to external stores and files. Only the [secret store](keyward_secrets::store) calls it.

pub mod external;
pub mod outgoing;

use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use keyward_kv::external::{Change, ChangeResult, Fault, Metadata, RequestedVersion, Value};

pub use self::external::{ExternalStore, ValidatedSettings};
use crate::error::Refusal;
use crate::metrics::{CallOutcome, ProviderOp};
use crate::request::Reply;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The external store of a mount. It checks no policy and writes no audit record.
pub trait Provider {
    /// Reads the value of a version.
    fn read<'a>(&'a self, worker: &'a Worker, path: &'a str, selector: RequestedVersion) -> Reply<'a, Value>;

    /// Reads the metadata of a secret.
    fn metadata<'a>(&'a self, worker: &'a Worker, path: &'a str) -> Reply<'a, Metadata>;

    /// Lists the sorted names in a folder; subfolders end with a slash. [`Fault::Absent`] if there are none.
    fn list<'a>(&'a self, worker: &'a Worker, folder: &'a str) -> Reply<'a, Vec<String>>;

    /// Fails if the store is read-only.
    ///
    /// # Errors
    /// [`Fault::Unsupported`]
    fn check_writable(&self) -> Result<(), Fault> {
        Ok(())
    }

    /// Whether a write gets a new version number. If not, check-and-set does not detect a concurrent write.
    fn counts_versions(&self) -> bool {
        true
    }

    /// Changes a secret.
    fn change<'a>(&'a self, worker: &'a Worker, path: &'a str, change: Change<'a>) -> Reply<'a, ChangeResult>;

    /// Whether a secret exists, to distinguish `create` from `update`.
    #[expect(clippy::disallowed_methods, reason = "a provider calls itself")]
    fn exists<'a>(&'a self, worker: &'a Worker, path: &'a str) -> Reply<'a, bool> {
        Box::pin(async {
            match self.metadata(worker, path).await {
                Ok(_) => Ok(true),
                Err(Refusal::Store(fault)) if *fault == Fault::Absent => Ok(false),
                Err(refusal) => Err(refusal),
            }
        })
    }

    /// Reads the configuration of the store's mount as the text of a JSON object.
    fn config<'a>(&'a self, _: &'a Worker) -> Reply<'a, Box<str>> {
        Box::pin(ready(Err(Fault::Unsupported("it does not expose its settings").into())))
    }

    /// Updates that configuration from the members of a JSON object.
    fn configure<'a>(&'a self, _: &'a Worker, _: &'a str) -> Reply<'a, ChangeResult> {
        Box::pin(ready(Err(Fault::Unsupported("its settings must be changed in the store itself").into())))
    }
}

/// Returns the provider of a mount. Part of an engine's declaration.
pub type ProviderOf = fn(&Worker, &Arc<Mount>) -> Result<Rc<dyn Provider>, Refusal>;

/// Adds a call to the store of `mount` to the metrics.
pub fn count_call(worker: &Worker, mount: &Mount, op: ProviderOp, began: Instant, error: Option<&Refusal>) {
    let outcome = match error {
        None => CallOutcome::Success,
        Some(Refusal::Store(fault)) if !fault.is_failure() => CallOutcome::Success,
        Some(_) => CallOutcome::Error,
    };
    if let Some(calls) = worker.metrics.provider_calls.entry(mount.provider_name()) {
        calls[op][outcome].observe_time(began.elapsed());
    }
}
