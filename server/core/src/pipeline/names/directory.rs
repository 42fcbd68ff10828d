//! All entities and groups, read in one pass for the questions that concern everybody.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use keyward_model::{Id, OrderBy as _, Table};
use keyward_state::draft::open;
use tokio::task::coop::consume_budget;

use super::party::is_generated;
use super::{KIND_KEY, Kind, Login, Party, accounts};
use crate::error::Refusal;
use crate::identity::subjects::ancestors;
use crate::identity::subjects::identity::Identity;
use crate::identity::subjects::records::{Alias, Entity, Group};
use crate::identity::subjects::rows::{ALIASES, ENTITIES, ENTITY_MEMBERS, GROUP_MEMBERS, GROUPS};
use crate::identity::token::{Session, Token};
use crate::rows::{Applied, RowWalk, Rows, decode};
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// The rows that a search by address or former name holds at once.
const BATCH: usize = 256;
/// The most entities of a directory that stays in memory until the next change. Each takes about a kilobyte.
const CACHED_ENTITIES_MAX: usize = 50_000;

/// The identity store. A change during the pass may be missing.
#[derive(Default)]
pub struct Directory {
    /// The entities, by id.
    pub members: HashMap<Id, Member>,
    /// The groups, by id.
    pub groups: HashMap<Id, Group>,
    parents: HashMap<Id, Vec<Id>>,
    generation: u64,
    /// Kept for its further pages.
    last_search: ArcSwapOption<Search>,
}

struct Search {
    /// The text, the kind, and the generations of the mounts and their accounts.
    inputs: (String, Option<Kind>, [u64; 2]),
    found: Listing,
}

/// Parties, sorted by the cursor that each comes with.
pub type Listing = Arc<[(String, Party)]>;

/// Sorts parties by name.
pub fn listing(parties: Vec<Party>) -> Listing {
    let with_cursor = |party: Party| (format!("{} {}", party.name.to_lowercase(), party.reference()), party);
    let mut all: Vec<_> = parties.into_iter().map(with_cursor).collect();
    all.order_by(|one, other| one.0.cmp(&other.0));
    all.into()
}

/// An entity with its aliases.
pub struct Member {
    /// The entity.
    pub entity: Entity,
    /// Its aliases.
    pub aliases: Vec<Alias>,
}

#[derive(Default)]
struct Cache(ArcSwapOption<Directory>);

impl Directory {
    /// Reads the identity store, unless it is unchanged since the last call.
    pub async fn load(worker: &Worker) -> Result<Arc<Self>, Refusal> {
        let cache = worker.app.state::<Cache>();

        // Read first, so that a concurrent change makes the result look stale, never wrongly fresh.
        let generation = worker.app.barrier.generations().of(Table::Subjects);
        if let Some(cached) = cache.0.load_full().filter(|cached| cached.generation == generation) {
            return Ok(cached);
        }

        let mut all = Self { generation, ..Self::default() };
        for prefix in [ENTITIES, ALIASES, GROUPS, ENTITY_MEMBERS, GROUP_MEMBERS] {
            let mut rows = RowWalk::new(worker, Table::Subjects, &prefix.0, |keys, row| {
                Ok((open(keys, Table::Subjects, &row)?.body, row.key))
            });
            while let Some((body, key)) = rows.next().await? {
                all.add(&key, body.expose())?;
            }
        }

        let all = Arc::new(all);
        cache.0.store((all.members.len() <= CACHED_ENTITIES_MAX).then(|| Arc::clone(&all)));

        // A seal since the last row must not leave names in memory.
        worker.app.barrier.keyring().inspect_err(|_| cache.on_seal())?;
        Ok(all)
    }

    /// The groups of which an entity or group is a direct member.
    pub fn parents(&self, id: Id) -> &[Id] {
        self.parents.get(&id).map(Vec::as_slice).unwrap_or_default()
    }

    /// Like [`of_id`](super::of_id), without reading the entity or group again.
    pub fn party(&self, worker: &Worker, id: Id) -> Result<Option<Party>, Refusal> {
        if let Some(Member { entity, aliases }) = self.members.get(&id) {
            return Party::of_entity(worker, entity, aliases).map(Some);
        }
        match self.groups.get(&id) {
            Some(group) => Ok(Some(Party::of_group(group))),
            None => super::of_id(worker, id),
        }
    }

