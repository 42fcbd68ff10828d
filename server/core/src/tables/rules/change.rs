//! Creates new versions of the rules.

use std::collections::BTreeMap;

use keyward_model::Table;
use keyward_state::Draft;
use sha2::{Digest as _, Sha256};

use super::active::ActiveRules;
use super::rows::{self, DocumentChange, DocumentEntry, Origin, Text, TextLocation, Version};
use super::{CHANGES_MAX, DOCUMENTS_MAX};
use crate::audit::record::ChangeHashes;
use crate::error::{Problem, Refusal};
use crate::rows::Rows;

/// A change to one document.
#[derive(Clone, Debug)]
pub enum Edit {
    /// Sets its text.
    Write(Text),
    /// Restores an earlier text.
    Restore(TextLocation),
    /// Removes it.
    Remove,
}

/// The author, origin and reason of a version.
#[derive(Clone, Debug)]
pub struct VersionInfo {
    /// The name of the caller who activates it.
    pub by: String,
    /// The draft or rollback that it comes from.
    pub origin: Origin,
    /// The stated reason, if any.
    pub reason: Option<String>,
}

/// Activates the version after `base`, with these edits. Edits that change nothing are omitted.
///
/// # Errors
/// `POLICY_VERSION_CONFLICT` if `base` is no longer active; too many documents.
pub fn apply(
    draft: &mut Draft<'_>,
    base: u64,
    edits: &BTreeMap<String, Edit>,
    info: &VersionInfo,
) -> Result<Version, Refusal> {
    let mut head = rows::head(draft)?;
    if head.version != base {
        return Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT));
    }

    head.version += 1;
    let mut changes = Vec::new();
    for (name, edit) in edits {
        let key = rows::key_of_document(draft.keyring(), name);
        let before = rows::records::<DocumentEntry>().get(draft, &key)?.map(|current| current.place);
        let at = u32::try_from(changes.len()).unwrap_or(u32::MAX);
        let after = match edit {
            Edit::Remove => None,
            Edit::Restore(location) => Some(location.clone()),
            Edit::Write(text) if is_stored(draft, before.as_ref(), text)? => before.clone(),
            Edit::Write(text) => Some(TextLocation { version: head.version, at, sha256: hash(text) }),
        };
        if before == after {
            continue;
        }

        match &after {
            None => draft.remove(Table::PolicySets, &key)?,
            Some(location) => {
                if let Edit::Write(text) = edit {
                    rows::records().put(draft, &rows::key_of_text(location), text)?;
                }
                rows::records().put(draft, &key, &DocumentEntry { name: name.clone(), place: location.clone() })?;
            }
        }

        head.documents = head.documents + usize::from(before.is_none()) - usize::from(after.is_none());
        changes.push(DocumentChange { name: name.clone(), before, after });
    }

    if changes.is_empty()
        && let Some(current) = rows::version(draft, base)?
    {
        return Ok(current);
    }
    if head.documents > DOCUMENTS_MAX {
        return Err(Refusal::explained(Problem::POLICY_INVALID, "there would be more than 20000 documents"));
    }

    let VersionInfo { by, origin, reason } = info.clone();
    let version = Version { number: head.version, at: draft.now(), by, origin, reason, changes };
    rows::records().put(draft, &rows::key_of_version(version.number), &version)?;
    rows::records().put(draft, rows::HEAD, &head)?;
    Ok(version)
}

/// The same words are a change if they now name an engine or entity that they did not.
fn is_stored(draft: &mut Draft<'_>, location: Option<&TextLocation>, text: &Text) -> Result<bool, Refusal> {
    let Some(location) = location.filter(|location| location.sha256 == hash(text)) else { return Ok(false) };
    Ok((text.engines.is_empty() && text.principals.is_empty()) || rows::text(draft, location)? == *text)
}

/// Returns the edits that roll version `from` back to version `to`.
///
/// # Errors
/// A version in between is missing, or a row cannot be read.
pub fn rollback_edits(rows: &mut impl Rows, from: u64, to: u64) -> Result<BTreeMap<String, Edit>, Refusal> {
    let mut edits = BTreeMap::new();
    for number in (to + 1..=from).rev() {
        let version =
            rows::version(rows, number)?.ok_or_else(|| Refusal::internal("a version of the rules is gone"))?;
        for DocumentChange { name, before, .. } in version.changes {
            edits.insert(name, before.map_or(Edit::Remove, Edit::Restore));
        }
    }
    Ok(edits)
}

/// Checks the names of documents that are to be changed, and how many they are.
///
/// # Errors
/// [`Problem::INVALID_FIELD`]
pub fn check<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> Result<(), Refusal> {
    let invalid = |text| Err(Refusal::explained(Problem::INVALID_FIELD, text));
    if names.len() == 0 || names.len() > CHANGES_MAX {
        return invalid("`changes` must have 1 to 1000 documents");
    }

    let mut seen = std::collections::BTreeSet::new();
    for name in names {
        if !is_name(name) {
            return invalid(
                "the name of a document is 1 to 64 of a-z, 0-9, `.`, `_` and `-`, and begins with a letter or digit",
            );
        }
        if !seen.insert(name) {
            return invalid("`changes` names a document twice");
        }
    }

    Ok(())
}

fn is_name(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-'))
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
}

impl Version {
    /// The hashes of what it changed.
    pub fn hashes(&self) -> ChangeHashes {
        let of = |side: fn(&DocumentChange) -> Option<&TextLocation>| {
            let texts = self.changes.iter().filter_map(|changed| Some((&*changed.name, &*side(changed)?.sha256)));
            sum(texts, self.changes.len())
        };
        ChangeHashes { before: of(|changed| changed.before.as_ref()), after: of(|changed| changed.after.as_ref()) }
    }
}

impl ChangeHashes {
    /// Computes the hashes of a pending change.
    pub fn of(edits: &BTreeMap<String, Edit>, base: &ActiveRules) -> Self {
        let before = edits.keys().filter_map(|name| Some((&**name, &*base.documents.get(name)?.location.sha256)));
        let after: Vec<_> = edits
            .iter()
            .filter_map(|(name, edit)| match edit {
                Edit::Write(text) => Some((&**name, hash(text))),
                Edit::Restore(location) => Some((&**name, location.sha256.clone())),
                Edit::Remove => None,
            })
            .collect();
        let after = after.iter().map(|(name, hash)| (*name, &**hash));
        Self { before: sum(before, edits.len()), after: sum(after, edits.len()) }
    }
}

/// SHA-256 of a text, in hex.
pub fn hash(text: &Text) -> String {
    hex::encode(Sha256::digest(text.document.text.as_bytes()))
}

/// The hash of `texts`, given by name and hash, of a change of `count` documents.
fn sum<'a>(mut texts: impl Iterator<Item = (&'a str, &'a str)>, count: usize) -> Option<[u8; 32]> {
    if count == 1 {
        return texts.next().and_then(|(_, hash)| hex::decode(hash).ok()?.try_into().ok());
    }
    let lines: String = texts.map(|(name, hash)| format!("{hash}  {name}\n")).collect();
    (!lines.is_empty()).then(|| Sha256::digest(lines.as_bytes()).into())
}
