//! `rotate hook`: the hooks that rotations may call.

use clap::{Args, Subcommand};
use keyward_sdk::Client;
use serde_json::json;

use super::seconds;
use crate::command::Session;
use crate::error::CliError;
use crate::shared::webhook::{Webhook, file};

/// The `rotate hook` subcommands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Define a hook, or change the given settings of one; a new hook's signing key is shown once
    #[command(
        after_help = "Example:\n  keyward rotate hook set billing -url=https://billing.example/rotate -secret='secret/prod/billing/*'"
    )]
    Set {
        #[command(flatten)]
        name: Name,
        /// The receiver's URL, which the server's `rotation.hook_destinations` must allow
        #[arg(long, value_name = "URL")]
        url: Option<String>,
        /// A secret that may use the hook, or a prefix that ends with `*`; may be repeated
        #[arg(long, value_name = "PATH")]
        secret: Vec<String>,
        /// PEM file with the only authorities to trust for the receiver
        #[arg(long, value_name = "FILE")]
        url_ca_file: Option<String>,
        /// File with the signing key, or `-` [default: a generated key]
        #[arg(long, value_name = "FILE")]
        signing_key_file: Option<String>,
    },
    /// Show a hook
    Get(Name),
    /// List hooks
    List,
    /// Send a signed test event, without a secret
    Test(Name),
    /// Replace the signing key; calls carry both signatures for a while
    RotateKey {
        #[command(flatten)]
        name: Name,
        /// How long earlier keys still sign; 0 ends them at once [default: 7d]
        #[arg(long, value_name = "DURATION", value_parser = seconds)]
        overlap: Option<u32>,
        /// File with the new key, or `-` [default: a generated key]
        #[arg(long, value_name = "FILE")]
        signing_key_file: Option<String>,
    },
    /// Delete a hook
    Delete(Name),
}

/// A hook.
#[derive(Args)]
pub(crate) struct Name {
    /// The hook's name
    #[arg(value_parser = crate::shared::flags::channel_name)]
    name: String,
}

pub(super) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    let client = session.client()?.plain();

    let response = match command {
        Command::Set { name, url, secret, url_ca_file, signing_key_file } => {
            let members = json!({
                "url": url,
                "secrets": secret,
                "ca_cert": file(url_ca_file.as_deref())?,
                "signing_key": file(signing_key_file.as_deref())?,
            });
            name.at(&client).post("", members)?
        }
        Command::RotateKey { name, overlap, signing_key_file } => {
            let members = json!({ "overlap": overlap, "signing_key": file(signing_key_file.as_deref())? });
            name.at(&client).post("/rotate-key", members)?
        }
        Command::Get(name) => name.at(&client).read()?,
        Command::List => return list(session, &client),
        Command::Test(name) => return name.at(&client).test(session),
        Command::Delete(name) => return name.at(&client).delete(session),
    };
    if response["data"]["signing_key"].is_string() {
        session.output.hint("give the signing key to the receiver: it is not shown again");
    }
    session.output.envelope(&response, &response["data"])
}

fn list(session: &mut Session, client: &Client) -> Result<(), CliError> {
    let names = keyward_sdk::kv::list(client, "sys/hooks")?;
    if names.is_empty() {
        return Err(CliError::Absent("no hooks are defined".into(), None));
    }
    session.output.names("Hooks", &names)
}

impl Name {
    fn at<'a>(&'a self, client: &'a Client) -> Webhook<'a> {
        Webhook { client, folder: "sys/hooks", noun: "hook", name: &self.name }
    }
}
