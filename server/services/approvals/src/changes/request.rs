//! A request for a change, and its states.

use keyward_core::error::Refusal;
use keyward_core::error::held::change_id;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp, Ulid};
use keyward_notifications::Notification;
use serde::{Deserialize, Serialize};

use super::Quorum;
use crate::approver::{CHANGES_PATH, keeps_right};
use crate::kind::state_conflict;
use crate::{Approvals, Person, Settings, State};

/// How long a request waits for its approvals, and then for its author, in seconds.
pub(super) const WAIT_S: i64 = 72 * 3600;

/// A change as its author asked for it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Proposal {
    pub(super) author: Person,
    pub(super) object: String,
    pub(super) summary: String,
    /// The mount and the path of the secret or folder that it names.
    pub(super) secret: Option<(Id, String)>,
    #[serde(default, skip_serializing_if = "Quorum::is_default")]
    pub(super) quorum: Quorum,
    /// In hex.
    pub(super) sha256: String,
}

/// A stored request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct ChangeRequest {
    pub(super) id: Ulid,
    pub(super) proposal: Proposal,
    pub(super) created: Timestamp,
    pub(super) deadline: Timestamp,
    pub(super) approvals: Approvals,
    /// The final status, and when it began.
    pub(super) end: Option<(Status, Timestamp)>,
    /// The person who rejected it, and their reason.
    pub(super) rejection: Option<(String, String)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    Pending,
    Approved,
    Applied,
    Rejected,
    Withdrawn,
    Lapsed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Event {
    Approve,
    Reject,
    Withdraw,
    Apply,
}

impl Status {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Approved => "approved",
            Self::Applied => "applied",
            Self::Rejected => "rejected",
            Self::Withdrawn => "withdrawn",
            Self::Lapsed => "lapsed",
        }
    }

    pub(super) const fn is_open(self) -> bool {
        matches!(self, Self::Pending | Self::Approved)
    }

    /// The status in which `event` ends the request; `None` if it stays open.
    pub(super) fn end_by(self, event: Event) -> Result<Option<Self>, Refusal> {
        let (is_allowed, end) = match event {
            Event::Approve => (self == Self::Pending, None),
            Event::Reject => (self.is_open(), Some(Self::Rejected)),
            Event::Withdraw => (self.is_open(), Some(Self::Withdrawn)),
            Event::Apply => (self == Self::Approved, Some(Self::Applied)),
        };
        if !is_allowed {
            return Err(state_conflict(self.name(), end.unwrap_or(Self::Approved).name()));
        }
        Ok(end)
    }
}

impl ChangeRequest {
    /// The id as the API shows it.
    pub(super) fn name(&self) -> String {
        change_id(self.id)
    }

    pub(super) fn is_open(&self, now: Timestamp) -> bool {
        self.end.is_none() && now < self.deadline
    }

    /// Those of whom an approver must be independent. The further approval of an unknown author covers an approver who
    /// could have acted as the machine.
    pub(super) fn authors(&self) -> &[Person] {
        if self.proposal.quorum.has_unknown_author { &[] } else { std::slice::from_ref(&self.proposal.author) }
    }

    pub(super) fn approvals_needed(&self, state: &mut impl State) -> Result<u32, Refusal> {
        Ok(self.proposal.quorum.needed(&Settings::load(state)?))
    }

    /// The request without the approvals of those who have lost their right while it is open.
    pub(super) fn current(mut self, worker: &Worker) -> Result<Self, Refusal> {
        if self.is_open(worker.app.barrier.effective_now()) {
            self.approvals = self.approvals.entitled(|person| keeps_right(worker, person, CHANGES_PATH))?;
        }
        Ok(self)
    }

    pub(super) fn counting(&self, state: &mut impl State) -> Result<Approvals, Refusal> {
        self.approvals.counting(state, self.authors())
    }

    /// `Approved` is never stored: an approver may be disabled, or the setting raised, before the author returns.
    pub(super) fn status(&self, state: &mut impl State) -> Result<Status, Refusal> {
        Ok(match self.end {
            Some((status, _)) => status,
            None if !self.is_open(state.time()) => Status::Lapsed,
            None if self.counting(state)?.count() >= self.approvals_needed(state)? => Status::Approved,
            None => Status::Pending,
        })
    }

    /// Checks that the status allows `event`, and ends the request if the event does.
    pub(super) fn advance(&mut self, state: &mut impl State, event: Event) -> Result<(), Refusal> {
        self.end = self.status(state)?.end_by(event)?.map(|status| (status, state.time()));
        Ok(())
    }

    /// It names no secret, since a channel has readers who may not see its metadata.
    pub(super) fn notification(&self, verb: &str, title: &str) -> Notification {
        let Proposal { author, object, summary, secret, .. } = &self.proposal;
        Notification::new(format!("approval.{verb}"), title)
            .field("id", self.name())
            .field("kind", super::KIND.name)
            .field("requester", &author.name)
            .field("object", object)
            .field("summary", if secret.is_none() { summary.as_str() } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::Status::{Applied, Approved, Lapsed, Pending, Rejected, Withdrawn};
    use super::*;

    #[test]
    fn every_event_in_every_status() {
        let refused = Err("APPROVAL_STATE_CONFLICT");
        let stays = Ok(None);
        let ends = |status| Ok(Some(status));
        for (status, expected) in [
            (Pending, [stays, ends(Rejected), ends(Withdrawn), refused]),
            (Approved, [refused, ends(Rejected), ends(Withdrawn), ends(Applied)]),
            (Applied, [refused; 4]),
            (Rejected, [refused; 4]),
            (Withdrawn, [refused; 4]),
            (Lapsed, [refused; 4]),
        ] {
            let events = [Event::Approve, Event::Reject, Event::Withdraw, Event::Apply];
            let found = events.map(|event| status.end_by(event).map_err(|refusal| refusal.problem().code));
            assert_eq!(found, expected, "{status:?}");
        }
    }
}
