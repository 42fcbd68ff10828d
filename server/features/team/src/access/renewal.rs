//! Gives stored entries and the administrators' policy the rights that new ones have. An upgrade alone never does.

use keyward_api::routes::team::RENEW_ACCESS;
use keyward_api::team::{Entry, Level, Renewal};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::team::is_admin_policy_outdated;
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;
use tokio::task::coop::consume_budget;

use super::rule::{self, Rule, Selection};
use super::{RULES_PATH, draft, require_read};
use crate::admin_policy;
use crate::steps::Steps;

pub(crate) async fn renew(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mut steps = Steps::begin(context).await?;
    steps.require(Operation::Update, RULES_PATH)?;
    require_read(context)?;
    let all = rule::entries(context.worker, &Selection::All).await?;
    steps.notes.extend(all.notes);

    let mut entries = Vec::new();
    let mut changes = Vec::new();
    for (entry, renewed) in outdated(context, &all.entries).await? {
        let document = renewed.document_name(context)?;
        if context.worker.tables()?.rules.documents.contains_key(&document) {
            return Err(Refusal::malformed(rule::edited(&document)));
        }
        changes.push(draft::write(&document, renewed.text()?));
        changes.push(draft::remove(&entry.document));
        entries.push(Entry { document, ..entry.clone() });
    }

    // The policy comes first, because its wait for an approval is an error, which says that nothing has changed.
    let policy = admin_policy::renew(&steps).await?;
    let mut pending = None;
    if !changes.is_empty() {
        pending = draft::apply(&mut steps, &changes, "let the `write` entries rotate").await?;
    }
    respond(&RENEW_ACCESS, &Renewal { policy, entries, pending, notes: steps.notes })
}

/// Whether a renewal would change anything. It checks no right.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub async fn has_outdated_access(context: &Context<'_>) -> Result<bool, Refusal> {
    let all = rule::entries(context.worker, &Selection::All).await?;
    let has_outdated_entry = !outdated(context, &all.entries).await?.is_empty();
    Ok(has_outdated_entry || is_admin_policy_outdated(&*context.worker.tables()?))
}

/// The entries in force that give less than new ones, each with its new rule.
async fn outdated<'e>(context: &Context<'_>, entries: &'e [Entry]) -> Result<Vec<(&'e Entry, Rule)>, Refusal> {
    let tables = context.worker.tables()?;
    let mut found = Vec::new();
    for entry in entries.iter().filter(|entry| entry.level == Level::Write && !entry.expired) {
        let stored = Rule::stored(context.worker, &tables, &entry.document)?;
        found.extend(stored.and_then(|rule| rule.renewed(context.worker)).map(|renewed| (entry, renewed)));
        consume_budget().await;
    }
    Ok(found)
}
