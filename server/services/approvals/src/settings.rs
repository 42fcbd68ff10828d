//! The settings of approvals, in one row.

use keyward_core::error::Refusal;
use keyward_core::rows::{Applied, Records};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Table, Timestamp};
use keyward_state::Draft;
use serde::{Deserialize, Serialize};

use crate::rows::{self, State};

/// The most approvals that a change can need.
pub const APPROVALS_MAX: u32 = 5;
/// The least quorum of a sensitive change of rules, while approvals are on and the team has that many approvers.
pub const SENSITIVE_QUORUM: u32 = 2;

const ROW: &str = "settings";
const SETTINGS: Records<Settings> = Records::new(Table::Works);

/// The settings at `sys/approvals/config`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settings {
    /// The approvals that a dangerous change needs; 0 if they are off.
    pub approvals: u32,
    /// Whether approvers of changes need a recent second factor. With `strict` they always do.
    pub require_mfa: bool,
    /// The name of the group whose members approve break-glass requests.
    pub break_glass_approvers: Option<String>,
    /// When `approvals` last rose from 0; `None` while it is 0.
    pub enabled_at: Option<Timestamp>,
    /// Whether giving somebody a group or a policy needs an approval; `None` if nobody has chosen, which means yes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memberships: Option<bool>,
}

impl Settings {
    /// The applied settings.
    ///
    /// # Errors
    /// The node is sealed, or the row cannot be read.
    pub fn of(worker: &Worker) -> Result<Self, Refusal> {
        Self::load(&mut Applied::of(worker)?)
    }

    /// Reads the settings. A command that depends on them reads them from its draft.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn load(state: &mut impl State) -> Result<Self, Refusal> {
        Ok(SETTINGS.get(state, &rows::key(ROW))?.unwrap_or_default())
    }

    /// Writes the settings.
    ///
    /// # Errors
    /// The row cannot be written.
    pub fn store(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        SETTINGS.put(draft, &rows::key(ROW), self)
    }

    /// Whether dangerous changes need an approval.
    pub const fn is_on(&self) -> bool {
        self.approvals > 0
    }

    /// Whether giving somebody a group or a policy needs an approval now.
    pub fn guards_memberships(&self) -> bool {
        self.is_on() && self.memberships != Some(false)
    }

    /// Whether changing them to `next` needs an approval. Any other group of approvers may have other members.
    pub fn is_loosened_by(&self, next: &Self) -> bool {
        self.is_on()
            && (next.approvals < self.approvals
                || (self.require_mfa && !next.require_mfa)
                || (self.guards_memberships() && !next.guards_memberships())
                || next.break_glass_approvers != self.break_glass_approvers)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self { approvals: 0, require_mfa: true, break_glass_approvers: None, enabled_at: None, memberships: None }
    }
}
