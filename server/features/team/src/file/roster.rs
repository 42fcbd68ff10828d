//! The team that the server has, read once and indexed, so that the work for a file grows only with its size.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use keyward_api::team::Level;
use keyward_core::error::Refusal;
use keyward_core::identity::sender::Binding;
use keyward_core::identity::subjects::records::{Alias, Entity, GroupKind};
use keyward_core::pipeline::names::{self, Directory, Kind, Party};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::rules::active::ActiveRules;
use keyward_model::{Id, OrderBy as _, Timestamp};
use tokio::task::coop::consume_budget;

use crate::access::listed::{self, StoredEntry};
use crate::members;

/// The holder, the path and the name of the level, which together identify an entry.
pub(super) type EntryKey<'a> = (Id, &'a str, &'static str);

pub(super) struct Roster {
    pub(super) directory: Arc<Directory>,
    /// Sorted by name, without those who were removed.
    pub(super) parties: Vec<Known>,
    /// The entries in force, without those whose holder is gone.
    pub(super) entries: Vec<StoredEntry>,
    /// The entries of groups and entities that were deleted.
    pub(super) orphans: Vec<StoredEntry>,
    /// The rules from which they were read.
    pub(super) rules: Arc<ActiveRules>,
    pub(super) notes: Vec<String>,
    by_id: HashMap<Id, usize>,
    /// By the name in lower case.
    by_name: HashMap<String, Vec<usize>>,
    /// The last entity that had each name before a rename or a removal.
    former: HashMap<String, (Timestamp, Id)>,
}

/// A person, machine or group that exists.
pub(super) struct Known {
    /// A user or role without an entity has a random one.
    pub(super) id: Id,
    pub(super) party: Party,
    /// Whether a command for teams made it, so that a file may disable it.
    pub(super) is_managed: bool,
    /// Whether it is disabled because a file lacked it.
    pub(super) is_unlisted: bool,
    /// The words for an end that no file takes back, such as "is blocked".
    pub(super) end: Option<&'static str>,
}

impl Roster {
    /// It checks no right.
    pub(super) async fn load(worker: &Worker) -> Result<Self, Refusal> {
        let directory = Directory::load(worker).await?;
        let listing = directory.search(worker, "", None).await?;
        let rules = Arc::clone(&worker.tables()?.rules);
        let (entries, notes) = listed::in_force(worker).await?;
        let mut roster = Self {
            directory,
            parties: Vec::new(),
            entries,
            orphans: Vec::new(),
            rules,
            notes,
            by_id: HashMap::new(),
            by_name: HashMap::new(),
            former: HashMap::new(),
        };

        for (_, party) in listing.iter() {
            consume_budget().await;
            roster.add(worker, party)?;
        }

        let mut merged = HashMap::new();
        for entity in roster.directory.members.values().map(|member| &member.entity) {
            merged.extend(entity.merged.iter().map(|former| (*former, entity.id)));
            for name in &entity.history.names {
                let own = (entity.updated, entity.id);
                let last = roster.former.entry(name.to_lowercase()).or_insert(own);
                *last = own.max(*last);
            }
        }

        for entry in &mut roster.entries {
            entry.holder = merged.get(&entry.holder).copied().unwrap_or(entry.holder);
        }
        for entry in std::mem::take(&mut roster.entries) {
            if roster.by_id.contains_key(&entry.holder) {
                roster.entries.push(entry);
            } else if names::of_id(worker, entry.holder)?.is_none() {
                roster.orphans.push(entry);
            }
            consume_budget().await;
        }
        Ok(roster)
    }

    fn add(&mut self, worker: &Worker, party: &Party) -> Result<(), Refusal> {
        // A role of single sign-on is listed as a group, and can hold nothing.
        if party.kind == Kind::Group && party.id.is_none() {
            return Ok(());
        }

        let entity = party.id.and_then(|id| self.entity(id));
        let is_managed = entity.is_some_and(names::is_managed);
        let is_unlisted = party.disabled && entity.is_some_and(|entity| entity.history.is_unlisted);
        let end = if members::is_blocked(worker, party)? {
            Some("is offboarded or blocked")
        } else {
            (party.disabled && !is_unlisted).then_some("was disabled by hand")
        };

        let id = party.id.unwrap_or_else(|| Id::random(worker.app.barrier.entropy()));
        self.by_id.insert(id, self.parties.len());
        self.by_name.entry(party.name.to_lowercase()).or_default().push(self.parties.len());
        self.parties.push(Known { id, party: party.clone(), is_managed, is_unlisted, end });
        Ok(())
    }

