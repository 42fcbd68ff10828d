//! Notes of who administered whom. Whoever set a person's credentials could be acting as that person, so the two do
//! not approve each other while the note is in force.

use std::collections::BTreeMap;
use std::fmt::Display;

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::context::Context;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

use crate::independence::Identities;
use crate::person::{PERSON_ID, Person};
use crate::rows::{self, Requests, State};
use crate::settings::Settings;

/// Seconds for which a note is in force, unless it needs a confirmation.
pub const NOTE_S: i64 = 7 * 86_400;
/// Seconds within which a machine's repeated action is not noted again.
const REPEAT_S: i64 = 3600;
/// The most notes about single identities by one actor. Further ones are about a whole auth method, or everybody.
const NOTES_PER_ACTOR_MAX: usize = 200;
/// The same limit for all actors together.
const NOTES_MAX: usize = 2000;
/// The most characters of an action.
const ACTION_CHARS_MAX: usize = 300;

/// The prefix of the ids of notes.
pub(crate) const PREFIX: &str = "id_";
pub(crate) const NOTES: Requests<Note> = Requests::new(PREFIX);

/// The identities that an action could let its actor use.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// An entity.
    Entity(Id),
    /// A name at an auth method, which may have no entity yet.
    Account {
        /// The auth mount.
        mount: Id,
        /// The alias name.
        alias: String,
    },
    /// Everybody who logs in at an auth mount from now on.
    Mount(Id),
    /// Everybody who logs in from now on.
    Everybody,
}

/// A note that one caller administered others.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Note {
    /// `id_…`, the same for each action of one actor on one target.
    pub id: String,
    /// The administrator.
    pub actor: Person,
    /// The administered.
    pub target: Target,
    /// The last action, such as "set the password of `bob`".
    pub action: String,
    /// The time of the first action.
    pub since: Timestamp,
    /// The time of the last one.
    pub at: Timestamp,
    /// Whether it stays in force until somebody confirms it.
    pub needs_confirmation: bool,
    /// Whether the actor has only added the target as a new person, or moved them to single sign-on.
    #[serde(default)]
    pub is_addition: bool,
    /// Whether the target has accepted an invitation since the last action.
    #[serde(default)]
    pub is_accepted: bool,
    /// Whether all its actions were those of `keyward machine`.
    #[serde(default)]
    pub is_about_machine: bool,
}

/// The caller of a request that may administer somebody.
///
/// ```text
/// let administrator = Administrator::of(context)?;
/// context.write(|draft| {
///     administrator.note(draft, Target::Entity(id), format_args!("removed the second factor of `{name}`"))
/// })
/// ```
#[derive(Debug)]
pub struct Administrator {
    actor: Option<Person>,
    adds_person: bool,
    manages_machine: bool,
}

impl Administrator {
    /// The caller of a request. Call it outside a command.
    ///
    /// # Errors
    /// As [`Person::of`].
    pub fn of(context: &Context<'_>) -> Result<Self, Refusal> {
        let endpoints = [context.permit.route().endpoint.name, context.request.parent.endpoint];
        let adds_person =
            endpoints.iter().any(|name| matches!(*name, "sys.people.add" | "sys.people.sso" | "sys.team.apply"));
        let manages_machine = endpoints.iter().any(|name| name.starts_with("sys.machines."));

        let token = &context.session()?.token;
        // A root token could confirm its own note.
        if token.is_root() && token.entity.is_none() {
            return Ok(Self { actor: None, adds_person, manages_machine });
        }
        Ok(Self { actor: Some(Person::of(context)?), adds_person, manages_machine })
    }

    /// Whether the caller is a person, or has a token that a person created.
    pub fn is_person(&self) -> bool {
        self.actor.as_ref().is_some_and(|actor| actor.is_human)
    }

