//! `authz policy show`, `edit`, `submit`, `shadow` and `withdraw`. Approvers use `keyward approvals`.

use clap::Args;
use keyward_api::directory::{short_name, with_short_names};
use keyward_api::parse;
use keyward_api::policies::{Draft, Drafts, Validation};
use keyward_api::policy_steps::SubmissionRequest;
use keyward_model::text::printable;
use keyward_sdk::{Client, Response};
use serde_json::{Value, json};

use super::change::explain;
use super::validation::{Content, TestFile, document, name_of, report_validation};
use crate::command::Session;
use crate::error::CliError;
use crate::shared::responses::find;

/// Arguments of `authz policy edit`.
#[derive(Args)]
#[command(
    override_usage = "keyward authz policy edit [OPTIONS] <ID> [[NAME] FILE]",
    after_help = "FILE replaces or adds the document NAME, which defaults to the file's name.\n\
                  An edit drops all approvals, and the draft must be submitted again."
)]
pub(crate) struct Edit {
    #[command(flatten)]
    tests: TestFile,
    /// The draft's id (`pd_…`)
    id: String,
    /// One list, because the optional name comes before the file
    #[arg(num_args = 0..=2, value_name = "FILE", hide = true)]
    words: Vec<String>,
}

/// Arguments of `authz policy submit`.
#[derive(Args)]
pub(crate) struct Submit {
    /// Reason to show to the approvers
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// The draft's id (`pd_…`)
    id: String,
}

/// Arguments of `authz policy shadow`.
#[derive(Args)]
#[command(after_help = "One draft is in shadow mode at a time, until it is activated or withdrawn.\n\
                        `keyward report denied -shadow` lists what it would refuse.")]
pub(crate) struct Shadow {
    /// End shadow mode, and keep the draft
    #[arg(long)]
    stop: bool,
    /// The draft's id (`pd_…`)
    id: String,
}

/// `authz policy show`.
pub(super) fn show(session: &mut Session, id: &str) -> Result<(), CliError> {
    let body = get(&session.client()?.plain(), id)?.body;
    let draft: Draft = parse(&body)?;
    let line = |value: &Value| value.as_str().map(|text| printable(text).replace('\n', " "));
    let members = ["id", "state", "by", "created", "base_version", "reason", "content_sha256", "version"];
    let mut facts: Vec<_> =
        members.into_iter().filter_map(|name| Some((name, with_short_names(name, &line(&body[name])?)))).collect();
    if draft.approvals_needed > 0 {
        let names: Vec<_> =
            draft.approvals.iter().map(|approval| printable(&approval.by.short_name()).replace('\n', " ")).collect();
        let count = format!("{} of {} {}", names.len(), draft.approvals_needed, names.join(", "));
        facts.push(("approvals", count.trim_end().to_owned()));
    }

    if let (Some(by), Some(reason)) = (line(&body["rejection"]["by"]["name"]), line(&body["rejection"]["reason"])) {
        facts.push(("rejection", format!("{}: {reason}", short_name(by))));
    }

    session.output.print_details(&body, &facts)?;
    if !session.output.is_for_person() {
        return Ok(());
    }

    for change in draft.changes.as_array().into_iter().flatten() {
        let name = line(&change["name"]).unwrap_or_default();
        session.output.text(&match change["text"].as_str() {
            Some(text) => format!("\nwrites `{name}`:\n{}\n", printable(&text.trim_end().replace('\t', "    "))),
            None => format!("\nremoves `{name}`\n"),
        })?;
    }

    Ok(())
}

/// `authz policy edit`.
pub(super) fn edit(session: &mut Session, arguments: &Edit) -> Result<(), CliError> {
    let named = match arguments.words.as_slice() {
        [name, file] => Some((name.clone(), file)),
        [file] if file == "-" => return Err(CliError::Usage("give the document's name before `-`".into())),
        [file] => Some((name_of(file), file)),
        _ => None,
    };

    let id = &arguments.id;
    let client = session.client()?.plain();
    let before: Draft = open(&client, id)?.parse()?;
    let mut changes = before.changes.as_array().cloned().unwrap_or_default();
    if let Some((name, file)) = &named {
        changes.retain(|change| change["name"] != name.as_str());
        changes.push(document(name, file)?);
    }

    let content = Content { changes: changes.into(), tests: arguments.tests.read()?.unwrap_or(before.tests) };
    let validated = content.validate(&client)?;
    let files: Vec<_> = named.iter().map(|(name, file)| (name.as_str(), file.as_str())).collect();
    report_validation(session, &validated, &files)?;

    let validation: Validation = validated.parse()?;
    // This also moves an outdated draft to the active version.
    let body = content.body(Some(validation.base_version));
    let edited = client.put(&format!("policies/drafts/{id}"), &body);
    let edited = edited.map_err(|error| explain(error.into(), "run the command again"))?;
    let next = if validation.approvals_needed == 0 { "activate" } else { "submit" };
    session.output.hint(&format!("{next} it: `keyward authz policy {next} {id}`"));
    session.output.print_result(&edited.body, &format!("draft {id} was edited; nothing is in force yet"))
}

