//! Starts the agent's components and runs until shutdown.
//!
//! The proxy runs on this thread's runtime. The login, the templates, the events and the reports each get a thread, and
//! share a `State`. `event_loop` waits for their progress and for signals.

use std::fs;
use std::path::PathBuf;

use keyward_sdk::Error;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::UnboundedReceiver;

use super::{Agent, spawn};
use crate::state::{Change, Progress, State};
use crate::{events, file, proxy, reporting, template, token};

pub(super) fn run(agent: Agent) -> Result<(), Error> {
    let Agent { mut config, client, login_client, explain, on_ready } = agent;
    let address = &client.target().address;
    tracing::info!("the server is {} (from {})", address.value, address.origin);

    let local = |error| Error::Local(format!("cannot start the agent: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(local)?;
    let entered = runtime.enter();
    let [terminate, interrupt, hangup] =
        [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()].map(signal);
    let signals = [terminate.map_err(local)?, interrupt.map_err(local)?, hangup.map_err(local)?];
    drop(entered);

    let (state, inboxes) = State::new(config.proxy.max_stale, explain);
    let mut cleanup = CleanupPaths::default();
    let mut persist = config.proxy.persist.take();
    proxy::serving::start(runtime.handle(), &state, &client, config.proxy, &mut cleanup.0)?;

    if let Some(path) = config.pid_file {
        let written = fs::write(&path, std::process::id().to_string());
        written.map_err(|error| Error::file(&path, "cannot write", &error))?;
        // A path like `/dev/null` is not removed.
        if !file::is_special(&path) {
            cleanup.0.push(path);
        }
    }

    let mut pending_steps = Vec::new();
    if let Some(mut auth) = config.auth {
        if let Some(persist) = &mut persist {
            let namespace = client.target().namespace.as_deref().unwrap_or_default();
            let login = format!("{} {namespace} {}", address.value, auth.method.identity());
            auth.inherited = persist.import(login, &login_client)?;
        }

        pending_steps = vec![Progress::SinksWritten, Progress::FilesWritten, Progress::CommandsRun];
        if !config.exit_after_auth && (!config.templates.all.is_empty() || state.cache.is_some()) {
            spawn(&state, events::listen);
            spawn(&state, send_reports);
        }

        spawn(&state, move |state| token::run(state, auth, &login_client, &inboxes.token_checks, &mut |_| {}));
        spawn(&state, move |state| template::run(state, &config.templates, persist.as_ref(), &inboxes.changes));
    }

    let ended = runtime.block_on(event_loop(
        &state,
        signals,
        inboxes.progress,
        pending_steps,
        config.exit_after_auth,
        on_ready,
    ));
    file::stop_writing();
    runtime.shutdown_background();
    ended
}

/// There is no last report at shutdown, because the files keep their versions.
fn send_reports(state: &State) {
    let mut sender = reporting::Sender::new("agent");
    loop {
        state.usage.wait();
        let token = state.token();
        if !token.has_use_limit
            && let Err(error) = sender.send(&token.client, &state.usage, &state.versions())
        {
            reporting::pause_after(&error);
        }
    }
}

/// Files that are removed on shutdown.
#[derive(Default)]
struct CleanupPaths(Vec<PathBuf>);

impl Drop for CleanupPaths {
    fn drop(&mut self) {
        self.0.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

/// Handles signals and progress until shutdown. Calls `on_ready` once the files are written.
async fn event_loop(
    state: &State,
    [mut terminate, mut interrupt, mut hangup]: [Signal; 3],
    mut progress: UnboundedReceiver<Result<Progress, Error>>,
    mut pending_steps: Vec<Progress>,
    exit_after_auth: bool,
    on_ready: fn(),
) -> Result<(), Error> {
    let mut is_ready = false;
    loop {
        // Readiness does not wait for the commands: `systemctl reload` of a unit ordered after this one would deadlock.
        if !is_ready && pending_steps.iter().all(|step| *step == Progress::CommandsRun) {
            is_ready = true;
            tracing::info!("the agent is ready");
            on_ready();
        }

        if exit_after_auth && pending_steps.is_empty() {
            return Ok(());
        }

        tokio::select! {
            Some(step) = progress.recv() => {
                let step = step?;
                pending_steps.retain(|other| *other != step);
            }
            _ = hangup.recv() => {
                state.request_token_check();
                state.notify_change(Change::All);
            }
            () = state.quit.notified() => {
                tracing::info!("stopping after a request to /agent/v1/quit");
                break;
            }
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
        }
    }

    // A caller that waits for the files must not see this as success.
    if exit_after_auth { Err(Error::Local("stopped before everything was written".into())) } else { Ok(()) }
}
