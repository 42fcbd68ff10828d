//! What is kept of rules, and where it lies in its table.
//!
//! | row | key | body |
//! |---|---|---|
//! | number of the newest version | [`HEAD`] | [`Head`] |
//! | document | [`DOCUMENTS`], sealed name | [`Standing`]: where its text lies |
//! | text | [`TEXTS`], version, place in it | [`Text`] |
//! | version | [`VERSIONS`], its number | [`Version`] |
//! | draft | [`DRAFTS`], its id | [`Proposal`](super::drafts::Proposal) |
//!
//! Texts and versions never change, so that any version can be put in force again.

use std::collections::BTreeMap;

use keyward_cedar::Document;
use keyward_crypto::Keyring;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::{Columns, Draft, Opened};
use keyward_storage::Reader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Refusal;

/// The key of the row that says which version is the newest.
pub const HEAD: &[u8; 16] = b"cedar-rules-head";
/// Under which the names of documents are sealed.
pub const DOCUMENTS: Id = Id(*b"cedar-rule-names");
/// What the keys of texts begin with.
pub const TEXTS: &[u8; 16] = b"cedar-rule-texts";
/// What the keys of versions begin with.
pub const VERSIONS: &[u8; 16] = b"cedar-rules-vers";
/// What the keys of drafts begin with.
pub const DRAFTS: &[u8; 16] = b"cedar-rule-draft";

/// The newest version, which is in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Head {
    /// Its number.
    pub version: u64,
    /// How many documents it has.
    pub documents: usize,
}

/// Where a text lies, and its hash.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Place {
    /// The version that brought it.
    pub version: u64,
    /// Which one of that version's.
    pub at: u32,
    /// SHA-256 of the text, in hex.
    pub sha256: String,
}

/// A document in force.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Standing {
    /// Its name.
    pub name: String,
    /// Where its text lies.
    pub place: Place,
}

/// A text as it was given, with what its short names meant then: it is read in the same way on each node, and after a change of
/// mounts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Text {
    /// The document.
    pub document: Document,
    /// The schemes of the mounts that it names.
    pub mounts: BTreeMap<String, String>,
}

/// What one change did.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Version {
    /// From 1.
    pub number: u64,
    /// When it was put in force.
    pub at: Timestamp,
    /// The name of who did that.
    pub by: String,
    /// Where it came from.
    pub origin: Origin,
    /// Why, if that was said.
    pub reason: Option<String>,
    /// The documents that differ from the version before, by name.
    pub changes: Vec<Changed>,
}

/// Where a version came from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A draft with this id.
    Draft(String),
    /// An older version, with this number.
    Rollback(u64),
}

/// A document that a version changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Changed {
    /// Its name.
    pub name: String,
    /// Its text before; `None` if there was no such document.
    pub before: Option<Place>,
    /// Its text since; `None` if it was removed.
    pub after: Option<Place>,
}

/// Rows of rules, as a request or a decision sees them.
pub trait Rows {
    /// The row with this key, opened.
    ///
    /// # Errors
    /// It cannot be read or does not open.
    fn row(&mut self, key: &[u8]) -> Result<Option<Opened>, Refusal>;
}

impl Rows for Draft<'_> {
    fn row(&mut self, key: &[u8]) -> Result<Option<Opened>, Refusal> {
        Ok(self.get(Table::PolicySets, key)?)
    }
}

/// The state as one thread reads it.
pub struct Seen<'a> {
    /// Opens the rows.
    pub keyring: &'a Keyring,
    /// Sees one state.
    pub reader: &'a Reader,
}

impl Rows for Seen<'_> {
    fn row(&mut self, key: &[u8]) -> Result<Option<Opened>, Refusal> {
        let row = self.reader.row(Table::PolicySets, key).map_err(storage)?;
        Ok(row.map(|row| open(self.keyring, Table::PolicySets, &row)).transpose()?)
    }
}

impl Seen<'_> {
    /// At most `limit` rows whose key begins so and comes after `after`, by key, with their keys.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn below<T: DeserializeOwned>(
        &self,
        prefix: &[u8; 16],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<T>, Refusal> {
        let rows = self.reader.children(Table::PolicySets, prefix, after, limit).map_err(storage)?;
        rows.iter().map(|row| decode(&open(self.keyring, Table::PolicySets, row)?)).collect()
    }
}

impl std::fmt::Debug for Seen<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Seen").finish_non_exhaustive()
    }
}

/// The newest version; number 0 without documents before the first.
///
/// # Errors
/// The row cannot be read.
pub fn head(rows: &mut impl Rows) -> Result<Head, Refusal> {
    Ok(get(rows, HEAD)?.unwrap_or(Head { version: 0, documents: 0 }))
}

/// A version by its number.
///
/// # Errors
/// The row cannot be read.
pub fn version(rows: &mut impl Rows, number: u64) -> Result<Option<Version>, Refusal> {
    get(rows, &key_of_version(number))
}

/// The text that lies there.
///
/// # Errors
/// The row cannot be read.
pub fn text(rows: &mut impl Rows, place: &Place) -> Result<Text, Refusal> {
    get(rows, &key_of_text(place))?.ok_or_else(|| Refusal::internal("a document whose text is gone"))
}

/// The document in force with this name.
///
/// # Errors
/// The row cannot be read.
pub fn standing(seen: &mut Seen<'_>, name: &str) -> Result<Option<Standing>, Refusal> {
    let key = key_of_document(seen.keyring, name);
    get(seen, &key)
}

/// The row with this key.
///
/// # Errors
/// It cannot be read.
pub fn get<T: DeserializeOwned>(rows: &mut impl Rows, key: &[u8]) -> Result<Option<T>, Refusal> {
    rows.row(key)?.map(|opened| decode(&opened)).transpose()
}

/// Puts a row in place.
///
/// # Errors
/// Its predecessor cannot be read.
pub fn put(draft: &mut Draft<'_>, key: &[u8], row: &impl Serialize, due: Option<i64>) -> Result<(), Refusal> {
    let body = serde_json::to_vec(row).map_err(|error| Refusal::internal(error.to_string()))?;
    Ok(draft.put(Table::PolicySets, key, Columns { due, ..Columns::default() }, &body)?)
}

/// The key of a document.
pub fn key_of_document(keyring: &Keyring, name: &str) -> Vec<u8> {
    keyring.names().key(DOCUMENTS, name.as_bytes())
}

/// The key of a text.
pub fn key_of_text(place: &Place) -> Vec<u8> {
    [TEXTS.as_slice(), &place.version.to_be_bytes(), &place.at.to_be_bytes()].concat()
}

/// The key of a version.
pub fn key_of_version(number: u64) -> Vec<u8> {
    [VERSIONS.as_slice(), &number.to_be_bytes()].concat()
}

fn decode<T: DeserializeOwned>(opened: &Opened) -> Result<T, Refusal> {
    serde_json::from_slice(opened.body.expose()).map_err(|error| Refusal::damaged("row of rules", error))
}
