//! Founds a cluster without an operator, and sends the requests of its `initialize` blocks.
//!
//! An `initialize` block is a list of API requests in a configuration file. The job repeats until no `Obstacle`
//! remains, such as an unusable seal or a peer that does not respond. It then claims the founding among its peers,
//! initialises the cluster, sends the requests with the new root token, and revokes that token. After the first write
//! nothing is repeated: a failure is kept in a file, and logged at each start.

pub(crate) mod plan;

use std::rc::Rc;
use std::time::Duration;

use keyward_api::outcome::Accepted;
use keyward_cluster::health::INITIALIZE_REPORT;
use keyward_cluster::{founding, key_files, key_services, seal_keys};
use keyward_core::error::Refusal;
use keyward_core::runtime::job::{Job, RunsOn, Stop, repeat};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Secret};
use keyward_node::{files, key_file};
use keyward_policy::text::InitialRequest;
use keyward_state::seal::{self, NewSeal, RECOVERY_KEY_VARIABLE, SealName, Seals};
use serde_json::{Value, json};

use crate::sys::init_obstacle::{Obstacle, last_obstacle};
use crate::sys::initialise::initialise;

/// Runs on every node. The protocol of [`founding`] lets only one of them succeed.
pub(crate) const JOB: Job = Job { name: "initialize", run: |worker, stop| Box::pin(run(worker, stop)) };

/// The time between attempts, each of which may call the backup destination, a key service and the peers.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const INTERRUPTED: &[u8] = b"it was interrupted, so revoke its root token by the accessor";
const UNUSABLE_SEAL: &str = "the key of the seal cannot be used";
const REMEDY: &str = "the cluster exists, but its configuration is incomplete: finish it with a token from `keyward \
                      operator generate-root`";

async fn run(worker: Rc<Worker>, stop: Stop) {
    let app = &worker.app;
    let recovery_key = std::env::var(RECOVERY_KEY_VARIABLE).ok().map(Secret::new);
    if app.config.initialize.is_empty() && recovery_key.is_none() {
        return;
    }

    let report = app.config.data.join(INITIALIZE_REPORT);
    if let Ok(error) = std::fs::read_to_string(report) {
        tracing::error!(%error, "`initialize` failed; {REMEDY}");
    }

    let turn = async |_: &Worker| {
        let is_empty = seal::installation(worker.reader())?.is_none() && app.cluster.trust().is_none();
        if is_empty && !app.config.initialize.is_empty() {
            let obstacle = Box::pin(found(&worker, recovery_key.as_ref())).await.err();
            let mut last = last_obstacle(app);
            if obstacle != *last
                && let Some(changed) = &obstacle
            {
                tracing::warn!(reason = %changed.details, "`initialize` is waiting");
            }
            *last = obstacle;
        }
        add_recovery_key(&worker, recovery_key.as_ref()).await
    };
    repeat(Rc::clone(&worker), stop, "initialize", (RunsOn::EveryNode, RETRY_INTERVAL), turn).await;
}

/// Fails only while no cluster was founded, so that the attempt can be repeated.
async fn found(worker: &Rc<Worker>, recovery_key: Option<&Secret<String>>) -> Result<(), Obstacle> {
    let app = &worker.app;
    let entropy = app.barrier.entropy();
    keyward_backup::init_guard::check(app, &Accepted::NONE).await.map_err(|error| Obstacle::of_backups(&error))?;

    let requests = plan::read(&app.config.initialize)
        .map_err(|error| Obstacle::new("its files or their sources cannot be used", &error))?;
    let name = SealName::parse(app.config.seal.kind.name()).map_err(|error| Obstacle::new(UNUSABLE_SEAL, &error))?;
    let new_seal = if name.is_key_service() {
        let key = key_services::first_key(app, name).await;
        NewSeal::KeyService(key.map_err(|error| Obstacle::new(UNUSABLE_SEAL, &error))?)
    } else {
        NewSeal::KeyFile(key_file::ensure(&app.config, entropy).map_err(|error| Obstacle::new(UNUSABLE_SEAL, &error))?)
    };
    founding::claim(app, founding::Founder::Configuration).await.map_err(|error| Obstacle::of_peers(&error))?;

    // Written before the cluster exists, so that the next start reports a crash in any of the steps below.
    let marker = app.config.data.join(INITIALIZE_REPORT);
    files::write_private(&marker, INTERRUPTED)
        .map_err(|error| Obstacle::new("the data directory cannot be written", &error))?;

    let initialised = initialise(worker, Id::random(entropy), new_seal, None, None).await;
    let root_token = initialised.map_err(|error| Obstacle::new("the first write failed", &error))?.root_token;
    if add_recovery_key(worker, recovery_key).await.is_err() || (name.is_key_service() && recovery_key.is_none()) {
        tracing::warn!("only the key service opens this cluster and its backups: set {RECOVERY_KEY_VARIABLE}");
    }

    // The root token is revoked even if a request fails.
    let configured = send_all(worker, requests, &root_token).await;
    let revoke = json!({ "operation": "update", "path": "auth/token/revoke-self" });
    let revoked = send(worker, &revoke, &root_token).await;
    let unrevoked = revoked.err().map(|error| format!("its root token could not be revoked: {error}"));
    let error = configured.err().into_iter().chain(unrevoked).collect::<Vec<_>>().join("; ");
    if error.is_empty() {
        std::fs::remove_file(marker).ok();
        tracing::info!("`initialize` is complete");
    } else {
        files::write_private(&marker, error.as_bytes()).ok();
        tracing::error!(%error, "`initialize` failed; {REMEDY}");
    }

    Ok(())
}

/// Gives a cluster that has only key services its first recovery share. This grants nothing new: control of the
/// server's environment includes the use of its key service.
async fn add_recovery_key(worker: &Worker, key: Option<&Secret<String>>) -> Result<(), Refusal> {
    let Some(key) = key else { return Ok(()) };
    if !RunsOn::Leader.permits(worker) || Seals::load(worker.reader())?.authority().is_some() {
        return Ok(());
    }
    let share = seal_keys::decoded(key.expose().trim()).ok().filter(|share| share.expose().len() == 32);
    let share =
        share.ok_or_else(|| Refusal::malformed(format!("{RECOVERY_KEY_VARIABLE} must be 32 bytes in base64")))?;
    let audit = key_files::server_audit_context(worker, "seal").into();
    worker.write(&audit, |draft| Ok(seal::add_first_recovery(draft, &share)?)).await.map(drop)
}

async fn send_all(worker: &Rc<Worker>, requests: Vec<InitialRequest>, token: &Secret<String>) -> Result<(), String> {
    let mut history = json!({});
    for InitialRequest { name, mut fields } in requests {
        let failed = |error: String| format!("request `{name}`: {error}");
        if !plan::complete(&mut fields, &history).map_err(failed)? {
            continue;
        }

        let response = match send(worker, &fields, token).await.map_err(failed) {
            Err(error) if fields["allow_failure"] == true => {
                tracing::warn!(%error, "`initialize` continues after an allowed failure");
                Value::Null
            }
            other => other?,
        };
        history[name] = json!({ "request": fields, "response": response });
    }

    Ok(())
}

/// Sends a request like any client, so it is authorised and audited.
async fn send(worker: &Rc<Worker>, fields: &Value, token: &Secret<String>) -> Result<Value, String> {
    let response = Box::pin(keyward_http::call_locally(worker, None, plan::http_request(fields, token)?)).await;
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    if response.status().is_success() {
        return Ok(body);
    }
    Err(format!("{}: {}", response.status(), body.get("errors").unwrap_or(&body["detail"])))
}
