//! A process that reports the versions of a program which has replaced `keyward run`, renews its offline copy, and ends
//! with that program.
//!
//! It has the same arguments, and so the same connection settings. An intermediate process starts it and exits,
//! because a program that waits for all its children would otherwise never end.

use std::io::{self, Read as _, Write as _};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use keyward_api::Hidden;
use keyward_model::{OsEntropy, Secret};
use keyward_platform::companion::{Watched, close_inherited, leave_terminal, same_command};
use keyward_sdk::time::Backoff;
use keyward_sdk::{Client, DpopSigner};
use serde::{Deserialize, Serialize};

use super::changes::{self, Reports};
use super::offline::{Extension, OfflineCopy, Renewal};
use super::supervisor::{EVENTS_MAX, Event};
use super::{IssuedToken, Login, Reporter, TOKEN_VARIABLES};
use crate::describe;
use crate::reporting::Versions;
use crate::state::State;

/// The variable that marks both processes.
const ROLE: &str = "KEYWARD_RUN_COMPANION";
/// The pauses between checks for the program. They begin short, since a reader of its standard error waits for both.
const CHECKS: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(250));

/// The input of the companion.
#[derive(Serialize, Deserialize)]
pub struct Companion {
    /// The addresses of the server, separated by commas.
    pub addresses: String,
    /// The token that has read the secrets.
    pub token: Option<Hidden>,
    /// True if the token comes from a login, which the companion then repeats.
    pub has_login: bool,
    /// The result of that login; `None` after an offline start.
    pub issued: Option<IssuedToken>,
    /// The DPoP key in hex. It may exist only in memory.
    key: Option<Hidden>,
    program: u32,
    versions: Versions,
    renewal: Option<Renewal>,
    extension: Option<Box<Extension>>,
}

impl Companion {
    /// Starts the companion of this process. Once this returns, the program cannot get the token from it.
    pub(super) fn start(
        client: &Client,
        login: Option<Login>,
        versions: Versions,
        renewal: Option<Renewal>,
        extension: Option<Box<Extension>>,
    ) -> io::Result<()> {
        let token = client.target().token.as_ref().map(|token| Hidden(Secret::new(token.expose().clone())));
        let addresses = client.addresses().join(",");
        let key = client.dpop_signer().map(|signer| Hidden::new(hex::encode(signer.key().to_bytes().expose())));
        let has_login = login.is_some();
        let issued = login.and_then(|login| login.issued);
        let program = std::process::id();
        let companion = Self { addresses, token, has_login, issued, key, program, versions, renewal, extension };
        let mut child = command("starter").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let sent = child.stdin.take().map(|input| serde_json::to_writer(input, &companion));
        child.wait()?;
        sent.transpose()?;
        child.stdout.take().map_or(Ok(()), |mut output| output.read_exact(&mut [0]))
    }

    /// Returns whether this process is the companion, and must not run the program.
    pub fn is_this_process() -> bool {
        std::env::var_os(ROLE).is_some()
    }

    /// If this process is the intermediate one, starts the companion. The process must then exit.
    pub fn start_if_intermediate() -> Option<io::Result<()>> {
        let is_intermediate = std::env::var_os(ROLE).is_some_and(|role| role == "starter");
        is_intermediate.then(|| close_inherited().and_then(|()| command("reporter").spawn().map(drop)))
    }

    /// Reads the input.
    ///
    /// # Errors
    /// The companion cannot be hidden, or its input is malformed.
    pub fn receive() -> io::Result<Self> {
        keyward_platform::hide_process()?;
        // The terminal's signals are for the program, which may survive them.
        leave_terminal()?;
        let companion: Self = serde_json::from_reader(io::stdin().lock())?;
        // When a short program ends, systemd asks the rest of its unit to stop. The copy must be stored first.
        if companion.extension.is_some() {
            keyward_platform::process::ignore_interrupts()?;
        }
        writeln!(io::stdout())?;
        Ok(companion)
    }

    /// The signer of the process that has read the secrets.
    pub fn signer(&self) -> Option<DpopSigner> {
        let bytes = Secret::new(hex::decode(self.key.as_ref()?.expose()).ok()?);
        DpopSigner::from_bytes(bytes.expose()).ok()
    }

    /// The offline copy that it renews.
    pub fn offline_copy(&self) -> Option<OfflineCopy> {
        self.renewal.as_ref().map(|renewal| renewal.copy().clone())
    }

    /// Reports until the program has ended.
    pub fn run(self, client: &Client, login: Option<Login>, reporter: &mut dyn Reporter) {
        let Self { program, versions, renewal, extension, .. } = self;
        // The program may leave its directory, so that it can be unmounted.
        std::env::set_current_dir("/").ok();
        let mut program = Watched::new(program);
        let (sender, events) = sync_channel(EVENTS_MAX);

        let (state, inboxes) = State::new(None, describe::line);
        let has_versions = !versions.is_empty();
        let held = move || versions.clone();
        let _reports = has_versions.then(|| Reports::start(client.plain(), Arc::clone(&state), held, sender.clone()));
        if let Some(renewal) = renewal {
            renewal.start(client, sender.clone());
        }
        if let Some(warning) = extension.and_then(|extension| extension.store(client)) {
            reporter.report(&warning);
        }
        let client = client.plain();
        if let Some(login) = login {
            login.keep(&state, inboxes.token_checks, false, sender.clone(), move |token| client.replace_token(token));
        } else {
            drop(inboxes.token_checks);
            changes::renew_for_reports(client);
        }

        let mut checks = CHECKS;
        while is_running(&program, reporter) {
            program.follow_stderr();
            if let Ok(Event::Warning(text)) = events.recv_timeout(checks.fail(&OsEntropy)) {
                reporter.report(&text);
            }
        }
        // Without a sender, the loop would not wait.
        drop(sender);
    }
}

fn is_running(program: &Watched, reporter: &mut dyn Reporter) -> bool {
    program.is_running().unwrap_or_else(|error| {
        reporter.report(&format!("{}: cannot see its process: {error}", changes::NOT_REPORTED));
        false
    })
}

fn command(role: &str) -> Command {
    let mut command = same_command();
    command.env(ROLE, role);
    for name in TOKEN_VARIABLES {
        command.env_remove(name);
    }
    command
}