/// `authz policy submit`.
pub(super) fn submit(session: &mut Session, arguments: &Submit) -> Result<(), CliError> {
    let id = &arguments.id;
    let client = session.client()?.plain();
    let found: Draft = open(&client, id)?.parse()?;
    let validated = Content { changes: found.changes, tests: found.tests }.validate(&client)?;
    report_validation(session, &validated, &[])?;
    let submitted = send_for_review(&client, id, arguments.reason.as_deref())?;
    session.output.hint(&next_steps(id));
    session.output.print_result(&submitted.body, &waiting(id, &submitted.parse()?))
}

/// `authz policy shadow`.
pub(super) fn shadow(session: &mut Session, arguments: &Shadow) -> Result<(), CliError> {
    let id = &arguments.id;
    let client = session.client()?.plain();
    open(&client, id)?;

    let path = format!("policies/drafts/{id}/shadow");
    let result = json!({ "id": id, "shadow": !arguments.stop });
    if arguments.stop {
        client.delete(&path, &[])?;
        return session.output.print_result(&result, &format!("draft {id} is no longer in shadow mode"));
    }

    client.post(&path, &json!({}))?;
    session.output.hint("list what it would refuse: `keyward report denied -shadow`");
    session.output.print_result(&result, &format!("draft {id} is in shadow mode; the active rules still decide"))
}

/// `authz policy withdraw`.
pub(super) fn withdraw(session: &mut Session, id: &str) -> Result<(), CliError> {
    let client = session.client()?.plain();
    open(&client, id)?;
    client.post(&format!("policies/drafts/{id}/withdraw"), &json!({}))?;
    session.output.print_result(&json!({ "id": id, "state": "withdrawn" }), &format!("draft {id} was withdrawn"))
}

/// Reads a draft that has not ended.
pub(super) fn open(client: &Client, id: &str) -> Result<Response, CliError> {
    let response = get(client, id)?;
    match response.parse::<Draft>()?.state.as_str() {
        state @ ("active" | "superseded" | "rejected" | "withdrawn") => Err(CliError::Absent(
            format!("draft {id} is {state}; nothing was changed"),
            Some(format!("show it: `keyward authz policy show {id}`")),
        )),
        _ => Ok(response),
    }
}

/// The caller's newest draft of this content for the active version, if there is one.
pub(super) fn find_own(client: &Client, content: &Content, validation: &Validation) -> Result<Option<Draft>, CliError> {
    let texts = |changes: &Value| -> Vec<(Value, Value)> {
        let changes = changes.as_array().into_iter().flatten();
        changes.map(|change| (change["name"].clone(), change["text"].clone())).collect()
    };
    let Some(response) = client.get("policies/drafts", &[])? else { return Ok(None) };
    Ok(response.parse::<Drafts>()?.drafts.into_iter().rfind(|draft| {
        draft.own
            && draft.base_version == validation.base_version
            && draft.tests == content.tests
            && texts(&draft.changes) == texts(&content.changes)
    }))
}

/// Submits a draft.
pub(super) fn send_for_review(client: &Client, id: &str, reason: Option<&str>) -> Result<Response, CliError> {
    let body = SubmissionRequest { reason: reason.map(str::to_owned) };
    let response = client.post(&format!("policies/drafts/{id}/submit"), &body);
    response.map_err(|error| explain(error.into(), &outdated_hint(id)))
}

/// The error of a command whose change still waits for approvals.
pub(super) fn not_in_force(id: &str, draft: &Draft) -> CliError {
    let id = printable(id);
    CliError::Absent(format!("nothing is in force yet: {}", waiting(&id, draft)), Some(next_steps(&id)))
}

/// The hint for a draft whose base version is no longer active.
pub(super) fn outdated_hint(id: &str) -> String {
    format!("a draft applies only to the version it was written for; update it: `keyward authz policy edit {id}`")
}

/// `1 approval`, `2 approvals`.
pub(super) fn approvals(count: u32) -> String {
    format!("{count} approval{}", if count == 1 { "" } else { "s" })
}

fn get(client: &Client, id: &str) -> Result<Response, CliError> {
    let absent = || {
        let hint = "list them: `keyward authz policy list -drafts`";
        CliError::Absent(format!("there is no draft `{id}`"), Some(hint.into()))
    };
    find(client, &format!("policies/drafts/{id}"))?.ok_or_else(absent)
}

fn waiting(id: &str, draft: &Draft) -> String {
    match draft.approvals_needed {
        0 => format!("draft {id} is in review, and needs no approval"),
        needed => format!("draft {id} is in review, with {} of {}", draft.approvals.len(), approvals(needed)),
    }
}

fn next_steps(id: &str) -> String {
    format!(
        "another person approves it: `keyward approvals approve {id}`\nthen activate it: `keyward authz policy activate {id}`"
    )
}
