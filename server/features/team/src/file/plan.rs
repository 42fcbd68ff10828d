//! Compares a team file with the server. A plan changes nothing, and needs no right.
//!
//! The members come first, since the other tables of the file refer to them. The harm is judged last, on the result.

mod entries;
mod groups;
mod harm;
mod logins;
mod members;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use keyward_api::outcome::{Finding, Outcome};
use keyward_api::team::{NewMachine, NewPerson};
use keyward_api::team_file::TeamPlan;
use keyward_approvals::Settings;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::{self, Kind, Party};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::rules::active::ActiveRules;
use keyward_model::Id;

use super::roster::{Known, Roster};
use super::text::{Line, TeamFile};
use crate::access::listed::EntryEdit;
use crate::machines::settings::ClaimsChange;
use crate::members::roles::Role;
use crate::steps::Steps;

pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    pub(super) findings: Vec<Finding>,
    /// The reasons why it cannot be applied.
    pub(super) refusals: Vec<String>,
    /// The users and roles that must get an entity first. Until then, the changes have random ids for them.
    pub(super) accounts: Vec<Party>,
    /// The rules that its entries were compared with.
    pub(super) rules: Arc<ActiveRules>,
    /// The refusals that are differences of the server, and no mistakes in the file.
    differences: Vec<String>,
    skipped: BTreeSet<String>,
    unmanaged: Vec<String>,
    next_steps: Vec<String>,
    notes: Vec<String>,
}

pub(super) struct Change {
    pub(super) action: Action,
    /// The sentence for people.
    pub(super) text: String,
    pub(super) gain: Gain,
    /// The path that a single command would write, unless that is the rules.
    pub(super) path: Option<String>,
    /// The ids and settings to which an approval is bound, beyond the sentence.
    pub(super) bound: Vec<u8>,
    /// The single command that takes the same away.
    revocation: Option<String>,
}

pub(super) enum Action {
    AddPerson(Id, Box<Line<NewPerson>>),
    AddMachine(Id, Box<Line<NewMachine>>),
    AddGroup(Id, String),
    Enable(Id),
    Disable(Id),
    Bind(Id, bool),
    PassOn(Id, bool),
    Claims(Box<ClaimsChange>),
    Role(Id, Role, bool),
    Membership { group: Id, member: Id, is_group: bool, joins: bool },
    Entry(Box<EntryEdit>),
}

/// The way in which a change widens access. It decides about an approval as for the single commands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Gain {
    None,
    /// A member or group without rights needs no approval, but the approvers of its rights must see it.
    Newcomer,
    Membership,
    Entry,
}

/// A name in the file, and whom it means.
#[derive(Clone)]
struct Holder {
    id: Id,
    name: String,
    kind: Kind,
    /// Whether it is given nothing. It keeps only what it has and the file lists.
    is_ended: bool,
}