    pub(super) fn get(&self, id: Id) -> Option<&Known> {
        self.by_id.get(&id).map(|at| &self.parties[*at])
    }

    pub(super) fn entity(&self, id: Id) -> Option<&Entity> {
        self.directory.members.get(&id).map(|member| &member.entity)
    }

    /// Whether each login of this entity must bind its token.
    pub(super) fn binds(&self, id: Id) -> bool {
        self.entity(id).and_then(|entity| entity.metadata.get(Binding::REQUIRED_KEY)).is_some_and(|it| it == "true")
    }

    /// Whether this is a group whose members no provider sets.
    pub(super) fn is_internal_group(&self, id: Id) -> bool {
        self.directory.groups.get(&id).is_some_and(|group| group.kind == GroupKind::Internal)
    }

    /// Whether this is somebody who has only logged in at a provider, where they may have chosen their name.
    fn is_named_by_provider(&self, known: &Known) -> bool {
        let Some(member) = self.directory.members.get(&known.id) else { return false };
        !known.is_managed && member.entity.name != known.party.name && member.aliases.iter().any(Alias::is_at_provider)
    }

    /// Those whom a name can mean. Somebody who has only logged in cannot make the name of a member or group ambiguous,
    /// nor take that of a member who was removed or renamed.
    pub(super) fn named(&self, name: &str, kind: Option<Kind>) -> Vec<&Known> {
        let mut found: Vec<_> = match name.strip_prefix("id:").and_then(Id::from_uuid) {
            Some(id) => self.get(id).into_iter().collect(),
            None => self.by_name.get(&name.to_lowercase()).into_iter().flatten().map(|at| &self.parties[*at]).collect(),
        };
        found.retain(|known| kind.is_none_or(|kind| known.party.kind == kind));
        if let Some(former) = self.once_named(name) {
            found.retain(|known| known.id == former || !self.is_named_by_provider(known));
        }

        let is_chosen = |known: &&Known| known.is_managed || known.party.kind == Kind::Group;
        if found.iter().any(is_chosen) {
            found.retain(is_chosen);
        }
        found
    }

    /// The name by which a file means only this party.
    pub(super) fn reference(&self, known: &Known) -> String {
        match self.named(&known.party.name, None).as_slice() {
            [only] if only.id == known.id => known.party.name.clone(),
            _ => known.party.reference(),
        }
    }

    /// The entity that last had a name which it has lost by a rename or a removal.
    pub(super) fn once_named(&self, name: &str) -> Option<Id> {
        self.former.get(&name.to_lowercase()).map(|(_, id)| *id)
    }

    /// The entries that were not borrowed. Several have one key only after a merge; the longest then comes first.
    pub(super) fn own_entries(&self) -> BTreeMap<EntryKey<'_>, Vec<&StoredEntry>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for entry in self.entries.iter().filter(|entry| !entry.is_borrowed) {
            all.entry(entry_key(entry.holder, entry.level, &entry.path)).or_default().push(entry);
        }
        for same in all.values_mut() {
            same.order_by(|one, other| {
                other.terms.until.unwrap_or(Timestamp::MAX).cmp(&one.terms.until.unwrap_or(Timestamp::MAX))
            });
        }
        all
    }

    /// All names, in lower case, that anybody has or had, or that a rule favours. The checks of a new name ask every
    /// auth method and every rule, so they are made only for these.
    pub(super) async fn names_in_use(&self, worker: &Worker) -> Result<HashSet<String>, Refusal> {
        let mut all: HashSet<_> = self.by_name.keys().chain(self.former.keys()).cloned().collect();
        for member in self.directory.members.values() {
            all.insert(member.entity.name.to_lowercase());
            for alias in &member.aliases {
                all.extend(alias.login_names().chain(alias.address()).map(str::to_lowercase));
            }
        }

        let tables = worker.tables()?;
        for mount in tables.mounts.iter() {
            consume_budget().await;
            if let Some(accounts) = names::accounts(mount) {
                all.extend((accounts.names)(worker, mount)?.iter().map(|name| name.to_lowercase()));
            }
        }
        for document in tables.rules.documents.values() {
            consume_budget().await;
            all.extend(names::favoured_names(document, &tables.rules));
        }
        Ok(all)
    }
}

pub(super) const fn entry_key(holder: Id, level: Level, path: &str) -> EntryKey<'_> {
    (holder, path, level.name())
}
