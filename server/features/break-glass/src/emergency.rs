//! The replicated object. It contains no value.

use std::sync::Arc;

use keyward_api::break_glass::{ID_PREFIX, Outcome, State, TEXT_CHARS_MAX, Ticket};
use keyward_approvals::{Approvals, Person};
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::event::Ulid;
use keyward_model::secret_uri::unescape;
use keyward_model::text::pasted;
use keyward_model::{Id, Timestamp};
use keyward_secrets::store::KeyDigests;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::machine::{self, DECISION_S, Event, FIRST_READ_S, REMINDER_S, REVIEW_S};

/// An emergency access.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Emergency {
    pub(crate) id: Ulid,
    pub(crate) requester: Person,
    /// The secrets that it names.
    pub secrets: Vec<Secret>,
    pub(crate) reason: String,
    /// It was verified at the request, so that no later step depends on the ticket system.
    pub(crate) ticket: Option<Ticket>,
    /// Whether only the ticket's form was checked, because the ticket hook was down.
    pub(crate) is_ticket_syntactic: bool,
    pub(crate) minutes: u32,
    pub(crate) uses_max: u32,
    pub(crate) approvals: Approvals,
    pub(crate) approvals_required: u32,
    /// Whether approvers and reviewers need a recent second factor.
    pub(crate) needs_mfa: bool,
    /// The time of the request.
    pub created: Timestamp,
    /// The state as it was written; see [`Emergency::after_deadlines`].
    pub(crate) state: State,
    /// When the state ends by itself, or the next notice of an overdue review is due.
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) window_start: Option<Timestamp>,
    pub(crate) ended: Option<Step>,
    pub(crate) review: Option<(Outcome, Step)>,
}

/// One secret of an emergency access.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Secret {
    /// The canonical URI at the time of the request, with the key if the access is limited to one.
    pub uri: String,
    /// The id of its mount.
    pub mount: Id,
    /// The path below the mount.
    pub path: String,
    /// The only key that may be read.
    pub key: Option<String>,
    /// One entry for each read.
    pub(crate) reads: Vec<ReadVersion>,
    /// The credentials that were read.
    #[serde(default)]
    pub(crate) digests: KeyDigests,
}

/// The version that a read returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ReadVersion {
    /// `None` in an external store.
    pub(crate) secret: Option<Id>,
    /// `None` in a store without versions.
    pub(crate) number: Option<u64>,
}

/// A step that ends or reviews an access.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    /// `None` if a deadline passed.
    pub(crate) by: Option<Person>,
    pub(crate) at: Timestamp,
    pub(crate) comment: Option<String>,
}

impl Emergency {
    /// `bg_…`
    pub fn name(&self) -> String {
        format!("{ID_PREFIX}{}", String::from_utf8_lossy(&self.id.text()))
    }

    /// Enters the first state: `pending`, or `active` if no approval is required.
    pub(crate) fn begin(&mut self) -> Result<(), Refusal> {
        self.state = State::Pending;
        self.deadline = Some(self.created.plus_seconds(DECISION_S));
        if self.approvals_required == 0 { self.apply(Event::LastApproval, Step::at(self.created)) } else { Ok(()) }
    }

    /// Takes a transition, and sets the deadline of the next.
    pub(crate) fn apply(&mut self, event: Event, step: Step) -> Result<(), Refusal> {
        let before = self.state;
        let at = step.at;
        self.state = machine::next(before, event)?;

        self.deadline = match self.state {
            State::Pending => self.deadline,
            State::Active if event == Event::Read => {
                self.window_start.get_or_insert(at);
                self.window_end()
            }
            State::Active => Some(at.plus_seconds(FIRST_READ_S)),
            State::Closed => Some(at.plus_seconds(REVIEW_S)),
            State::Overdue => Some(at.plus_seconds(REMINDER_S)),
            State::Rejected | State::Lapsed | State::Reviewed => None,
        };
        if matches!(self.state, State::Closed | State::Rejected | State::Lapsed) {
            self.ended = Some(step);
        }
        Ok(())
    }

