//! The approvals that a change needs beyond the team's setting.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use serde::{Deserialize, Serialize};

use crate::settings::SENSITIVE_QUORUM;
use crate::{Person, QuorumLimit, Settings};

/// By default, a change needs the approvals that the team has set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Quorum {
    pub(super) is_sensitive: bool,
    /// Any approver may have written what a machine sends, so one more must approve.
    pub(super) has_unknown_author: bool,
    limit: QuorumLimit,
}

impl Quorum {
    /// The quorum of a file that the caller sends. `is_sensitive` is as for a draft of rules.
    ///
    /// # Errors
    /// A row cannot be read.
    pub async fn of_file(context: &Context<'_>, is_sensitive: bool) -> Result<Self, Refusal> {
        let author = Person::of(context)?;
        let has_unknown_author = !author.is_human && !context.session()?.token.is_root();
        let quorum = Self { is_sensitive, has_unknown_author, limit: QuorumLimit::default() };

        let settings = Settings::of(context.worker)?;
        let wanted = if settings.is_on() { quorum.needed(&settings) } else { 0 };
        Ok(Self { limit: QuorumLimit::of(context.worker, &author, wanted).await?, ..quorum })
    }

    /// A request that is left from before approvals were turned off still needs one to count as approved.
    pub(super) fn needed(self, settings: &Settings) -> u32 {
        let further = u32::from(self.has_unknown_author);
        let least = settings.approvals.max(1);
        let wanted = if self.is_sensitive { least.max(SENSITIVE_QUORUM) } else { least };
        self.limit.apply(wanted + further, settings).max(least + further)
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