    /// A session for a hypothetical request. Its identity is read again only if the identity store has changed.
    pub fn session(&self, worker: &Worker, token: Token) -> Result<Session, Refusal> {
        let session = Session::new([0; 32], token, Vec::new());
        let token = &session.token;
        let Some(Member { entity, aliases }) = token.entity.and_then(|id| self.members.get(&id)) else {
            return Ok(session);
        };

        let ancestors = ancestors::all(entity.id, |of| Ok::<_, Refusal>(self.parents(of).to_vec()))?;
        let groups: Option<Vec<Group>> = ancestors.iter().map(|id| self.groups.get(id).cloned()).collect();
        // Otherwise the alias may belong to another entity, which can block the token.
        let has_own_alias = token.login.as_ref().is_none_or(|login| {
            aliases.iter().any(|alias| alias.place.mount == login.mount && alias.place.name == login.alias)
        });

        if let Some(groups) = groups.filter(|_| has_own_alias && !entity.disabled) {
            let mut identity = Identity::new(entity.clone(), aliases.clone(), groups);
            identity.use_login_metadata(&worker.tables()?.mounts, token);
            session.identity.store(Some(Arc::new((self.generation, worker.share_identity(entity.id, identity)))));
        }
        Ok(session)
    }

    /// The parties that have the text in one of their names, in any case. Includes the accounts without an entity.
    pub async fn search(&self, worker: &Worker, text: &str, kind: Option<Kind>) -> Result<Listing, Refusal> {
        let generations = [Table::Mounts, Table::Entries].map(|table| worker.app.barrier.generations().of(table));
        let inputs = (text.to_owned(), kind, generations);
        if let Some(last) = self.last_search.load_full().filter(|last| last.inputs == inputs) {
            return Ok(Arc::clone(&last.found));
        }

        let mut parties = self.candidates(worker, text, kind).await?;
        parties.retain(|party| !party.removed && kind.is_none_or(|kind| party.kind == kind));
        let found = listing(parties);
        self.last_search.store(Some(Arc::new(Search { inputs, found: Arc::clone(&found) })));
        Ok(found)
    }

    /// Leaves out the parties of another kind only where that saves reading their accounts.
    async fn candidates(&self, worker: &Worker, text: &str, kind: Option<Kind>) -> Result<Vec<Party>, Refusal> {
        let wanted = text.to_lowercase();
        let matches = |name: &str| name.to_lowercase().contains(&wanted);
        let mut found: Vec<_> = self.groups.values().filter(|it| matches(&it.name)).map(Party::of_group).collect();
        let wants_machines = kind.is_none_or(|kind| kind == Kind::Machine);

        let mut known = HashSet::new();
        for Member { entity, aliases } in self.members.values() {
            consume_budget().await;
            known.extend(aliases.iter().map(|alias| (alias.place.mount, alias.place.name.clone())));
            if !wants_machines && entity.metadata.get(KIND_KEY).is_some_and(|stated| stated == "machine") {
                continue;
            }

            let mut logins = aliases.iter().flat_map(|alias| alias.login_names().chain(alias.email.as_deref()));
            let name = super::display_name(entity, aliases);
            if logins.any(matches) || entity.name == text || matches(&name) {
                found.push(Party::of_entity(worker, entity, aliases)?);
            } else if is_generated(&name) {
                found.extend(Some(Party::of_entity(worker, entity, aliases)?).filter(|party| matches(&party.name)));
            }
        }

        let tables = worker.tables()?;
        for mount in tables.mounts.iter() {
            let Some(accounts) = accounts(mount).filter(|accounts| accounts.obstacle.is_none()) else { continue };
            if !wants_machines && !mount.admits_people() {
                continue;
            }

            for name in (accounts.names)(worker, mount)? {
                consume_budget().await;
                if matches(&name)
                    && !known.contains(&(mount.id, name.clone()))
                    && let Some(login) = Login::of_account(worker, mount, &name)?
                    && login.alias.clone().is_none_or(|alias| !known.contains(&(mount.id, alias)))
                {
                    found.extend(Some(Party::of_login(worker, login)?).filter(|party| party.id.is_none()));
                }
            }
        }
        Ok(found)
    }