    /// Whether `target` is the caller's entity, or the account that they logged in with.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn is_own(&self, draft: &mut Draft<'_>, target: &Target) -> Result<bool, Refusal> {
        let Some(actor) = &self.actor else { return Ok(false) };
        Ok(match target {
            Target::Entity(id) => actor.entity == Some(*id),
            Target::Account { mount, alias } => {
                // After a rename, the name of their login may be another person's.
                actor.login.as_ref().is_some_and(|login| login.mount == *mount && login.alias == *alias)
                    && subjects::entity_at(draft, *mount, alias)?.is_none_or(|owner| actor.entity == Some(owner))
            }
            Target::Mount(_) | Target::Everybody => false,
        })
    }

    /// Notes an action in its command. `action` continues the actor's name, and must contain no credential. An action
    /// on the caller's entity, or on the account that they logged in with, is not noted. One on another account of
    /// theirs is, since its alias can be removed later.
    ///
    /// # Errors
    /// A row cannot be read or written.
    pub fn note(&self, draft: &mut Draft<'_>, target: Target, action: impl Display) -> Result<(), Refusal> {
        let Some(actor) = &self.actor else { return Ok(()) };
        if self.is_own(draft, &target)? {
            return Ok(());
        }
        let note = Note::new(draft, actor, target, action)?;
        store(draft, Note { is_addition: self.adds_person, is_about_machine: self.manages_machine, ..note })
    }

    /// Ends the note that the caller added `entity`, after an approver has seen its logins. The note of an invitation
    /// is about the account, and stays: the caller got that link.
    ///
    /// # Errors
    /// A row cannot be read or written.
    pub fn end_addition(&self, draft: &mut Draft<'_>, entity: Id) -> Result<(), Refusal> {
        let Some(actor) = &self.actor else { return Ok(()) };
        let id = id(draft, actor, &Target::Entity(entity))?;
        if NOTES.get(draft, &id)?.is_some_and(|note| note.is_addition) { NOTES.remove(draft, &id) } else { Ok(()) }
    }

    /// Notes a change of [`PERSON_ID`] between two states of an entity's or alias's metadata. The caller's own counts,
    /// too: the note keeps them linked to the entities that have the old value.
    ///
    /// # Errors
    /// A row cannot be read or written.
    pub fn note_metadata(
        &self,
        draft: &mut Draft<'_>,
        entity: Id,
        before: &BTreeMap<String, String>,
        after: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let Some(actor) = &self.actor else { return Ok(()) };
        if before.get(PERSON_ID) == after.get(PERSON_ID) {
            return Ok(());
        }

        let name = subjects::entity(draft, entity)?.map_or_else(|| entity.to_uuid(), |entity| entity.name);
        let note =
            Note::new(draft, actor, Target::Entity(entity), format_args!("changed the `{PERSON_ID}` of `{name}`"))?;
        store(draft, note)
    }

    /// Runs `change`, and notes the aliases that the caller loses by it. A login under such a name gets another entity.
    ///
    /// # Errors
    /// Those of `change`, or a row cannot be read or written.
    pub fn watch_aliases<T>(
        &self,
        draft: &mut Draft<'_>,
        change: impl FnOnce(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let Some(actor) = &self.actor else { return change(draft) };
        let before = actor.entities(draft)?;
        let changed = change(draft)?;

        let kept: Vec<_> = actor.entities(draft)?.into_iter().flat_map(|(_, aliases)| aliases).collect();
        for alias in before.into_iter().flat_map(|(_, aliases)| aliases) {
            if kept.iter().all(|other| other.place != alias.place) {
                let action = format!("removed an own alias at `{}`", alias.place.accessor);
                let target = Target::Account { mount: alias.place.mount, alias: alias.place.name };
                let note = Note::new(draft, actor, target, action)?;
                store(draft, note)?;
            }
        }

        Ok(changed)
    }
}

impl Target {
    pub(crate) const fn is_single(&self) -> bool {
        matches!(self, Self::Entity(_) | Self::Account { .. })
    }
}

impl Note {
    fn new(draft: &Draft<'_>, actor: &Person, target: Target, action: impl Display) -> Result<Self, Refusal> {
        Ok(Self {
            id: id(draft, actor, &target)?,
            actor: actor.clone(),
            target,
            action: action.to_string().chars().take(ACTION_CHARS_MAX).collect(),
            since: draft.now(),
            at: draft.now(),
            needs_confirmation: false,
            is_addition: false,
            is_accepted: false,
            is_about_machine: false,
        })
    }

    /// When it ends by itself.
    pub fn deadline(&self) -> Option<Timestamp> {
        (!self.needs_confirmation).then(|| self.at.plus_seconds(NOTE_S))
    }

    /// Whether it only says that a person was added while approvals were off, and no invitation is open.
    pub(crate) const fn is_finished_addition(&self) -> bool {
        let is_finished = self.is_accepted || matches!(self.target, Target::Entity(_));
        self.is_addition && is_finished && !self.needs_confirmation
    }

    /// Whether the inbox asks for its confirmation. A machine never approves, so a note about one can stay in force.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.needs_confirmation && !self.is_about_machine
    }

    /// Whether it has not ended.
    pub fn is_in_force(&self, now: Timestamp) -> bool {
        self.deadline().is_none_or(|deadline| now < deadline)
    }
}

