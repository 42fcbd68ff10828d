//! Sends the calls of hooks, and remembers how the last one of each ended.

use std::cell::RefCell;
use std::time::Duration;

use keyward_core::audit::record::AuditContext;
use keyward_core::runtime::app::App;
use keyward_core::runtime::pause;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::SecretBytes;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_notifications::webhook::{Kind, Receivers};

use super::not_called;
use super::rows::Hook;

/// Time for one call, besides the time to resolve its host name.
const CALL_MAX: Duration = Duration::from_secs(30);

pub(super) static HOOKS: Kind = Kind {
    noun: "hook",
    setting: "rotation.hook_destinations",
    destinations: |app| app.config.rotation.hook_destinations.as_slice(),
    default_destinations: &[],
    timeout: CALL_MAX,
};

/// The calls of hooks that this node has made.
#[derive(Clone, Copy, Debug)]
pub struct HookMetrics {
    /// Calls that succeeded.
    pub succeeded: u64,
    /// Calls that failed.
    pub failed: u64,
    /// Hooks whose last call failed.
    pub failing: u64,
}

#[derive(Default)]
struct Clients(Receivers);

impl NodeState for Clients {
    fn on_seal(&self) {
        self.0.lock().clear();
    }

    /// Unloading would hide a failure.
    fn is_in_use(&self, app: &App) -> bool {
        self.failing() > 0 && app.barrier.node().is_leader()
    }
}

impl Clients {
    fn failing(&self) -> u64 {
        self.0.lock().values().filter(|hook| hook.last_error.is_some()).count() as u64
    }
}

/// The hooks of one tenant whose last call by this node failed.
pub fn failing(app: &App) -> u64 {
    app.existing_state::<Clients>().map_or(0, Clients::failing)
}

/// Returns the metrics of this node. Only the leader has failing hooks.
pub fn metrics(app: &App) -> HookMetrics {
    let clients = &app.state::<Clients>().0;
    let failing = failing(app) + app.loaded_tenants().iter().map(|tenant| failing(tenant)).sum::<u64>();
    let failing = if app.barrier.node().is_leader() { failing } else { 0 };
    HookMetrics { succeeded: clients.succeeded.get(), failed: clients.failed.get(), failing }
}

/// The cause, if the last call that this node made to a hook failed.
pub(super) fn last_error(app: &App, name: &str) -> Option<String> {
    app.state::<Clients>().0.of(name.as_bytes()).last_error
}

/// Closes the connections of a deleted hook.
pub(super) fn forget(app: &App, name: &str) {
    app.state::<Clients>().0.lock().remove(name.as_bytes());
}

/// Audits, signs and sends one call. Returns the status of a 2xx response.
pub(super) async fn deliver(
    worker: &Worker,
    hook: &Hook,
    id: &str,
    body: SecretBytes,
    audit: &RefCell<AuditContext>,
) -> Result<u16, String> {
    pause::ensure_resumed(worker).map_err(not_called)?;
    worker.ensure_tenant_active().map_err(not_called)?;

    let app = &worker.app;
    let name = hook.name.as_bytes();
    let clients = &app.state::<Clients>().0;
    let counters = &app.default_tenant().state::<Clients>().0;
    let client = clients.client(app, &HOOKS, name, &hook.url, hook.ca_cert.as_deref());
    let client = client.inspect_err(|_| counters.failed.increment()).map_err(not_called)?;
    let intent = worker.record(&audit.borrow(), EventOutcome::Success, None);
    intent.await.map_err(not_called)?;

    let result = client.send(app, (&hook.key, &hook.previous_keys), id, body).await;
    let result = result.map_err(|failure| format!("the hook `{}` failed: {}", hook.name, failure.cause));
    if let Some(receiver) = clients.lock().get_mut(name) {
        receiver.last_error = result.as_ref().err().cloned();
    }

    let (counter, outcome, code) = match &result {
        Ok(_) => (&counters.succeeded, EventOutcome::Success, None),
        Err(_) => (&counters.failed, EventOutcome::Error, Some("HOOK_FAILED")),
    };
    counter.increment();
    audit.borrow_mut().kind = EventKind::EgressResult;

    let recorded = worker.record(&audit.borrow(), outcome, code);
    if let Err(refusal) = recorded.await {
        tracing::warn!(error = %refusal, "cannot record the result of a hook");
    }
    result
}
