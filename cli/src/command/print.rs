//! `print`: what the commands work with.

use clap::Subcommand;
use keyward_sdk::Trust;

use super::Session;
use crate::error::CliError;
use crate::input;

/// What to print.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Print the token that commands send: `curl -H "X-Vault-Token: $(keyward print token)" …`
    Token,
    /// Print the certificate authority that commands trust, to give it to other clients
    Ca,
}

/// Prints it. Without a token that is an empty line, as scripts expect it.
///
/// # Errors
/// The token or the CA file cannot be read, or the output not be written.
pub(crate) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    match command {
        Command::Token => token(session),
        Command::Ca => authority(session),
    }
}

/// Prints only the certificates: a PEM file may hold a private key, too.
fn authority(session: &mut Session) -> Result<(), CliError> {
    const END: &str = "-----END CERTIFICATE-----";
    let client = session.client_with(None)?;
    let (Trust::File(path) | Trust::FileOrSystem(path)) = &client.target().trust else {
        return Err(CliError::Local("no CA file is known for this address: run this on the server's machine".into()));
    };
    for part in input::document(path)?.split_inclusive(END).filter(|part| part.ends_with(END)) {
        if let Some(begin) = part.rfind("-----BEGIN CERTIFICATE-----") {
            session.output.text(&format!("{}\n", &part[begin..]))?;
        }
    }
    Ok(())
}

fn token(session: &mut Session) -> Result<(), CliError> {
    let token = session.env.token()?;
    if token.is_none() {
        session.output.hint("there is no token: log in with `keyward login`, or set KEYWARD_TOKEN");
    }
    session.output.text(token.as_ref().map_or("", |token| token.value.expose()))?;
    session.output.text("\n")
}
