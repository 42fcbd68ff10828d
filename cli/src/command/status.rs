//! `status`: shows the seal status, and the members of a multi-node cluster. Exit codes: 0 unsealed, 2 sealed, 1 error.

use keyward_api::cluster::Members;
use keyward_api::parse;
use keyward_api::status::SealStatus;
use keyward_sdk::{Client, Error};
use serde_json::Value;

use super::Session;
use crate::error::CliError;
use crate::shared::nodes;
use crate::shared::seal_status::{self, PAUSED, show};

/// Shows the seal status, and the leader if the server is unsealed.
///
/// # Errors
/// The request fails (exit code 1, unlike other commands), or the server is sealed (exit code 2, after the table).
pub(crate) fn run(session: &mut Session) -> Result<(), CliError> {
    let client = session.client()?.plain();
    let status = match client.get("sys/seal-status", &[]) {
        Ok(Some(response)) if response.body["sealed"].is_boolean() => response.body,
        Ok(_) => return Err(CliError::Local("there is no seal status at this address".into())),
        Err(error) => {
            session.output.error(&error.into());
            return Err(CliError::Quiet(1));
        }
    };
    let SealStatus { sealed, paused, .. } = parse(&status)?;
    let sealed = sealed.unwrap_or(true);
    let leader = if sealed { Value::Null } else { leader(session, &client) };
    show(session, &status, &leader)?;

    let members: Members = parse(&leader)?;
    let rows = nodes::rows(&members);
    if session.output.is_for_person() {
        if rows.len() > 1 {
            session.output.text("\n")?;
            session.output.rows(&leader, nodes::HEADERS, &rows)?;
            nodes::warn_of_problems(session, &members);
        }
        seal_status::hint_at_upgrade(&mut session.output, &members);
        if paused == Some(true) {
            session.output.hint(&format!("\n{PAUSED}"));
        }
    }

    if sealed { Err(CliError::Quiet(2)) } else { Ok(()) }
}

/// Merges the leader, members and backup status into one document. Best effort: the seal status is useful without them.
fn leader(session: &mut Session, client: &Client) -> Value {
    let mut leader = client.get_body("sys/leader", &[]).unwrap_or_default();

    // These need permissions; a denial must not hide the rest.
    if client.target().token.is_some()
        && let Some(leader) = leader.as_object_mut()
    {
        match client.get("sys/cluster/members", &[]) {
            Ok(Some(response)) => leader.extend(response.body["data"].as_object().cloned().unwrap_or_default()),
            Err(error) if !matches!(&error, Error::Refused(refusal) if refusal.status != 503) => {
                session.output.hint(&format!("warning: the health of the members is unknown: {error}"));
            }
            _ => {}
        }
    }

    if client.target().token.is_some()
        && let (Some(leader), Ok(Some(mut response))) = (leader.as_object_mut(), client.get("sys/backups/status", &[]))
    {
        leader.extend(response.body.get_mut("data").map(|data| ("backups".to_owned(), data.take())));
    }

    leader
}
