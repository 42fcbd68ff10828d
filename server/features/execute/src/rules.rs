//! The egress rules of secrets and folders: their rows, their inheritance and their endpoints.
//!
//! A list of rules belongs to a mount id and a path, not to a secret, so it also works for external stores and database
//! roles. The nearest list replaces the others. A folder's rule applies to a secret only while its author may change
//! the rules of that secret.

mod authors;
mod cache;
mod change;
mod endpoints;
mod listing;
mod review;
mod rows;
mod test_call;

use std::ops::Deref;
use std::sync::Arc;

use keyward_api::egress::{Rule, RuleStatus};
use keyward_core::authorization::decision::EGRESS_RULES_PATH;
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_egress::rule::{self, Mismatch, Target};
use keyward_model::secret_uri::{SecretUri, URI_BYTES_MAX};

pub use self::change::{change, hand_over};
pub use self::endpoints::{AUDIT_OBJECT, ENDPOINTS};
use self::rows::StoredList;
pub use self::rows::forget_mount;

/// The rules that apply to one secret.
#[derive(Debug)]
pub struct SecretRules {
    list: Result<Arc<StoredList>, Mismatch>,
    /// The rules of the folder whose authors may not change those of the secret.
    excluded: Vec<Rule>,
}

/// A rule that allows a call. It stays valid while the rules change.
#[derive(Clone, Debug)]
pub struct MatchedRule {
    list: Arc<StoredList>,
    index: usize,
}

impl SecretRules {
    /// Like [`Self::of`]; `None` if there is no such mount.
    pub(crate) fn of_uri(worker: &Worker, uri: &SecretUri) -> Result<Option<Self>, Refusal> {
        let tables = worker.tables()?;
        let mount = tables.mounts.get(&format!("{}/", uri.mount()));
        mount.map(|mount| Self::of(worker, mount, &uri.stored_path())).transpose()
    }

    /// Finds the rules of the secret or database role at `path`. They are cached. Call it only after the caller's `use`
    /// is permitted, because a mismatch tells something about them.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn of(worker: &Worker, mount: &Mount, path: &str) -> Result<Self, Refusal> {
        let Some(list) = nearest(worker, mount, path)?.filter(|list| !list.rules.is_empty()) else {
            return Ok(Self { list: Err(Mismatch::NoRules), excluded: Vec::new() });
        };
        let ids = if list.path == path { Vec::new() } else { authors::excluded(worker, &list, mount, path)? };
        if ids.is_empty() {
            return Ok(Self { list: Ok(Arc::clone(&list)), excluded: Vec::new() });
        }
        let (excluded, rules): (Vec<Rule>, Vec<Rule>) =
            list.rules.iter().cloned().partition(|rule| ids.contains(&rule.id.as_str()));
        let rest = StoredList { rules, ..StoredList::clone(&list) };
        Ok(Self { list: if rest.rules.is_empty() { Err(Mismatch::Author) } else { Ok(Arc::new(rest)) }, excluded })
    }

    /// All of them, in their order.
    pub fn all(&self) -> &[Rule] {
        self.list.as_ref().map_or(&[], |list| &list.rules)
    }

    /// Returns the rule that allows a call with a secret of this classification.
    ///
    /// # Errors
    /// The reason why none does; [`not_allowed`] makes it a response.
    pub fn find(&self, target: &Target<'_>, classification: u8) -> Result<MatchedRule, Mismatch> {
        let list = self.list.as_ref().map_err(|mismatch| *mismatch)?;
        let found = rule::find(&list.rules, target, classification).map_err(|mismatch| {
            if rule::find(&self.excluded, target, classification).is_ok() { Mismatch::Author } else { mismatch }
        })?;
        let index = list.rules.iter().position(|rule| std::ptr::eq(rule, found)).ok_or(Mismatch::NoRules)?;
        Ok(MatchedRule { list: Arc::clone(list), index })
    }
}

impl Deref for MatchedRule {
    type Target = Rule;

    fn deref(&self) -> &Rule {
        &self.list.rules[self.index]
    }
}

/// The error `EGRESS_NOT_ALLOWED`, with the reason as its detail.
pub fn not_allowed(mismatch: Mismatch) -> Refusal {
    Refusal::explained(Problem::EGRESS_NOT_ALLOWED, mismatch.message())
}

/// The path that ACL policies evaluate for the rules of a secret or folder. `mount` ends with a slash.
pub fn acl_path(mount: &str, path: &str) -> String {
    format!("{EGRESS_RULES_PATH}{mount}{path}")
}

/// The path's own list, or else the inherited one.
fn nearest(worker: &Worker, mount: &Mount, path: &str) -> Result<Option<Arc<StoredList>>, Refusal> {
    cache::list(worker, mount.id, path)?.map_or_else(|| inherited(worker, mount, path), |own| Ok(Some(own)))
}

/// The list of the nearest enclosing folder that has one.
fn inherited(worker: &Worker, mount: &Mount, path: &str) -> Result<Option<Arc<StoredList>>, Refusal> {
    // Each folder costs a lookup.
    if path.len() > URI_BYTES_MAX {
        return Err(Refusal::malformed("the path is too long for a URI, so no call can name it"));
    }
    let ends = path.rmatch_indices('/').map(|(at, _)| at + 1).chain([0]).filter(|end| *end < path.len());
    ends.map(|end| cache::list(worker, mount.id, &path[..end])).find_map(Result::transpose).transpose()
}

/// The rules of `path`, given its own list.
fn status(worker: &Worker, mount: &Mount, path: &str, own: Option<&StoredList>) -> Result<RuleStatus, Refusal> {
    let inherited = inherited(worker, mount, path)?;
    let mut warnings = Vec::new();
    if let Some(list) = own.or(inherited.as_deref()).filter(|list| is_folder(&list.path)) {
        warnings.extend(authors::excluded(worker, list, mount, path)?.into_iter().map(|id| {
            format!(
                "rule `{id}` of `{}{}` does not apply here, because its author may not change the rules of this \
                 path, or is gone: someone who may must remove it and add it again",
                mount.path, list.path
            )
        }));
    }

    Ok(RuleStatus {
        path: format!("{}{path}", mount.path),
        own: own.map(|list| list.describe(mount)),
        inherited: inherited.map(|list| list.describe(mount)),
        warnings,
    })
}

fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}
