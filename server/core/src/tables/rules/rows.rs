//! The stored types and row layout of rules.
//!
//! | row | key | body |
//! |---|---|---|
//! | number of the newest version | [`HEAD`] | [`Head`] |
//! | document | [`DOCUMENTS`], sealed name | [`DocumentEntry`]: the location of its text |
//! | text | [`TEXTS`], version, index in it | [`Text`] |
//! | version | [`VERSIONS`], its number | [`Version`] |
//! | draft | [`DRAFTS`], its id | [`Proposal`](super::drafts::Proposal) |
//!
//! Texts and versions never change, so that any version can be activated again.

use std::collections::BTreeMap;

use keyward_cedar::{Bindings, Document};
use keyward_crypto::Keyring;
use keyward_model::{Id, Table, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::Refusal;
use crate::rows::{Records, Rows, StateView};

/// The key of the row with the newest version number.
pub const HEAD: &[u8; 16] = b"cedar-rules-head";
/// Namespace of encrypted document names.
pub const DOCUMENTS: Id = Id(*b"cedar-rule-names");
/// Key prefix of texts.
pub const TEXTS: &[u8; 16] = b"cedar-rule-texts";
/// Key prefix of versions.
pub const VERSIONS: &[u8; 16] = b"cedar-rules-vers";
/// Key prefix of drafts.
pub const DRAFTS: &[u8; 16] = b"cedar-rule-draft";

/// The newest version, which is the active one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Head {
    /// Its number.
    pub version: u64,
    /// How many documents it has.
    pub documents: usize,
}

/// The location and hash of a text.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TextLocation {
    /// The version that added it.
    pub version: u64,
    /// Its index within that version.
    pub at: u32,
    /// SHA-256 of the text, in hex.
    pub sha256: String,
}

/// The entry of an active document.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DocumentEntry {
    /// Its name.
    pub name: String,
    /// The location of its text.
    pub place: TextLocation,
}

/// A submitted text with the mount schemes of that time, so that it compiles identically on every node and after mounts
/// change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Text {
    /// The document.
    pub document: Document,
    /// The schemes of the mounts that it names.
    pub mounts: BTreeMap<String, String>,
    /// The engines that it names, that rules knew at that time, and that rules of format 12 did not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub engines: Vec<String>,
    /// The entities and groups that it names by id, or by a name that was bound to one.
    #[serde(default, skip_serializing_if = "Bindings::is_empty")]
    pub principals: Bindings,
}

/// The record of one change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Version {
    /// From 1.
    pub number: u64,
    /// When it was activated.
    pub at: Timestamp,
    /// The name of the caller who activated it.
    pub by: String,
    /// Where it came from.
    pub origin: Origin,
    /// The stated reason, if any.
    pub reason: Option<String>,
    /// The documents that differ from the version before, by name.
    pub changes: Vec<DocumentChange>,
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
pub struct DocumentChange {
    /// Its name.
    pub name: String,
    /// Its text before; `None` if there was no such document.
    pub before: Option<TextLocation>,
    /// Its text since; `None` if it was removed.
    pub after: Option<TextLocation>,
}

/// The newest version; number 0 without documents before the first.
///
/// # Errors
/// The row cannot be read.
pub fn head(rows: &mut impl Rows) -> Result<Head, Refusal> {
    Ok(records().get(rows, HEAD)?.unwrap_or(Head { version: 0, documents: 0 }))
}

/// A version by its number.
///
/// # Errors
/// The row cannot be read.
pub fn version(rows: &mut impl Rows, number: u64) -> Result<Option<Version>, Refusal> {
    records().get(rows, &key_of_version(number))
}

/// Returns the text at `location`.
///
/// # Errors
/// The row cannot be read.
pub fn text(rows: &mut impl Rows, place: &TextLocation) -> Result<Text, Refusal> {
    records().get(rows, &key_of_text(place))?.ok_or_else(|| Refusal::internal("a document whose text is gone"))
}

/// Returns the active document with this name.
///
/// # Errors
/// The row cannot be read.
pub fn document_entry(view: &mut StateView<'_>, name: &str) -> Result<Option<DocumentEntry>, Refusal> {
    let key = key_of_document(view.keyring, name);
    records().get(view, &key)
}

/// The rows of rules that have the type `T`.
pub const fn records<T>() -> Records<T> {
    Records::new(Table::PolicySets)
}

/// The key of a document.
pub fn key_of_document(keyring: &Keyring, name: &str) -> Vec<u8> {
    keyring.names().key(DOCUMENTS, name.as_bytes())
}

/// The key of a text.
pub fn key_of_text(place: &TextLocation) -> Vec<u8> {
    [TEXTS.as_slice(), &place.version.to_be_bytes(), &place.at.to_be_bytes()].concat()
}

/// The key of a version.
pub fn key_of_version(number: u64) -> Vec<u8> {
    [VERSIONS.as_slice(), &number.to_be_bytes()].concat()
}