    fn add(&mut self, key: &[u8], body: &[u8]) -> Result<(), Refusal> {
        let ids: Vec<Id> = key.as_chunks().0.iter().copied().map(Id).collect();
        match ids[..] {
            [ENTITIES, id] => drop(self.members.insert(id, Member { entity: decode(body)?, aliases: Vec::new() })),
            [GROUPS, id] => drop(self.groups.insert(id, decode(body)?)),
            [_, group, member] => self.parents.entry(member).or_default().push(group),
            _ => {
                let alias: Alias = decode(body)?;
                if let Some(member) = self.members.get_mut(&alias.entity) {
                    member.aliases.reserve_exact(1);
                    member.aliases.push(alias);
                }
            }
        }

        Ok(())
    }
}

/// Addresses have no index, so this reads all aliases unless the directory is in memory.
pub(super) fn entities_with_email(worker: &Worker, address: &str) -> Result<BTreeSet<Id>, Refusal> {
    let generation = worker.app.barrier.generations().of(Table::Subjects);
    if let Some(cached) = worker.app.state::<Cache>().0.load_full().filter(|cached| cached.generation == generation) {
        let has_address = |alias: &&Alias| alias.email.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(address));
        let aliases = cached.members.values().flat_map(|member| &member.aliases);
        return Ok(aliases.filter(has_address).map(|alias| alias.entity).collect());
    }

    let mut found = BTreeSet::new();
    let mut visit = |_: &[u8], body: &[u8]| -> Result<(), Refusal> {
        if body.contains(&b'@') {
            let alias: Alias = decode(body)?;
            found.extend(alias.email.is_some_and(|own| own.eq_ignore_ascii_case(address)).then_some(alias.entity));
        }
        Ok(())
    };
    let mut after = None;
    while read_batch(worker, ALIASES, &mut after, &mut visit)? {}
    Ok(found)
}

/// The names of roles have no index among the aliases, so this reads them all.
pub(super) fn entities_with_approle(worker: &Worker, name: &str) -> Result<BTreeSet<Id>, Refusal> {
    let mut found = BTreeSet::new();
    let mut visit = |_: &[u8], body: &[u8]| -> Result<(), Refusal> {
        let alias: Alias = decode(body)?;
        found.extend(alias.approle_name().is_some_and(|own| own.eq_ignore_ascii_case(name)).then_some(alias.entity));
        Ok(())
    };

    let mut after = None;
    while read_batch(worker, ALIASES, &mut after, &mut visit)? {}
    Ok(found)
}

/// Former names have no index, so this reads all entities.
pub(super) fn entities_once_named(worker: &Worker, name: &str) -> Result<Vec<Id>, Refusal> {
    let mut found = Vec::new();
    let mut visit = |_: &[u8], body: &[u8]| -> Result<(), Refusal> {
        let entity: Entity = decode(body)?;
        if entity.history.names.iter().any(|former| former.eq_ignore_ascii_case(name)) {
            found.push(entity.id);
        }
        Ok(())
    };

    let mut after = None;
    while read_batch(worker, ENTITIES, &mut after, &mut visit)? {}
    Ok(found)
}

/// Visits the keys and bodies of the next rows. Returns whether more may follow.
fn read_batch(
    worker: &Worker,
    prefix: Id,
    after: &mut Option<Vec<u8>>,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Refusal>,
) -> Result<bool, Refusal> {
    let page = Applied::of(worker)?.page(Table::Subjects, &prefix.0, after.as_deref(), BATCH)?;
    for (key, body) in &page {
        visit(key, body.expose())?;
    }
    *after = page.last().map(|(key, _)| key.clone());
    Ok(page.len() == BATCH)
}

impl NodeState for Cache {
    fn on_seal(&self) {
        self.0.store(None);
    }

    fn on_row_change(&self, table: Table, _: &[u8]) {
        if table == Table::Subjects {
            self.on_seal();
        }
    }

    fn on_snapshot(&self) {
        self.on_seal();
    }
}
