//! A team as one TOML file, and the plan that makes a server match it.

use serde::{Deserialize, Serialize};

use crate::outcome::{Accepted, Outcome};

/// The largest team file.
pub const TEAM_FILE_BYTES_MAX: usize = 4 << 20;

/// The team that a server has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TeamExport {
    /// The text of the file. It holds no secret.
    pub file: String,
    /// Warnings, to show to the caller.
    pub notes: Vec<String>,
}

/// A request to plan or apply a team file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TeamChange {
    /// The text of the file.
    pub file: String,
    /// The URL at which CI jobs reach this server. It is the audience of new CI machines, which need it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The harm to accept. A plan lists all harm, whatever this says.
    #[serde(default, skip_serializing_if = "Accepted::is_none")]
    pub force: Accepted,
}

/// The changes that make the server match a team file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TeamPlan {
    /// A sentence for each change in `added`, `changed` and `removed`, and the harm in `findings`.
    pub outcome: Outcome,
    /// A sentence for each part of the file that is not followed, such as a name that was offboarded.
    pub skipped: Vec<String>,
    /// The people and machines that were made in another way, and that a file never disables.
    pub unmanaged: Vec<String>,
    /// The reasons why the file cannot be applied, each with its line.
    pub refusals: Vec<String>,
    /// Whether the plan needs an approval.
    pub needs_approval: bool,
    /// The single commands that take away at once what the plan takes away.
    pub revocations: Vec<String>,
    /// The commands that follow the plan: those that issue a credential, and those that finish with a disabled member.
    pub next_steps: Vec<String>,
    /// Warnings, to show to the caller.
    pub notes: Vec<String>,
}

impl TeamPlan {
    /// The number of changes.
    pub const fn change_count(&self) -> usize {
        self.outcome.added.len() + self.outcome.changed.len() + self.outcome.removed.len()
    }
}
