//! The reasons why the remote decision point has given no decision.

use super::Problem;

/// The reason why a decision of the remote decision point is missing. Callers get `PDP_UNAVAILABLE` for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoDecision {
    /// The question is not sent yet. The work is repeated once it is answered.
    Pending,
    /// No answer arrived in time.
    Unavailable,
    /// The answer is not a valid one.
    BadResponse,
    /// The request needs more decisions than one request may ask for.
    TooManyQuestions,
}

impl NoDecision {
    /// The text for the caller.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Pending | Self::Unavailable | Self::BadResponse => {
                "the remote decision point gave no decision, so the access is not permitted; try again"
            }
            Self::TooManyQuestions => {
                "this needs too many decisions of the remote decision point: ask for a smaller folder"
            }
        }
    }

    /// The code in the audit record.
    pub(super) const fn code(self) -> &'static str {
        match self {
            Self::BadResponse => Problem::PDP_BAD_RESPONSE.code,
            Self::Pending | Self::Unavailable | Self::TooManyQuestions => Problem::PDP_UNAVAILABLE.code,
        }
    }
}
