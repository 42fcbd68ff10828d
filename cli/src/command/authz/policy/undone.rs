//! The documents that a rollback would change.

use std::collections::BTreeMap;

use keyward_api::directory::short_name;
use keyward_core::pipeline::team::ENTRY_PREFIX;
use keyward_model::text::printable;
use keyward_sdk::Client;
use serde_json::Value;

use crate::error::CliError;

/// The most versions that are compared. Each costs a request.
const VERSIONS_MAX: u64 = 100;

/// The effect of a rollback on the version `active`.
pub(super) struct Undone {
    pub(super) active: String,
    pub(super) description: String,
}

/// A document's text in the active version, and in the one that is restored.
struct Texts {
    active: Option<String>,
    restored: Option<String>,
}

/// Compares the active version with `to`, or else with the previous one. `None` if there is no such version.
pub(super) fn describe(client: &Client, to: Option<&str>) -> Result<Option<Undone>, CliError> {
    let versions = client.get_body("policies/versions", &[])?;
    let Some(active) = versions["versions"][0]["version"].as_str().and_then(number) else { return Ok(None) };

    let (to, heading) = match to {
        Some(given) => (number(given), String::new()),
        None => {
            let Some((last, by)) = last_change(client, active)? else { return Ok(None) };
            (last.checked_sub(1), format!("the last change of rules is pv_{last}, by {by}; "))
        }
    };
    let Some(to) = to.filter(|to| *to < active) else { return Ok(None) };

    let mut lines = vec![format!("{heading}going back to pv_{to} leaves access entries alone, and")];
    if active - to > VERSIONS_MAX {
        lines.push(format!("undoes the rules of {} versions: see `keyward authz policy list -history`", active - to));
    } else {
        let documents = changed_documents(client, active, to)?;
        if documents.is_empty() {
            lines.push("changes nothing".into());
        }
        lines.extend(documents.iter().map(|(name, texts)| change(name, texts)));
    }

    let lines: Vec<_> = lines.iter().map(|line| printable(line).replace('\n', " ")).collect();
    Ok(Some(Undone { active: format!("pv_{active}"), description: lines.join("\n  ") }))
}

/// The version that a rollback undoes, and its author. As in the server, one after a rollback goes further back.
fn last_change(client: &Client, active: u64) -> Result<Option<(u64, String)>, CliError> {
    let mut last = active;
    while last > 0 {
        let version = client.get_body(&format!("policies/versions/pv_{last}"), &[])?;
        let changes = version["changes"].as_array().ok_or_else(|| CliError::missing_field("changes"))?;
        let is_of_rules = |change: &Value| ["before", "after"].iter().any(|side| rule(change, side).is_some());
        last = match version["from"].as_str().and_then(number).filter(|to| *to < last) {
            Some(to) => to,
            None if changes.iter().any(is_of_rules) => {
                return Ok(Some((last, short_name(version["by"].as_str().unwrap_or_default()))));
            }
            None => last - 1,
        };
    }
    Ok(None)
}

/// The text of a document before or after a change, unless it is an access entry.
fn rule(change: &Value, side: &str) -> Option<String> {
    let text = change[side]["text"].as_str()?;
    let rule: Value = serde_json::from_str(text).unwrap_or_default();
    let is_entry = change["name"].as_str().is_some_and(|name| name.starts_with(ENTRY_PREFIX))
        && rule["effect"] == "allow"
        && rule["principal"].as_str().is_some_and(|principal| principal.starts_with("id:"));
    (!is_entry).then(|| text.to_owned())
}

fn changed_documents(client: &Client, active: u64, to: u64) -> Result<BTreeMap<String, Texts>, CliError> {
    let mut documents = BTreeMap::new();
    for number in (to + 1..=active).rev() {
        let version = client.get_body(&format!("policies/versions/pv_{number}"), &[])?;
        for change in version["changes"].as_array().ok_or_else(|| CliError::missing_field("changes"))? {
            let text = |side: &str| rule(change, side);
            let name = change["name"].as_str().unwrap_or_default().to_owned();
            let texts = documents.entry(name).or_insert_with(|| Texts { active: text("after"), restored: None });
            texts.restored = text("before");
        }
    }

    documents.retain(|_, texts| texts.active != texts.restored);
    Ok(documents)
}

/// Such as "removes the document `pay`".
fn change(name: &str, texts: &Texts) -> String {
    let verb = match (&texts.active, &texts.restored) {
        (_, None) => "removes",
        (None, Some(_)) => "restores",
        (Some(_), Some(_)) => "restores an earlier form of",
    };
    format!("{verb} the document `{name}`")
}

fn number(version: &str) -> Option<u64> {
    version.strip_prefix("pv_")?.parse().ok()
}
