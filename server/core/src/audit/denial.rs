//! The outcome of an authorization decision, and the details of a denial.

use std::fmt;

use keyward_api::denial::Lack;
use keyward_api::error::Code;
use keyward_model::{Id, Timestamp};

use crate::error::{NoDecision, Problem, Refusal};
use crate::request::Api;
use crate::request::access::AccessRequest;
use crate::request::consultation::RemoteDenial;

/// The outcome of an authorization decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The action is allowed.
    Allowed,
    /// No source permits it, or an ACL policy says `deny`.
    NotPermitted,
    /// A rule forbids it, or could not be evaluated.
    Forbidden,
    /// The permitting rules have an obligation that this server cannot fulfil.
    Unfulfillable,
    /// The tenant may not use the mount.
    OtherMount,
    /// Local policies allow it, and the remote decision point does not.
    Remote,
    /// It is permitted only with a proof of the caller's key, by the remote decision point or the secret's class.
    Unbound,
    /// The remote decision point is yet to be asked, and the decision will be repeated.
    Unanswered,
}

impl Outcome {
    /// Returns the error for this outcome, or `None` if allowed. The Vault API does not distinguish the reasons.
    pub fn refusal(self, api: Api) -> Option<Refusal> {
        match (self, api) {
            (Self::Allowed, _) => None,
            (Self::Unfulfillable, Api::Native | Api::Translated) => {
                Some(Refusal::Problem(Problem::OBLIGATION_UNSUPPORTED))
            }
            (Self::OtherMount, Api::Native | Api::Translated) => Some(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH)),
            (Self::Unbound, Api::Native | Api::Translated) => Some(Refusal::Problem(Problem::BINDING_REQUIRED)),
            (Self::Unanswered, _) => Some(Refusal::NoDecision(NoDecision::Pending)),
            _ => Some(Refusal::Denied),
        }
    }
}

/// A denied request. `Debug` omits its names and paths.
pub struct Denial {
    /// The decision's id.
    pub id: String,
    /// When the request arrived.
    pub at: Timestamp,
    /// Row key of the caller's token.
    pub token: [u8; 32],
    /// The token's entity.
    pub entity: Option<Id>,
    /// The requested action.
    pub action: Option<&'static str>,
    /// The details; `None` if the resource does not exist, which is never revealed to the caller.
    pub details: Option<DenialDetails>,
}

/// The resource of a denial, and the reasons for it.
pub struct DenialDetails {
    /// The secret.
    pub uri: String,
    /// The stated purpose.
    pub purpose: Option<String>,
    /// The denied access.
    pub question: AccessRequest<'static>,
    /// Whether the request named the secret by its id.
    pub by_id: bool,
    /// The outcome of the decision.
    pub outcome: Outcome,
    /// Ids of the rules that forbade it.
    pub determining: Vec<String>,
    /// Rules that nearly permitted it, each with its requirements.
    pub near_misses: Vec<(String, Vec<String>)>,
    /// A hint on how to get access.
    pub hint: Option<String>,
    /// The cause that the hint describes, if clients know it.
    pub cause: Option<Code>,
    /// Whether the caller may see the hint, which requires read access to the secret's metadata.
    pub hint_visible: bool,
    /// The error for the caller, if a second factor or a ticket would permit the request.
    pub missing: Option<Refusal>,
    /// The purpose or key that would permit it. The caller may always see this.
    pub lacks: Option<Lack>,
    /// Set if the remote decision point has refused it.
    pub remote: Option<RemoteDenial>,
    /// The version of the rules.
    pub rules_version: u64,
}

impl fmt::Debug for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Denial").field("id", &self.id).finish_non_exhaustive()
    }
}
