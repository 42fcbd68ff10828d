//! `notifications`: the channels that hear of emergencies and approvals.

use clap::{Args, Subcommand};
use keyward_api::notifications::{ChannelStatus, Status};
use keyward_model::text::printable;
use keyward_sdk::Client;
use serde_json::{Value, json};

use super::Session;
use crate::error::CliError;
use crate::shared::flags;
use crate::shared::webhook::{Webhook, file};
use crate::terminal::input;
use crate::terminal::output::{duration, text_cell};

/// The `notifications` subcommands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Define a channel, or change the given settings of one; a new channel's signing key is shown once
    #[command(
        after_help = "Examples:\n  keyward notifications set security -url=-\n  keyward notifications set pager -url=@pager-url.txt -events=break_glass"
    )]
    Set {
        #[command(flatten)]
        name: Name,
        /// The webhook's URL, which is a secret: `-` reads it from standard input, `@FILE` from a file
        #[arg(long, value_name = "URL")]
        url: Option<String>,
        /// The form of the calls [default: by the URL's host]
        #[arg(long, value_name = "FORM", value_parser = ["json", "slack", "teams"])]
        payload: Option<String>,
        /// Topics like `break_glass`, events like `approval.requested`, or `*` [default: *]
        #[arg(long, value_name = "LIST", value_delimiter = ',')]
        events: Vec<String>,
        /// PEM file with the only authorities to trust for the receiver
        #[arg(long, value_name = "FILE")]
        url_ca_file: Option<String>,
        /// File with the signing key, or `-` [default: a generated key]
        #[arg(long, value_name = "FILE")]
        signing_key_file: Option<String>,
    },
    /// Show a channel
    Get(Name),
    /// List the channels, with their queues and failures
    #[command(visible_alias = "status")]
    List,
    /// Send a signed test message
    Test(Name),
    /// Replace the signing key; calls carry both signatures for a while
    RotateKey {
        #[command(flatten)]
        name: Name,
        /// How long earlier keys still sign; 0 ends them at once [default: 7d]
        #[arg(long, value_name = "DURATION")]
        overlap: Option<String>,
        /// File with the new key, or `-` [default: a generated key]
        #[arg(long, value_name = "FILE")]
        signing_key_file: Option<String>,
    },
    /// Delete a channel, and the notifications that wait for it
    Delete(Name),
}

/// A channel.
#[derive(Args)]
pub(crate) struct Name {
    /// The channel's name
    #[arg(value_parser = flags::channel_name)]
    name: String,
}

/// Runs a `notifications` subcommand.
///
/// # Errors
/// The arguments are invalid, the request fails, or the channel does not exist or fails its test.
pub(crate) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    let client = session.client()?.plain();

    let response = match command {
        Command::Set { name, url, payload, events, url_ca_file, signing_key_file } => {
            let members = json!({
                "url": url.as_deref().map(|url| read_url(session, url)).transpose()?,
                "format": payload,
                "events": events,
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
    if response["data"]["signing_key"].is_string() && response["data"]["format"] == "json" {
        session.output.hint("give the signing key to the receiver: it is not shown again");
    }
    session.output.envelope(&response, &response["data"])
}

fn list(session: &mut Session, client: &Client) -> Result<(), CliError> {
    let status: Status = client.get_data("sys/notifications/status", &[])?.unwrap_or_default();
    if status.channels.is_empty() {
        let hint = "define one: `keyward notifications set NAME -url=-`".to_owned();
        return Err(CliError::Absent("there are no notification channels".into(), Some(hint)));
    }

    let row = |channel: &ChannelStatus| {
        let waiting = match channel.queued {
            0 => "0".to_owned(),
            count => format!("{count}, for {}", duration(channel.oldest_seconds)),
        };
        let events = if channel.events.is_empty() { "*".to_owned() } else { channel.events.join(",") };
        let mut row: Vec<_> = [&channel.name, &channel.origin, &channel.format, &events].map(|it| printable(it)).into();
        row.extend([waiting, channel.dropped.to_string(), text_cell(channel.last_error.as_deref())]);
        row
    };
    let headers = ["Channel", "Receiver", "Payload", "Events", "Waiting", "Lost", "Last error"];
    session.output.rows(&json!(status.channels), &headers, status.channels.iter().map(row))
}

fn read_url(session: &mut Session, word: &str) -> Result<Value, CliError> {
    Ok(match word.strip_prefix('@') {
        Some(file) => json!(*input::document(file)?),
        None if word == "-" => json!(*input::secret("webhook's URL")?),
        None => {
            session.warn_exposed(&["-url".to_owned()], "`-url=-` reads it from standard input");
            input::placeholder("url").map_or_else(|| json!(word), |placeholder| json!(*placeholder))
        }
    })
}

impl Name {
    fn at<'a>(&'a self, client: &'a Client) -> Webhook<'a> {
        Webhook { client, folder: "sys/notifications/channels", noun: "channel", name: &self.name }
    }
}