struct Planner<'p, 'a> {
    steps: &'p mut Steps<'a>,
    worker: &'a Worker,
    roster: &'p Roster,
    plan: Plan,
    /// The names in `[people]`, `[machines]` and `[groups]` that the server lacks now; `None` for one that was removed.
    absent: HashMap<String, Option<Holder>>,
    /// Those who exist and are in these tables.
    listed: HashSet<Id>,
    /// Those who are disabled by this plan or an earlier one.
    unlisted: HashSet<Id>,
    /// The direct groups of those whose groups change.
    parents: HashMap<Id, BTreeSet<Id>>,
    /// See [`Roster::names_in_use`]. It is read for the first new name.
    names_in_use: Option<HashSet<String>>,
    /// The caller, if the file would end their administration and the plan does not.
    spared: Option<Id>,
    /// The machines whose present logins may be refused after the plan, each with the words for that.
    restricted: Vec<(Id, &'static str)>,
}

impl Plan {
    /// `address` is the audience of new CI machines.
    pub(super) async fn of(steps: &mut Steps<'_>, file: &TeamFile, address: Option<&str>) -> Result<Self, Refusal> {
        let worker = steps.context.worker;
        let roster = Roster::load(worker).await?;
        let is_unmanaged = |known: &&Known| !known.is_managed && known.party.kind != Kind::Group;
        let plan = Self {
            changes: Vec::new(),
            findings: Vec::new(),
            refusals: Vec::new(),
            accounts: Vec::new(),
            rules: Arc::clone(&roster.rules),
            differences: Vec::new(),
            skipped: BTreeSet::new(),
            unmanaged: roster.parties.iter().filter(is_unmanaged).map(|known| known.party.name.clone()).collect(),
            next_steps: Vec::new(),
            notes: roster.notes.clone(),
        };
        let mut planner = Planner {
            steps,
            worker,
            roster: &roster,
            plan,
            absent: HashMap::new(),
            listed: HashSet::new(),
            unlisted: HashSet::new(),
            parents: HashMap::new(),
            names_in_use: None,
            spared: None,
            restricted: Vec::new(),
        };

        Box::pin(planner.members(file, address)).await?;
        Box::pin(planner.groups_and_roles(file)).await?;
        Box::pin(planner.entries(file)).await?;
        Box::pin(planner.harm(file)).await?;

        planner.plan.notes.append(&mut planner.steps.notes);
        if !planner.plan.changes.is_empty() && worker.tables()?.is_previous_format() {
            planner.plan.notes.push("this plan can be applied only once the upgrade is finished".to_owned());
        }
        Ok(planner.plan)
    }

    pub(super) fn needs_approval(&self, settings: &Settings) -> bool {
        self.changes.iter().any(|change| match change.gain {
            Gain::None | Gain::Newcomer => false,
            Gain::Membership => settings.guards_memberships(),
            Gain::Entry => settings.is_on(),
        })
    }

    pub(super) fn entry_edits(&self) -> impl Iterator<Item = &EntryEdit> {
        self.changes.iter().filter_map(|change| match &change.action {
            Action::Entry(edit) => Some(&**edit),
            _ => None,
        })
    }

    pub(super) fn describe(&self, settings: &Settings) -> TeamPlan {
        let findings = self.findings.iter().cloned().map(Finding::identified).collect();
        let mut outcome = Outcome { findings, ..Outcome::default() };
        for change in &self.changes {
            let list = match &change.action {
                Action::Entry(edit) if edit.before.is_some() && edit.after.is_some() => &mut outcome.changed,
                Action::Bind(..) | Action::PassOn(..) | Action::Claims(_) => &mut outcome.changed,
                Action::Disable(_) | Action::Role(_, _, false) | Action::Membership { joins: false, .. } => {
                    &mut outcome.removed
                }
                _ if change.gain == Gain::None => &mut outcome.removed,
                _ => &mut outcome.added,
            };
            list.push(change.text.clone());
        }
        outcome.changed.extend_from_slice(&self.differences);

        TeamPlan {
            outcome,
            skipped: self.skipped.iter().cloned().collect(),
            unmanaged: self.unmanaged.clone(),
            refusals: self.refusals.clone(),
            needs_approval: self.needs_approval(settings),
            revocations: self.changes.iter().filter_map(|change| change.revocation.clone()).collect(),
            next_steps: self.next_steps.clone(),
            notes: self.notes.clone(),
        }
    }
}

impl Change {
    const fn new(action: Action, gain: Gain, text: String) -> Self {
        Self { action, text, gain, path: None, bound: Vec::new(), revocation: None }
    }

    fn at(self, path: String) -> Self {
        Self { path: Some(path), ..self }
    }
}

impl Holder {
    /// The name in a sentence.
    fn phrase(&self) -> String {
        if self.kind == Kind::Group { format!("the group `{}`", self.name) } else { format!("`{}`", self.name) }
    }

    /// The command for its kind.
    fn command(&self) -> &'static str {
        if self.kind == Kind::Machine { "keyward machine" } else { "keyward people" }
    }
}

