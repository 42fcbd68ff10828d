//! Audit devices that were enabled through the API. One row lists them, and each node copies its own records.
//!
//! A node starts a device only with `unsafe_allow_api_audit_creation`, so that neither another node nor a restored
//! backup can make it write to a file. From then on, its position file shows that the node has agreed.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use keyward_api::audit::SinkStatus;
use keyward_core::error::Refusal;
use keyward_core::rows::{Records, decode};
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{JOB_INTERVAL, Job, RunsOn, repeat};
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Table, Timestamp};
use keyward_node::config::{Audit, AuditDevice, Config};
use keyward_state::Draft;
use keyward_state::error::storage;
use keyward_storage::Reader;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::sink::Cause;
use crate::sinks::{Builder, Sinks};
use crate::stream;

/// The key of the row in [`Table::Config`].
const ROW: &[u8] = b"audit-devices";
/// Bytes of an existing file that are read for its first record.
const FIRST_RECORD_BYTES: u64 = 256 << 10;
const NOT_ALLOWED: &str = "this node's configuration lacks `unsafe_allow_api_audit_creation`";

/// The job that starts and stops this node's devices.
pub const JOB: Job = Job {
    name: "audit devices",
    run: |worker, stop| {
        let turn = async |worker: &Worker| apply(worker).await;
        Box::pin(repeat(worker, stop, "audit devices", (RunsOn::EveryNode, JOB_INTERVAL), turn))
    },
};

/// The devices by name.
pub type Devices = BTreeMap<String, Device>;

/// A device in the row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Its file.
    pub settings: AuditDevice,
    /// The options as they were given, which tools compare with their plan.
    pub options: BTreeMap<String, String>,
    /// Vault's flag, which is only shown.
    pub local: bool,
    /// Distinguishes it from an earlier device of the same name.
    pub enabled_at: Timestamp,
}

/// The devices on this node.
struct NodeDevices {
    /// The applied row, and the journal's last record before it was read. Locked during a change.
    applied: tokio::sync::Mutex<(Option<Devices>, u64)>,
    /// By [`Device::key`].
    running: Mutex<BTreeMap<String, Arc<Sinks>>>,
    not_allowed: Mutex<Vec<SinkStatus>>,
}

/// Returns the devices in the applied state.
///
/// # Errors
/// The row cannot be read.
pub fn load(reader: &Reader) -> Result<Devices, Refusal> {
    reader.row(Table::Config, ROW).map_err(storage)?.map_or_else(|| Ok(Devices::new()), |row| decode(&row.body))
}

/// Changes the row.
///
/// # Errors
/// `change` fails, or a member of the cluster does not know devices.
pub fn update(draft: &mut Draft<'_>, change: impl FnOnce(&mut Devices) -> Result<(), Refusal>) -> Result<(), Refusal> {
    let before: Devices = Records::new(Table::Config).get(draft, ROW)?.unwrap_or_default();
    let mut after = before.clone();
    change(&mut after)?;
    if after == before {
        return Ok(());
    }
    Records::new(Table::Config).put(draft, ROW, &after)
}

/// Checks that this node can append to the device's file, and creates it.
///
/// # Errors
/// The file cannot be opened, or the server needs it for something else.
pub fn probe(config: &Config, device: &AuditDevice) -> io::Result<()> {
    check_file(config, device)?;
    file_of(device).map_or(Ok(()), |path| stream::probe(path, device.permissions()))
}

fn file_of(device: &AuditDevice) -> Option<&Path> {
    device.target().filter(|path| *path != Path::new(Audit::STDOUT))
}

/// Refuses a file that has another purpose on this node.
fn check_file(config: &Config, device: &AuditDevice) -> io::Result<()> {
    let Some(path) = file_of(device) else { return Ok(()) };
    let file = resolved(path);
    let data = resolved(&config.data);
    let is_log = file.extension().is_some_and(|extension| extension == "log") && !file.starts_with(data.join("log"));
    if (file.starts_with(&data) && !is_log) || file == resolved(&config.key_file()) {
        return Err(io::Error::other("it could damage the server's data or key; choose another directory"));
    }
    if path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0) && !is_audit_log(fs::File::open(path)?) {
        return Err(io::Error::other("the file exists and does not begin with an audit record; choose another file"));
    }
    Ok(())
}

/// Whether the file begins with a record of Keyward or Vault. It is read without a buffer, because it may be a key.
fn is_audit_log(file: fs::File) -> bool {
    let mut input = serde_json::Deserializer::from_reader(file.take(FIRST_RECORD_BYTES));
    let first = BTreeMap::<String, IgnoredAny>::deserialize(&mut input).unwrap_or_default();
    let has = |names: [&str; 3]| names.iter().all(|name| first.contains_key(*name));
    has(["stream", "seq", "hash"]) || has(["time", "type", "request"])
}

