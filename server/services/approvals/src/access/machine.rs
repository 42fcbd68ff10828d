//! The states of an access request. No I/O.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    Pending,
    Approved,
    /// The requester has the grant.
    Collected,
    Rejected,
    Withdrawn,
    Lapsed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Event {
    Approve,
    Collect,
    Reject,
    Withdraw,
}

impl Stage {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Approved => "approved",
            Self::Collected => "collected",
            Self::Rejected => "rejected",
            Self::Withdrawn => "withdrawn",
            Self::Lapsed => "lapsed",
        }
    }

    /// Whether it waits for somebody, and so can lapse.
    pub(super) fn is_open(self) -> bool {
        matches!(self, Self::Pending | Self::Approved)
    }

    /// `None` if the event is refused. Leaving `Collected` revokes the grant.
    pub(super) fn after(self, event: Event) -> Option<Self> {
        match (self, event) {
            (Self::Pending, Event::Approve) => Some(Self::Approved),
            (Self::Approved, Event::Collect) => Some(Self::Collected),
            (Self::Pending | Self::Approved | Self::Collected, Event::Reject) => Some(Self::Rejected),
            (Self::Pending | Self::Approved | Self::Collected, Event::Withdraw) => Some(Self::Withdrawn),
            _ => None,
        }
    }
}

impl Event {
    pub(super) fn participle(self) -> &'static str {
        match self {
            Self::Approve => "approved",
            Self::Collect => "collected",
            Self::Reject => "rejected",
            Self::Withdraw => "withdrawn",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cell_of_the_table() {
        for (stage, row) in [
            (Stage::Pending, ["approved", "-", "rejected", "withdrawn"]),
            (Stage::Approved, ["-", "collected", "rejected", "withdrawn"]),
            (Stage::Collected, ["-", "-", "rejected", "withdrawn"]),
            (Stage::Rejected, ["-"; 4]),
            (Stage::Withdrawn, ["-"; 4]),
            (Stage::Lapsed, ["-"; 4]),
        ] {
            let events = [Event::Approve, Event::Collect, Event::Reject, Event::Withdraw];
            assert_eq!(events.map(|event| stage.after(event).map_or("-", Stage::name)), row, "{stage:?}");
        }
    }
}
