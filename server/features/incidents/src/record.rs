//! The rows of incidents, in `Table::Works`. Their lists can exceed a command, so these are stored in parts and only grow.
//!
//! An incident has a head row with its `Record`, rows of `PART_ENTRIES` entries for each of its `Lists`, and, while it
//! is open, an index row with the time of its next step. A letter in the key of a part names its list.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use keyward_api::incidents::{Change, Event, ID_PREFIX, Item, Kind, RowState, Summary};
use keyward_core::error::Refusal;
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::context::Context;
use keyward_core::rows::{ALL, Applied, Records, Rows as _, decode, works};
use keyward_core::runtime::due::AT_ONCE;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table, Timestamp, Ulid};
use keyward_notifications::Notification;
use keyward_state::tenant::size::Allowance;
use keyward_state::{Columns, Draft};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::changes::Search;
use crate::copies::Findings;
use crate::credentials::Known;
use crate::logins::LeakedLogin;
use crate::principal::Principal;
use crate::secrets::ExposedVersion;
use crate::shared::Choice;

const INCIDENTS: Records<Record> = Records::new(Table::Works);

/// The entries of a list in one row.
const PART_ENTRIES: usize = 64;
/// The most entries of a timeline. The oldest and the newest half are kept.
const EVENTS_MAX: usize = 200;
/// Seconds after a block within which the reads that were under way are counted.
pub(crate) const SETTLE_S: i64 = 5;
/// The starts of the events that close an incident. Stored timelines have them.
pub(crate) const CLOSED: &str = "closed the incident";
pub(crate) const LIFTED: &str = "lifted the block";

/// The keys and bodies of rows.
pub(crate) type Rows = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) id: Id,
    pub(crate) summary: Summary,
    pub(crate) since: Option<Timestamp>,
    pub(crate) opened: Timestamp,
    /// Empty for an incident about a secret.
    pub(crate) principal: Principal,
    pub(crate) progress: Progress,
    pub(crate) timeline: Vec<Event>,
    #[serde(skip)]
    pub(crate) lists: Lists,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    pub(crate) blocked_at: Option<Timestamp>,
    /// The right that the block lacked.
    pub(crate) block_refusal: Option<String>,
    /// Whether every replica has the block.
    pub(crate) is_distributed: bool,
    /// Whether items are left to end.
    pub(crate) is_containing: bool,
    /// The id and version of the secret that is still to be disabled.
    pub(crate) disable: Option<(Id, u64)>,
    /// Whether only the incident's key is or was disabled, and not its whole secret.
    pub(crate) disables_key: bool,
    /// The last time at which the reads were counted, once they were complete.
    pub(crate) counted_at: Option<Timestamp>,
    pub(crate) count_gaps: Vec<String>,
    /// The time at which the reads are counted again, since the last count had gaps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_count: Option<Timestamp>,
    pub(crate) item_gaps: Vec<String>,
    /// Whether counts of its reads are missing only before the period.
    pub(crate) has_earlier_gaps: bool,
    /// Digests of its users' passwords at the block. Earlier releases did not store them.
    pub(crate) passwords: Option<Vec<String>>,
    pub(crate) search: Search,
    /// The last time at which the principal got each kind of thing that cannot be taken back.
    pub(crate) mentions: BTreeMap<String, Timestamp>,
    /// The caller in whose name the containment continues.
    pub(crate) responder: Option<Author>,
    /// The new author of the schedules and egress rules.
    pub(crate) successor: Option<Author>,
    /// The decisions about shared items, by their ids.
    pub(crate) choices: BTreeMap<String, Choice>,
    /// The entities that took over single items, by the items' ids.
    pub(crate) holders: BTreeMap<String, Id>,
    /// The incidents in which the principal took over items.
    pub(crate) predecessors: Vec<Id>,
    /// Whether the block may lack certificates that have logged in.
    pub(crate) lacks_logins: bool,
    /// The id of the newest block of single items, which replicas need too.
    pub(crate) item_block: Option<Id>,
    /// The entity, or else the token, that opened it. Earlier releases did not store it.
    pub(crate) opener: Option<Id>,
    /// Whether somebody reported a secret without saying which version has leaked.
    pub(crate) is_version_assumed: bool,
    /// Whether a leaked text was not compared with all secrets. It is not stored, so no later caller can do that.
    pub(crate) is_text_partly_compared: bool,
    /// Whether there were leases whose credentials could not be recognised in a leaked text.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_uncompared_leases: bool,
    /// The numbers of the lines of a leaked text that may have a credential which Keyward does not know, as a list for
    /// a sentence.
    pub(crate) unrecognised_lines: String,
    #[serde(rename = "verdict")]
    pub(crate) closure: Option<Closure>,
}

/// The way in which an incident was closed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Closure {
    #[serde(rename = "clean")]
    Complete,
    /// Its closer has accepted the open rows.
    #[serde(rename = "exposed", alias = "incomplete")]
    Forced,
}

