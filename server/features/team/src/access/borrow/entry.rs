//! Writes and removes the entry of a request, in the command that answers the request.
//!
//! The entry has a document of its own. So it never replaces or shortens an entry that the person already has.

use std::collections::BTreeMap;

use keyward_api::team::for_purposes;
use keyward_approvals::{Person, State};
use keyward_cedar::{Document, Language};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::summary::{Parties, Sentence};
use keyward_core::tables::mounts;
use keyward_core::tables::rules::change::{self, Edit};
use keyward_core::tables::rules::rows::{self, DocumentEntry, Text};
use keyward_model::{Id, Timestamp};
use keyward_notifications::enqueue;
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

use super::Borrowing;
use crate::access::rule::{self, Rule};
use crate::access::target::Target;
use crate::access::{entries_of, version};

/// The most ended entries that are removed with a new one.
const ENDED_REMOVED_MAX: usize = 100;

/// The entry that an approval has written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct GivenEntry {
    pub(super) document: String,
    /// The hash of its text. A document that was edited is not the requester's to remove.
    sha256: String,
    pub(super) until: Timestamp,
}

/// A compiled entry that is not written yet.
pub(super) struct NewEntry<'t> {
    pub(super) given: GivenEntry,
    target: &'t Target,
    edits: BTreeMap<String, Edit>,
}

impl GivenEntry {
    pub(super) fn is_in_force(&self, state: &mut impl State) -> Result<bool, Refusal> {
        if self.until <= state.time() {
            return Ok(false);
        }
        let key = rows::key_of_document(state.keyring(), &self.document);
        let active = rows::records::<DocumentEntry>().get(state, &key)?;
        Ok(active.is_some_and(|active| active.place.sha256 == self.sha256))
    }
}

impl<'t> NewEntry<'t> {
    /// Call it outside a command, since it compiles the rule. The entry's time begins now.
    pub(super) async fn prepare(
        context: &Context<'_>,
        borrowing: &Borrowing,
        holder: Id,
        target: &'t Target,
    ) -> Result<Self, Refusal> {
        let mut edits = ended_entries(context, holder).await?;

        let until = borrowing.terms.end(context.worker.app.barrier.effective_now());
        let mut rule = Rule::new(holder, target, Some(until));
        rule.limit_to(&borrowing.terms.purposes);
        let name = rule::document_named_after(context.worker, &borrowing.id)?;
        let document = Document { name: name.clone(), language: Language::Json, text: rule.text()? };

        let tables = context.worker.tables()?;
        let scheme_of = |mount: &str| tables.mounts.scheme_in_rules(mount);
        let (text, _) = Text::of(&tables.rules.tenant, document, tables.rules.version + 1, &scheme_of)
            .map_err(|faults| Refusal::malformed(faults.first().map(|it| it.text.clone()).unwrap_or_default()))?;

        let given = GivenEntry { document: name.clone(), sha256: change::hash(&text), until };
        edits.insert(name, Edit::Write(text));
        Ok(Self { given, target, edits })
    }

    pub(super) fn write(
        &self,
        context: &Context<'_>,
        draft: &mut Draft<'_>,
        borrowing: &Borrowing,
        by: &Person,
    ) -> Result<(), Refusal> {
        // The rule was compiled for this mount, and must not apply to another of the same name.
        mounts::ensure_unchanged(draft, &self.target.mount)?;
        describe(context, draft, "give", borrowing, &self.given)?;
        activate(context, draft, borrowing, by, &self.edits, "Borrowed access is in force")
    }
}

/// Ends the access before its time.
pub(super) fn remove(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    borrowing: &Borrowing,
    by: &Person,
) -> Result<(), Refusal> {
    let Some(given) = &borrowing.entry else { return Ok(()) };
    describe(context, draft, "take from", borrowing, given)?;
    let edits = BTreeMap::from([(given.document.clone(), Edit::Remove)]);
    activate(context, draft, borrowing, by, &edits, "Borrowed access was ended early")
}

/// The removal of what the person borrowed before. A job must not do this, because each new version of the rules
/// changes what a rollback undoes.
async fn ended_entries(context: &Context<'_>, holder: Id) -> Result<BTreeMap<String, Edit>, Refusal> {
    let own = entries_of(context.worker, &format!("id:{holder}")).await?.entries;

    // An entry that `allow` made stays until an administrator removes it.
    let ended = own.into_iter().filter(|entry| entry.expired && entry.borrowed);
    Ok(ended.take(ENDED_REMOVED_MAX).map(|entry| (entry.document, Edit::Remove)).collect())
}

/// Says in the request's audit record who gains or loses what.
fn describe(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    verb: &str,
    borrowing: &Borrowing,
    given: &GivenEntry,
) -> Result<(), Refusal> {
    let terms = &borrowing.terms;
    let entity = borrowing.requester.entity.ok_or_else(|| Refusal::internal("a borrower has no entity"))?;
    let holder = Parties::new(context.worker, draft).holder(entity)?;
    let text = format!(
        "{verb} {holder} borrowed access to {}{} until {}: {}",
        terms.path,
        for_purposes(&terms.purposes),
        given.until.rfc3339(),
        terms.level.name()
    );
    context.update_audit(|audit| audit.sentences.push(Sentence::of_paths(text, vec![terms.path.clone()])));
    Ok(())
}

fn activate(
    context: &Context<'_>,
    draft: &mut Draft<'_>,
    borrowing: &Borrowing,
    by: &Person,
    edits: &BTreeMap<String, Edit>,
    title: &str,
) -> Result<(), Refusal> {
    let reason = format!("{title}: {}", borrowing.requester.short_name());
    let name = version::write(context, draft, edits, &borrowing.id, reason)?;
    enqueue(draft, &borrowing.notification("policy.activated", title).field("version", name).field("by", &by.name))
}
