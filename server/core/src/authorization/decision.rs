//! The decision about a secret: the one place where ACL policies and Cedar rules meet.
//!
//! ACL policies permit or do not; rules permit, forbid or say nothing. A [`Question`] is allowed if the tenant may use the mount,
//! no rule forbids it, no ACL policy says `deny`, and one of the two sources permits it. A rule permits an action on whichever
//! route, so a `deny` on the usual route of that action holds against it on all of them.
//! The [`Ruling`] also has what the
//! permitting rules demand. Where there are no rules, ACL policies decide alone, and nothing here is looked at.

mod obligations;

mod principal;

pub mod why;

pub mod refused;

use std::borrow::Cow;

use keyward_cedar::{
    Action, Attributes, Circumstances, Decision, Effect, Obligation, Place, Principal, Resource, RuleSet, Sender, Terms,
};
use keyward_model::event::Ulid;
use keyward_model::secret_uri::{Selector, escape, unescape};
use keyward_model::{Id, SecretUri, Timestamp};
use keyward_policy::{Acl, Ask, Operation, Parameters, Verdict};
pub(crate) use principal::principal;
use serde_json::{Value, json};

use crate::audit::denial::Outcome;
use crate::error::{Problem, Refusal};
use crate::identity::token::Session;
use crate::request::question::Question;
use crate::request::{Face, Request};
use crate::runtime::worker::Worker;
use crate::tables::mounts::MountTable;
use crate::tables::rules::active::Active;

/// What comes out.
#[derive(Clone, Debug)]
pub struct Ruling {
    /// Whether it may be done, and if not, why.
    pub outcome: Outcome,
    /// What the rules said; `None` where there are none to ask.
    pub rules: Option<Box<Decision>>,
    /// The version of the rules; 0 before the first.
    pub rules_version: u64,
    /// The request that it is about, and when that came in.
    request: (Id, Timestamp),
}

impl Question<'static> {
    /// About what a URI names.
    pub fn of_uri(uri: &SecretUri, action: Action) -> Self {
        let (mount, path) = (uri.mount().to_owned(), uri.stored_path());
        let acl = equivalent(action, &mount, &path);
        Self {
            action,
            scheme: Some(uri.scheme().into()),
            mount: mount.into(),
            path: path.into(),
            key: uri.key().map(|key| unescape(key).unwrap_or_else(|| key.to_owned()).into()),
            selector: uri.selector().cloned(),
            purpose: None,
            sender: Sender::Unbound,
            acl: (acl.0, acl.1.into()),
        }
    }
}

impl<'a> Question<'a> {
    /// About what a path of Vault's API means; `None` if that is no secret.
    pub fn at(mounts: &MountTable, operation: Operation, path: &'a str) -> Option<Self> {
        let (mount, below) = mounts.resolve(path)?;
        let verb = if operation == Operation::Create { Operation::Update } else { operation };
        let (action, captured) = mount.engine?.secret_action(below, verb)?;
        Some(Self {
            action,
            scheme: None,
            mount: mount.path.trim_end_matches('/').to_owned().into(),
            path: captured.into(),
            key: None,
            selector: None,
            purpose: None,
            sender: Sender::Unbound,
            acl: (operation, path.into()),
        })
    }

    /// The kind of place that it is about; `None` where nothing can lie, so that there is nothing to decide.
    fn resource<'r>(&self, place: Place<'r>, attributes: &'r Attributes) -> Option<Resource<'r>> {
        let is_folder = self.path.is_empty() || self.path.ends_with('/');
        match self.action {
            Action::List => Some(Resource::Folder(place)),
            Action::ReadMetadata | Action::Administer | Action::OwnerUpdate if is_folder => {
                Some(Resource::Folder(place))
            }
            _ => (!place.path.is_empty()).then_some(Resource::Secret(place, attributes)),
        }
    }
}

/// The operation and path of a KV version 2 mount that mean the same as an action on a secret.
fn equivalent(action: Action, mount: &str, path: &str) -> (Operation, String) {
    let (family, operation) = match action {
        Action::ReadMetadata => ("metadata", Operation::Read),
        Action::List => ("metadata", Operation::List),
        Action::Write | Action::Rotate => ("data", Operation::Update),
        Action::Promote => ("aliases", Operation::Update),
        Action::Delete => ("data", Operation::Delete),
        Action::Undelete => ("undelete", Operation::Update),
        Action::Destroy => ("destroy", Operation::Update),
        Action::OwnerUpdate | Action::Administer => ("metadata", Operation::Update),
        Action::Read
        | Action::Use
        | Action::IssueLease
        | Action::RenewLease
        | Action::RevokeLease
        | Action::BreakGlass
        | Action::PolicyRead
        | Action::PolicyWrite
        | Action::PolicyApprove
        | Action::PolicyActivate
        | Action::AuditRead
        | Action::AuditResolve => ("data", Operation::Read),
    };
    (operation, format!("{mount}/{family}/{path}"))
}

