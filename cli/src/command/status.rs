//! `status`: one look at the seal, and at the members where there are several. Exit code 0 unsealed, 2 sealed, 1 no answer.

mod backups;

use keyward_api::status::SealStatus;
use keyward_sdk::Client;
use serde_json::{Value, json};

use super::Session;
use super::operator::restore::PAUSED;
use super::operator::{cluster, formats};
use crate::error::CliError;
use crate::output::Format;

/// No arguments of its own.
#[derive(clap::Args, Debug)]
pub(crate) struct Arguments {}

/// Shows the seal status, and who leads if the server is unsealed.
///
/// # Errors
/// No answer (exit code 1, unlike elsewhere), or sealed (exit code 2, after the table).
pub(crate) fn run(session: &mut Session, _: &Arguments) -> Result<(), CliError> {
    let client = session.client()?.plain();
    let status = match client.get("sys/seal-status", &[]) {
        Ok(Some(answer)) => answer.body,
        Ok(None) => return Err(CliError::Local("there is no seal status at this address".into())),
        Err(error) => {
            session.output.hint(CliError::from(error).explain().trim_end());
            return Err(CliError::Quiet(1));
        }
    };
    let SealStatus { sealed, paused, .. } = keyward_api::decode(&status);
    let sealed = sealed.unwrap_or(true);
    let leader = if sealed { Value::Null } else { leader(&client) };
    show(session, &status, &leader)?;
    let rows = cluster::rows(&leader);
    if session.output.format() == Format::Table && session.output.field().is_none() {
        if rows.len() > 1 {
            session.output.text("\n")?;
            session.output.rows(&leader, cluster::HEADERS, &rows)?;
            cluster::remark(session, &leader);
        }
        formats::remark(&mut session.output, &leader);
        if paused {
            session.output.hint(&format!("\n{PAUSED}"));
        }
    }
    if sealed { Err(CliError::Quiet(2)) } else { Ok(()) }
}

/// Writes a seal status; `leader` may be null.
///
/// # Errors
/// The output cannot be written, or the asked-for field is not there.
pub(crate) fn show(session: &mut Session, status: &Value, leader: &Value) -> Result<(), CliError> {
    let mut document = status.clone();
    let mut rows = Vec::new();
    let mut row = |label: &str, value: &Value| {
        if !value.is_null() && value.as_str() != Some("") {
            rows.push(vec![label.to_owned(), crate::output::cell(value)]);
        }
    };
    row("Seal Type", &status["type"]);
    row("Initialized", &status["initialized"]);
    row("Sealed", &status["sealed"]);
    row("Sealed Since", &status["keyward_sealed_since"]);
    row("Waiting", &status["keyward_waiting"]);
    row("Total Shares", &status["n"]);
    row("Threshold", &status["t"]);
    let progress = status["progress"].as_u64().unwrap_or_default();
    if progress > 0 {
        row("Unseal Progress", &json!(format!("{progress}/{}", status["t"])));
        row("Unseal Nonce", &status["nonce"]);
    }
    row("Peer Unseal", &status["keyward_peer_unseal"]);
    row("Paused", &status["paused"]);
    row("Restored As Of", &status["restored_as_of"]);
    row("Version", &status["version"]);
    row("Keyward Version", &status["keyward_version"]);
    row("Data Format In Use", &status["keyward_formats"]["in_use"]);
    row("Data Formats Known", &json!(status["keyward_formats"]["known"].as_u64().map(|known| format!("1 to {known}"))));
    row("Storage Type", &status["storage_type"]);
    row("Cluster Name", &status["cluster_name"]);
    row("Cluster ID", &status["cluster_id"]);
    row("HA Enabled", &leader["ha_enabled"]);
    row("HA Mode", &mode(leader));
    row("Active Node Address", &leader["leader_address"]);
    if leader["leader_address"] == "" {
        row("Active Node Address", &json!("none known"));
    }
    row("Term", &leader["term"]);
    let voters = leader["members"].as_array().into_iter().flatten().filter(|member| member["role"] == "voter").count();
    if let Some(can_be_lost) = leader["can_be_lost"].as_u64().filter(|_| voters > 1) {
        row("Can Be Lost", &json!(format!("{can_be_lost} of {voters} nodes")));
    }
    for (label, text) in backups::rows(&leader["backups"], status["paused"] == true) {
        row(label, &json!(text));
    }
    if let (Some(document), Some(leader)) = (document.as_object_mut(), leader.as_object()) {
        document.extend(leader.iter().map(|(name, value)| (name.clone(), value.clone())));
    }
    session.output.rows(&document, &["Key", "Value"], &rows)
}

/// Who leads, the members, and the backups. Best effort: the status is worth showing without it.
fn leader(client: &Client) -> Value {
    let mut leader = client.get("sys/leader", &[]).ok().flatten().map_or(Value::Null, |answer| answer.body);
    // Only for who may see them: a refusal is no reason to show nothing.
    if client.target().token.is_some()
        && let (Some(leader), Ok(Some(answer))) = (leader.as_object_mut(), client.get("sys/cluster/members", &[]))
    {
        leader.extend(answer.body["data"].as_object().cloned().unwrap_or_default());
    }
    if client.target().token.is_some()
        && let (Some(leader), Ok(Some(mut answer))) = (leader.as_object_mut(), client.get("sys/backups/status", &[]))
    {
        leader.extend(answer.body.get_mut("data").map(|data| ("backups".to_owned(), data.take())));
    }
    leader
}

fn mode(leader: &Value) -> Value {
    match (leader["ha_enabled"].as_bool(), leader["is_self"].as_bool()) {
        (Some(true), Some(true)) => "active".into(),
        (Some(true), _) => "standby".into(),
        _ => Value::Null,
    }
}
