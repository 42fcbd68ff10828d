//! One move of `current`, with the variables that it changed for readers. It has no value and no digest of one.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyward_model::{SecretBytes, Timestamp};
use keyward_wire::json::Raw;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::VariableChange;
use crate::Attribution;
use crate::keys::{each_member, is_kept, members};

/// The kind of command that moved `current`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Cause {
    /// A write or a copy of the whole secret.
    Write,
    /// A patch on Vault's path.
    Patch,
    /// An edit of variables.
    Edit,
    /// The promotion or the rollback of a rotation.
    Rotation,
    /// A move of the alias.
    Promotion,
    /// An edit that only takes back earlier changes. Format 18 has added it.
    Undo,
    /// An edit that only gives variables their values of earlier versions. Format 19 has added it.
    Rollback,
}

/// One move of `current`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Step {
    /// The version that readers had; 0 for none.
    pub(super) from: u64,
    /// The version that they got.
    pub(super) version: u64,
    pub(super) at: Timestamp,
    /// The log stores each caller once.
    #[serde(skip)]
    pub(super) by: Option<Arc<Attribution>>,
    pub(super) cause: Cause,
    /// If false, its entries may have changed earlier.
    pub(super) is_exact: bool,
    pub(super) listing: Listing,
    pub(super) entries: Vec<Entry>,
}

/// The variables that a step lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Listing {
    /// None: its versions must be compared.
    None,
    /// Those that changed.
    Changes,
    /// Those that an edit named, changed or not.
    Written,
    /// Those that have not changed again.
    LastChanges,
}

/// One variable of a step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: SmolStr,
    pub(super) effect: Effect,
    /// Unused. It keeps its place in the stored form.
    pub(super) is_generated: bool,
}

/// The difference that a step made to a variable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Effect {
    Added,
    Changed,
    Removed,
    /// It was written with the value that it had.
    Kept,
}

impl Cause {
    /// Returns the name used in responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Patch => "patch",
            Self::Edit => "edit",
            Self::Rotation => "rotation",
            Self::Promotion => "promotion",
            Self::Undo => "undo",
            Self::Rollback => "rollback",
        }
    }
}

impl Step {
    /// A move from one version to another, whose variables are not listed yet.
    pub fn new(from: u64, version: u64, at: Timestamp, cause: Cause, by: Option<Arc<Attribution>>) -> Self {
        Self { from, version, at, by, cause, is_exact: true, listing: Listing::None, entries: Vec::new() }
    }

    /// Lists the variables that differ between the values of its versions, and those that an edit has `written`.
    /// Without the `old` value, each variable may have changed.
    pub fn compare(&mut self, old: Option<&SecretBytes>, new: &[u8], written: Option<&[String]>) {
        self.listing = Listing::Changes;
        if old.is_none() && self.from > 0 {
            return self.list_all(new);
        }

        let named: BTreeSet<&str> = written.into_iter().flatten().map(String::as_str).collect();
        let mut old = each_member(old.map(|value| value.expose().as_slice()).unwrap_or_default()).peekable();
        let mut before = BTreeMap::new();
        let mut after = Vec::new();
        for (name, value) in each_member(new) {
            // Values are stored sorted, and most variables stay as they are. Those need no place in a map.
            before.extend(std::iter::from_fn(|| old.next_if(|(earlier, _)| **earlier < *name)));
            let is_same = |(earlier, text): &(Cow<'_, str>, Raw<'_>)| *earlier == name && text.text() == value.text();
            if named.contains(&*name) || old.next_if(is_same).is_none() {
                after.push((name, value));
            }
        }
        before.extend(old);

        for (name, value) in after {
            let effect = match before.remove(&name) {
                None => Effect::Added,
                Some(earlier) if !is_kept(Some(&earlier), Some(&value)) => Effect::Changed,
                Some(_) if named.contains(&*name) => Effect::Kept,
                Some(_) => continue,
            };
            self.entries.push(Entry::new(&name, effect));
        }
        self.entries.extend(before.keys().map(|name| Entry::new(name, Effect::Removed)));

        if written.is_some() {
            self.listing = Listing::Written;
        }
    }

    /// The names of the variables that it changed, if they are known.
    pub fn changed_names(&self) -> Option<BTreeSet<&str>> {
        let changes = self.entries.iter().filter(|entry| entry.is_change());
        (self.is_exact && self.listing != Listing::None).then(|| changes.map(|entry| entry.name.as_str()).collect())
    }

    /// Whether it lists every difference between its versions.
    pub(super) fn is_whole(&self) -> bool {
        self.is_exact && matches!(self.listing, Listing::Changes | Listing::Written)
    }

    /// Lists each variable of the `new` value as one that may have changed.
    pub(super) fn list_all(&mut self, new: &[u8]) {
        self.is_exact &= self.from == 0;
        self.entries.retain(|entry| entry.effect == Effect::Removed);
        self.entries.extend(members(new).keys().map(|name| Entry::new(name, Effect::Changed)));
    }

    pub(super) fn change_of(&self, name: &str, effect: Effect, last_version: u64) -> VariableChange {
        let Self { version, at, cause, is_exact, .. } = *self;
        VariableChange {
            name: name.to_owned(),
            is_removed: effect == Effect::Removed,
            is_added: effect == Effect::Added && is_exact,
            version,
            last_version,
            at,
            by: self.by.clone(),
            cause,
            is_rollback: version < self.from || (is_exact && cause == Cause::Rollback),
            is_exact,
        }
    }
}

impl Entry {
    fn new(name: &str, effect: Effect) -> Self {
        Self { name: name.into(), effect, is_generated: false }
    }

    pub(super) fn is_change(&self) -> bool {
        self.effect != Effect::Kept
    }
}