impl Ruling {
    /// Whether it may be done.
    pub fn is_allowed(&self) -> bool {
        self.outcome == Outcome::Allowed
    }

    /// Itself, if it may be done.
    ///
    /// # Errors
    /// As the native face says it.
    pub fn demand(self) -> Result<Self, Refusal> {
        self.outcome.refusal(Face::Native).map_or(Ok(self), Err)
    }

    /// The bounds that rules put on a grant; `None` where no rule permits, but an ACL policy.
    pub fn terms(&self) -> Option<Terms> {
        self.rules.as_ref().filter(|rules| rules.effect == Effect::Permit).map(|rules| rules.terms)
    }

    /// What the permitting rules demand. All of it can be met: where it could not, nothing is allowed.
    pub fn obligations(&self) -> &[Obligation] {
        self.rules.as_ref().map_or(&[], |rules| &rules.obligations)
    }

    /// The id of the decision: `ev_…`.
    pub fn id(&self) -> String {
        id(self.request.0, self.request.1)
    }

    /// The version of the rules: `pv_…`.
    pub fn policy_version(&self) -> String {
        format!("pv_{}", self.rules_version)
    }
}

/// The id of the decision about a request that came in `at` this moment. It is worked out from the request's id, so that it costs
/// nothing where nobody asks for it.
pub fn id(request: Id, at: Timestamp) -> String {
    let mut random = [0; 10];
    random.copy_from_slice(&request.0[..10]);
    format!("ev_{}", String::from_utf8_lossy(&Ulid::from_parts(at, random).text()))
}

impl Worker {
    /// Decides whether a session may do something with a secret.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read. That it may not is no error here.
    pub fn rule(&self, session: &Session, request: &Request, question: &Question<'_>) -> Result<Ruling, Refusal> {
        let (rights, tables) = (self.rights(session)?, self.tables()?);
        let (operation, path) = (question.acl.0, &*question.acl.1);
        let verdict = rights.acl(&Ask { operation, path, parameters: Some(question), wrap_ttl: None });
        let ruled = match rights.others() {
            _ if question.scheme.as_ref().is_some_and(|named| !tables.mounts.knows(named, &question.mount)) => {
                Some((Outcome::OtherMount, None))
            }
            Some(others) => Some(others.weigh(&verdict, Some(request), question)?),
            None => None,
        };
        let outcome = if verdict.allowed { Outcome::Allowed } else { Outcome::NotPermitted };
        let (outcome, rules) = ruled.unwrap_or((outcome, None));
        Ok(Ruling {
            outcome,
            rules: rules.map(Box::new),
            rules_version: tables.rules.version,
            request: (request.id, request.received),
        })
    }
}

/// What has a say beside ACL policies, for one caller.
#[derive(Clone, Copy, Debug)]
pub struct Others<'a> {
    /// Finds what rules ask of a secret, and counts.
    pub worker: &'a Worker,
    /// All mounts.
    pub mounts: &'a MountTable,
    /// The rules.
    pub rules: &'a Active,
    /// Who asks.
    pub principal: &'a Principal,
    /// Their ACL policies.
    pub acl: &'a Acl,
}

