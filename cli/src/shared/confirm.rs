//! The one way to confirm a change.
//!
//! Known harm that a command does not name is refused before anything changes, and only `-force` overrides that. A
//! terminal puts the refusal as a question whose default is no, so a script gets the result of that default.

use keyward_api::error::{Code, GUARD_HEADER};
use keyward_model::text::printable;
use keyward_sdk::Client;

use crate::error::CliError;
use crate::terminal::input;
use crate::terminal::output::Output;

/// The words with which a refusal ends.
pub(crate) const UNCHANGED: &str = "nothing was changed";

/// The flag that answers a question in advance, and whether it was given.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flag {
    /// `-force`, for harm that the command does not name.
    Force(bool),
    /// `-yes`, for a plan or a list that the command has just shown.
    Yes(bool),
}

/// Goes on if the flag was given, in a dry run, or if a terminal answers yes. For harm, `text` says what would be lost
/// and gives the safe command.
///
/// # Errors
/// Otherwise.
pub(crate) fn confirm(text: &str, flag: Flag) -> Result<(), CliError> {
    let (is_given, question, advice) = match flag {
        Flag::Force(is_given) => (is_given, "Do it anyway?", "to do it anyway, add -force"),
        Flag::Yes(is_given) => (is_given, "Go on?", "to go on, add -yes"),
    };
    if is_given || input::is_dry_run() {
        return Ok(());
    }

    let text = text.lines().map(printable).collect::<Vec<_>>().join("\n  ");
    if !input::is_interactive() {
        return Err(CliError::Usage(format!("{text}\n  {UNCHANGED}; {advice}")));
    }

    let answer = input::line(&format!("{text}\n{question} [y/N]"))?;
    if matches!(answer.to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(CliError::Usage(UNCHANGED.into()))
}

/// The flag `-force` of a command that may be refused for its harm.
#[derive(clap::Args, Clone, Copy, Default)]
pub(crate) struct Force {
    /// Do it in spite of the harm that a refusal has named
    #[arg(long)]
    pub(crate) force: bool,
}

impl Force {
    /// For a step whose harm has been confirmed, or that does none.
    pub(crate) const GIVEN: Self = Self { force: true };

    /// Refuses harm that only the command line can know.
    ///
    /// # Errors
    /// As [`confirm`].
    pub(crate) fn confirm(self, harm: &str) -> Result<(), CliError> {
        confirm(harm, Flag::Force(self.force))
    }

    /// Sends a request to one of Keyward's own routes; `request` gets the value of its parameter `force`. If the server
    /// refuses the harm and a terminal accepts it, the request is sent again.
    ///
    /// # Errors
    /// As `request` and [`confirm`].
    pub(crate) fn send<T, E: Into<CliError>>(
        self,
        mut request: impl FnMut(bool) -> Result<T, E>,
    ) -> Result<T, CliError> {
        let result = request(self.force).map_err(Into::into);
        let Some(harm) = result.as_ref().err().and_then(harm_of).filter(|_| !self.force) else { return result };

        self.confirm(&harm)?;
        request(true).map_err(Into::into)
    }

    /// Like [`Force::send`], for one of Vault's paths: `request` gets a client that asks the server for the check, except
    /// under the names `vault` and `bao`.
    ///
    /// # Errors
    /// As [`Force::send`].
    pub(crate) fn send_guarded<T, E: Into<CliError>>(
        self,
        output: &Output,
        client: &Client,
        mut request: impl FnMut(&Client) -> Result<T, E>,
    ) -> Result<T, CliError> {
        self.send(|force| request(&Self { force }.guard(output, client)))
    }

    /// A client that asks Vault's paths for the check, if this command makes it.
    pub(crate) fn guard(self, output: &Output, client: &Client) -> Client {
        let client = client.for_key(None);
        if output.has_vault_words() || input::is_dry_run() {
            return client;
        }
        client.with_header(GUARD_HEADER, if self.force { "false" } else { "true" })
    }

    /// Like [`Force::confirm`], for everything that was found.
    ///
    /// # Errors
    /// As [`confirm`].
    pub(crate) fn confirm_all(self, findings: &[String]) -> Result<(), CliError> {
        if findings.is_empty() { Ok(()) } else { self.confirm(&findings.join("\n")) }
    }
}

/// The harm for which the server has refused a request.
fn harm_of(error: &CliError) -> Option<String> {
    let CliError::Refused(refusal) = error else { return None };
    refusal
        .errors
        .last()
        .filter(|_| refusal.is(Code::NEEDS_FORCE))
        .map(|message| keyward_api::error::harm(message).to_owned())
}
