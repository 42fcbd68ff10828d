//! Reviews, saves and deletes ACL policies.
//!
//! A change takes two requests. `review` shows the difference, with a fingerprint of the stored text. `save` refuses if
//! that text has changed since, and has the server refuse if another write comes in between.

use askama::Template;
use keyward_api::error::Code;
use keyward_api::policies::AclLintRequest;
use keyward_api::routes::policies::LINT_ACL_POLICY;
use serde_json::{Value, json};

use super::editor::{Edit, Finding, Line, conflict, difference, fingerprint};
use super::holders::{self, Holders};
use super::outline::{self, PathChange};
use super::policies::{FOLDER, read};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Reply};
use crate::view::Link;

/// The `cas` of a policy that must not exist.
const CAS_NEW: i64 = -1;
/// The settings that a write resets unless it repeats them.
const OPTIONS: [&str; 4] =
    ["expiration", "cas_required", "allow_wildcards_in_identity_templates", "allow_slashes_in_identity_templates"];

#[derive(Template)]
#[template(path = "access/policy_review.html")]
struct Review {
    edit: Edit,
    errors: Vec<Finding>,
    warnings: Vec<Finding>,
    concurrent_change: &'static str,
    /// The fingerprint of the text that was compared with.
    current: String,
    lines: Vec<Line>,
    /// `None` if a text cannot be parsed.
    changes: Option<Vec<PathChange>>,
    holders: Holders,
}

#[derive(Template)]
#[template(path = "access/policy_waits.html")]
struct Waits<'a> {
    id: &'a str,
}

pub(super) async fn review(context: &Context) -> Outcome {
    let edit = Edit::typed(context)?;
    require_changeable(context, &edit).await?;

    let stored = read(context, &edit.name).await?;
    let current = stored.as_ref().and_then(|policy| policy["policy"].as_str());
    let before = current.unwrap_or_default();
    let now = context.now();
    let (after, error) = match keyward_policy::parse_strict(edit.after()) {
        Ok(policy) => (Some(policy), None),
        Err(error) => (None, Some(locate(&error.to_string(), &edit.text))),
    };
    let lines = if error.is_none() { difference(before, edit.after()) } else { Vec::new() };

    Reply::fragment(&Review {
        warnings: if error.is_none() && !edit.is_removal { warnings(context, &edit).await? } else { Vec::new() },
        concurrent_change: edit.concurrent_change(context, current),
        current: fingerprint(current),
        changes: after.and_then(|after| Some(outline::compare(&keyward_policy::parse(before).ok()?, &after, now))),
        holders: if lines.is_empty() { Holders::default() } else { holders::find(context, &edit.name).await? },
        errors: error.into_iter().collect(),
        lines,
        edit,
    })
}