impl Others<'_> {
    /// The outcome of a request, given what ACL policies say, and what the rules said if they were asked. It is counted.
    ///
    /// # Errors
    /// Sealed, or the secret's row cannot be read.
    pub fn weigh(
        &self,
        acl: &Verdict<'_>,
        request: Option<&Request>,
        question: &Question<'_>,
    ) -> Result<(Outcome, Option<Decision>), Refusal> {
        let (outcome, decision) = self.consider(acl, request, question)?;
        let counts = &self.worker.app.decisions;
        match outcome {
            Outcome::Forbidden => counts.forbidden.note(),
            Outcome::OtherMount => counts.other_mounts.note(),
            Outcome::Allowed | Outcome::NotPermitted | Outcome::Unfulfillable => {}
        }
        if let Some(decision) = &decision {
            counts.would_deny.add(decision.would_deny.len());
            if !decision.errors.is_empty() {
                counts.failed.note();
                tracing::error!(rules = ?decision.errors, "rules fail where they are asked, so the request is refused: mend them");
            }
        }
        Ok((outcome, decision))
    }

    /// The same for what nobody does: to find out what would come of it.
    ///
    /// # Errors
    /// As [`Others::weigh`].
    pub fn consider(
        &self,
        acl: &Verdict<'_>,
        request: Option<&Request>,
        question: &Question<'_>,
    ) -> Result<(Outcome, Option<Decision>), Refusal> {
        Ok(match self.ask(request, question, |rules, ask| rules.decide(ask))? {
            Said::Nothing => (of_acl(acl), None),
            Said::Refused(outcome) => (outcome, None),
            Said::This(decision) => (self.outcome(acl, &decision, question), Some(decision)),
        })
    }

    /// The path on which an ACL policy denies the values or the metadata that a question is about, whichever route it came by.
    pub fn denied_route(&self, question: &Question<'_>) -> Option<String> {
        let families: &[&str] = match question.action {
            _ if question.path.is_empty() && question.action != Action::List => &[],
            Action::ReadMetadata | Action::List | Action::OwnerUpdate => &["metadata"],
            Action::Promote | Action::Administer => &["data", "metadata"],
            Action::Destroy => &["data", "metadata", "destroy"],
            Action::Write => &[],
            _ => &["data"],
        };
        let operation = if question.action == Action::List { Operation::List } else { Operation::Read };
        let is_versioned = self.mounts.get(&format!("{}/", question.mount)).is_none_or(|mount| mount.has_uris());
        let paths = families.iter().map(|family| format!("{}/{family}/{}", question.mount, question.path));
        paths
            .filter(|_| is_versioned)
            .find(|path| self.acl.decide(&Ask { operation, path, parameters: None, wrap_ttl: None }).denied)
    }

    /// Combines the verdict of the ACL policies with the decision of the rules.
    fn outcome(&self, acl: &Verdict<'_>, decision: &Decision, question: &Question<'_>) -> Outcome {
        let is_permitted = || decision.effect == Effect::Permit && self.denied_route(question).is_none();
        if decision.effect.refuses() {
            Outcome::Forbidden
        } else if acl.denied || !(acl.allowed || is_permitted()) {
            Outcome::NotPermitted
        } else if obligations::can_be_met(&decision.obligations, question) {
            Outcome::Allowed
        } else {
            Outcome::Unfulfillable
        }
    }

    /// Asks the rules, if they have a say.
    fn ask<T>(
        &self,
        request: Option<&Request>,
        question: &Question<'_>,
        ask: impl FnOnce(&RuleSet, &keyward_cedar::Ask<'_>) -> T,
    ) -> Result<Said<T>, Refusal> {
        let app = &self.worker.app;
        if let Some(allowed) = &app.config.enforcement.tenant_allowed_mounts
            && !allowed.iter().any(|name| name.trim_end_matches('/') == question.mount)
        {
            return Ok(Said::Refused(Outcome::OtherMount));
        }
        let (mut mount, mut path) = (String::new(), String::new());
        escape(&question.mount, &mut mount);
        escape(question.path.trim_end_matches('/'), &mut path);
        let mount = mount.replace('/', "%2F");
        let attributes = self.attributes(question)?;
        let scheme = self.mounts.scheme_of(&question.mount);
        let resource = question.resource(Place { scheme, mount: &mount, path: &path }, &attributes);
        let Some(resource) = resource else { return Ok(Said::Nothing) };
        // A document that cannot be read may forbid anything.
        let Some(rules) = &self.rules.set else { return Ok(Said::Refused(Outcome::Forbidden)) };
        let circumstances = &circumstances(app.barrier.now(), request, question);
        let (principal, action) = (self.principal, question.action);
        Ok(Said::This(ask(rules, &keyward_cedar::Ask { principal, action, resource, circumstances })))
    }

    fn attributes(&self, question: &Question<'_>) -> Result<Attributes, Refusal> {
        let mount = self.mounts.get(&format!("{}/", question.mount));
        let of = mount.and_then(|mount| Some((mount, mount.engine?.attributes()?)));
        of.map_or(Ok(Attributes::DEFAULT), |(mount, of)| of(self.worker, mount, &question.path))
    }
}

/// What comes of asking the rules.
enum Said<T> {
    /// They have no say there.
    Nothing,
    /// It is refused without them.
    Refused(Outcome),
    /// Their answer.
    This(T),
}

fn of_acl(verdict: &Verdict<'_>) -> Outcome {
    if verdict.allowed { Outcome::Allowed } else { Outcome::NotPermitted }
}

/// What is known of the moment, the request and what it names.
fn circumstances<'a>(now: Timestamp, request: Option<&'a Request>, question: &'a Question<'_>) -> Circumstances<'a> {
    let (pinned, alias) = match &question.selector {
        None => (false, Some("current")),
        Some(Selector::Version(_)) => (true, None),
        Some(Selector::Alias(name)) => (false, Some(name.as_str())),
    };
    Circumstances {
        purpose: question.purpose,
        channel: request.map(|request| request.face.channel()),
        source_ip: request.map(|request| request.source),
        sender: question.sender,
        key: question.key.as_deref(),
        version_pinned: pinned,
        alias,
        ..Circumstances::at(now)
    }
}
