//! Authorization decisions about secrets: the only place where ACL policies and Cedar rules are combined.
//!
//! An ACL policy allows a request or does not; a rule permits it, forbids it or does not apply. A [`AccessRequest`] is
//! allowed if the tenant may use the mount, no rule forbids it, no ACL policy has `deny`, and at least one of the two
//! sources permits it. A rule permits an action on every route, so a `deny` on the action's usual route overrides the
//! rule on all routes. A [remote decision point](remote), if there is one, must permit it too.
//!
//! The [`Ruling`] also contains the obligations of the permitting rules. Without rules, ACL policies decide alone.

mod circumstances;

mod creators;

mod exemptions;

mod missing;

mod obligations;

mod principal;

pub(crate) mod remote;

pub mod shadow;

pub mod explain;

pub mod assessment;

pub mod denials;

pub mod observer;
mod owner;

pub mod variants;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

pub use circumstances::Circumstances;
pub use creators::Inheritance;
use keyward_cedar::{
    Action, Attributes, Decision, Dependencies, Effect, Obligation, Principal, Resource, RuleSet, SecretLocation,
    Sender, Terms,
};
use keyward_model::event::Ulid;
use keyward_model::secret_uri::escape;
use keyward_model::{Id, SecretUri, Timestamp};
use keyward_policy::{Acl, AclRequest, Operation, Verdict};
pub(crate) use missing::{can_step_up, step_up_refusal};
pub(crate) use obligations::{demands_full_audit, response_mode};

use self::remote::CombinedDecision;
use crate::audit::denial::Outcome;
use crate::authorization::{egress, resources};
use crate::error::Refusal;
use crate::identity::token::Session;
use crate::metrics::DecisionSource;
use crate::request::access::AccessRequest;
use crate::request::consultation::RemotePermit;
use crate::request::{Api, Request};
use crate::runtime::app::App;
use crate::runtime::worker::Worker;
use crate::tables::mounts::{Mount, MountTable, OWN_SCHEME};
use crate::tables::resources::Resources;
use crate::tables::rules::active::ActiveRules;

/// The ACL paths of egress rules begin with this, then a mount and a path. For rules, each access is `administer`.
pub const EGRESS_RULES_PATH: &str = "sys/egress/";

/// The most bytes in the paths of all folders around a secret. Each is an entity for rules, so their size grows with
/// the square of the path's length. Exceeding the limit gives 403.
const FOLDER_BYTES_MAX: usize = 1 << 20;

/// The result of an authorization decision.
#[derive(Clone, Debug)]
pub struct Ruling {
    /// Whether the request is allowed, or the reason for the denial.
    pub outcome: Outcome,
    /// The decision of the rules; `None` if they were not evaluated.
    pub rules: Option<Box<Decision>>,
    /// The permit of the remote decision point.
    pub(crate) remote: Option<Arc<RemotePermit>>,
    /// The version of the rule set; 0 before the first one.
    pub rules_version: u64,
    /// The id and arrival time of the request.
    request: (Id, Timestamp),
}

impl AccessRequest<'static> {
    /// Builds the question for the secret that a URI names.
    pub fn from_uri(app: &App, uri: &SecretUri, action: Action) -> Self {
        Self::from_declared_uri(Resources::of_uri(app, uri), uri, action)
    }

    pub(super) fn from_declared_uri(declared: Option<&Resources>, uri: &SecretUri, action: Action) -> Self {
        let mount = uri.mount().to_owned();
        let path = uri.stored_path();
        let declared = declared.and_then(|it| resources::acl_route(it, action, &mount, &path));
        let acl = declared.unwrap_or_else(|| equivalent_kv_route(action, &mount, &path));

        Self {
            scheme: Some(uri.scheme().into()),
            key: uri.stored_key().map(Into::into),
            selector: uri.selector().cloned(),
            ..Self::plain(action, mount.into(), path.into(), (acl.0, acl.1.into()))
        }
    }

    /// Builds the question for the secret, folder or role at `path` of a mount.
    pub fn for_secret(mount: &Mount, path: &str, action: Action) -> Self {
        let name = mount.path.trim_end_matches('/');
        let declared = mount.resources().and_then(|it| resources::acl_route(it, action, name, path));
        let (operation, route) = declared.unwrap_or_else(|| equivalent_kv_route(action, name, path));
        let has_families = mount.resources().is_some() || mount.has_uris() || action == Action::Use;

        let route = if has_families { route } else { format!("{name}/{path}") };
        Self::plain(action, name.to_owned().into(), path.to_owned().into(), (operation, route.into()))
    }
}

