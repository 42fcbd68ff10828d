//! Whether a read replica handles a request on a state that may be out of date.

use std::cell::Cell;

use keyward_api::error::Code;

use crate::error::Refusal;

/// The lowest classification whose values are never served stale.
pub const NEVER_STALE_FROM: u8 = 3;

/// The state that a request runs on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Basis {
    /// It includes every write that was acknowledged before the request.
    #[default]
    Current,
    /// It may be out of date, so a rejection is not final: the request is repeated on the current state.
    StaleUnlessRejected,
    /// It may be out of date, and a rejection is final.
    Stale,
}

/// The basis of a request's present attempt, and whether that turned out to be insufficient.
#[derive(Clone, Debug, Default)]
pub struct Staleness {
    basis: Cell<Basis>,
    is_insufficient: Cell<bool>,
}

impl Staleness {
    /// Begins an attempt.
    pub fn set(&self, basis: Basis) {
        self.basis.set(basis);
        self.is_insufficient.set(false);
    }

    /// Takes over the attempt that another thread has made.
    pub(super) fn copy_from(&self, other: &Self) {
        self.basis.set(other.basis.get());
        self.is_insufficient.set(other.is_insufficient.get());
    }

    /// Whether the state may be out of date.
    pub fn is_possible(&self) -> bool {
        self.basis.get() != Basis::Current
    }

    /// Checks that a value of this classification may be used. After an error the attempt gives no response, even if
    /// the handler goes on with other items.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`]: the request must be repeated on the current state.
    pub fn check_classification(&self, classification: u8) -> Result<(), Refusal> {
        if classification >= NEVER_STALE_FROM && self.is_possible() {
            self.is_insufficient.set(true);
        }
        self.check()
    }

    /// Leaves a request to the leader while this node has one.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`]: the request must be repeated on the current state.
    pub fn prefer_leader(&self) -> Result<(), Refusal> {
        if self.basis.get() == Basis::StaleUnlessRejected { Err(Refusal::NotLeader) } else { Ok(()) }
    }

    /// Whether the request will not be passed to the voters. For a login, this means that the replica is cut off.
    pub fn is_final(&self) -> bool {
        self.basis.get() == Basis::Stale
    }

    /// Refuses a login at a replica that is cut off. `cause` names the part of it that needs the voters.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`], with the cause.
    pub fn require_voters(&self, cause: &str) -> Result<(), Refusal> {
        if !self.is_final() {
            return Ok(());
        }
        let text = format!("this replica is cut off from the voters, and {cause} needs them: nothing was changed");
        Err(Refusal::unavailable_as(Code::REPLICA_CUT_OFF, text))
    }

    /// Fails if the attempt has met a value that is never served stale.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        if self.is_insufficient.get() { Err(Refusal::NotLeader) } else { Ok(()) }
    }

    /// Whether the current state may give another result than this rejection.
    pub(crate) fn doubts(&self, refusal: &Refusal) -> bool {
        let depends_on_state = || matches!(refusal.parts().status, 400..=428 | 500);
        self.is_insufficient.get() || (self.basis.get() == Basis::StaleUnlessRejected && depends_on_state())
    }
}
