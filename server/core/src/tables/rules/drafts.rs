//! Drafts: rule changes that await activation.

use keyward_cedar::Document;
use keyward_model::event::Ulid;
use keyward_model::{Table, Timestamp};
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

use super::rows::{self, DRAFTS};
use super::{change, shadow};
use crate::error::{Problem, Refusal};
use crate::rows::Rows;

/// Most drafts at once.
const DRAFTS_MAX: usize = 100;
/// Age in seconds after which a draft may be evicted for a new one.
const EVICTABLE_AFTER_S: i64 = 7 * 86_400;
/// The prefix of draft ids.
pub const PREFIX: &str = "pd_";

/// A draft.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// `pd_…`
    pub id: String,
    /// The version that it was written for.
    pub base_version: u64,
    /// Creation time.
    pub created: Timestamp,
    /// The author's name.
    pub by: String,
    /// The proposed changes.
    pub changes: Vec<ProposedChange>,
}

/// A proposed change to one document.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProposedChange {
    /// Writes this document.
    Write(Document),
    /// Removes the document with this name.
    Remove(String),
}

impl ProposedChange {
    /// The document's name.
    pub fn name(&self) -> &str {
        match self {
            Self::Write(document) => &document.name,
            Self::Remove(name) => name,
        }
    }
}

/// Stores a draft. At the limit, the oldest is evicted if it is over a week old.
///
/// # Errors
/// There are too many.
pub fn add(
    draft: &mut Draft<'_>,
    base_version: u64,
    by: &str,
    changes: Vec<ProposedChange>,
) -> Result<Proposal, Refusal> {
    change::check(changes.iter().map(ProposedChange::name))?;

    let keys = draft.keys_below(Table::PolicySets, DRAFTS, None, DRAFTS_MAX)?;
    if keys.len() == DRAFTS_MAX {
        let oldest = keys.first().map(|key| rows::records::<Proposal>().get(draft, key)).transpose()?.flatten();
        match oldest.filter(|oldest| oldest.created.plus_seconds(EVICTABLE_AFTER_S) < draft.now()) {
            Some(oldest) => remove(draft, &oldest.id)?,
            None => {
                return Err(Refusal::explained(
                    Problem::INVALID_FIELD,
                    "100 drafts are already pending: withdraw some",
                ));
            }
        }
    }

    let id = Ulid::new(draft.now(), draft.entropy()).text();
    let id = format!("{PREFIX}{}", String::from_utf8_lossy(&id));
    let proposal = Proposal { id, base_version, created: draft.now(), by: by.to_owned(), changes };
    rows::records().put(draft, &key(&proposal.id), &proposal)?;
    Ok(proposal)
}

/// Replaces the content of a draft.
///
/// # Errors
/// There is no such draft; the names of the documents are invalid.
pub fn replace(
    draft: &mut Draft<'_>,
    id: &str,
    base_version: u64,
    changes: Vec<ProposedChange>,
) -> Result<Proposal, Refusal> {
    change::check(changes.iter().map(ProposedChange::name))?;
    let proposal = Proposal { base_version, changes, ..find(draft, id)? };
    rows::records().put(draft, &key(id), &proposal)?;
    Ok(proposal)
}

/// Whether a draft exists.
///
/// # Errors
/// The row cannot be read.
pub fn exists(draft: &mut Draft<'_>, id: &str) -> Result<bool, Refusal> {
    Ok(draft.exists(Table::PolicySets, &key(id))?)
}

/// The draft with this id.
///
/// # Errors
/// There is none; the row cannot be read.
pub fn find(rows: &mut impl Rows, id: &str) -> Result<Proposal, Refusal> {
    let well_formed = id.starts_with(PREFIX) && id.len() == PREFIX.len() + 26;
    let found = if well_formed { rows::records().get(rows, &key(id))? } else { None };
    found.ok_or(Refusal::Problem(Problem::POLICY_NOT_FOUND))
}

/// Removes a draft.
///
/// # Errors
/// The row cannot be read.
pub fn remove(draft: &mut Draft<'_>, id: &str) -> Result<(), Refusal> {
    shadow::end(draft, id)?;
    Ok(draft.remove(Table::PolicySets, &key(id))?)
}

fn key(id: &str) -> Vec<u8> {
    [DRAFTS.as_slice(), id.as_bytes()].concat()
}
