//! Starts a program with secrets in its environment or in files.
//!
//! `mapping` selects the secrets, `values` reads them, `files` holds them in memory, `changes` watches for new
//! versions, `signals` catches signals, and `supervisor` manages the child process.

mod changes;
mod files;
mod mapping;
mod signals;
mod supervisor;
mod values;

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use keyward_sdk::{Client, Error};
use rustix::process::Signal;

pub use self::mapping::{Mapping, without_overridden};
use self::values::Values;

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
    /// The signal to send instead of a restart when only files change.
    pub signal: Option<Signal>,
    /// How long the program may take to stop for a restart before it is killed.
    pub kill_after: Duration,
    /// Whether the program inherits the variables that hold the token.
    pub keep_token: bool,
}

/// How the program ended.
#[derive(Debug)]
pub enum Exit {
    /// With this exit code; 128 plus the signal's number if it was killed.
    Code(u8),
    /// It could not be started.
    NotStarted(io::Error),
}

/// Receives the supervisor's messages for the user.
pub trait Reporter {
    /// Shows one line.
    fn report(&mut self, text: &str);

    /// Describes an error in one line.
    fn describe(&self, error: &Error) -> String;
}

/// Reads all secrets, then runs the program until it ends. Without `watch` and files, the program replaces this process.
///
/// # Errors
/// A secret cannot be read, so the program is not started; or it cannot be supervised.
pub fn run(
    client: Client,
    mappings: Vec<Mapping>,
    options: &Options,
    reporter: &mut dyn Reporter,
) -> Result<Exit, Error> {
    let values = Values::read(&client, &mappings)?;
    if !options.watch && !mappings.iter().any(Mapping::is_file) {
        return Ok(Exit::NotStarted(options.command(&values).exec()));
    }
    let (sender, events) = mpsc::sync_channel(supervisor::EVENTS_MAX);
    signals::catch(sender.clone()).map_err(|error| Error::Local(format!("cannot handle signals: {error}")))?;
    if options.watch {
        changes::watch(client, mappings, sender);
    }
    supervisor::run(reporter, options, values, &events)
}

impl Options {
    fn command(&self, values: &Values) -> Command {
        let mut program = Command::new(&self.program);
        for name in TOKEN_VARIABLES.iter().filter(|_| !self.keep_token) {
            program.env_remove(name);
        }
        program.args(&self.arguments).envs(values.variables.iter().map(|(name, value)| (name, value.as_str())));
        program
    }
}
