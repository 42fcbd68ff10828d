//! Whether a team has enough approvers to work with approvals on.
//!
//! `people` lists the accounts of the login methods, and works out from their policies who could approve. Accounts of
//! one person count once. A note records that one person set another's credentials, and keeps the two from approving
//! each other. There is a shortage if some approver could not get enough approvals for a change of their own.

use std::collections::BTreeSet;

use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::rows::{self as subjects, AliasKind, Rows as _};
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::policies;
use keyward_model::{Id, Table, Timestamp};
use keyward_policy::{AclRequest, Operation, Subject, sanitize_policies};
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

use crate::administration::{self, Note, Target};
use crate::approver::CHANGES_PATH;
use crate::independence::{self, Dependence, Identities};
use crate::person::{Login, Origin, Person};
use crate::settings::Settings;

/// The most accounts of one auth method among which approvers are counted.
const ACCOUNTS_MAX: usize = 5000;
/// The most approvers who are compared with each other. Further ones are not counted.
const APPROVERS_MAX: usize = 50;
/// The accounts that are examined before yielding to other requests.
const BATCH: usize = 16;

/// The number of persons who could approve a request when it was made, if they were fewer than it would need.
///
/// It is stored with the request, so that removing an approver who hesitates does not put that request into force.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct QuorumLimit(Option<u32>);

/// The persons who could approve one request together.
#[derive(Debug, Default)]
pub struct Available {
    /// Their number.
    pub count: u32,
    /// A note that keeps a further person from approving.
    pub obstacle: Option<Box<Note>>,
}

impl QuorumLimit {
    /// The limit for a change of `author` that would need `wanted` approvals.
    ///
    /// # Errors
    /// A row cannot be read.
    pub async fn of(worker: &Worker, author: &Person, wanted: u32) -> Result<Self, Refusal> {
        if wanted <= Settings::of(worker)?.approvals {
            return Ok(Self(None));
        }

        // Only a list that has all approvers shows that there are too few.
        let (approvers, is_complete) = people(worker, Some(CHANGES_PATH)).await?;
        if approvers.is_empty() || !is_complete {
            return Ok(Self(None));
        }
        let count = Available::among(worker, author, &approvers, wanted)?.count;
        Ok(Self((count < wanted).then_some(count)))
    }

    /// The approvals that the request needs. They are never fewer than the team has set, because one administrator can
    /// remove approvers alone.
    pub fn apply(self, wanted: u32, settings: &Settings) -> u32 {
        wanted.min(self.0.unwrap_or(wanted)).max(settings.approvals)
    }
}

impl Available {
    /// Counts up to `wanted` candidates who are independent of `author` and of each other.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn among(worker: &Worker, author: &Person, candidates: &[Person], wanted: u32) -> Result<Self, Refusal> {
        let mut state = Applied::of(worker)?;
        let notes = administration::in_force(&mut state)?;
        let mut found = Self::default();
        let mut chosen = vec![author];

        'candidates: for candidate in candidates {
            if found.count >= wanted {
                break;
            }

            for other in &chosen {
                let Some(dependence) = independence::given(&notes, &mut state, other, candidate)? else { continue };
                if let Dependence::Administered(note) = dependence {
                    found.obstacle = Some(note);
                }
                continue 'candidates;
            }

            if !worker.blocks(&candidate.origins(), Timestamp::MAX)? {
                chosen.push(candidate);
                found.count += 1;
            }
        }
        Ok(found)
    }
}

/// Returns a warning if too few persons could approve. Each of them may also be the author, so one more is needed.
///
/// # Errors
/// A row cannot be read.
pub(crate) async fn shortage(worker: &Worker, approvals: u32) -> Result<Option<String>, Refusal> {
    shortage_among(worker, approvers(worker).await?, approvals as usize, &[], &[])
}

/// The notes that turning approvals on ends; none if the team has too few approvers even without them.
///
/// These are the notes of setting up sign-on and, if necessary, of adding approvers. They would end by themselves, and
/// nobody else is there to confirm them.
pub(crate) async fn founding_notes(worker: &Worker, approvals: u32) -> Result<Vec<Note>, Refusal> {
    let approvers = approvers(worker).await?;
    let mut state = Applied::of(worker)?;
    let tables = worker.tables()?;
    let identities = approvers.iter().map(|it| Identities::of(&mut state, it)).collect::<Result<Vec<_>, _>>()?;

    let sets_up_sign_on = |note: &Note| {
        let Target::Mount(id) = note.target else { return false };
        !note.needs_confirmation && tables.mounts.by_id(id).is_some_and(|it| matches!(it.type_name(), "oidc" | "ldap"))
    };
    let adds_approver = |note: &Note| note.is_finished_addition() && identities.iter().any(|it| it.is_target_of(note));
    let is_short = |ending: &[Note]| {
        shortage_among(worker, approvers.clone(), approvals as usize, &[], ending).map(|found| found.is_some())
    };

    let (mut ending, others): (Vec<_>, Vec<_>) =
        administration::in_force(&mut state)?.into_iter().partition(sets_up_sign_on);
    if is_short(&ending)? {
        ending.extend(others.into_iter().filter(adds_approver));
        if is_short(&ending)? {
            ending.clear();
        }
    }
    Ok(ending)
}