/// The way in which a row was ticked. Those of people are stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) id: String,
    pub(crate) state: RowState,
    pub(crate) by: Option<String>,
    pub(crate) at: Option<String>,
    pub(crate) reason: String,
    /// Whether Keyward still served the credential at that time.
    pub(crate) was_served: bool,
}

#[derive(Default)]
pub(crate) struct Lists {
    /// The places at which this run has found exposed values. They are not stored.
    pub(crate) findings: Findings,
    pub(crate) items: Vec<Item>,
    pub(crate) secrets: Vec<ExposedVersion>,
    pub(crate) credentials: Vec<Known>,
    /// The logins in a leaked text.
    pub(crate) logins: Vec<LeakedLogin>,
    pub(crate) changes: Vec<Change>,
    /// The ids of the logins, changes and gaps for which a person has answered.
    pub(crate) confirmed: Vec<String>,
    /// Earlier releases did not store them.
    pub(crate) answers: Vec<Answer>,
    /// The paths that serve the credential of an open row. They are not stored.
    pub(crate) in_use: BTreeSet<String>,
}

impl Answer {
    pub(crate) const fn new(state: RowState) -> Self {
        Self { id: String::new(), state, by: None, at: None, reason: String::new(), was_served: false }
    }
}

impl Record {
    /// Reads an incident without its lists.
    pub(crate) fn head(worker: &Worker, id: Id) -> Result<Self, Refusal> {
        INCIDENTS.find(worker, &key(id))?.ok_or(Refusal::AbsentBecause("there is no such incident".into()))
    }

    pub(crate) fn load(worker: &Worker, id: Id) -> Result<Self, Refusal> {
        let lists = Lists {
            items: items(worker, id)?,
            secrets: read_parts(worker, id, b's')?,
            credentials: read_parts(worker, id, b'v')?,
            logins: read_parts(worker, id, b'l')?,
            changes: read_parts(worker, id, b'c')?,
            confirmed: read_parts(worker, id, b'k')?,
            answers: read_parts(worker, id, b'a')?,
            ..Lists::default()
        };
        Ok(Self { lists, ..Self::head(worker, id)? })
    }

    /// Up to `limit` incidents without their lists, newest first.
    pub(crate) fn page(worker: &Worker, after: Option<Id>, limit: usize) -> Result<Vec<Self>, Refusal> {
        INCIDENTS.page(&mut Applied::of(worker)?, works::INCIDENTS, after.map(key).as_deref(), limit)
    }

    /// The parts of its lists that differ from the stored ones.
    pub(crate) fn changed_parts(&self, worker: &Worker) -> Result<Rows, Refusal> {
        let Lists { items, secrets, credentials, logins, changes, confirmed, answers, .. } = &self.lists;
        let mut changed = Vec::new();
        let all = [
            (b'i', parts(items)),
            (b's', parts(secrets)),
            (b'v', parts(credentials)),
            (b'l', parts(logins)),
            (b'c', parts(changes)),
            (b'k', parts(confirmed)),
            (b'a', parts(answers)),
        ];
        for (tag, bodies) in all {
            for (number, body) in (0_u32..).zip(bodies?) {
                let key = [works::INCIDENT_PARTS, &self.id.0, &[tag], &number.to_be_bytes()].concat();
                let stored = worker.app.barrier.read(worker.reader(), Table::Works, &key)?;
                if stored.is_none_or(|row| *row.body.expose() != body) {
                    changed.push((key, body));
                }
            }
        }

        Ok(changed)
    }

