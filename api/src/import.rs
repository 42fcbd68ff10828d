//! What `keyward migrate open` and `sys/import` say to each other.
//!
//! The command opens a snapshot of Vault or OpenBao and sends what is in it as [`Item`]s. The server compares each with what came
//! before from the same source and with what is here now, and answers with an [`Outcome`].

pub mod content;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use crate::Hidden;

/// Most items of one request.
pub const ITEMS_MAX: usize = 256;

/// What the server keeps of a source: a cluster of Vault or OpenBao.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Source {
    /// The Raft index of the last snapshot; 0 for file storage.
    pub index: u64,
    /// Mounts that stand at another path here, with a slash at the end of both.
    pub mounts: BTreeMap<String, String>,
    /// Policies that have another name here.
    pub policies: BTreeMap<String, String>,
}

/// `GET sys/import/<source>`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Known {
    /// `None` before its first snapshot.
    pub source: Option<Source>,
    /// The paths of all secrets engines and log-in methods that somebody enabled here.
    pub mounts: Vec<String>,
    /// The names of all ACL policies here.
    pub policies: BTreeSet<String>,
}

/// `POST sys/import/<source>`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Begin {
    /// What to keep.
    pub source: Source,
    /// The key that signs the long form of the source's tokens.
    pub token_key: Option<Hidden>,
}

/// `POST sys/import/<source>/items`. `C` is one of the types of [`content`], as JSON.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Batch<C> {
    /// The UUID that the mount of the items has at the source. Without one, their names are whole paths below `sys/`,
    /// `identity/` or `auth/token/`.
    pub mount: Option<String>,
    /// The same mount as it is sent: a dry run takes it for one that is not here yet.
    pub planned: Option<content::Mount>,
    /// Only say what would happen.
    pub dry_run: bool,
    /// In the order in which they take effect.
    pub items: Vec<Item<C>>,
}

/// One thing of the source.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Item<C> {
    /// Its path, which stays the same from snapshot to snapshot.
    pub name: String,
    /// `None`: the source no longer has it.
    pub content: Option<C>,
    /// Of a KV 2 secret: values by version, as JSON text. A value that is here already may be left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<(u64, Hidden)>,
    /// Whether another item with more of its values follows.
    #[serde(default)]
    pub more: bool,
    /// Whether it replaces what was made or changed here.
    #[serde(default)]
    pub overwrite: bool,
}

/// What became of an item.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Done {
    /// In one word.
    pub outcome: Outcome,
    /// Why it was refused, or what is different here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Whether it was refused, and an earlier snapshot brought it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated: bool,
}

impl Done {
    /// Of something that is not outdated.
    pub fn new(outcome: Outcome, note: Option<String>) -> Self {
        Self { outcome, note, outdated: false }
    }
}

/// See [`Done`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was not here.
    New,
    /// It changed at the source.
    Updated,
    /// The source no longer has it.
    Removed,
    /// Nothing is to do.
    Same,
    /// It was changed or removed here, and not at the source.
    Kept,
    /// It was changed or removed on both sides, and stays as it is here.
    Conflict,
    /// Something that did not come from this source has its name.
    Taken,
    /// It cannot be kept here.
    Refused,
}

/// `POST sys/import/<source>/names`: which items came before.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamesAsked {
    /// As in [`Batch`].
    pub mount: Option<String>,
    /// The `next` of the page before.
    pub after: Option<String>,
}

/// One page of them, in no order that means anything.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Names {
    /// As in [`Item`].
    pub names: Vec<String>,
    /// The path and the engine that their mount has here; `None` for fixed places, and where it is gone.
    pub mount: Option<(String, String)>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<String>,
}

/// The `data` of the response to a [`Batch`].
#[derive(Debug, Deserialize)]
pub struct BatchResult {
    /// One result per item, in the order of the request.
    pub items: Vec<Done>,
}
