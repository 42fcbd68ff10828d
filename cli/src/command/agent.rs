//! `agent`: a client that stays. It takes the configuration of Vault's and OpenBao's agent.
//!
//! Reading order: `config`, `method` (one log-in), `token` (keeps one alive), `template` (files), `events` (notices changes),
//! `proxy` (the socket and its cache). Each of the last four runs by itself; they meet in `state`.

mod config;

mod method;

mod token;

mod template;

mod events;

mod proxy;

mod state;

mod file;

mod time;

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, thread};

use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::UnboundedReceiver;

use self::config::Config;
use self::state::{Change, Progress, State};
use super::Session;
use super::server::{systemd, vault};
use crate::error::CliError;

/// The flags of `vault agent`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "The configuration is that of Vault Agent:\n\n  vault { address = \"https://keyward.example:8200\" }\n  auto_auth {\n    method \"approle\" {\n      config = { role_id_file_path = \"role-id\", secret_id_file_path = \"secret-id\" }\n    }\n  }\n  template {\n    destination = \"/run/app/password\"\n    contents    = \"{{ with secret \\\"secret/app/db\\\" }}{{ .Data.data.password }}{{ end }}\"\n  }"
)]
pub(crate) struct Arguments {
    /// A configuration in HCL or JSON, or a folder of .hcl and .json files; may be given more than once
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// End when the token and all templates are written
    #[arg(long)]
    exit_after_auth: bool,
    /// trace, debug, info, warn or error [env: KEYWARD_LOG_LEVEL]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Accepted and ignored: the log is always text
    #[arg(long, value_name = "FORMAT", hide = true)]
    log_format: Option<String>,
}

/// Runs until a signal, or until the work of `exit_after_auth` is done.
///
/// # Errors
/// The configuration cannot be honoured, or it says to give up after a failure.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    let mut config = Config::read(&arguments.config, arguments.exit_after_auth)?;
    let level = session.env.choose(arguments.log_level.as_deref(), "--log-level", "LOG_LEVEL");
    vault::start_log(level.map(|found| found.value).or(config.log_level.take()).as_deref())?;
    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    // Not all of the server's hardening: the commands of templates may need `sudo`.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
    for (name, found) in config.connection.drain(..) {
        session.env.fall_back(name, found);
    }
    let client = session.client_with(None)?.plain();
    let login = config.auth.take().map(|auth| auth.method.client(session).map(|client| (auth, client))).transpose()?;
    let address = &client.target().address;
    tracing::info!("the server is {} (from {})", address.value, address.origin);

    let local = |error| CliError::Local(format!("cannot start the agent: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(local)?;
    let entered = runtime.enter();
    let [terminate, interrupt, hangup] =
        [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()].map(signal);
    let signals = [terminate.map_err(local)?, interrupt.map_err(local)?, hangup.map_err(local)?];
    drop(entered);

    let (state, inboxes) = State::new(config.proxy.max_stale);
    let mut leftovers = Leftovers::default();
    proxy::start(runtime.handle(), &state, &client, config.proxy, &mut leftovers.0)?;
    if let Some(path) = config.pid_file {
        let written = fs::write(&path, std::process::id().to_string());
        written.map_err(|error| CliError::file(&path, "cannot write", &error))?;
        leftovers.0.push(path);
    }
    let mut awaited = Vec::new();
    if let Some((auth, client)) = login {
        awaited = vec![Progress::SinksWritten, Progress::FilesWritten, Progress::CommandsRun];
        if !config.exit_after_auth && (!config.templates.all.is_empty() || state.cache.is_some()) {
            spawn(&state, events::listen);
        }
        spawn(&state, move |state| token::keep(state, auth, &client, &inboxes.doubts));
        spawn(&state, move |state| template::keep(state, &config.templates, &inboxes.changes));
    }
    let ended = runtime.block_on(attend(&state, signals, inboxes.progress, awaited, config.exit_after_auth));
    file::stop_writing();
    runtime.shutdown_background();
    ended
}

/// Files that are removed when the agent ends.
#[derive(Default)]
struct Leftovers(Vec<PathBuf>);

impl Drop for Leftovers {
    fn drop(&mut self) {
        self.0.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

fn spawn(state: &Arc<State>, work: impl FnOnce(&State) + Send + 'static) {
    let state = Arc::clone(state);
    thread::spawn(move || work(&state));
}

/// Waits for the end, and tells systemd when the files are there.
async fn attend(
    state: &State,
    [mut terminate, mut interrupt, mut hangup]: [Signal; 3],
    mut progress: UnboundedReceiver<Result<Progress, CliError>>,
    mut awaited: Vec<Progress>,
    exit_after_auth: bool,
) -> Result<(), CliError> {
    let mut is_ready = false;
    loop {
        // Not after the commands: `systemctl reload` of a unit that waits for this one would wait for ever.
        if !is_ready && awaited.iter().all(|step| *step == Progress::CommandsRun) {
            is_ready = true;
            tracing::info!("the agent is ready");
            systemd::notify_ready();
        }
        if exit_after_auth && awaited.is_empty() {
            return Ok(());
        }
        tokio::select! {
            Some(step) = progress.recv() => {
                let step = step?;
                awaited.retain(|other| *other != step);
            }
            _ = hangup.recv() => {
                state.doubt_token();
                state.changed(Change::All);
            }
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
        }
    }
    // Whoever waits for the files must not take this for success.
    if exit_after_auth { Err(CliError::Local("stopped before everything was written".into())) } else { Ok(()) }
}

/// An error as one line of the log.
fn cause(error: &CliError) -> String {
    let text = match error {
        // The usual hints are for somebody at a terminal.
        CliError::Refused(refusal) => {
            format!("the server answers {} to `{}`: {}", refusal.status, refusal.path, refusal.errors.join("; "))
        }
        other => other.explain().trim_start_matches("error: ").trim_end().replace('\n', ";"),
    };
    crate::output::printable(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}