async fn warnings(context: &Context, edit: &Edit) -> Result<Vec<Finding>, Failure> {
    let call = LINT_ACL_POLICY.at([&edit.name], &AclLintRequest { policy: edit.text.clone() });
    match context.call(call).await {
        Ok(found) => Ok(found.warnings.iter().map(|warning| locate(warning, &edit.text)).collect()),
        // The right to write may depend on parameters. Saving then shows the warnings.
        Err(failure) if failure.is_denied() => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

/// Refuses at the review what saving would refuse, whatever the text is.
async fn require_changeable(context: &Context, edit: &Edit) -> Result<(), Failure> {
    let name = &edit.name;
    if matches!(name.as_str(), "root" | "response-wrapping") {
        return Err(Failure::invalid(format!("The policy {name} is built in, and cannot be changed.")));
    }
    if name.ends_with('/') {
        return Err(Failure::invalid("The name of a policy cannot end in a slash."));
    }

    let capability = if edit.is_removal { "delete" } else { "update" };
    let path = format!("{FOLDER}/{name}");
    if context.permits([("read", &path), (capability, &path)]).await == [true; 2] {
        return Ok(());
    }
    Err(Failure::denied(format!("For this change, you need read and {capability} on {path}.")))
}

fn is_cas_mismatch(failure: &Failure) -> bool {
    failure.codes().is_any(&[Code::CAS_MISMATCH, Code::CAS_REQUIRED, Code::POLICY_EXISTS])
}

/// Finds the line of an error. Vault's messages have a position, a line, or only the strings that they quote.
fn locate(error: &str, text: &str) -> Finding {
    let error = error.trim_start_matches("failed to parse policy: ");
    let error = error.split_once("* ").filter(|(head, _)| head.contains(" occurred:")).map_or(error, |(_, list)| list);
    let number = |text: &str| text.split(|c: char| !c.is_ascii_digit()).next()?.parse::<usize>().ok();
    if let Some((position, message)) = error.strip_prefix("At ").and_then(|rest| rest.split_once(": ")) {
        return Finding::new(message, text, number(position), position.split(':').nth(1).and_then(number));
    }

    let quoted = || {
        let mut strings = error.split('"').skip(1).step_by(2).map(|string| format!("\"{string}\""));
        let first = text.find(&strings.next()?)?;
        let at = strings.fold(first, |at, string| text[at..].find(&string).map_or(at, |offset| at + offset));
        Some(text[..at].matches('\n').count() + 1)
    };

    let repeated = || number(error.split_once(" was already set")?.0.rsplit_once(" at ")?.1);
    let line = error.split_once(" on line ").and_then(|(_, rest)| number(rest)).or_else(repeated).or_else(quoted);
    Finding::new(error.trim(), text, line, None)
}

pub(super) async fn save(context: &Context) -> Outcome {
    let edit = Edit::reviewed(context)?;
    let stored = read(context, &edit.name).await?;
    let current = stored.as_ref().and_then(|policy| policy["policy"].as_str());
    if fingerprint(current) != context.param("current") {
        return Err(conflict());
    }
    edit.require_no_conflict(context, current)?;

    let name = &edit.name;
    let (call, to, notice) = if edit.is_removal {
        (Call::delete(FOLDER).path(name), Link::to("policies"), format!("The policy {name} is deleted."))
    } else {
        let call = Call::put(FOLDER).path(name).body(write_body(&edit.text, stored.as_ref()));
        (call, Link::to("policy").with("name", name), format!("The policy {name} is saved, and in force."))
    };
    let call = match &stored {
        Some(stored) => call.if_unchanged(stored, &[OPTIONS.as_slice(), ["policy"].as_slice()].concat())?,
        None => call,
    };

    match context.send(call).await {
        Ok(body) => {
            let warnings = super::listing::texts(&body["warnings"]);
            Ok(Reply::done(to, warnings.iter().fold(notice, |notice, warning| format!("{notice} {warning}."))))
        }
        Err(failure) if failure.is_overtaken() || is_cas_mismatch(&failure) => Err(conflict()),
        Err(failure) => match failure.approval_id() {
            Some(id) => Reply::fragment(&Waits { id }),
            None => Err(failure),
        },
    }
}

fn write_body(text: &str, stored: Option<&Value>) -> Value {
    let Some(stored) = stored else { return json!({ "policy": text, "cas": CAS_NEW }) };
    let mut body = json!({ "policy": text });
    for (from, to) in OPTIONS.map(|option| (option, option)).into_iter().chain([("version", "cas")]) {
        if let Some(value) = stored.get(from) {
            body[to] = value.clone();
        }
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_get_their_line() {
        for (line, place) in [
            ("capabilities = [\"read\"] ?", "Line 3, column "),
            ("capa = []", "Line 3: "),
            ("capabilities = []\ncapabilities = []", "Line 4"),
            ("capabilities = [\"reed\"]", "Line 3: "),
        ] {
            let text = format!("path \"b\" {{}}\npath \"a\" {{\n{line}\n}}");
            let found = locate(&keyward_policy::parse_strict(&text).unwrap_err().to_string(), &text);
            assert!(found.place.starts_with(place), "{}{}", found.place, found.message);
        }
        assert_eq!(locate("failed to parse policy: too many rules", "").place, "");
    }

    #[test]
    fn a_write_keeps_the_options_and_names_the_version() {
        let stored = json!({ "name": "a", "policy": "old", "version": 4, "expiration": "2030-01-01T00:00:00Z" });
        let expected = json!({ "policy": "new", "cas": 4, "expiration": "2030-01-01T00:00:00Z" });
        assert_eq!(write_body("new", Some(&stored)), expected);
        assert_eq!(write_body("new", None)["cas"], CAS_NEW);
    }
}
