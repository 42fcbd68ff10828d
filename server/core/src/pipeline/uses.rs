//! The decision on the secrets that a request has the server send to other systems: the action `use`.
//!
//! | step | effects |
//! |---|---|
//! | [`UseBatch::decide`] | none; a dry run reports [`UseBatch::errors`] and ends here |
//! | [`UseBatch::require`] | records denials, and fails unless every required item is permitted |
//! | [`UseBatch::consume`] | takes the uses of all counted grants in one command, or of none |
//! | [`Uses::authorization`], [`Uses::account`] | none; gives the authorization to fetch one value |
//! | [`Uses::watch`] | none; tells a stream when its right has ended |
//!
//! This is the only source of an authorization with [`Reason::Egress`]. No step reveals whether a secret exists to a
//! caller who may not use it. Egress rules and addresses are checked by the caller of this module.

mod consume;
mod decide;
mod watch;

use std::cell::RefCell;
use std::sync::Arc;

use keyward_api::execute::ResponseMode;
use keyward_cedar::Action;
use keyward_model::SecretUri;
pub use keyward_policy::Destination;
use keyward_policy::grant::Grant;

pub use self::watch::UseWatch;
use crate::audit::record::{AuditContext, EgressUse};
use crate::audit::references::References;
use crate::authorization::decision::Ruling;
use crate::authorization::resources::RoleOperation;
use crate::authorization::secret::{Authorization, Read, Reason, Terms, VersionSelector};
use crate::error::{ItemError, Problem, Refusal};
use crate::pipeline::context::Context;
use crate::pipeline::grants::PresentedGrant;
use crate::pipeline::grants::present::PendingWrite;
use crate::request::access::AccessRequest;
use crate::tables::mounts::Mount;

/// Maximum number of different items in one decision.
pub const USE_ITEMS_MAX: usize = 50;

/// One secret that a call sends.
#[derive(Clone, Copy)]
pub struct UseItem<'a> {
    /// The secret or database role, with its key and version.
    pub uri: &'a SecretUri,
    /// Where the call goes.
    pub destination: &'a Destination,
    /// Whether a denial fails the request. Otherwise it only leaves this item out.
    pub required: bool,
    /// The handle of a grant, as the caller sent it.
    pub grant: Option<&'a str>,
    /// The call of the request that the item belongs to. A grant loses one use for each call that presents it.
    pub step: usize,
    /// Whether the call needs the other keys of the secret too, although the URI names one.
    pub all_keys: bool,
}

impl<'a> UseItem<'a> {
    /// A required item of the first call, without a grant.
    pub const fn new(uri: &'a SecretUri, destination: &'a Destination) -> Self {
        Self { uri, destination, required: true, grant: None, step: 0, all_keys: false }
    }
}

/// The decision on all items of a request. Indexes are those of the items given to [`UseBatch::decide`].
pub struct UseBatch<'a> {
    purpose: Option<&'a str>,
    items: Vec<UseItem<'a>>,
    /// For each item, its place in `entries`. Equal items share one.
    places: Vec<usize>,
    entries: Vec<Entry>,
    decision_id: String,
}

/// The decision on one item.
#[derive(Debug)]
struct Entry {
    question: Question,
    references: References,
    /// `None` if the grant was refused before policies were asked.
    ruling: Option<Ruling>,
    grant: Option<PresentedGrant>,
    result: Result<PermittedUse, Refusal>,
}

/// The inputs of a decision, to repeat it later.
#[derive(Clone, Debug)]
struct Question {
    /// Without the purpose.
    access: AccessRequest<'static>,
    purpose: Option<String>,
    /// The approval of the presented grant.
    approval: Option<Box<keyward_policy::grant::Approval>>,
}

/// An item that the caller may use. The secret need not exist.
#[derive(Clone, Debug)]
pub struct PermittedUse {
    /// The mount of the secret.
    pub mount: Arc<Mount>,
    /// Its path below the mount, or the name of the role.
    pub path: String,
    /// Its references for audit records.
    pub references: References,
    /// From 0 (public) to 4 (critical); 4 if the secret does not exist.
    pub classification: u8,
    /// Whether no caller may read the secret.
    pub is_egress_only: bool,
    /// The strictest response mode that an obligation of a rule demands.
    pub response_mode: ResponseMode,
    /// The presented grant; after [`UseBatch::consume`], in its new state.
    pub grant: Option<Grant>,
    /// Whether [`Uses::authorization`] is available. False only for a role whose right rests on `creds/` alone.
    pub may_fetch: bool,
    /// Whether [`Uses::account`] is available. False for a secret, and for a role whose right rests on `static-creds/`.
    pub may_issue: bool,
    /// The row key of the grant.
    grant_key: Option<[u8; 32]>,
    question: Question,
    terms: Terms,
}

/// A permitted batch whose grants are consumed.
#[derive(Debug)]
pub struct Uses {
    places: Vec<usize>,
    permitted: Vec<Option<PermittedUse>>,
}

