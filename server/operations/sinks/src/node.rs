//! The configured sinks of this node.

use std::io;
use std::sync::{Arc, OnceLock};

use keyward_api::audit::SinksStatus;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;

use crate::devices;
use crate::http::HttpSink;
use crate::kafka::Kafka;
use crate::position::{Acknowledged, Destination, PositionFile};
use crate::sinks::{Builder, Sinks};

const KAFKA: &str = "kafka";
const HTTP: &str = "http";

#[derive(Default)]
struct NodeSinks(OnceLock<Sinks>);

impl NodeState for NodeSinks {
    fn is_shared() -> bool {
        true
    }
}

/// Starts the configured sinks. They run while the node is sealed or has no leader, too.
///
/// # Errors
/// A thread cannot be spawned. A sink that fails is not an error: it is logged and retried.
pub fn start(app: &App) -> io::Result<()> {
    let config = &app.config.audit;
    let dir = app.config.data.join("audit");
    let mut builder = Builder::new(&dir, app.journal());
    if let Some(path) = &config.stream {
        builder.stream(path)?;
    }

    for (name, device) in &config.devices {
        builder.device(name, device, name, None)?;
    }

    devices::resume(app)?;
    if let Some(settings) = config.kafka.clone() {
        let destination = Destination::topic(&settings.topic, &settings.brokers);
        let clock = app.barrier.clock().clone();
        builder.remote(KAFKA, destination, move || Kafka::new(settings, clock))?;
    } else {
        PositionFile::suspend(&dir, KAFKA);
    }

    if let Some(settings) = config.http.clone() {
        let destination = Destination::url(&settings.url);
        let clock = app.barrier.clock().clone();
        builder.remote(HTTP, destination, move || HttpSink::new(settings, clock))?;
    } else {
        PositionFile::suspend(&dir, HTTP);
    }

    let sinks = builder.finish(config, Arc::clone(&app.is_audit_stopped))?;
    app.state::<NodeSinks>().0.set(sinks).map_err(|_| io::Error::other("the audit sinks are running already"))
}

/// Stops the sinks once they have caught up, or after five seconds. Must be called after the last record.
pub fn stop(app: &App) {
    if let Some(sinks) = app.state::<NodeSinks>().0.get() {
        sinks.stop();
    }
    devices::running(app).iter().for_each(|device| device.stop());
}

/// Returns the state of the sinks.
pub fn status(app: &App) -> SinksStatus {
    let now = app.barrier.now();
    let mut status = app.state::<NodeSinks>().0.get().map(|sinks| sinks.status(now)).unwrap_or_default();
    status.sinks.extend(devices::status(app, now));
    status
}

/// Returns the positions that retention must respect, or `None` before [`start`].
pub fn acknowledged(app: &App) -> Option<Acknowledged> {
    let mut all = app.state::<NodeSinks>().0.get()?.acknowledged();
    all.0.extend(devices::running(app).iter().flat_map(|device| device.acknowledged().0));
    Some(all)
}