impl<'p> Planner<'p, '_> {
    /// Adds a change of `subjects`. Its approval does not pass to the next owner of one of their names.
    fn push(&mut self, mut change: Change, subjects: &[Id]) {
        let roster = self.roster;
        for known in subjects.iter().filter_map(|id| roster.get(*id)) {
            match known.party.id {
                Some(id) => change.bound.extend(id.0),
                None => self.plan.accounts.push(known.party.clone()),
            }
        }
        self.plan.changes.push(change);
    }

    /// Refuses a difference that only a change by hand mends. It is listed as changed too, so a dry run finds drift.
    fn refuse_difference(&mut self, text: String) {
        self.plan.differences.push(text.clone());
        self.plan.refusals.push(text);
    }

    /// The holder that a name in a list means; `None` for one that was removed.
    fn holder(&mut self, name: &Line<String>) -> Result<Option<Holder>, Refusal> {
        if let Some(absent) = self.absent.get(&name.value.to_lowercase()) {
            return Ok(absent.clone());
        }

        let Some(known) = self.only(name.number, &name.value, None)? else {
            let Some(id) = self.roster.once_named(&name.value) else {
                return Err(name.refusal(format!("no person, machine or group has the name `{}`", name.value)));
            };
            return Ok(self.former(&name.value, id));
        };

        let mut holder = self.holder_of(known);
        if let Some(end) = known.end {
            self.skip(&known.party.name, end);
        } else if known.is_managed && !self.listed.contains(&known.id) {
            let table = if holder.kind == Kind::Machine { "[machines]" } else { "[people]" };
            if !known.is_unlisted {
                return Err(
                    name.refusal(format!("`{}` is not in {table}: add it there, or take it out here", holder.name))
                );
            }
            self.skip(&holder.name, &format!("is not in {table}"));
            holder.is_ended = true;
        }
        Ok(Some(holder))
    }

    /// The only party of this kind that a name means, if there is one.
    fn only(&self, line: usize, name: &str, kind: Option<Kind>) -> Result<Option<&'p Known>, Refusal> {
        let roster = self.roster;
        let mut found = roster.named(name, kind);
        if found.len() > 1 {
            let parties: Vec<_> = found.iter().map(|known| known.party.clone()).collect();
            return Err(Refusal::malformed(super::text::at_line(line, names::ambiguity(&parties))));
        }
        Ok(found.pop())
    }

    fn holder_of(&self, known: &Known) -> Holder {
        Holder {
            id: known.id,
            name: self.roster.reference(known),
            kind: known.party.kind,
            is_ended: known.end.is_some(),
        }
    }

    /// Skips a name that the entity `id` has lost, and returns that entity unless it was removed.
    fn former(&mut self, name: &str, id: Id) -> Option<Holder> {
        let renamed = self.roster.get(id).map(|known| Holder { is_ended: true, ..self.holder_of(known) });
        let end =
            renamed.as_ref().map_or_else(|| "was removed".to_owned(), |it| format!("was renamed to `{}`", it.name));
        self.skip(name, &end);
        renamed
    }

    fn skip(&mut self, name: &str, cause: &str) {
        self.plan.skipped.insert(format!("`{name}` {cause}, and is given nothing"));
    }

    /// The groups of which somebody is a direct member after the plan.
    fn parents_after(&self, id: Id) -> Vec<Id> {
        match self.parents.get(&id) {
            Some(changed) => changed.iter().copied().collect(),
            None => self.roster.directory.parents(id).to_vec(),
        }
    }

    /// The path at which a single command changes the entity of a holder.
    fn entity_path(&self, holder: &Holder) -> String {
        let name = self.roster.entity(holder.id).map_or(&holder.name, |entity| &entity.name);
        format!("identity/entity/name/{name}")
    }

    fn is_caller(&self, id: Id) -> Result<bool, Refusal> {
        let token = &self.steps.context.session()?.token;
        let merged = self.roster.entity(id).map(|entity| entity.merged.as_slice()).unwrap_or_default();
        Ok(token.entity.into_iter().chain(token.creator).any(|own| own == id || merged.contains(&own)))
    }
}
