//! The outcome of an authorization decision, and the details of a denial.

use std::fmt;

use keyward_model::{Id, Timestamp};
use keyward_policy::Operation;

use crate::error::{Problem, Refusal};
use crate::request::Face;
/// Whether something may be done, and if not, why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It may.
    Allowed,
    /// No source permits it, or an ACL policy says `deny`.
    NotPermitted,
    /// A rule forbids it, or could not be evaluated.
    Forbidden,
    /// The permitting rules demand what cannot be done here.
    Unfulfillable,
    /// The tenant may not use the mount.
    OtherMount,
}

impl Outcome {
    /// How this is refused on a face; `None` if it is not. Vault's face does not tell one reason from another.
    pub fn refusal(self, face: Face) -> Option<Refusal> {
        match (self, face) {
            (Self::Allowed, _) => None,
            (Self::Unfulfillable, Face::Native | Face::Translated) => {
                Some(Refusal::Problem(Problem::OBLIGATION_UNSUPPORTED))
            }
            (Self::OtherMount, Face::Native | Face::Translated) => {
                Some(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH))
            }
            _ => Some(Refusal::Denied),
        }
    }
}

/// A refusal. It holds names and paths, so it does not print.
pub struct Refused {
    /// The decision's id.
    pub id: String,
    /// When the request came in.
    pub at: Timestamp,
    /// Row key of the token that asked.
    pub token: [u8; 32],
    /// Whom that stood for.
    pub entity: Option<Id>,
    /// What was to be done.
    pub action: Option<&'static str>,
    /// What was refused; `None` if there is no such thing, which nobody learns by asking.
    pub matter: Option<Matter>,
}

/// What was refused, and why.
pub struct Matter {
    /// The secret.
    pub uri: String,
    /// What for.
    pub purpose: Option<String>,
    /// The operation and the path that ACL policies decided about.
    pub acl: (Operation, String),
    /// What came out.
    pub outcome: Outcome,
    /// Ids of the rules that forbade it.
    pub determining: Vec<String>,
    /// Rules that would have permitted it, and what each asks for.
    pub near: Vec<(String, Vec<String>)>,
    /// What would have helped.
    pub hint: Option<String>,
    /// Whether the caller may know that: it may read the secret's metadata.
    pub hinted: bool,
    /// The version of the rules.
    pub rules_version: u64,
}

impl fmt::Debug for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Refused").field("id", &self.id).finish_non_exhaustive()
    }
}
