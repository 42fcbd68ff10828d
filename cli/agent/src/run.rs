//! Starts a program with secrets in its environment or in files.
//!
//! `mapping` selects the secrets, `source` reads them and holds their leases, `values` names them, `holder` keeps files
//! in memory, `changes` watches for new versions, and `supervisor` manages the program.
//! `project` parses a project's files, whose variables `keyward_dotenv::project` composes.
//! `proxy` lets the program use secrets that it does not get. `sockets` passes on those of systemd.
//! `login` gets and replaces the token of a machine, and `offline` keeps a copy of the secrets for an outage.
//! `fetch` sends the reads, and `companion` reports the versions of a program that needs no supervisor.

mod changes;
mod companion;
mod fetch;
mod holder;
mod login;
mod mapping;
mod offline;
mod project;
mod proxy;
mod resolve;
mod sockets;
mod source;
mod supervisor;
mod values;

use std::io;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::Duration;

pub use keyward_dotenv::project::{Composition, is_variable};
use keyward_model::Secret;
use keyward_platform::process::Signal;
use keyward_platform::program;
use keyward_sdk::{Client, Error, NativeRead, Reference};
use parking_lot::Mutex;

pub use self::companion::Companion;
pub use self::holder::hold_files;
pub use self::login::{IssuedToken, Login};
pub use self::mapping::{Mapping, without_overridden};
pub use self::offline::OfflineCopy;
pub use self::offline::outage::is_outage;
pub use self::project::{ENVIRONMENT_MARK, OVERRIDES_VARIABLE, Project};
use self::proxy::Proxy;
pub use self::proxy::{BaseUrl, Format, Use, Uses, find_user};
pub use self::resolve::{Variable, resolve};
pub use self::sockets::{PASS_SOCKETS, pass_sockets};
use self::source::Source;
use self::supervisor::Event;
use self::values::Values;
use crate::describe;
use crate::method::LOGIN_VARIABLES;
use crate::state::{State, Token};

/// Variables that the program does not inherit, because the token may give access to more than the mapped secrets.
pub(crate) const TOKEN_VARIABLES: [&str; 3] = ["KEYWARD_TOKEN", "BAO_TOKEN", "VAULT_TOKEN"];

/// The program, and how it is supervised.
pub struct Options {
    /// The executable.
    pub program: String,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Whether to restart the program when a value changes.
    pub watch: bool,
    /// The longest random delay before the program gets a changed value.
    pub spread: Option<Duration>,
    /// The signal to send instead of a restart when only files change.
    pub signal: Option<Signal>,
    /// How long the program may take to stop for a restart before it is killed.
    pub kill_after: Duration,
    /// Whether the program inherits the variables that hold the token.
    pub keep_token: bool,
    /// Whether the token comes from a [`Login`], whose variables are then as confidential as a token.
    pub has_login: bool,
    /// Whether to revoke the leases when the program has ended.
    pub revoke: bool,
    /// The purpose of the reads.
    pub purpose: Option<String>,
    /// The secrets that the program uses through a proxy.
    pub uses: Option<Uses>,
    /// The project's own values, and the settings of expansion.
    pub composition: Composition,
    /// The caller's offline copy, if its login can have one.
    pub offline: Option<OfflineCopy>,
    /// The outage that has made a machine's login fail. The program then starts from the copy, or not at all.
    pub outage: Option<Error>,
}

/// How the program ended.
#[derive(Debug)]
pub enum Exit {
    /// With this exit code; 128 plus the signal's number if it was killed.
    Code(i32),
    /// It could not be started.
    NotStarted(io::Error),
}

/// Reads a secret with a grant, which loses one use.
pub type ApprovedRead = Box<dyn FnOnce() -> Result<NativeRead, Error>>;

/// Receives the supervisor's messages for the user, and knows the user's grants.
pub trait Reporter {
    /// Shows one line.
    fn report(&mut self, text: &str);

    /// Describes an error in one line.
    fn describe(&self, error: &Error) -> String;

    /// The read of a refused secret that another person has approved, if there is one.
    fn approved(&self, client: &Client, secret: &Reference) -> Option<ApprovedRead>;

    /// The secrets are read, and from now on the terminal belongs to the program.
    fn release_terminal(&mut self);
}