    /// Writes it without its lists, if it has changed.
    pub(crate) fn put_head(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let head = key(self.id);
        let index = [works::OPEN_INCIDENTS, &self.id.0].concat();
        let body = encode(self)?;
        if draft.get(Table::Works, &head)?.is_some_and(|row| *row.body.expose() == body) {
            return Ok(());
        }
        put(draft, &head, &body)?;
        if self.is_open() {
            put(draft, &index, &encode(&self.containment_due())?)
        } else {
            Ok(draft.remove(Table::Works, &index)?)
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.summary.closed_at.is_none()
    }

    pub(crate) fn has_principal(&self) -> bool {
        self.summary.kind != Kind::Secret
    }

    /// A copy that another caller has found would confirm a guess, so it does not count where a gap already covers it.
    pub(crate) fn counted_secrets(&self) -> impl Iterator<Item = &ExposedVersion> {
        let counts_all = self.is_open() && self.lists.findings.gap.is_none();
        self.lists.secrets.iter().filter(move |it| counts_all || it.is_visible || it.trace.copy_of.is_none())
    }

    /// The owning teams, by path.
    pub(crate) fn owners(&self) -> HashMap<&str, &str> {
        self.lists.secrets.iter().filter_map(|it| Some((it.shown.path.as_str(), it.shown.owner.as_deref()?))).collect()
    }

    /// The last answer to a row.
    pub(crate) fn answer(&self, id: &str) -> Option<&Answer> {
        self.lists.answers.iter().rfind(|answer| answer.id == id)
    }

    /// The event that closed it. The lift of a mere block is one too.
    pub(crate) fn closing(&self) -> Option<&Event> {
        let last = |start: &str| self.timeline.iter().rfind(|event| event.text.starts_with(start));
        last(CLOSED).or_else(|| last(LIFTED)).filter(|_| !self.is_open())
    }

    pub(crate) fn closer(&self) -> Option<String> {
        self.closing().map(|event| event.by.clone())
    }

    pub(crate) fn shown_summary(&self) -> Summary {
        Summary { closed_by: self.closer(), ..self.summary.clone() }
    }

    /// The time before which lost evidence does not matter.
    pub(crate) fn evidence_since(&self) -> Option<Timestamp> {
        self.since.max(self.principal.created)
    }

    /// An incident that only blocks ends nothing but the items that a person has named.
    pub(crate) fn may_end(&self, item: &Item) -> bool {
        !self.summary.block_only || item.id.as_ref().and_then(|id| self.progress.choices.get(id)) == Some(&Choice::End)
    }

    pub(crate) fn require_block_right(&self, context: &Context<'_>) -> Result<(), Refusal> {
        self.principal.missing_right(context)?.map_or(Ok(()), |missing| Err(Refusal::Forbidden(missing.into())))
    }

    /// The time at which the reads must be counted once more.
    pub(crate) fn recount_at(&self) -> Option<Timestamp> {
        let settled = self.progress.blocked_at?.plus_seconds(SETTLE_S);
        (self.progress.counted_at? < settled).then_some(settled)
    }

    /// The time of the next step of the containment.
    pub(crate) fn containment_due(&self) -> Option<Timestamp> {
        // Without a responder, there is nobody in whose name a step could be taken.
        self.progress.responder.as_ref()?;
        if self.progress.is_containing || self.progress.search.is_running {
            Some(AT_ONCE)
        } else {
            self.recount_at().or(self.progress.next_count)
        }
    }

    pub(crate) fn push_event(&mut self, event: Event) {
        if self.timeline.len() >= EVENTS_MAX {
            self.timeline.remove(EVENTS_MAX / 2);
        }
        self.timeline.push(event);
    }

    pub(crate) fn notification(&self, verb: &str, title: &str) -> Notification {
        let Summary { id, kind, target, reason, .. } = &self.summary;
        let notification = Notification::new(format!("incident.{verb}"), title)
            .field("id", id)
            .field("kind", kind.name())
            .field("target", target)
            .field("reason", reason.as_deref().unwrap_or_default())
            .command(format!("keyward incident status {id}"));
        if *kind == Kind::Offboarding { notification } else { notification.urgent() }
    }
}

/// The incidents that are not closed, with the time of their next step.
pub(crate) fn open_ids(worker: &Worker) -> Result<Vec<(Id, Option<Timestamp>)>, Refusal> {
    let rows = Applied::of(worker)?.page(Table::Works, works::OPEN_INCIDENTS, None, ALL)?;
    rows.iter()
        .map(|(key, body)| Ok((Id(key.last_chunk().copied().unwrap_or_default()), decode(body.expose())?)))
        .collect()
}

pub(crate) fn items(worker: &Worker, id: Id) -> Result<Vec<Item>, Refusal> {
    read_parts(worker, id, b'i')
}

pub(crate) fn name(id: Id) -> String {
    format!("{ID_PREFIX}{}", String::from_utf8_lossy(&Ulid(u128::from_be_bytes(id.0)).text()))
}

pub(crate) fn parse_id(text: &str) -> Result<Id, Refusal> {
    let id = text.strip_prefix(ID_PREFIX).and_then(Ulid::parse).map(|id| Id(id.0.to_be_bytes()));
    // Policies see the text, so an id has one spelling.
    id.filter(|id| name(*id) == text).ok_or(Refusal::malformed("name an incident by its id: inc_…"))
}

/// The bits are inverted, so that the newest incident has the first key.
pub(crate) fn key(id: Id) -> Vec<u8> {
    [works::INCIDENTS, &id.0.map(|byte| !byte)].concat()
}

/// A tenant at its size limit must still be able to contain a leak.
pub(crate) fn put(draft: &mut Draft<'_>, key: &[u8], body: &[u8]) -> Result<(), Refusal> {
    draft.allow(Allowance::Unlimited);
    Ok(draft.put(Table::Works, key, Columns::default(), body)?)
}

/// Formats a time to the second. The texts sort as the times do.
pub(crate) fn time(at: Timestamp) -> String {
    at.rfc3339_seconds()
}

pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Refusal> {
    serde_json::to_vec(value).map_err(Refusal::internal)
}

fn parts<T: Serialize>(list: &[T]) -> Result<Vec<Vec<u8>>, Refusal> {
    list.chunks(PART_ENTRIES).map(encode).collect()
}

fn read_parts<T: DeserializeOwned>(worker: &Worker, id: Id, tag: u8) -> Result<Vec<T>, Refusal> {
    let prefix = [works::INCIDENT_PARTS, &id.0, &[tag]].concat();
    let parts = Records::<Vec<T>>::new(Table::Works).all(&mut Applied::of(worker)?, &prefix)?;
    Ok(parts.into_iter().flatten().collect())
}