/// Records that the invitation to an account was accepted.
///
/// # Errors
/// A row cannot be read or written.
pub fn note_acceptance(draft: &mut Draft<'_>, account: &Target) -> Result<(), Refusal> {
    for mut note in in_force(draft)?.into_iter().filter(|note| note.target == *account) {
        note.is_accepted = true;
        NOTES.put(draft, &note.id, &note)?;
    }
    Ok(())
}

/// The ids of the notes about an entity or its accounts that wait for a confirmation.
///
/// # Errors
/// A row cannot be read.
pub fn unconfirmed(state: &mut impl State, entity: Id) -> Result<Vec<String>, Refusal> {
    let mut found = Vec::new();
    for note in in_force(state)?.into_iter().filter(|note| note.needs_confirmation) {
        let owner = match &note.target {
            Target::Entity(id) => Some(*id),
            Target::Account { mount, alias } => subjects::entity_at(state, *mount, alias)?,
            Target::Mount(_) | Target::Everybody => None,
        };
        if owner == Some(entity) {
            found.push(note.id);
        }
    }
    Ok(found)
}

/// The notes that have not ended.
pub(crate) fn in_force(state: &mut impl State) -> Result<Vec<Note>, Refusal> {
    let mut notes = NOTES.all(state)?;
    let now = state.time();
    notes.retain(|note| note.is_in_force(now));
    Ok(notes)
}

/// Writes a note, or extends the earlier one of its actor and target.
fn store(draft: &mut Draft<'_>, mut note: Note) -> Result<(), Refusal> {
    let mut known = NOTES.get(draft, &note.id)?;

    // Past the limit the note becomes wider instead of being dropped, so many actions cannot hide one.
    if known.is_none() && note.target.is_single() && !has_room(draft, &note.actor)? {
        note.target =
            if let Target::Account { mount, .. } = note.target { Target::Mount(mount) } else { Target::Everybody };
        note.action.push_str(", among many other changes");
        note.id = id(draft, &note.actor, &note.target)?;
        known = NOTES.get(draft, &note.id)?;
    }

    let is_on = Settings::load(draft)?.is_on();
    note.needs_confirmation = is_on && note.actor.may_be_human();

    // A further action never weakens the note that is in force.
    if let Some(known) = known.filter(|known| known.is_in_force(note.at)) {
        note.since = known.since;
        note.is_addition &= known.is_addition;
        note.is_about_machine &= known.is_about_machine;
        note.needs_confirmation |= known.needs_confirmation;
        note.actor.person_ids.extend(known.actor.person_ids);

        // A confirmation is bound to the time of the last action, so that must be exact.
        let is_repetition = !known.is_addition && note.at < known.at.plus_seconds(REPEAT_S);
        if !note.needs_confirmation && !note.actor.is_human && is_repetition {
            return Ok(());
        }
    }

    if is_on && !note.needs_confirmation {
        // Otherwise a person could act through a machine, and wait for its note to end.
        let machine = Identities::of(draft, &note.actor)?;
        note.needs_confirmation =
            in_force(draft)?.iter().any(|other| other.needs_confirmation && machine.is_target_of(other));
    }

    NOTES.put(draft, &note.id, &note)
}

fn has_room(draft: &mut Draft<'_>, actor: &Person) -> Result<bool, Refusal> {
    let own = rows::key(&id_prefix(draft, actor));
    Ok(draft.keys_below(Table::Works, &own, None, NOTES_PER_ACTOR_MAX)?.len() < NOTES_PER_ACTOR_MAX
        && draft.keys_below(Table::Works, &rows::key(PREFIX), None, NOTES_MAX)?.len() < NOTES_MAX)
}

/// Keys are stored in clear, so both halves of an id are keyed hashes.
fn id(draft: &Draft<'_>, actor: &Person, target: &Target) -> Result<String, Refusal> {
    let text = serde_json::to_vec(&("administered", actor.entity, actor.creator, target));
    let hash = draft.keyring().accessor_hash(&text.map_err(Refusal::internal)?);
    Ok(format!("{}{}", id_prefix(draft, actor), hex::encode(&hash[..8])))
}

fn id_prefix(draft: &Draft<'_>, actor: &Person) -> String {
    let hash = draft.keyring().accessor_hash(&[b"administrator".as_slice(), &actor.owner().0].concat());
    format!("{PREFIX}{}", hex::encode(&hash[..5]))
}
