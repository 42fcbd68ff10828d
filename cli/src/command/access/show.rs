//! `access show`: the rights of a person, machine or group, with their reasons, ends and last reads.

use keyward_api::directory::{Access, Right};
use keyward_model::text::printable;
use serde_json::json;

use crate::command::Session;
use crate::command::people::print_notes;
use crate::error::CliError;
use crate::output::Format;

pub(super) fn run(session: &mut Session, who: &str) -> Result<(), CliError> {
    let Some(response) = session.client()?.plain().get("sys/directory/access", &[("name", who)])? else {
        let hint = "see `keyward people list` and `keyward machine list`";
        return Err(CliError::Absent("no person, machine or group has this name".into(), Some(hint.into())));
    };
    let access: Access = response.parse_data()?;
    if session.output.format() != Format::Table || session.output.field().is_some() {
        return session.output.document(&json!(access));
    }
    print_notes(session, &access.gaps);
    if access.rights.is_empty() {
        return session
            .output
            .print_status(&format!("no right of {} to a secret was found", printable(&access.party.name)));
    }
    let rows: Vec<_> = access.rights.iter().map(row).collect();
    session.output.rows(&json!(access), &["Path", "Access", "Why", "Until", "Last used"], &rows)
}

fn row(right: &Right) -> Vec<String> {
    let actions = right.actions.join(", ");
    let access = match &right.needs {
        Some(needs) => format!("{actions}, only with {needs}"),
        None if right.allowed => actions,
        None => format!("denied: {actions}"),
    };
    let [until, last_used] = [&right.until, &right.last_used].map(|time| time.as_deref().unwrap_or("-"));
    [right.path.as_str(), &access, &right.why.join("; "), until, last_used].map(printable).to_vec()
}
