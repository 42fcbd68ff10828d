//! Read handlers for the active rules, their versions, and drafts.

use keyward_cedar::Document;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::tables::rules::drafts::{Proposal, Wanted};
use keyward_core::tables::rules::rows::{Changed, DRAFTS, Origin, Place, Seen, Version};
use keyward_core::tables::rules::{drafts, rows};
use keyward_state::keys::Keys;
use keyward_wire::answer::Answer;
use serde_json::{Value, json};

use super::{may_look, number, pv};
use crate::api::input::Query;

/// Versions per page.
const PAGE: u64 = 100;

pub(super) fn active(context: &Context<'_>) -> Result<Answer, Refusal> {
    begin(context)?;
    let tables = context.worker.tables()?;
    let documents = tables.rules.documents.iter().map(|(name, document)| {
        let ids = document.rules.as_ref().map(|rules| rules.ids().collect::<Vec<_>>());
        // Null ids mean that the document cannot be compiled, in which case nothing is served.
        json!({ "name": name, "language": document.language, "policies": ids, "since": pv(document.place.version) })
    });
    let documents: Vec<Value> = documents.collect();
    Ok(Answer::bare(200, &json!({ "version": pv(tables.rules.version), "documents": documents })))
}

pub(super) fn document(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    begin(context)?;
    let tables = context.worker.tables()?;
    let found = tables.rules.documents.get(name).ok_or(Refusal::Problem(Problem::POLICY_NOT_FOUND))?;
    let Document { name, language, text } = rows::text(&mut seen(context, &*context.keys()?), &found.place)?.document;
    let version = pv(found.place.version);
    Ok(Answer::bare(200, &json!({ "name": name, "language": language, "text": text, "version": version })))
}

/// Lists versions, newest first.
pub(super) fn versions(context: &Context<'_>) -> Result<Answer, Refusal> {
    may_look(context)?;
    let query = Query::read(&context.request.query, &["before"])?;
    let keys = context.keys()?;
    let mut seen = seen(context, &keys);
    let newest = rows::head(&mut seen)?.version;
    let last = match query.get("before") {
        None => newest,
        Some(name) => {
            let before = number(name).ok_or(Refusal::Problem(Problem::POLICY_NOT_FOUND))?;
            before.saturating_sub(1).min(newest)
        }
    };
    let first = last.saturating_sub(PAGE) + 1;
    let mut versions = Vec::new();
    for number in (first..=last).rev() {
        let Some(version) = rows::version(&mut seen, number)? else { continue };
        let mut told = told(&version);
        told["documents"] = version.changes.iter().map(|changed| changed.name.as_str()).collect();
        versions.push(told);
    }
    let next = (first > 1).then(|| pv(first));
    Ok(Answer::bare(200, &json!({ "versions": versions, "next": next })))
}

/// A version with the texts that it changed.
pub(super) fn version(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    begin(context)?;
    let keys = context.keys()?;
    let mut seen = seen(context, &keys);
    let found = number(name).map(|number| rows::version(&mut seen, number)).transpose()?.flatten();
    let version = found.ok_or(Refusal::Problem(Problem::POLICY_NOT_FOUND))?;
    let mut text = |place: Option<&Place>| -> Result<Value, Refusal> {
        let text = place.map(|place| rows::text(&mut seen, place)).transpose()?;
        Ok(text.map_or(Value::Null, |text| json!({ "language": text.document.language, "text": text.document.text })))
    };
    let mut changes = Vec::new();
    for Changed { name, before, after } in &version.changes {
        changes.push(json!({ "name": name, "before": text(before.as_ref())?, "after": text(after.as_ref())? }));
    }
    let mut told = told(&version);
    told["changes"] = changes.into();
    Ok(Answer::bare(200, &told))
}

fn told(version: &Version) -> Value {
    let from = match &version.origin {
        Origin::Draft(id) => id.clone(),
        Origin::Rollback(to) => pv(*to),
    };
    json!({
        "version": pv(version.number),
        "at": version.at.rfc3339(),
        "by": version.by,
        "from": from,
        "reason": version.reason,
    })
}

pub(super) fn drafts(context: &Context<'_>) -> Result<Answer, Refusal> {
    begin(context)?;
    let drafts: Vec<Proposal> = seen(context, &*context.keys()?).below(DRAFTS, None, usize::MAX)?;
    let drafts: Vec<Value> = drafts.iter().map(proposal).collect();
    Ok(Answer::bare(200, &json!({ "drafts": drafts })))
}

pub(super) fn draft(context: &Context<'_>, id: &str) -> Result<Answer, Refusal> {
    begin(context)?;
    let found = drafts::find(&mut seen(context, &*context.keys()?), id)?;
    Ok(Answer::bare(200, &proposal(&found)))
}

/// A draft as JSON, with its changes in the request format.
pub(super) fn proposal(draft: &Proposal) -> Value {
    let change = |wanted: &Wanted| match wanted {
        Wanted::Write(document) => json!(document),
        Wanted::Remove(name) => json!({ "name": name, "remove": true }),
    };
    json!({
        "id": draft.id,
        "base_version": pv(draft.base_version),
        "created": draft.created.rfc3339(),
        "by": draft.by,
        "changes": draft.changes.iter().map(change).collect::<Vec<_>>(),
    })
}

/// A row reader for this request.
pub(super) fn seen<'a>(context: &'a Context<'_>, keyring: &'a Keys) -> Seen<'a> {
    Seen { keyring, reader: context.reader() }
}

fn begin(context: &Context<'_>) -> Result<(), Refusal> {
    may_look(context)?;
    Query::read(&context.request.query, &[]).map(drop)
}
