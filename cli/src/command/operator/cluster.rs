//! The nodes of a cluster: who they are, how one comes in, how one goes.

use clap::Args;
use keyward_api::cluster::{self as api, Members};
use keyward_sdk::Method;
use serde_json::{Map, Value, json};

use super::formats;
use crate::command::Session;
use crate::command::operator::cells::{cell_of, cell_or_dash};
use crate::error::CliError;
use crate::output::Format;

/// A token that lets one node in.
#[derive(Args, Debug)]
#[command(
    after_help = "Example, on the new machine:\n  keyward server --join kwj1.… --listen 10.0.0.2:8200\n  keyward operator join-token -field=join_token | ssh node2 keyward server --join - --listen 10.0.0.2:8200"
)]
pub(crate) struct JoinToken {
    /// How long it can be used, at most 15m [default: 15m]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Let in only a node of this name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// The node takes the place of this member, by id or name: it gets its vote when it has everything, and the member goes
    #[arg(long, value_name = "NODE")]
    replace: Option<String>,
}

/// A member.
#[derive(Args, Debug)]
pub(crate) struct Member {
    /// Its id or name, as `keyward operator members` shows them
    id: String,
}

/// A member that goes.
#[derive(Args, Debug)]
pub(crate) struct Remove {
    /// Its id or name, as `keyward operator members` shows them
    id: String,
    /// Also if too few of the others answer for the cluster to go on
    #[arg(long)]
    force: bool,
}

/// Makes a join token and shows it.
///
/// # Errors
/// Refused, or the cluster cannot be founded.
pub(crate) fn join_token(session: &mut Session, arguments: &JoinToken) -> Result<(), CliError> {
    let mut body = Map::new();
    for (name, value) in [("ttl", &arguments.ttl), ("name", &arguments.name), ("replace", &arguments.replace)] {
        if let Some(value) = value {
            body.insert(name.into(), value.as_str().into());
        }
    }
    let answer = session.client()?.post("sys/cluster/join-token", &Value::Object(body))?;
    if session.output.wrapped(&answer.body)? {
        return Ok(());
    }
    session.output.warnings(&answer.body);
    let (token, data) = super::split_data::<api::JoinToken>(answer);
    if session.output.format() != Format::Table || session.output.field().is_some() {
        return session.output.document(&data);
    }
    session.output.text(&format!("{}\n", cell_of(&token.join_token)))?;
    let whom = token.name.as_ref().map_or_else(|| "one node".to_owned(), |name| format!("the node `{name}`"));
    let name = token.name.as_ref().map(|name| format!("--name {name} ")).unwrap_or_default();
    session.output.hint(&format!(
        "\nIt lets in {whom}, once, until {}. On the new machine, with an empty data folder:\n\
         \x20 keyward server --join - {name}--listen HOST:8200      # asks for the token\n\
         HOST is that machine's own address, where the other nodes reach it.\n\
         Whoever has it can become a member: hand it over as you would a password.",
        cell_of(&token.expires)
    ));
    Ok(())
}

/// Shows the members.
///
/// # Errors
/// Refused.
pub(crate) fn members(session: &mut Session) -> Result<(), CliError> {
    let Some((data, document)) = super::read_data(&session.client()?.plain(), "sys/cluster/members")? else {
        return Err(CliError::Absent("this server does not know members".into(), None));
    };
    session.output.rows(&document, HEADERS, &rows(&data))?;
    remark(session, &data);
    formats::remark(&mut session.output, &data);
    if let Some(phase) = data.authority_rotation.as_deref().filter(|phase| *phase != "settled") {
        session.output.hint(&format!("the node authority is being exchanged: {phase}"));
    }
    Ok(())
}

/// Says what the answer's data mean where something is wrong.
pub(crate) fn remark(session: &mut Session, data: &Members) {
    if data.leader.is_none() {
        session.output.hint("no node leads: nothing can be written, and how far the members are is not known");
    }
    if data.members.iter().any(|member| member.candidacy.as_deref() == Some("barred")) {
        session.output.hint("a node that cannot lead is sealed, or about to end: look at it with `keyward status`");
    }
}

/// The table's head.
pub(crate) const HEADERS: &[&str] = &[
    "Id",
    "Name",
    "Role",
    "Leader",
    "Can Lead",
    "Lag",
    "Last Heard",
    "Node Address",
    "API Address",
    "Certificate Ends",
    "Version",
];

