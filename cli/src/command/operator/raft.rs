//! `operator raft`: members and backups, under the names that `vault` has for them.

use clap::Subcommand;
use serde_json::{Value, json};

use super::{backup, restore};
use crate::command::Session;
use crate::error::CliError;
use crate::output::cell;

/// What to do with them.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Show the nodes of the cluster; `keyward operator members` says more about them
    ListPeers,
    /// Make, check or restore a backup
    #[command(subcommand)]
    Snapshot(Snapshot),
}

/// What to do with a backup.
#[derive(Subcommand, Debug)]
pub(crate) enum Snapshot {
    /// The same as `keyward operator backup`
    Save(backup::Backup),
    /// Replace all data of an initialised single node by a backup
    Restore(restore::Replace),
    /// Check a backup and show what it holds; needs no server and no key
    Inspect(backup::Inspect),
}

/// Runs one of them.
///
/// # Errors
/// Refused.
pub(crate) fn run(session: &mut Session, command: &Command) -> Result<(), CliError> {
    match command {
        Command::ListPeers => list_peers(session),
        Command::Snapshot(Snapshot::Save(arguments)) => backup::run(session, arguments),
        Command::Snapshot(Snapshot::Restore(arguments)) => restore::replace(session, arguments),
        Command::Snapshot(Snapshot::Inspect(arguments)) => backup::inspect(session, arguments),
    }
}

/// Shows the members in the shape that scripts for `vault` read.
fn list_peers(session: &mut Session) -> Result<(), CliError> {
    let Some(answer) = session.client()?.get("sys/cluster/members", &[])? else {
        return Err(CliError::Absent("this server does not know members".into(), None));
    };
    let peers = peers(&answer.body["data"]);
    let rows: Vec<_> = peers
        .iter()
        .map(|peer| {
            let state = if peer["leader"] == json!(true) { "leader" } else { "follower" };
            vec![cell(&peer["node_id"]), cell(&peer["address"]), state.to_owned(), cell(&peer["voter"])]
        })
        .collect();
    let document = json!({"data": {"config": {"servers": peers}}});
    session.output.rows(&document, &["Node", "Address", "State", "Voter"], &rows)
}

fn peers(data: &Value) -> Vec<Value> {
    let members = data["members"].as_array().map(Vec::as_slice).unwrap_or_default();
    let first = |member: &Value, names: [&str; 3]| {
        names.iter().map(|name| &member[*name]).find(|value| !value.is_null()).cloned().unwrap_or_default()
    };
    members
        .iter()
        .map(|member| {
            json!({
                "node_id": first(member, ["name", "id", "raft_id"]),
                "address": member["node_address"],
                "leader": member["leader"] == json!(true),
                "voter": member["role"] == "voter",
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_as_peers() {
        let data = json!({"members": [
            {"id": "a", "raft_id": "1", "name": "one", "role": "voter", "leader": true, "node_address": "h:1"},
            {"id": null, "raft_id": "2", "name": null, "role": "learner", "leader": false, "node_address": "h:2"},
        ]});
        assert_eq!(
            Value::Array(peers(&data)),
            json!([
                {"node_id": "one", "address": "h:1", "leader": true, "voter": true},
                {"node_id": "2", "address": "h:2", "leader": false, "voter": false},
            ])
        );
    }
}
