//! `grant`: a secret for one purpose, a number of uses and a while. The server decides once and counts each use; the handle that
//! permits them stays in a file of this user.

mod create;

mod kept;

mod manage;

mod read;

mod words;

use clap::{Args, Subcommand};
use keyward_model::SystemClock;
use keyward_model::{Clock as _, Timestamp};
use keyward_wire::duration;

use super::{Session, secret};
use crate::error::CliError;

/// What to do with grants.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Ask for a grant: for one purpose, a number of uses, a while
    Create(create::Create),
    /// Read a secret by a grant; this takes one use
    Read(read::Read),
    /// List our grants
    List(manage::List),
    /// Show what is known about a grant
    Show(manage::Which),
    /// Have a new grant in the place of one that may be renewed
    Renew(manage::Which),
    /// End grants: one, those for a secret, all of ours, or those of others
    Revoke(manage::Revoke),
}

/// What a grant is for.
#[derive(Args, Debug)]
pub(crate) struct Purpose {
    /// What the secret is needed for; rules may ask for it, and the audit trail has it
    #[arg(long, value_name = "WORD")]
    purpose: Option<String>,
}

/// Runs one of them.
///
/// # Errors
/// Refused, absent, or arguments that cannot be used.
pub(crate) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Create(arguments) => create::run(session, arguments),
        Command::Read(arguments) => read::run(session, arguments),
        Command::List(arguments) => manage::list(session, arguments),
        Command::Show(which) => manage::show(session, which),
        Command::Renew(which) => manage::renew(session, which),
        Command::Revoke(arguments) => manage::revoke(session, arguments),
    }
}

/// The time by this machine's clock.
fn now() -> Timestamp {
    SystemClock.now()
}

/// Seconds, for a flag: `90`, `90s`, `5m`.
fn seconds(text: &str) -> Result<u64, String> {
    let nanos = duration::parse(text).ok().and_then(|nanos| u64::try_from(nanos).ok());
    nanos
        .map(|nanos| nanos / 1_000_000_000)
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| "a time like 90s or 5m".to_owned())
}