/// The table's rows, from the answer's data.
pub(crate) fn rows(data: &Members) -> Vec<Vec<String>> {
    let row = |member: &api::Member| {
        let heard = match (member.leader, member.last_heard_ms) {
            (_, Some(ms)) => format!("{ms} ms ago"),
            (true, None) => "answers here".to_owned(),
            _ => "-".to_owned(),
        };

        vec![
            cell_or_dash(member.id.as_ref().or(member.raft_id.as_ref())),
            cell_or_dash(member.name.as_ref()),
            role(data, member),
            if member.leader { "*".to_owned() } else { String::new() },
            match member.candidacy.as_deref() {
                Some("willing") => "yes",
                Some("reluctant") => "no space",
                Some(_) => "no",
                None => "-",
            }
            .to_owned(),
            cell_or_dash(member.lag.as_ref()),
            heard,
            cell_or_dash(member.node_address.as_ref()),
            cell_or_dash(member.api_address.as_ref()),
            cell_or_dash(member.certificate_until.as_ref()),
            cell_or_dash(member.version.as_ref()),
        ]
    };
    data.members.iter().map(row).collect()
}

/// The role of a member, whose place it takes, and until when it has to come up if it did not yet.
fn role(data: &Members, member: &api::Member) -> String {
    let mut text = cell_of(&member.role);
    if let Some(old) = member.replaces.as_deref() {
        let named = data
            .members
            .iter()
            .find(|other| other.raft_id.as_deref() == Some(old))
            .and_then(|other| other.name.as_deref());
        text.push_str(&format!(", for {}", named.unwrap_or(old)));
    }
    if let Some(until) = member.awaited_until.as_deref() {
        text.push_str(&format!(", never came up, goes at {until}"));
    }
    text
}

/// Removes a member.
///
/// # Errors
/// Refused, or there is no such member.
pub(crate) fn remove(session: &mut Session, arguments: &Remove) -> Result<(), CliError> {
    let client = session.client()?;
    let path = format!("sys/cluster/members/{}", arguments.id.trim());
    let force: &[(&str, &str)] = if arguments.force { &[("force", "true")] } else { &[] };
    client.send(Method::Delete, &path, force, None)?.ok_or_else(|| absent(&arguments.id))?;
    session.output.say(&format!(
        "removed {}; stop it if it still runs, keep its audit files, which alone tell what it answered, and empty its data folder: it \
         holds a copy of everything",
        arguments.id.trim()
    ))
}

/// Lets a member vote that only listens yet.
///
/// # Errors
/// Refused, or there is no such member.
pub(crate) fn promote(session: &mut Session, arguments: &Member) -> Result<(), CliError> {
    let path = format!("sys/cluster/members/{}/promote", arguments.id.trim());
    session.client()?.send(Method::Post, &path, &[], Some(&json!({})))?.ok_or_else(|| absent(&arguments.id))?;
    session.output.say(&format!("{} votes", arguments.id.trim()))
}

/// Lets another node lead.
///
/// # Errors
/// Refused, or nobody can take over.
pub(crate) fn step_down(session: &mut Session) -> Result<(), CliError> {
    session.client()?.put("sys/step-down", &json!({}))?;
    session.output.say("another node leads, if there is one; `keyward operator members` shows which")
}

/// Begins to exchange the node authority.
///
/// # Errors
/// Refused, or one is under way.
pub(crate) fn rotate_ca(session: &mut Session) -> Result<(), CliError> {
    session.client()?.post("sys/cluster/rotate-ca", &json!({}))?;
    session.output.say(
        "the node authority is being exchanged: members trust both, get new certificates, then forget the old one\n\
         `keyward operator members` says when it is done; a member that is down keeps it waiting",
    )
}

fn absent(id: &str) -> CliError {
    CliError::Absent(
        format!("there is no member `{}`", id.trim()),
        Some("those there are: `keyward operator members`".into()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_a_cell_for_every_head() {
        let data = json!({"members": [
            {"id": "a", "raft_id": "1", "name": "one", "role": "voter", "leader": true, "lag": 0,
             "candidacy": "willing",
             "last_heard_ms": null, "node_address": "h:1", "api_address": "https://h:2", "certificate_until": "t"},
            {"id": null, "raft_id": "2", "name": null, "role": "leaving", "leader": false, "lag": null,
             "last_heard_ms": 12, "node_address": "h:3", "api_address": null, "certificate_until": null},
        ]});
        let rows = rows(&keyward_api::decode(&data));
        assert!(rows.iter().all(|row| row.len() == HEADERS.len()));
        assert_eq!(rows[0][..7], ["a", "one", "voter", "*", "yes", "0", "answers here"]);
        assert_eq!(rows[1][..7], ["2", "-", "leaving", "", "-", "-", "12 ms ago"]);
    }
}