/// Returns a warning if the principal with these origins is an approver, and too few others are left.
///
/// # Errors
/// A row cannot be read.
pub async fn shortage_without(worker: &Worker, leaving: &[Id]) -> Result<Option<String>, Refusal> {
    shortage_after(worker, leaving, &[]).await
}

/// Like [`shortage_without`], for a change that also makes the entities in `joining` approvers.
///
/// # Errors
/// A row cannot be read.
pub async fn shortage_after(worker: &Worker, leaving: &[Id], joining: &[Id]) -> Result<Option<String>, Refusal> {
    let needed = Settings::load(&mut Applied::of(worker)?)?.approvals as usize;
    let mut approvers = if needed == 0 { Vec::new() } else { approvers(worker).await? };
    if !approvers.iter().flat_map(Person::origins).any(|id| leaving.contains(&id)) {
        return Ok(None);
    }

    if !joining.is_empty() {
        let everybody = people(worker, None).await?.0.into_iter();
        approvers.extend(everybody.filter(|it| it.entity.is_some_and(|id| joining.contains(&id))).take(APPROVERS_MAX));
    }

    // The detailed cause names people and their actions, which this caller may not see.
    Ok(shortage_among(worker, approvers, needed, leaving, &[])?.map(|_| {
        format!(
            "too few approvers remain without this person, as a team needs {}: first add an administrator or lower \
             `keyward approvals config -approvals`; afterwards, that and the lift of a block may need a root token \
             from `keyward operator generate-root`",
            needed + 1
        )
    }))
}

/// Returns a warning if approvals are on, and an approver could not have a change of their own approved.
///
/// # Errors
/// A row cannot be read.
pub async fn present_shortage(worker: &Worker) -> Result<Option<String>, Refusal> {
    let needed = Settings::of(worker)?.approvals as usize;
    let approvers = if needed == 0 { Vec::new() } else { approvers(worker).await? };
    // If the server knows none, the team's approvers log in by a method whose accounts it cannot list.
    if approvers.is_empty() || shortage_among(worker, approvers, needed, &[], &[])?.is_none() {
        return Ok(None);
    }

    Ok(Some(
        "too few independent approvers are left: unless another approver can confirm the notes in \
         `keyward approvals list -all -kind=identity`, you need a root token from `keyward operator generate-root`, \
         which can lower `keyward approvals config -approvals` alone"
            .to_owned(),
    ))
}

/// Describes the shortage, if there is one once the origins in `leaving` are gone and the notes in `ending` have ended.
fn shortage_among(
    worker: &Worker,
    approvers: Vec<Person>,
    needed: usize,
    leaving: &[Id],
    ending: &[Note],
) -> Result<Option<String>, Refusal> {
    let mut state = Applied::of(worker)?;
    let mut notes = administration::in_force(&mut state)?;
    notes.retain(|note| !ending.contains(note));

    let mut persons = Vec::<Person>::new();
    for approver in approvers {
        let ids = approver.origins();
        if ids.iter().any(|id| leaving.contains(id)) || worker.blocks(&ids, Timestamp::MAX)? {
            continue;
        }

        let mut is_new = true;
        for known in &persons {
            is_new = is_new && !independence::is_same_person(&mut state, known, &approver)?;
        }
        if is_new {
            persons.push(approver);
        }
    }

    let way_out = "only the holders of the unseal or recovery keys can turn approvals off alone";
    if persons.len() <= needed {
        return Ok(Some(format!(
            "a team needs {} persons with `update` on `{CHANGES_PATH}`, so that each can have a change approved, \
             but the server knows {}; {way_out}",
            needed + 1,
            persons.len()
        )));
    }

    for author in &persons {
        let mut independent = 0;
        let mut obstacle = None;
        for other in &persons {
            match independence::given(&notes, &mut state, author, other)? {
                None => independent += 1,
                Some(Dependence::Administered(note)) => obstacle = Some(note),
                Some(Dependence::SamePerson | Dependence::SameName) => {}
            }
            if independent >= needed {
                break;
            }
        }

        if independent < needed
            && let Some(note) = obstacle
        {
            return Ok(Some(format!(
                "too few approvers are independent of `{}`, because `{}` {}: let new approvers accept their first \
                 invitation; for other notes in `keyward approvals list -all -kind=identity`, let a root token or a \
                 third person confirm them, or wait until they end; {way_out}",
                author.short_name(),
                note.actor.short_name(),
                note.action
            )));
        }
    }

    Ok(None)
}