/// Returns the absolute path of a file that need not exist, without links.
pub fn resolved(path: &Path) -> PathBuf {
    let in_parent = || Some(fs::canonicalize(path.with_file_name(".")).ok()?.join(path.file_name()?));
    fs::canonicalize(path).ok().or_else(in_parent).unwrap_or_else(|| path.to_owned())
}

/// Starts and stops this node's devices as the row says.
///
/// # Errors
/// The row cannot be read, or a thread cannot be spawned.
pub async fn apply(worker: &Worker) -> Result<(), Refusal> {
    // Until the unseal has checked the state, anyone with the disk may have written the row.
    if worker.app.barrier.is_sealed() {
        return Ok(());
    }

    let mut applied = worker.app.state::<NodeDevices>().applied.lock().await;
    let head = worker.app.journal().head().0;
    let wanted = load(worker.reader())?;
    if applied.0.as_ref() != Some(&wanted) {
        // A new device begins where the row was last seen without it, so that it misses nothing.
        let app = Arc::clone(&worker.app);
        let wanted = wanted.clone();
        let start = applied.1;
        let changed = tokio::task::spawn_blocking(move || change(&app, &wanted, Some(start))).await;
        changed.map_err(io::Error::other).flatten().map_err(Refusal::internal)?;
    }

    *applied = (Some(wanted), head);
    Ok(())
}

/// Starts the devices that ran before the restart.
pub(crate) fn resume(app: &App) -> io::Result<()> {
    // The job reports a row that cannot be read.
    let wanted = app.store.reader().ok().and_then(|reader| load(&reader).ok());
    change(app, &wanted.unwrap_or_default(), None)
}

pub(crate) fn running(app: &App) -> Vec<Arc<Sinks>> {
    app.state::<NodeDevices>().running.lock().values().cloned().collect()
}

pub(crate) fn status(app: &App, now: Timestamp) -> Vec<SinkStatus> {
    let mut all = app.state::<NodeDevices>().not_allowed.lock().clone();
    all.extend(running(app).iter().flat_map(|device| device.status(now).sinks));
    all
}

/// Runs exactly the `wanted` devices. New ones begin after the record `start`; without it they wait.
fn change(app: &App, wanted: &Devices, start: Option<u64>) -> io::Result<()> {
    let state = app.state::<NodeDevices>();
    let dir = app.config.data.join("audit");
    let wanted: BTreeMap<_, _> = wanted.iter().map(|(name, device)| (device.key(name), (name, device))).collect();
    let before = state.running.lock().clone();
    for (key, sinks) in before.iter().filter(|(key, _)| !wanted.contains_key(*key)) {
        sinks.stop();
        state.running.lock().remove(key);
        fs::remove_file(stream::position_file(&dir, key)).ok();
    }

    let mut not_allowed = Vec::new();
    for (key, (name, device)) in wanted.iter().filter(|(key, _)| !before.contains_key(*key)) {
        if !stream::position_file(&dir, key).exists() && device.settings.target().is_some() {
            if start.is_none() {
                continue;
            }

            let checked = if app.config.audit.unsafe_allow_api_audit_creation {
                check_file(&app.config, &device.settings)
            } else {
                Err(io::Error::other(NOT_ALLOWED))
            };
            if let Err(error) = checked {
                tracing::error!("the audit device `{name}/` gets no records: {error}");
                not_allowed.push(SinkStatus {
                    name: format!("{name}/"),
                    destination: device.settings.file_path.display().to_string(),
                    cause: Some(Cause::Settings.name().to_owned()),
                    error: Some(error.to_string()),
                    ..SinkStatus::default()
                });
                continue;
            }
        }

        let mut builder = Builder::new(&dir, app.journal());
        builder.device(name, &device.settings, key, start)?;

        // With a flag of its own, because these devices never stop requests.
        let sinks = builder.finish(&Audit::default(), Arc::default())?;
        state.running.lock().insert(key.clone(), Arc::new(sinks));
    }

    *state.not_allowed.lock() = not_allowed;
    Ok(())
}

impl Device {
    /// Everything that a node agrees to when it starts the device.
    fn key(&self, name: &str) -> String {
        let mode = self.settings.permissions().unwrap_or(0);
        let path = self.settings.file_path.display();
        format!("{name} {} {mode} {path}", self.enabled_at.0)
    }
}

impl FromApp for NodeDevices {
    fn from_app(app: &App) -> Self {
        let applied = tokio::sync::Mutex::new((None, app.journal().opened_at()));
        Self { applied, running: Mutex::default(), not_allowed: Mutex::default() }
    }
}

impl NodeState for NodeDevices {
    fn is_shared() -> bool {
        true
    }
}
