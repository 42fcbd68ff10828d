//! The selection of grants to revoke, which an order to revoke their leases also stores.

use keyward_policy::grant::Holder;
use serde::{Deserialize, Serialize};

/// Selects grants. Every field that is set must match, and at least one is set.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Selector {
    /// The holder.
    pub holder: Option<Holder>,
    /// A prefix of the URI.
    pub prefix: Option<String>,
    /// The thumbprint of the key that the grant is bound to.
    pub jkt: Option<String>,
    /// The workflow run.
    pub workflow_run: Option<String>,
    /// Matches grants decided by a rule set older than this version.
    pub policy_version_before: Option<u64>,
}