impl<'a> AccessRequest<'a> {
    /// Builds the question for a Vault API path; `None` if the path does not refer to a secret.
    pub fn from_path(mounts: &MountTable, operation: Operation, path: &'a str) -> Option<Self> {
        let with_rules = path.strip_prefix(EGRESS_RULES_PATH).and_then(|name| mounts.resolve(name));
        let with_rules = with_rules.filter(|(mount, _)| mount.has_egress_rules());
        let (mount, relative_path) = with_rules.or_else(|| mounts.resolve(path))?;

        let verb = if operation == Operation::Create { Operation::Update } else { operation };
        let (action, captured) = if with_rules.is_some() {
            (Action::Administer, relative_path)
        } else {
            let served = mount.engine?.secret_action(relative_path, verb);
            let served =
                served.or_else(|| Some((Action::IssueLease, mount.engine?.credential_role(relative_path, verb)?)));
            served.or_else(|| resources::unserved_action(mount, relative_path, verb))?
        };

        // The roles of auth methods ignore case, so another spelling must not avoid a rule.
        let stored = if mount.is_auth() { captured.to_lowercase().into() } else { captured.into() };
        Some(Self::plain(action, mount.path.trim_end_matches('/').to_owned().into(), stored, (operation, path.into())))
    }

    /// The question about a whole secret in its current version, without a purpose or other circumstances.
    pub(super) fn plain(
        action: Action,
        mount: Cow<'a, str>,
        path: Cow<'a, str>,
        acl: (Operation, Cow<'a, str>),
    ) -> Self {
        Self {
            action,
            scheme: None,
            mount,
            path,
            key: None,
            selector: None,
            purpose: None,
            destination: None,
            emergency: None,
            keeps_controls: false,
            sender: Sender::Unbound,
            acl,
        }
    }

    /// Returns the Cedar resource; `None` if no secret can exist at the path, so there is nothing to decide.
    fn resource<'r>(&self, location: SecretLocation<'r>, attributes: &'r Attributes) -> Option<Resource<'r>> {
        if self.is_about_folder() {
            return Some(Resource::Folder(location));
        }
        (!location.path.is_empty()).then_some(Resource::Secret(location, attributes))
    }
}

/// Returns the KV version 2 operation and path that are equivalent to an action on a secret.
fn equivalent_kv_route(action: Action, mount: &str, path: &str) -> (Operation, String) {
    let (family, operation) = match action {
        Action::Use => return egress::acl_route(mount, path),
        Action::ReadMetadata => ("metadata", Operation::Read),
        Action::List => ("metadata", Operation::List),
        Action::Write | Action::Rotate => ("data", Operation::Update),
        Action::Promote => ("aliases", Operation::Update),
        Action::Delete => ("data", Operation::Delete),
        Action::Undelete => ("undelete", Operation::Update),
        Action::Destroy => ("destroy", Operation::Update),
        Action::OwnerUpdate | Action::Administer => ("metadata", Operation::Update),
        Action::Read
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
    /// Whether the request is allowed.
    pub fn is_allowed(&self) -> bool {
        self.outcome == Outcome::Allowed
    }

    /// Returns the ruling if it allows the request.
    ///
    /// # Errors
    /// The denial, as the native API reports it.
    pub fn require_allowed(self) -> Result<Self, Refusal> {
        self.outcome.refusal(Api::Native).map_or(Ok(self), Err)
    }

    /// The limits that rules put on a grant; `None` unless a rule permits the request.
    pub fn terms(&self) -> Option<Terms> {
        self.rules.as_ref().filter(|rules| rules.effect == Effect::Permit).map(|rules| rules.terms)
    }

    /// The limits that rules and the remote decision point put on a grant.
    pub(crate) fn limits(&self) -> Terms {
        let terms = self.terms().unwrap_or_default();
        self.remote.as_ref().map_or(terms, |permit| permit.limit(terms))
    }

    /// The obligations of the permitting rules and of the remote decision point. All can be met, since the request is denied otherwise.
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

/// Returns the decision id for a request received `at` the given time. It is derived from the request id, so it costs
/// nothing unless it is needed.
pub fn id(request: Id, at: Timestamp) -> String {
    let mut random = [0; 10];
    random.copy_from_slice(&request.0[..10]);
    format!("ev_{}", String::from_utf8_lossy(&Ulid::from_parts(at, random).text()))
}

impl Worker {
    /// Decides whether a session may perform an action on a secret.
    ///
    /// # Errors
    /// The server is sealed, a row cannot be read, or the remote decision is missing. A denial is not an error.
    pub fn decide_secret(
        &self,
        session: &Session,
        request: &Request,
        question: &AccessRequest<'_>,
    ) -> Result<Ruling, Refusal> {
        let rights = self.rights(session)?;
        let tables = self.tables()?;
        let verdict = rights.acl_for(question, Some(request))?;

        let names_other_scheme =
            question.scheme.as_ref().is_some_and(|named| !tables.mounts.accepts_scheme(named, &question.mount));
        let CombinedDecision { outcome, rules, remote } = if names_other_scheme {
            CombinedDecision { outcome: Outcome::OtherMount, rules: None, remote: None }
        } else if let Some(evaluator) = rights.rule_evaluator() {
            let decided = evaluator.evaluate_with_permit(&verdict, Some(request), question)?;
            let acl = (verdict.allowed, verdict.denied);
            evaluator.observe((session, request), question, acl, (decided.outcome, decided.rules.as_ref()));
            decided.answered()?
        } else {
            CombinedDecision { outcome: acl_outcome(&verdict), rules: None, remote: None }
        };

        self.count_decision(question.action, outcome, rules.as_ref());
        Ok(Ruling {
            outcome,
            rules: rules.map(Box::new),
            remote,
            rules_version: tables.rules.version,
            request: (request.id, request.received),
        })
    }

    /// Counts a decision that an endpoint makes for itself.
    pub(crate) fn count_decision(&self, action: Action, outcome: Outcome, rules: Option<&Decision>) {
        if outcome == Outcome::Unanswered {
            return;
        }
        let forbidding = rules.filter(|_| outcome == Outcome::Forbidden);
        let source =
            forbidding.map_or(DecisionSource::Pdp, |rules| DecisionSource::of_denial(rules.determining.as_slice()));
        self.metrics.decisions.count(action, source, outcome == Outcome::Allowed);
    }
}

/// Evaluates the Cedar rules and the tenant's allowed mounts for one caller.
#[derive(Clone, Copy)]
pub struct RuleEvaluator<'a> {
    /// Reads the attributes of secrets and updates the metrics.
    pub worker: &'a Worker,
    /// The mount table.
    pub mounts: &'a MountTable,
    /// The active rules.
    pub rules: &'a ActiveRules,
    /// The caller.
    pub principal: &'a Principal,
    /// The caller's ACL policies.
    pub acl: &'a Acl,
}

impl RuleEvaluator<'_> {
    /// Combines the ACL verdict with the rules and the remote decision point, and updates the metrics. Returns the
    /// outcome, and the decision of the rules if they were evaluated.
    ///
    /// # Errors
    /// The server is sealed, the secret's row cannot be read, or the remote decision point has failed.
    pub fn evaluate(
        &self,
        acl: &Verdict<'_>,
        request: Option<&Request>,
        question: &AccessRequest<'_>,
    ) -> Result<(Outcome, Option<Decision>), Refusal> {
        self.evaluate_with_permit(acl, request, question).map(|decided| (decided.outcome, decided.rules))
    }

    fn evaluate_with_permit(
        &self,
        acl: &Verdict<'_>,
        request: Option<&Request>,
        question: &AccessRequest<'_>,
    ) -> Result<CombinedDecision, Refusal> {
        let began = Instant::now();
        let local = self.simulate(acl, request, question)?;
        let took = began.elapsed();

        let CombinedDecision { outcome, rules: decision, remote } = self.narrow(request, question, local)?;

        let counts = &self.worker.app.decisions;
        match outcome {
            Outcome::Forbidden => counts.forbidden.increment(),
            Outcome::OtherMount => counts.other_mounts.increment(),
            _ => {}
        }

        if let Some(decision) = decision.as_ref().filter(|_| outcome != Outcome::Unanswered) {
            let own = &self.worker.metrics.decisions;
            own.rules.observe_time(took);
            own.candidates.observe(decision.candidates);

            match decision.effect {
                Effect::PolicyError => own.policy_errors.increment(),
                Effect::Schema => own.schema_errors.increment(),
                Effect::Permit | Effect::Forbid | Effect::NotApplicable => {}
            }

            counts.would_deny.add(decision.would_deny.len());
            if !decision.errors.is_empty() {
                counts.failed.increment();
                tracing::error!(rules = ?decision.errors, "rule evaluation failed, so the request is denied: fix the rules");
            }
        }

        Ok(CombinedDecision { outcome, rules: decision, remote })
    }

    /// Like [`RuleEvaluator::evaluate`], but for a hypothetical request: it stays local, and no metrics are updated.
    ///
    /// # Errors
    /// See [`RuleEvaluator::evaluate`].
    pub fn simulate(
        &self,
        acl: &Verdict<'_>,
        request: Option<&Request>,
        question: &AccessRequest<'_>,
    ) -> Result<(Outcome, Option<Decision>), Refusal> {
        self.simulate_in(acl, &self.circumstances(request, question), question, None)
    }

    /// Like [`RuleEvaluator::simulate`], under given circumstances. `attributes` replace those of the secret.
    ///
    /// # Errors
    /// See [`RuleEvaluator::evaluate`].
    pub fn simulate_in(
        &self,
        acl: &Verdict<'_>,
        circumstances: &Circumstances<'_>,
        question: &AccessRequest<'_>,
        attributes: Option<Attributes>,
    ) -> Result<(Outcome, Option<Decision>), Refusal> {
        Ok(match self.with_rules(circumstances, question, attributes, |rules, query| rules.decide(query))? {
            RuleVerdict::NotApplicable => (acl_outcome(acl), None),
            RuleVerdict::Denied(outcome) => (outcome, None),
            RuleVerdict::Evaluated(decision) => (self.outcome(acl, &decision, question), Some(decision)),
        })
    }

    /// The members of the context that the rules about this question may read.
    ///
    /// # Errors
    /// See [`RuleEvaluator::evaluate`].
    pub fn dependencies(&self, question: &AccessRequest<'_>) -> Result<Dependencies, Refusal> {
        // Neither attributes nor circumstances change which rules are in scope.
        let circumstances = self.circumstances(None, question);
        let attributes = Some(Attributes::DEFAULT);
        Ok(match self.with_rules(&circumstances, question, attributes, RuleSet::dependencies)? {
            RuleVerdict::Evaluated(dependencies) => dependencies,
            RuleVerdict::NotApplicable | RuleVerdict::Denied(_) => Dependencies::NONE,
        })
    }

    /// Returns the path on which an ACL policy denies the secret's values or metadata, regardless of the request's
    /// route.
    pub fn denied_route(&self, question: &AccessRequest<'_>) -> Option<String> {
        let mount = self.mounts.named(&question.mount);
        let is_denied = |operation, path: &str| {
            self.acl.decide(&AclRequest { operation, path, parameters: None, wrap_ttl: None }).denied
        };

        if question.is_outgoing_call() {
            let mut reads = question.disclosing_reads(self.mounts).into_iter();
            return reads.find(|read| is_denied(read.acl.0, &read.acl.1)).map(|read| read.acl.1.into_owned());
        }

        if let Some(declared) = mount.and_then(|mount| mount.resources()) {
            let usual = resources::acl_route(declared, question.action, &question.mount, &question.path);
            let others = declared.routes(question.action).iter().skip(1);
            let others = others.map(|route| (route.verb, route.path(&question.mount, &question.path)));
            return usual.into_iter().chain(others).find(|(verb, path)| is_denied(*verb, path)).map(|(_, path)| path);
        }

        let families: &[&str] = match question.action {
            _ if question.path.is_empty() && question.action != Action::List => &[],
            Action::ReadMetadata | Action::List | Action::OwnerUpdate => &["metadata"],
            Action::Promote | Action::Administer => &["data", "metadata"],
            Action::Destroy => &["data", "metadata", "destroy"],
            Action::Write => &[],
            _ => &["data"],
        };

        let operation = if question.action == Action::List { Operation::List } else { Operation::Read };
        let is_versioned = mount.is_none_or(|mount| mount.has_uris());
        let paths = families.iter().map(|family| [&*question.mount, "/", *family, "/", &*question.path].concat());
        paths.filter(|_| is_versioned).find(|path| is_denied(operation, path))
    }

    /// Combines the verdict of the ACL policies with the decision of the rules.
    fn outcome(&self, acl: &Verdict<'_>, decision: &Decision, question: &AccessRequest<'_>) -> Outcome {
        // A denial from either source overrides every permit.
        if decision.effect.denies() {
            return Outcome::Forbidden;
        }
        if acl.denied || self.denies_owner_change(question) {
            return Outcome::NotPermitted;
        }

        // Only a rule permits emergency access, even for the root token.
        let by_acl = acl.allowed && question.action != Action::BreakGlass;
        // Egress rules and `egressOnly` decide who gets a value, so the right to rotate must not include them.
        let changes_controls = question.action == Action::Administer && !question.keeps_controls;
        // A rule permits the action on every route, so it must not lead around a `deny` on the usual one.
        let by_rule = || {
            decision.effect == Effect::Permit
                && self.denied_route(question).is_none()
                && !(decision.keeps_retention && self.deletes_permanently(question))
                && !(decision.keeps_controls && changes_controls)
        };

        // A secret id carries ACL policies, which the author of a rule must not be able to give out.
        if !by_acl && (question.is_for_credential(self.mounts) || !by_rule()) {
            return Outcome::NotPermitted;
        }

        if obligations::can_be_met(&decision.obligations, question) { Outcome::Allowed } else { Outcome::Unfulfillable }
    }

    /// Whether it is a deletion in KV version 1, here or in an external store.
    fn deletes_permanently(&self, question: &AccessRequest<'_>) -> bool {
        if question.action != Action::Delete {
            return false;
        }
        let mount = self.mounts.named(&question.mount);
        mount.is_some_and(|it| it.has_secrets() && (!it.has_uris() || it.scheme().ends_with("+kv1")))
    }

    /// Calls `query` with the rule set and the Cedar request, if rules apply.
    fn with_rules<T>(
        &self,
        circumstances: &Circumstances<'_>,
        question: &AccessRequest<'_>,
        assumed: Option<Attributes>,
        query: impl FnOnce(&RuleSet, &keyward_cedar::RuleRequest<'_>) -> T,
    ) -> Result<RuleVerdict<T>, Refusal> {
        let found = self.mounts.named(&question.mount);
        let is_uncovered = found.is_some_and(|mount| question.is_uncovered_in(mount, self.mounts));
        let mut rules = self.rules.set.as_ref();
        if let Some(all) = rules.filter(|_| is_uncovered) {
            let Some(explicit) = all.explicit() else { return Ok(RuleVerdict::NotApplicable) };
            rules = Some(explicit);
        }

        let app = &self.worker.app;
        if let Some(allowed) = &app.config.enforcement.tenant_allowed_mounts
            && !is_uncovered
            && found.is_none_or(|mount| mount.has_resources() || !question.is_for_credential(self.mounts))
            && !allowed.iter().any(|name| name.trim_end_matches('/') == question.mount)
        {
            return Ok(RuleVerdict::Denied(Outcome::OtherMount));
        }

        // Each folder of the path is an entity for rules, so their size grows with the square of its length.
        let folder_bytes: usize = question.path.match_indices('/').map(|(end, _)| end).sum();
        if folder_bytes > FOLDER_BYTES_MAX {
            return Ok(RuleVerdict::Denied(Outcome::Forbidden));
        }

        let mut mount = String::with_capacity(question.mount.len());
        let mut path = String::with_capacity(question.path.len());
        escape(&question.mount, &mut mount);
        escape(question.path.trim_end_matches('/'), &mut path);
        let mount = mount.replace('/', "%2F");

        // A folder has no attributes, so no row is read for it.
        let assumed = assumed.or_else(|| question.is_about_folder().then_some(Attributes::DEFAULT));
        let attributes = assumed.map_or_else(|| attributes(self.worker, self.mounts, question), Ok)?;
        let scheme = found.map_or(OWN_SCHEME, |mount| mount.scheme());
        let resource = question.resource(SecretLocation { scheme, mount: &mount, path: &path }, &attributes);
        let Some(resource) = resource else { return Ok(RuleVerdict::NotApplicable) };

        // Fail closed: a rule document that cannot be read might forbid anything.
        let Some(rules) = rules else { return Ok(RuleVerdict::Denied(Outcome::Forbidden)) };

        let rule_context = &circumstances.rule_context(question);
        let principal = &*self.principal_for(question);
        let action = question.action;
        Ok(RuleVerdict::Evaluated(query(
            rules,
            &keyward_cedar::RuleRequest { principal, action, resource, context: rule_context },
        )))
    }
}

/// The attributes of the question's secret, as rules see them.
///
/// # Errors
/// The server is sealed, or the secret's row cannot be read.
pub fn attributes(worker: &Worker, mounts: &MountTable, question: &AccessRequest<'_>) -> Result<Attributes, Refusal> {
    let mount = mounts.named(&question.mount);
    let attributes_of = mount.and_then(|mount| Some((mount, mount.engine?.attributes()?)));
    attributes_of.map_or(Ok(Attributes::DEFAULT), |(mount, attributes_of)| attributes_of(worker, mount, &question.path))
}

/// The result of evaluating the rules.
enum RuleVerdict<T> {
    /// Rules do not apply to this path.
    NotApplicable,
    /// The request is denied without evaluating them.
    Denied(Outcome),
    /// The result of the evaluation.
    Evaluated(T),
}

fn acl_outcome(verdict: &Verdict<'_>) -> Outcome {
    if verdict.allowed { Outcome::Allowed } else { Outcome::NotPermitted }
}
