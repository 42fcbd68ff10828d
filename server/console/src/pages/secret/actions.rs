//! Sharing, comparing, copying, renaming and removing a secret.

use std::collections::BTreeSet;

use askama::Template;
use keyward_api::bulk::OperationResult;
use keyward_api::bulk_operations::{BulkCopy, BulkMove, BulkPreview};
use keyward_api::error::Code;
use keyward_api::{Hidden, Nullable};
use serde_json::json;

use super::draft::{self, Effect, FIELDS_MAX, Fields};
use super::edit::json_text;
use super::place::{SecretAddress, needs};
use super::review::{self, REVIEW};
use super::{value, verbs};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::pages::access::listing::text;
use crate::pages::manage::Kind;
use crate::pages::manage::field::{FROM_LINK, Field, Input};
use crate::pages::manage::form::{Form, Submission};
use crate::reply::{Outcome, Reply};
use crate::view::Link;

const WRAP: &str = "sys/wrapping/wrap";
const PURPOSE: Field = Field::text("purpose", "Purpose").hint("Needed only if a rule asks for one.").after_denial();
const TICKET: Field = Field::text("ticket", "Ticket").hint("Needed only if a rule asks for one.").after_denial();
const REVIEWED_FIRST: Field = Field::new(REVIEW, "", Input::Hidden).initial("1");
const DESTINATION: Field =
    Field::text("to", "New path").hint("With its mount. A different secret there is not replaced.").required();

pub(in crate::pages) const KINDS: &[Kind] = &[Kind {
    id: "secret",
    title: "Secrets",
    allows_slashes: true,
    tab: "secrets",
    list: |target| Link::folder_of(&target.name),
    page: |target| Link::secret(&target.name),
    forms: &[
        Form {
            id: "share",
            label: "Share once",
            advice: "Anybody who has the link can see the present value once, without a login. This is recorded as your read.",
            fields: &[
                Field::choice(
                    "ttl",
                    "Valid for",
                    &[("1h", "1 hour"), ("10m", "10 minutes"), ("24h", "1 day"), ("168h", "7 days")],
                ),
                Field::text("key", "Variable").initial(FROM_LINK),
                Field::flag("all", "Share all variables instead"),
                PURPOSE,
                TICKET,
            ],
            done: "Send this link. It opens once, and a chat's preview does not use it up.",
            command: "kv get -wrap-ttl=1h {name}",
            handler: Some(|context, submission| Box::pin(share(context, submission))),
            ..Form::ACTION
        },
        Form {
            id: "compare",
            label: "Compare versions",
            advice: "This is recorded as a read of both versions.",
            fields: &[
                Field::new("older", "From version", Input::Number).hint("By default the one before the other."),
                Field::new("newer", "To version", Input::Number).hint("By default the current one."),
                Field::flag("values", "Show the values that differ, for a minute"),
                PURPOSE,
                TICKET,
            ],
            command: "kv diff -versions=1,2 {name}",
            handler: Some(|context, submission| Box::pin(compare(context, submission))),
            ..Form::ACTION
        },
        Form {
            id: "copy",
            label: "Duplicate",
            advice: "The new secret gets the current value, without older versions, labels and egress rules.",
            fields: &[DESTINATION, TICKET],
            done: "The secret is copied to {name}.",
            command: "kv copy {name} DESTINATION",
            handler: Some(|context, submission| Box::pin(transfer(context, submission, "copy"))),
            ..Form::ACTION
        },
        Form {
            id: "rename",
            label: "Rename",
            advice: "Readable versions, labels and settings move, and reads of the old path fail. \
                     Given access, policies, schedules, egress rules, the owner team and custom aliases do not follow.",
            fields: &[DESTINATION, TICKET, REVIEWED_FIRST],
            done: "The secret is moved to {name}.",
            command: "kv move {name} DESTINATION",
            handler: Some(|context, submission| Box::pin(transfer(context, submission, "move"))),
            ..Form::ACTION
        },
        Form {
            label: "Remove",
            advice: "This erases the secret with all its versions, and cannot be undone.",
            fields: &[REVIEWED_FIRST],
            is_destructive: true,
            done: "{name} is removed.",
            command: "kv metadata delete {name}",
            handler: Some(|context, submission| Box::pin(remove(context, submission))),
            ..Form::DELETE
        },
    ],
    ..Kind::DEFAULT
}];

async fn share(context: &Context, submission: Submission) -> Outcome {
    let place = SecretAddress::find(context, &submission.target.name).await?;
    let only = submission.body["key"].as_str();
    if only.is_some() == (submission.body["all"] == true) {
        return Err(Failure::invalid("Either name one variable, or choose to share all."));
    }

    let mut fields = value::read(context, &place, None, only).await.map_err(value::explain)?.fields;

    // Where no URI can name the variable, the read has returned the whole secret.
    fields.retain(|name, _| only.is_none_or(|only| only == name.as_str()));
    if fields.is_empty() {
        return Err(Failure::invalid("The secret has no such variable."));
    }

    let call =
        Call::post(WRAP).raw_body(json_text(&fields)?).header("x-vault-wrap-ttl", &text(&submission.body["ttl"]))?;
    let response = context.send(call).await.map_err(|failure| needs(failure, "update", WRAP))?;
    let mut receipt = submission.receipt(&response);
    receipt.wrapping_token = response["wrap_info"]["token"].as_str().map(Hidden::new);
    Reply::fragment(&receipt)
}