    /// Takes the transition of a deadline that has passed. Returns whether there was one.
    pub(crate) fn pass_deadline(&mut self, now: Timestamp) -> bool {
        let Some(deadline) = self.deadline.filter(|deadline| *deadline <= now) else { return false };
        // Notices that were missed while the cluster was down are not made up for.
        let at = if matches!(self.state, State::Closed | State::Overdue) { now } else { deadline };
        self.apply(Event::Deadline, Step::at(at)).is_ok()
    }

    /// The access after all deadlines up to `now`, whether or not the job has written them.
    pub(crate) fn after_deadlines(mut self, now: Timestamp) -> Self {
        while self.pass_deadline(now) {}
        self
    }

    pub(crate) fn window_end(&self) -> Option<Timestamp> {
        self.window_start.map(|start| start.plus_seconds(i64::from(self.minutes) * 60))
    }

    /// The time by which a person must act.
    pub(crate) fn next_step_by(&self) -> Option<Timestamp> {
        match self.state {
            State::Overdue => self.ended.as_ref().map(|ended| ended.at.plus_seconds(REVIEW_S)),
            _ => self.deadline,
        }
    }

    /// The requester, in the form that [`Approvals`] takes.
    pub(crate) fn authors(&self) -> &[Person] {
        std::slice::from_ref(&self.requester)
    }

    /// The hash of all that an approver decides about, in hex.
    pub(crate) fn sha256(&self) -> String {
        let uris: Vec<_> = self.secrets.iter().map(|secret| &secret.uri).collect();
        let requester = self.requester.describe();
        let limits = (self.minutes, self.uses_max);
        let text = serde_json::json!([self.id, requester, uris, self.reason, self.ticket, limits]).to_string();
        hex::encode(Sha256::digest(text))
    }
}

impl Secret {
    /// The path with its mount at the time of the request.
    pub fn name(&self) -> String {
        let name = self.uri.split_once("://").map_or(self.uri.as_str(), |(_, name)| name);
        unescape(name).unwrap_or_else(|| name.to_owned())
    }

    pub(crate) fn uses(&self) -> u32 {
        u32::try_from(self.reads.len()).unwrap_or(u32::MAX)
    }

    /// Its mount, unless that was removed.
    pub(crate) fn find_mount(&self, worker: &Worker) -> Result<Option<Arc<Mount>>, Refusal> {
        Ok(worker.tables()?.mounts.by_id(self.mount).cloned())
    }
}

impl Step {
    /// A step that no person takes, or whose person is stored elsewhere.
    pub(crate) const fn at(at: Timestamp) -> Self {
        Self { by: None, at, comment: None }
    }
}

/// Parses `bg_…`.
pub(crate) fn parse_id(name: &str) -> Option<Ulid> {
    Ulid::parse(name.strip_prefix(ID_PREFIX)?)
}

/// A person's text as one line; `None` if it is blank. Control characters and those that change the direction of text
/// become spaces, since an emergency is no time to refuse a pasted log line.
pub(crate) fn one_line(field: &str, text: &str) -> Result<Option<String>, Refusal> {
    let text = pasted(text);
    if text.chars().nth(TEXT_CHARS_MAX).is_some() {
        let message = format!("`{field}` has more than {TEXT_CHARS_MAX} characters");
        return Err(Refusal::Described(Problem::INVALID_FIELD, message.into()));
    }

    let is_space = |c: char| {
        c.is_whitespace()
            || c.is_control()
            || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let words: Vec<_> = text.split(is_space).filter(|word| !word.is_empty()).collect();
    Ok((!words.is_empty()).then(|| words.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_becomes_one_plain_line() {
        let line = |text: &str| one_line("reason", text).map_err(|refusal| refusal.problem().code);
        assert_eq!(line("\u{feff}db\r\nis \u{1b}[2J\u{202e}down "), Ok(Some("db is [2J down".into())));
        assert_eq!(line(" \u{7}\t\u{2066}"), Ok(None));
        assert_eq!(line(&"ä".repeat(500)), Ok(Some("ä".repeat(500))));
        assert_eq!(line(&"a".repeat(501)), Err("INVALID_FIELD"));
    }
}
