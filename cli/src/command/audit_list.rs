//! `audit list`: where requests are recorded.

use clap::Args;
use keyward_sdk::{Error, Refusal};
use serde_json::{Value, json};

use super::Session;
use crate::error::CliError;
use crate::output::{Format, cell};

/// How Keyward describes its own trail.
const OWN: &str = "every request, before it is answered; always on";

/// How much to show.
#[derive(Args, Debug)]
pub(crate) struct List {
    /// Show settings, too
    #[arg(long)]
    detailed: bool,
}

/// Shows the devices that the server names. A Keyward that names none records all the same: its trail cannot be switched off.
///
/// # Errors
/// Refused.
pub(crate) fn run(session: &mut Session, arguments: &List) -> Result<(), CliError> {
    let client = session.client()?;
    let devices = match client.get("sys/audit", &[]) {
        Ok(answer) => answer.map(|answer| answer.body["data"].clone()),
        Err(Error::Refused(Refusal { status: 404 | 405, .. })) => None,
        Err(other) => return Err(other.into()),
    };
    let is_own = devices.as_ref().is_none_or(|devices| devices["audit/"]["description"] == OWN);
    let devices = devices.unwrap_or_else(
        || json!({"audit/": {"type": "file", "description": OWN, "local": true, "options": {}, "path": "audit/"}}),
    );
    let rows: Vec<_> = devices
        .as_object()
        .into_iter()
        .flatten()
        .map(|(path, device)| {
            let mut row = vec![path.clone(), cell(&device["type"]), cell(&device["description"])];
            if arguments.detailed {
                row.push(if device["local"] == json!(true) { "local" } else { "replicated" }.to_owned());
                row.push(options(&device["options"]));
            }
            row
        })
        .collect();
    let headers = ["Path", "Type", "Description", "Replication", "Options"];
    session.output.rows(&devices, &headers[..if arguments.detailed { 5 } else { 3 }], &rows)?;
    if is_own && session.output.format() == Format::Table {
        let here = session.env.local_server_at(client.base()).and_then(|server| server.data);
        let here = here.map(|data| data.join("audit")).filter(|folder| folder.is_dir());
        let place = here.map_or_else(
            || "the folder `audit` of each node's data folder".to_owned(),
            |folder| folder.display().to_string(),
        );
        session.output.hint(&format!("\nThe records are in {place}; `keyward audit verify FOLDER` checks them."));
    }
    Ok(())
}

fn options(options: &Value) -> String {
    let options = options.as_object().into_iter().flatten();
    options.map(|(name, value)| format!("{name}={}", cell(value))).collect::<Vec<_>>().join(" ")
}