async fn approvers(worker: &Worker) -> Result<Vec<Person>, Refusal> {
    Ok(people(worker, Some(CHANGES_PATH)).await?.0)
}

/// The accounts of people, each as if it had just logged in, and whether no limit has cut the list. With `path`, only
/// those that have `update` on it.
///
/// # Errors
/// A row cannot be read.
pub async fn people(worker: &Worker, path: Option<&str>) -> Result<(Vec<Person>, bool), Refusal> {
    let tables = worker.tables()?;
    let now = worker.app.barrier.effective_now();
    let request = path.map(|path| AclRequest { operation: Operation::Update, path, parameters: None, wrap_ttl: None });

    let mut is_complete = true;
    let mut found = Vec::new();
    let no_entity = Subject::default();
    let mounts = || tables.mounts.iter().filter(|mount| mount.admits_people());
    for mount in mounts() {
        let (listed, total) = accounts(worker, mount).await?;
        is_complete &= total <= ACCOUNTS_MAX;

        for (position, Account { name, entity, mut policies }) in listed.into_iter().enumerate() {
            pause(position).await;
            let identity = entity.map(|entity| worker.identity_of(entity)).transpose()?;
            policies.extend(identity.iter().flat_map(|identity| identity.policies.iter().cloned()));

            let names: Vec<&str> = policies.iter().map(String::as_str).collect();
            let subject = identity.as_ref().map_or(&no_entity, |identity| &identity.subject);
            let is_enabled = identity.as_ref().is_none_or(|identity| identity.enabled);
            let is_allowed = |request: &AclRequest<'_>| {
                policies::compile(&tables.policies, &names, subject, now).decide(request).allowed
            };
            if is_enabled && request.as_ref().is_none_or(is_allowed) {
                let token = Id::random(worker.app.barrier.entropy());
                let lineage = vec![origins::of_alias(mount.id, &name)];
                found.push(Person {
                    login: Some(Login { mount: mount.id, alias: name.clone(), at: now }),
                    name,
                    display_name: String::new(),
                    entity,
                    creator: None,
                    person_ids: BTreeSet::new(),
                    is_human: true,
                    token,
                    family: token,
                    origin: Origin {
                        person_mounts: Some(mounts().map(|mount| mount.id).collect()),
                        lineage,
                        ..Origin::default()
                    },
                });
            }

            if path.is_some() && found.len() >= APPROVERS_MAX {
                return Ok((found, false));
            }
        }
    }

    Ok((found, is_complete))
}

/// A person at an auth method, with the policies that a login there gives.
struct Account {
    name: String,
    entity: Option<Id>,
    policies: Vec<String>,
}

/// The users of a mount; if it has roles instead, those whose last login there had a role for people.
/// Also returns the number of all its accounts.
async fn accounts(worker: &Worker, mount: &Mount) -> Result<(Vec<Account>, usize), Refusal> {
    let Some(methods) = Engine::of(mount).and_then(|engine| engine.accounts) else { return Ok((Vec::new(), 0)) };
    let policies = |name: &str| {
        let settings = (methods.find)(worker, mount, name)?.filter(|it| it.form.is_person()).map(|it| it.settings);
        let policies = settings.map(|settings| sanitize_policies(&settings.policies, !settings.no_default_policy));
        Ok::<_, Refusal>(policies)
    };
    let mut state = Applied::of(worker)?;
    let mut accounts = Vec::new();

    if methods.noun == "user" {
        let names = (methods.names)(worker, mount)?;
        for (position, name) in names.iter().take(ACCOUNTS_MAX).cloned().enumerate() {
            pause(position).await;
            let entity = subjects::entity_at(&mut state, mount.id, &name)?;
            accounts.extend(policies(&name)?.map(|policies| Account { name, entity, policies }));
        }
        return Ok((accounts, names.len()));
    }

    let prefix = subjects::alias_prefix(state.keyring(), AliasKind::Aliases, mount.id);
    let keys = state.keys_with_prefix(Table::Subjects, &prefix.0)?;
    for (position, key) in keys.iter().take(ACCOUNTS_MAX).enumerate() {
        pause(position).await;
        if let Some(alias) = subjects::alias_by_key(&mut state, key)? {
            let policies = policies(alias.metadata.get("role").map_or("", String::as_str))?;
            accounts.extend(policies.map(|policies| Account {
                name: alias.place.name,
                entity: Some(alias.entity),
                policies,
            }));
        }
    }
    Ok((accounts, keys.len()))
}

async fn pause(position: usize) {
    if (position + 1).is_multiple_of(BATCH) {
        yield_now().await;
    }
}
