//! `authz policy list` and `read`.

use clap::Args;
use keyward_api::directory::with_short_names;
use keyward_api::parse;
use keyward_api::policy_steps::ActivatedVersion;
use keyward_api::policy_versions::PolicyText;
use serde_json::Value;

use crate::command::Session;
use crate::error::CliError;
use crate::shared::responses::find;
use crate::terminal::output::cell;

/// Arguments of `authz policy list`.
#[derive(Args)]
pub(crate) struct List {
    /// List the drafts awaiting activation
    #[arg(long)]
    drafts: bool,
    /// List past versions, for `rollback`
    #[arg(long, conflicts_with = "drafts")]
    history: bool,
}

/// `authz policy list`.
pub(super) fn list(session: &mut Session, arguments: &List) -> Result<(), CliError> {
    let (path, member, columns): (_, _, &[(&str, &str)]) = match (arguments.drafts, arguments.history) {
        (true, _) => (
            "policies/drafts",
            "drafts",
            &[("Draft", "id"), ("For", "base_version"), ("Created", "created"), ("By", "by"), ("State", "state")],
        ),
        (_, true) => (
            "policies/versions",
            "versions",
            &[("Version", "version"), ("Since", "at"), ("By", "by"), ("Reason", "reason")],
        ),
        _ => (
            "policies/active",
            "documents",
            &[("Document", "name"), ("Language", "language"), ("Since", "since"), ("Rules", "policies")],
        ),
    };

    let response = session.client()?.plain().get_body(path, &[])?;
    let rendered = |value: &Value| if value.is_null() { "-".to_owned() } else { cell(value) };
    let row = |one: &Value| columns.iter().map(|(_, name)| with_short_names(name, &rendered(&one[*name]))).collect();
    let rows: Vec<Vec<String>> =
        response[member].as_array().ok_or_else(|| CliError::missing_field(member))?.iter().map(row).collect();
    let is_table = session.output.is_for_person();
    if rows.is_empty() && is_table {
        session.output.hint(match member {
            "documents" => {
                "there are no rules other than ACL policies; add one: `keyward authz policy write NAME FILE`"
            }
            _ => "there are none",
        });
        return Ok(());
    }

    let headers: Vec<_> = columns.iter().map(|(header, _)| *header).collect();
    session.output.rows(&response, &headers, &rows)?;
    if is_table && member == "documents" {
        let ActivatedVersion { version, .. } = parse(&response)?;
        session.output.hint(&format!("version {version}"));
    }

    Ok(())
}

/// `authz policy read`.
pub(super) fn read(session: &mut Session, name: &str) -> Result<(), CliError> {
    let absent = || {
        let hint = "list them: `keyward authz policy list`; ACL policies: `keyward policy list`";
        CliError::Absent(format!("there is no document `{name}`"), Some(hint.into()))
    };

    let response = find(&session.client()?.plain(), &format!("policies/documents/{name}"))?.ok_or_else(absent)?.body;
    if !session.output.is_for_person() {
        return session.output.document(&response);
    }

    let PolicyText { text, .. } = parse(&response)?;
    let end = if text.ends_with('\n') { "" } else { "\n" };
    session.output.text(&format!("{text}{end}"))
}
