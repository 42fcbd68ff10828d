//! Sends the spans of a node to an OpenTelemetry collector, as OTLP/HTTP with JSON.
//!
//! Requests only add spans to the bounded queue of the node's [`Tracer`]. One thread exports them, so a collector that
//! is slow or down costs spans and nothing else.

mod collector;
mod exporter;
mod headers;
mod health;
mod otlp;

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_model::{Entropy, SystemClock};
use keyward_node::config::Telemetry;
use keyward_node::files;
use keyward_trace::Tracer;
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::sync::watch;

use crate::collector::Collector;
use crate::exporter::Exporter;
use crate::health::Health;
use crate::otlp::Resource;

/// The state of the export, for metrics and `doctor`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Spans that the collector accepted.
    pub exported: u64,
    /// Spans that were recorded and will not be exported.
    pub dropped: u64,
    /// Why the last export failed, if it did. It never quotes a response.
    pub failure: Option<String>,
}

/// Set if the node has a collector.
#[derive(Default)]
struct Traces(OnceLock<Running>);

struct Running {
    tracer: Arc<Tracer>,
    health: Arc<Health>,
    stop: watch::Sender<bool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl NodeState for Traces {
    fn is_shared() -> bool {
        true
    }
}

/// Starts the export, if a collector is configured. Nothing is sent before the first span ends.
///
/// # Errors
/// A file of `[telemetry]` is unusable, or the thread cannot be started.
pub fn start(app: &App, entropy: Arc<dyn Entropy>) -> io::Result<()> {
    let config = &app.config.telemetry;
    let clock = app.barrier.clock();
    let Some(collector) = Collector::new(config, Arc::clone(clock))? else { return Ok(()) };
    let tracer = Tracer::new(config.sample_rate, Arc::clone(clock), Arc::clone(&entropy));
    let health = Arc::new(Health::default());
    let resource = Resource {
        service: config.service_name.clone(),
        node: app.cluster.name().to_owned(),
        cluster: app.config.cluster.name.clone(),
    };

    let exporter = Exporter { tracer: Arc::clone(&tracer), health: Arc::clone(&health), collector, resource, entropy };
    let (stop, stopping) = watch::channel(false);
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let thread = std::thread::Builder::new().name("traces".into()).spawn(move || {
        runtime.block_on(exporter.run(stopping));
        // A name lookup that hangs must not delay the stop.
        runtime.shutdown_background();
    })?;
    app.state::<Traces>().0.get_or_init(|| Running { tracer, health, stop, thread: Mutex::new(Some(thread)) });
    Ok(())
}

/// Exports the remaining spans, for at most a second, and ends the export.
pub fn stop(app: &App) {
    let Some(running) = running(app) else { return };
    running.stop.send_replace(true);
    if let Some(thread) = running.thread.lock().take() {
        drop(thread.join());
    }
}

/// Returns the node's tracer; `None` if it has no collector.
pub fn tracer(app: &App) -> Option<&Arc<Tracer>> {
    running(app).map(|running| &running.tracer)
}

/// Returns the state of the export; `None` if the node has no collector.
pub fn status(app: &App) -> Option<Status> {
    let Running { tracer, health, .. } = running(app)?;
    Some(Status { exported: health.exported(), dropped: tracer.dropped(), failure: health.failure() })
}

/// Reads the files of `[telemetry]` as [`start`] would, and returns warnings.
///
/// # Errors
/// A file is unusable.
pub fn inspect(config: &Telemetry) -> io::Result<Vec<String>> {
    if Collector::new(config, Arc::new(SystemClock))?.is_none() {
        return Ok(Vec::new());
    }
    Ok(config.headers_file.as_deref().and_then(files::permission_warning).into_iter().collect())
}

/// Runs the parsers of `traceparent` and of the headers file on arbitrary bytes, and asserts their invariants.
#[doc(hidden)]
pub fn fuzz_parsers(bytes: &[u8]) {
    use keyward_trace::TraceParent;
    if let Some(parent) = TraceParent::parse(bytes) {
        assert_eq!(TraceParent::parse(parent.to_string().as_bytes()), Some(parent));
    }
    if let Ok(headers) = headers::parse(&String::from_utf8_lossy(bytes), true) {
        assert!(headers.values().all(http::HeaderValue::is_sensitive));
    }
}

fn running(app: &App) -> Option<&Running> {
    app.config.telemetry.otlp_endpoint.as_ref()?;
    app.state::<Traces>().0.get()
}
