//! Rules in force: texts in Cedar or JSON, kept with all their versions, the same on every node.
//!
//! A document is one named text. A change writes what it changes and a record of that: what it costs does not depend on how many
//! documents there are. The documents of the newest version decide, together with the guards that ship with the program.
//!
//! Reading order: [`rows`] (what is kept, and where), [`change`] (the next version), [`drafts`] (changes that wait), [`active`]
//! (what decides on this node), [`compiler`] (the queue for compiling), [`schemes`]
//! (mounts that rules name in another way).

pub mod rows;

pub mod change;

pub mod drafts;

pub mod active;

pub mod compiler;

pub mod schemes;

/// The format of the data from which on there are rules: each member decides by them then.
pub const FORMAT: u32 = 3;
/// Most documents.
pub const DOCUMENTS_MAX: usize = 20_000;
/// Most documents that one change touches.
pub const CHANGES_MAX: usize = 1000;
/// Most rules that the documents of one change expand to. Stored documents are not held to it.
pub const CHANGE_RULES_MAX: usize = 5000;
/// Most bytes that the documents of one change expand to. Stored documents are not held to it.
pub const CHANGE_BYTES_MAX: usize = 4 << 20;