#[derive(Template)]
#[template(path = "secret/comparison.html")]
struct Comparison {
    versions: (u64, u64),
    rows: Vec<Difference>,
    left_out: usize,
    back: Link,
}

struct Difference {
    name: String,
    effect: Effect,
    /// For each version the type of the field, and its value if that is shown.
    sides: [(&'static str, Option<Hidden>); 2],
}

async fn compare(context: &Context, submission: Submission) -> Outcome {
    let place = SecretAddress::find(context, &submission.target.name).await?;
    let body = &submission.body;
    let newer = value::read(context, &place, body["newer"].as_u64(), None).await.map_err(value::explain)?;
    let to = newer.version.unwrap_or_default();
    let from = body["older"].as_u64().unwrap_or(to.saturating_sub(1));
    if from == 0 || !place.has_history() {
        return Err(Failure::invalid("There is no earlier version to compare with."));
    }

    let older = value::read(context, &place, Some(from), None).await.map_err(value::explain)?;
    let mut rows = differences(&older.fields, &newer.fields, body["values"] == true);
    let left_out = rows.len().saturating_sub(FIELDS_MAX);
    rows.truncate(FIELDS_MAX);
    Reply::fragment(&Comparison { versions: (from, to), rows, left_out, back: place.link("secret") })
}

/// One row for each field, with the unchanged ones last.
fn differences(older: &Fields, newer: &Fields, shows_values: bool) -> Vec<Difference> {
    let mut changed = Vec::new();
    let mut unchanged = Vec::new();
    for name in older.keys().chain(newer.keys()).collect::<BTreeSet<_>>() {
        let values = [older.get(name), newer.get(name)];
        let effect = match values {
            [Some(old), Some(new)] if draft::is_same(old, new) => Effect::Unchanged,
            [Some(_), Some(_)] => Effect::Changed,
            [Some(_), None] => Effect::Removed,
            [None, _] => Effect::Added,
        };

        let is_changed = effect != Effect::Unchanged;
        let sides = values.map(|value| match value {
            Some(value) => (draft::kind(value), (shows_values && is_changed).then(|| Hidden::new(draft::text(value)))),
            None => ("–", None),
        });
        let rows = if is_changed { &mut changed } else { &mut unchanged };
        rows.push(Difference { name: name.clone(), effect, sides });
    }

    changed.append(&mut unchanged);
    changed
}

async fn transfer(context: &Context, mut submission: Submission, operation: &str) -> Outcome {
    let from = SecretAddress::find(context, &submission.target.name).await?;
    let to = SecretAddress::find(context, context.typed("to")).await?;
    let from = from.bulk_uri()?;
    let expected_version = Nullable::Absent;
    let request = match operation {
        "move" => BulkMove { from, to: to.bulk_uri()?, custom_metadata: None, expected_version }.into(),
        _ => BulkCopy { from, to: to.bulk_uri()?, all_versions: false, custom_metadata: None, expected_version }.into(),
    };

    // The status is 200 even if the operation has failed.
    let is_review = context.has(REVIEW);
    let result = if is_review { verbs::dry_run(context, request).await? } else { verbs::run(context, request).await? };
    if Code::CAS_MISMATCH.matches(result.code.as_deref()) {
        let failure = Failure::invalid(format!("{} exists already. Nothing was changed.", to.path));
        return Err(failure.with_hint("Choose another path, or remove that secret first."));
    }
    if !result.is_done() {
        let failure = Failure::invalid(format!("The {operation} failed: {}", result.title));
        return Err(failure.with_hint(result.detail));
    }

    if is_review {
        return review::ask(&format!("Move {} to {}?", submission.target.name, to.path), "Rename", result);
    }
    submission.target.name = to.path;
    submission.report(&json!(result))
}

async fn remove(context: &Context, submission: Submission) -> Outcome {
    let place = SecretAddress::find(context, &submission.target.name).await?;
    let path = place.api("metadata");
    if context.has(REVIEW) {
        // A cubbyhole has only one reader, and its changes are not judged.
        let result = if place.has_verbs() {
            let removal = BulkPreview { remove: true, ..BulkPreview::default() };
            let result = verbs::preview_request(context, &place, removal).await;
            verbs::require_done(result.map_err(|failure| needs(failure, "delete", &path))?)?
        } else {
            OperationResult::done()
        };
        return review::ask(&format!("Remove {} with all its versions?", place.path), "Remove", result);
    }

    let response = context.send(Call::delete(&path)).await.map_err(|failure| needs(failure, "delete", &path))?;
    submission.report(&response)
}