impl UseBatch<'_> {
    /// The id of the decision: `ev_…`.
    pub fn decision_id(&self) -> &str {
        &self.decision_id
    }

    /// The item at `index`; `None` if it is denied.
    pub fn get(&self, index: usize) -> Option<&PermittedUse> {
        self.entry(index)?.result.as_ref().ok()
    }

    /// Whether every required item is permitted.
    pub fn is_permitted(&self) -> bool {
        self.failures().next().is_none()
    }

    /// The errors of all denied items, whether required or not.
    pub fn errors(&self) -> Vec<ItemError> {
        let error = |index| Some(self.entry(index)?.result.as_ref().err()?.for_item(index));
        (0..self.items.len()).filter_map(error).collect()
    }

    /// Whether [`UseBatch::require`] or [`UseBatch::consume`] will write, which only the leader can.
    pub fn needs_command(&self) -> bool {
        self.entries.iter().filter_map(|entry| entry.grant.as_ref()).any(|it| it.pending_write != PendingWrite::None)
    }

    fn entry(&self, index: usize) -> Option<&Entry> {
        self.entries.get(*self.places.get(index)?)
    }

    /// The required items that are denied.
    fn failures(&self) -> impl Iterator<Item = (&Entry, &Refusal)> {
        let required = self.items.iter().enumerate().filter(|(_, item)| item.required);
        required.filter_map(|(index, _)| self.entry(index)).filter_map(|it| Some((it, it.result.as_ref().err()?)))
    }

    /// The error of the request; `None` if it is permitted. A problem with a grant or the region keeps its code, so
    /// that the caller knows that a new grant or another node helps.
    fn refusal(&self) -> Option<Refusal> {
        let has_remedy = |problem: Problem| {
            problem.code.starts_with("GRANT_")
                || [Problem::BINDING_DRIFT, Problem::REGION_NOT_ALLOWED].contains(&problem)
        };
        let (_, first) = self.failures().next()?;
        let keeps_code = self.failures().all(|(_, refusal)| has_remedy(refusal.problem()));
        Some(Refusal::Items(if keeps_code { first.problem() } else { Problem::ACCESS_DENIED }, self.errors()))
    }
}

impl Question {
    fn access(&self) -> AccessRequest<'_> {
        AccessRequest { purpose: self.purpose.as_deref(), ..self.access.clone() }
    }
}

impl Uses {
    /// The item at `index`; `None` if it is optional and denied.
    pub fn get(&self, index: usize) -> Option<&PermittedUse> {
        self.permitted.get(*self.places.get(index)?)?.as_ref()
    }

    /// The authorization to fetch the value of a secret or static role. The store writes the version into `audit`.
    /// Call it just before the fetch: it decides again, since time has passed.
    ///
    /// # Errors
    /// The item is not permitted; or the token, the right or the grant has ended since.
    pub fn authorization<'a>(
        &'a self,
        context: &Context<'a>,
        index: usize,
        audit: &'a RefCell<AuditContext>,
    ) -> Result<Authorization<'a, Read>, Refusal> {
        let permitted = self.get(index).filter(|it| it.may_fetch).ok_or(Refusal::Denied)?;
        let access = &permitted.question.access;
        let key = access.key.as_deref().map(str::to_owned);
        let version = VersionSelector::from_uri(access.selector.as_ref());
        permitted.authorize(context, Read { version, key, reason: Reason::Egress }, audit)
    }

    /// The authorization to create an account of a dynamic role for the call. Its password must not reach the caller.
    ///
    /// # Errors
    /// As [`Uses::authorization`].
    pub fn account<'a>(
        &'a self,
        context: &Context<'a>,
        index: usize,
        audit: &'a RefCell<AuditContext>,
    ) -> Result<Authorization<'a, RoleOperation>, Refusal> {
        let permitted = self.get(index).filter(|it| it.may_issue).ok_or(Refusal::Denied)?;
        permitted.authorize(context, RoleOperation(Action::Use), audit)
    }
}

impl PermittedUse {
    /// The purpose that rules saw: the request's, or else the grant's.
    pub fn purpose(&self) -> Option<&str> {
        self.question.purpose.as_deref()
    }

    fn authorize<'a, O>(
        &'a self,
        context: &Context<'a>,
        operation: O,
        audit: &'a RefCell<AuditContext>,
    ) -> Result<Authorization<'a, O>, Refusal> {
        self.confirm(context.worker, context.session()?, context.request)?;
        audit.borrow_mut().egress_use =
            Some(EgressUse { has_purpose: self.purpose().is_some(), has_grant: self.grant.is_some() });
        let authorizer = context.authorizer()?.with_purpose(self.purpose()).with_record(audit);
        #[expect(clippy::disallowed_methods, reason = "the batch decision permitted this item, and still does")]
        authorizer.permitted(&self.mount, (&self.path, None), operation, self.terms.clone())
    }
}

impl Context<'_> {
    /// Whether the caller may use a secret at a destination. It records nothing and authorizes nothing.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn may_use(&self, uri: &SecretUri, destination: &Destination, purpose: Option<&str>) -> Result<bool, Refusal> {
        let question =
            AccessRequest::from_uri(&self.worker.app, uri, Action::Use).with_destination(destination.clone());
        let question = AccessRequest { purpose, sender: self.permit.sender().proof(), ..question };
        Ok(self.worker.decide_secret(self.session()?, self.request, &question)?.is_allowed())
    }
}