/// Reads all secrets, then runs the program until it ends. Without `watch`, files, leases and a proxy, the program
/// replaces this process, which Windows cannot do.
///
/// # Errors
/// A secret cannot be read or used, so the program is not started; or it cannot be supervised.
pub fn run(
    client: Client,
    login: Option<Login>,
    mappings: Vec<Mapping>,
    options: &Options,
    reporter: &mut dyn Reporter,
) -> Result<Exit, Error> {
    let secrets = mappings.iter().map(|mapping| mapping.secret.clone()).collect();
    let watches = options.watch && !mappings.is_empty();
    let (sender, events) = mpsc::sync_channel(supervisor::EVENTS_MAX);

    // The proxy and the threads have their own retries.
    let reader = client.plain();
    let client = client.with_patience(None);
    let (state, inboxes) = State::new(None, describe::line);
    let proxy =
        options.uses.as_ref().map(|uses| Proxy::start(&client, uses, &state, sender.clone(), reporter)).transpose()?;
    let has_files = mappings.iter().any(Mapping::is_file);
    let source = Arc::new(Mutex::new(Source::new(reader, mappings, options.composition.clone())));
    source.lock().purpose.clone_from(&options.purpose);
    source.lock().spread = options.spread;
    source.lock().awaited_login.clone_from(&options.outage);
    if let Some(copy) = options.offline.clone() {
        source.lock().keep_copy(copy);
    }

    let read = source.lock().read_with(Some(&*reporter));
    let values = read.or_else(|error| source.lock().read_offline(error, reporter));
    reporter.release_terminal();
    let exit = values.and_then(|values| {
        values.warnings.iter().for_each(|warning| reporter.report(warning));
        let has_leases = source.lock().has_leases();
        let versions = source.lock().versions.clone();
        let has_versions = !versions.is_empty();
        let renewal = source.lock().renewal().filter(|_| !watches);
        let extension = source.lock().extension.take();
        let needs_companion = has_versions || renewal.is_some();
        let needs_token = watches || has_leases || proxy.is_some();
        let is_plain = !needs_token && !has_files;

        // A plain program replaces this process. Where no companion can report, this process stays with its token.
        let is_replaced = is_plain && keyward_platform::companion::IS_POSSIBLE;
        if is_replaced && needs_companion && program::would_inherit_orphans(&options.program) {
            keyward_platform::hide_process()
                .map_err(|error| Error::Local(format!("cannot hide the token: {error}")))?;
        } else if is_replaced {
            if needs_companion && let Err(error) = Companion::start(&client, login, versions, renewal, extension) {
                reporter.report(&format!("{}: cannot start a process: {error}", changes::NOT_REPORTED));
            }
            let mut command = options.command(Command::new(&options.program), &values);
            return Ok(Exit::NotStarted(keyward_platform::process::exec(&mut command)));
        }

        let notices = sender.clone();
        program::catch(move |notice| notices.send(Event::System(notice)).is_ok())
            .map_err(|error| Error::Local(format!("cannot handle signals: {error}")))?;

        if let Some(login) = login {
            let source = Arc::clone(&source);
            let adopt = move |token: &Secret<String>| source.lock().replace_token(token);
            login.keep(&state, inboxes.token_checks, proxy.is_some(), sender.clone(), adopt);
        } else {
            drop(inboxes.token_checks);
            state.set_token(Some(Token::of_client(client.plain())));
            if needs_token {
                changes::renew_fixed_token(client.plain(), Arc::clone(&source), proxy.is_some(), sender.clone());
            } else if needs_companion {
                changes::renew_for_reports(client.plain());
            }
        }

        if watches {
            changes::watch(&state, inboxes.changes, secrets, Arc::clone(&source), sender.clone());
        } else if has_leases {
            changes::keep_leases(Arc::clone(&source), options.has_login, sender.clone());
        }
        if let Some(renewal) = renewal {
            renewal.start(&client, sender.clone());
        }
        let extending = extension.map(|extension| extension.start(client.plain(), sender.clone()));
        let source = Arc::clone(&source);
        let held = move || source.lock().versions.clone();
        let _reports = (watches || has_versions).then(|| changes::Reports::start(client, state, held, sender));

        let exit = supervisor::run(reporter, options, proxy.as_ref(), is_plain, values, &events);
        // A short program ends before its copy is stored.
        if let Some(extending) = extending {
            extending.join().ok();
        }
        exit
    });

    // A program often ends right after a request that the proxy refused.
    for event in events.try_iter() {
        if let Event::Warning(text) = event {
            reporter.report(&text);
        }
    }

    // A program that did not start uses no lease.
    if options.revoke || !matches!(exit, Ok(Exit::Code(_))) {
        for (secret, outcome) in source.lock().revoke() {
            let message = match outcome {
                Ok(warning) => format!("`{secret}`: {warning}"),
                Err(error) => {
                    let cause = reporter.describe(&error);
                    format!("cannot revoke the lease of `{secret}`, which ends with its TTL or its token: {cause}")
                }
            };
            reporter.report(&message);
        }
    }

    exit
}

impl Options {
    fn command(&self, mut program: Command, values: &Values) -> Command {
        if !self.keep_token {
            for name in TOKEN_VARIABLES {
                program.env_remove(name);
            }
        }
        if self.has_login && !self.keep_token {
            for name in LOGIN_VARIABLES.concat().into_iter().chain(["AUTH_MOUNT", "AUTO_LOGIN", "BIND_TOKEN"]) {
                for prefix in ["KEYWARD_", "BAO_", "VAULT_"] {
                    program.env_remove(format!("{prefix}{name}"));
                }
            }
        }

        program.args(&self.arguments).envs(values.passed.plain.iter().map(|(name, value)| (name, value.as_str())));
        program
    }
}
