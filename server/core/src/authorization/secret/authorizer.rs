//! Decisions about secrets other than the one in a request's path.

mod emergency;
mod further;
mod offline;

use keyward_model::{Id, SecretUri};
use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

use keyward_cedar::{Action, Attributes, Decision, Effect, Sender};
use keyward_policy::{AclRequest, Operation, Verdict};

use super::{Authorization, KvRequest, KvRoute, Read, Reason, SecretOperation, Terms, VersionSelector};
use crate::audit::denial::Outcome;
use crate::audit::record::AuditContext;
use crate::audit::references;
use crate::authorization::decision::variants::ReadVariant;
use crate::authorization::decision::{self, RuleEvaluator};
use crate::authorization::rights::Rights;
use crate::authorization::scopes::binding_required;
use crate::error::{NoDecision, Problem, Refusal};
use crate::identity::scopes::Scope;
use crate::identity::token::Session;
use crate::request::access::AccessRequest;
use crate::request::consultation::Mode;
use crate::request::staleness::Staleness;
use crate::request::{Api, Request};
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;
use crate::tables::resources::Resources;

/// Makes authorization decisions for one caller in the context of one request.
#[derive(Clone, Copy)]
pub struct Authorizer<'a> {
    worker: &'a Worker,
    session: &'a Arc<Session>,
    request: &'a Request,
    sender: Sender,
    purpose: Option<&'a str>,
    /// See [`Authorizer::with_any_purpose`].
    tries_purposes: bool,
    audit: &'a RefCell<AuditContext>,
}

/// A secret or folder, by the names that policies use. The mount need not exist.
#[derive(Clone, Copy)]
struct Resource<'r> {
    /// The mount path, without a trailing slash.
    mount: &'r str,
    versioned: bool,
    /// The declaration of its engine, unless it is a KV secret.
    declared: Option<&'static Resources>,
    path: &'r str,
}

/// The result of a decision.
struct AccessDecision {
    outcome: Outcome,
    /// Whether a policy or rule denies the operation explicitly, as opposed to none permitting it.
    explicitly_denied: bool,
    /// Whether it is denied only because the secret's class needs a bound token.
    lacks_binding: bool,
    /// The route that decided.
    route: KvRoute,
    /// Whether an ACL policy allows it, and whether one denies it.
    acl: (bool, bool),
    rules: Option<Decision>,
    terms: Terms,
}

impl<'r> Resource<'r> {
    fn new(mount: &'r Mount, path: &'r str) -> Self {
        let declared = mount.resources();
        Self {
            mount: mount.path.trim_end_matches('/'),
            versioned: declared.is_some() || mount.has_uris(),
            declared,
            path,
        }
    }

    fn routes(self, operation: &impl SecretOperation) -> &'static [KvRoute] {
        self.declared.map_or_else(|| operation.routes(), |declared| declared.routes(operation.action()))
    }

    fn acl_path(self, route: KvRoute) -> String {
        let Self { mount, path, .. } = self;
        if self.versioned { route.path(mount, path) } else { format!("{mount}/{path}") }
    }

    fn question<'q>(self, operation: &'q impl SecretOperation, route: KvRoute) -> AccessRequest<'q>
    where
        'r: 'q,
    {
        AccessRequest {
            key: operation.key().map(Cow::Borrowed),
            selector: operation.selector(),
            keeps_controls: operation.keeps_controls(),
            ..AccessRequest::plain(
                operation.action(),
                self.mount.into(),
                self.path.into(),
                (route.verb, self.acl_path(route).into()),
            )
        }
    }
}

impl<'a> Authorizer<'a> {
    /// The authorization for an operation that the enforcement point has already permitted. It checks no policy,
    /// only the regions of the mount.
    pub(crate) fn permitted<O>(
        self,
        mount: &'a Arc<Mount>,
        (path, secret_id): (&'a str, Option<Id>),
        operation: O,
        terms: Terms,
    ) -> Result<Authorization<'a, O>, Refusal> {
        self.create(Cow::Borrowed(mount), (Cow::Borrowed(path), secret_id), operation, terms)
    }

    /// Creates an authorizer for a caller that the enforcement point authenticated. `sender` is the request's sender
    /// proof.
    pub fn new(
        worker: &'a Worker,
        session: &'a Arc<Session>,
        request: &'a Request,
        sender: Sender,
        audit: &'a RefCell<AuditContext>,
    ) -> Self {
        Self { worker, session, request, sender, purpose: None, tries_purposes: false, audit }
    }

    /// Sets the purpose that the caller stated.
    #[must_use]
    pub fn with_purpose(self, purpose: Option<&'a str>) -> Self {
        Self { purpose, ..self }
    }

    /// Also permits a read that the caller could make by stating a purpose. It is for names, and for the search
    /// for copies of a stored value, which must miss none. A value that the caller gives is compared only for a purpose.
    #[must_use]
    pub fn with_any_purpose(self) -> Self {
        Self { tries_purposes: true, ..self }
    }

    /// Sets the audit context, for an operation that has its own audit record.
    #[must_use]
    pub fn with_record(self, audit: &'a RefCell<AuditContext>) -> Self {
        Self { audit, ..self }
    }

    /// The worker of this thread.
    pub fn worker(self) -> &'a Worker {
        self.worker
    }

    /// The caller.
    pub fn session(self) -> &'a Arc<Session> {
        self.session
    }

    /// The fields of the audit record.
    pub fn audit(self) -> &'a RefCell<AuditContext> {
        self.audit
    }

    /// The caller's rights.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn rights(self) -> Result<Rights<'a>, Refusal> {
        Ok(self.worker.rights(self.session)?.for_request(self.request, self.sender))
    }

    /// Whether the request may use a mount from its [region](crate::authorization::regions).
    pub fn serves(self, mount: &Mount) -> bool {
        self.worker.serves(self.request, mount)
    }

    /// Runs `decide` until the remote decision point has answered its questions: see [`Worker::consult`].
    ///
    /// # Errors
    /// There is no decision, or the error of `decide`.
    pub async fn consult<T>(self, mut decide: impl FnMut() -> Result<T, Refusal>) -> Result<T, Refusal> {
        self.worker.consult(self.request, async || decide()).await
    }

    /// Drops the answers of the remote decision point, between the steps of long work.
    pub fn forget_answers(self) {
        self.request.consultation().forget();
    }

    /// Authorizes an operation on the secret that a URI names, and adds the secret and the decision to the audit
    /// record.
    ///
    /// # Errors
    /// The operation is denied, or the URI names no mount.
    pub fn authorize_uri<O: SecretOperation>(
        self,
        uri: &SecretUri,
        operation: O,
    ) -> Result<Authorization<'a, O>, Refusal> {
        let tables = self.worker.tables()?;
        let path = uri.stored_path();
        let mount = tables.mounts.named(uri.mount());
        {
            let mut audit = self.audit.borrow_mut();
            let secret_refs = references::of_uri(&*self.worker.app.barrier.keyring()?, &uri.to_string());
            audit.set_secret(secret_refs);
            if let Some(mount) = mount {
                audit.provider = mount.provider_name();
            }
        }

        let no_mount = Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH);
        if !tables.mounts.accepts_scheme(&uri.scheme(), uri.mount()) {
            return Err(no_mount);
        }

        let declared = Resources::of_uri(&self.worker.app, uri);
        let terms =
            self.require(Resource { mount: uri.mount(), versioned: true, declared, path: &path }, &operation)?;
        self.authorization(mount.ok_or(no_mount)?, path, operation, terms)
    }

    /// Like [`Authorizer::authorize_uri`], for the secret at `path` of a mount.
    ///
    /// # Errors
    /// The operation is denied.
    pub fn authorize<O: SecretOperation>(
        self,
        mount: &Arc<Mount>,
        path: &str,
        operation: O,
    ) -> Result<Authorization<'a, O>, Refusal> {
        let secret_refs = mount.references(&*self.worker.app.barrier.keyring()?, path, None);
        self.audit.borrow_mut().set_secret(secret_refs);
        let terms = self.require(Resource::new(mount, path), &operation)?;
        self.authorization(mount, path.to_owned(), operation, terms)
    }

    /// Decides whether a listing, search or event may include a secret or folder. Does not change the audit record.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn try_authorize<O: SecretOperation>(
        self,
        mount: &Arc<Mount>,
        path: &str,
        operation: O,
    ) -> Result<Option<Authorization<'a, O>>, Refusal> {
        if !self.serves(mount) {
            return Ok(None);
        }
        let AccessDecision { outcome, terms, .. } = self.decide(Resource::new(mount, path), &operation, None)?;
        (outcome == Outcome::Allowed).then(|| self.authorization(mount, path.to_owned(), operation, terms)).transpose()
    }

    /// Whether the caller may read the current version, or one key of it. An outcome that depends on a value confirms
    /// a guess of it, so only such a caller may be shown one.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn may_read(self, mount: &Mount, path: &str, key: Option<&str>) -> Result<bool, Refusal> {
        let read = Read { version: VersionSelector::Current, key: key.map(str::to_owned), reason: Reason::Copy };
        Ok(self.serves(mount) && self.decide(Resource::new(mount, path), &read, None)?.outcome == Outcome::Allowed)
    }

    /// Whether local policies permit an operation that nobody has requested. It causes no shadow record.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn permits_locally(self, mount: &Mount, path: &str, operation: &impl SecretOperation) -> Result<bool, Refusal> {
        let decide = || self.decide(Resource::new(mount, path), operation, None);
        Ok(self.request.consultation().with_mode(Mode::Local, decide)?.outcome == Outcome::Allowed)
    }

    /// The ids of the rules by which local policies permit an operation that nobody has requested.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn permitting_rules(
        self,
        mount: &Mount,
        path: &str,
        operation: &impl SecretOperation,
    ) -> Result<Vec<Arc<str>>, Refusal> {
        let decide = || self.decide(Resource::new(mount, path), operation, None);
        let AccessDecision { outcome, rules, .. } = self.request.consultation().with_mode(Mode::Local, decide)?;
        let permit = rules.filter(|rules| outcome == Outcome::Allowed && rules.effect == Effect::Permit);
        Ok(permit.map(|rules| rules.determining).unwrap_or_default())
    }

    /// Like [`Authorizer::try_authorize`], for a detail that is left out while the remote decision point gives no answer.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn try_authorize_detail<O: SecretOperation>(
        self,
        mount: &Arc<Mount>,
        path: &str,
        operation: O,
    ) -> Result<Option<Authorization<'a, O>>, Refusal> {
        let consultation = self.request.consultation();
        let mode = match consultation.mode() {
            Mode::Require => Mode::Tolerate,
            other => other,
        };
        match consultation.with_mode(mode, || self.try_authorize(mount, path, operation)) {
            Err(Refusal::NoDecision(NoDecision::Unavailable | NoDecision::BadResponse)) => Ok(None),
            decided => decided,
        }
    }

    /// Whether a `deny`, a parameter rule or a forbidding rule denies the operation, or the remote decision point does
    /// not permit it. False if local policies merely do not permit it.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn is_explicitly_denied(
        self,
        mount: &Mount,
        path: &str,
        operation: &impl SecretOperation,
    ) -> Result<bool, Refusal> {
        let resource = Resource::new(mount, path);
        let AccessDecision { explicitly_denied, route, .. } = self.decide(resource, operation, None)?;
        let rights = self.rights()?;
        let Some(evaluator) = rights.rule_evaluator().filter(|_| !explicitly_denied) else {
            return Ok(explicitly_denied);
        };
        let question = self.stated(resource.question(operation, route));
        Ok(!evaluator.permits_remotely(self.request, &question)?)
    }

    /// Whether a watcher could make this read; with `attributes`, if the secret had those. It changes neither the
    /// audit record nor a metric.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn could_read(
        self,
        mount: &Mount,
        path: &str,
        variant: &ReadVariant,
        attributes: Option<Attributes>,
    ) -> Result<bool, Refusal> {
        if !self.serves(mount) {
            return Ok(false);
        }
        let question = AccessRequest {
            sender: self.sender,
            purpose: variant.purpose.as_deref(),
            key: variant.key.as_deref().map(Cow::Borrowed),
            selector: variant.selector.clone(),
            ..AccessRequest::for_secret(mount, path, Action::Read)
        };
        let question = question.with_purpose_of(self.request);
        let rights = self.rights()?;
        let verdict = rights.acl_for(&question, Some(self.request))?;
        if self.worker.lacks_binding(self.session, &question, attributes.as_ref())? {
            return Ok(false);
        }
        let Some(evaluator) = rights.rule_evaluator() else { return Ok(verdict.allowed) };

        let circumstances = evaluator.circumstances(Some(self.request), &question);
        let (outcome, _) = evaluator.simulate_in(&verdict, &circumstances, &question, attributes)?;
        Ok(outcome == Outcome::Allowed && evaluator.permits_remotely(self.request, &question)?)
    }

    /// The state that the request runs on.
    pub(super) fn staleness(self) -> &'a Staleness {
        &self.request.staleness
    }

    /// The API of the request.
    pub(crate) fn api(self) -> Api {
        self.request.api
    }

    /// Whether ACL policies and rules permit `question`. It changes neither the audit record nor a metric.
    pub(crate) fn permits_question(self, question: AccessRequest<'_>) -> Result<bool, Refusal> {
        let rights = self.rights()?;
        let question = AccessRequest { sender: self.sender, ..question }.with_purpose_of(self.request);
        let verdict = rights.acl_for(&question, Some(self.request))?;
        let Some(evaluator) = rights.rule_evaluator() else { return Ok(verdict.allowed) };
        Ok(evaluator.simulate(&verdict, Some(self.request), &question)?.0 == Outcome::Allowed)
    }

    /// Combines an ACL verdict with the rules about `question`, and adds the decision to the audit record.
    pub(crate) fn require_question(
        self,
        verdict: &Verdict<'_>,
        question: AccessRequest<'static>,
        purpose: Option<&str>,
    ) -> Result<(), Refusal> {
        let rights = self.rights()?;
        let question = AccessRequest { sender: self.sender, ..question };
        let (outcome, rules) = match rights.rule_evaluator() {
            Some(evaluator) => {
                let question = AccessRequest { purpose, ..question.clone() };
                let acl = (verdict.allowed, verdict.denied);
                let (outcome, rules) = evaluator.evaluate(verdict, Some(self.request), &question)?;
                evaluator.observe((self.session, self.request), &question, acl, (outcome, rules.as_ref()));
                (outcome, rules)
            }
            None => (if verdict.allowed { Outcome::Allowed } else { Outcome::NotPermitted }, None),
        };
        self.worker.count_decision(question.action, outcome, rules.as_ref());

        let tables = self.worker.tables()?;
        let keys = self.worker.app.barrier.keyring()?;
        let mut audit = self.audit.borrow_mut();
        if let Some(mount) = tables.mounts.named(&question.mount) {
            audit.set_secret(mount.references(&keys, &question.path, None));
            audit.provider = mount.provider_name();
        }
        if let Some(purpose) = purpose {
            audit.set_purpose(purpose);
        }
        if let Some(rules) = &rules {
            audit.set_decision(rules, tables.rules.version, decision::id(self.request.id, self.request.received));
        }

        let Some(refusal) = outcome.refusal(self.request.api) else { return Ok(()) };
        audit.denied_access = Some(Arc::new(question));
        Err(refusal)
    }

    fn authorization<O>(
        self,
        mount: &Arc<Mount>,
        path: String,
        operation: O,
        terms: Terms,
    ) -> Result<Authorization<'a, O>, Refusal> {
        self.create(Cow::Owned(Arc::clone(mount)), (Cow::Owned(path), None), operation, terms)
    }

    /// Every authorization of a caller starts here, so none exists for a mount that is limited to other regions.
    fn create<O>(
        self,
        mount: Cow<'a, Arc<Mount>>,
        (path, secret_id): (Cow<'a, str>, Option<Id>),
        operation: O,
        terms: Terms,
    ) -> Result<Authorization<'a, O>, Refusal> {
        let Self { worker, request, audit, .. } = self;
        if let Err(refusal) = worker.check_region(request, &mount) {
            audit.borrow_mut().set_denied_secret(&mount.path, &path);
            return Err(refusal);
        }
        Ok(Authorization { worker, authorizer: Some(self), mount, path, secret_id, operation, terms, audit })
    }

    fn require(self, resource: Resource<'_>, operation: &impl SecretOperation) -> Result<Terms, Refusal> {
        if let Some(purpose) = self.purpose {
            self.audit.borrow_mut().set_purpose(purpose);
        }

        self.check_scope(resource, operation)?;
        let access = self.decide(resource, operation, None)?;
        if access.lacks_binding {
            return Err(binding_required());
        }

        if access.rules.is_some()
            && let Some(evaluator) = self.rights()?.rule_evaluator()
        {
            let question = self.stated(resource.question(operation, access.route));
            evaluator.observe(
                (self.session, self.request),
                &question,
                access.acl,
                (access.outcome, access.rules.as_ref()),
            );
        }

        self.worker.count_decision(operation.action(), access.outcome, access.rules.as_ref());
        self.audit_decision(&access)?;
        self.into_terms(resource, operation, access)
    }

    fn check_scope(self, resource: Resource<'_>, operation: &impl SecretOperation) -> Result<(), Refusal> {
        let is_covered = self.session.token.has_scope(Scope::of_action(operation.action()));
        let Some(route) = resource.routes(operation).first().filter(|_| !is_covered) else { return Ok(()) };
        self.worker.check_scope_of(self.session, self.request, &resource.question(operation, *route))
    }

    /// Returns the terms of an allowed operation, or saves the denial for the audit record and its explanation.
    fn into_terms(
        self,
        resource: Resource<'_>,
        operation: &impl SecretOperation,
        access: AccessDecision,
    ) -> Result<Terms, Refusal> {
        if access.lacks_binding {
            return Err(binding_required());
        }
        let Some(refusal) = access.outcome.refusal(Api::Native) else { return Ok(access.terms) };
        self.audit_decision(&access)?;
        self.audit_denial(resource, operation, access.route);
        Err(refusal)
    }

    fn audit_decision(self, access: &AccessDecision) -> Result<(), Refusal> {
        if let Some(rules) = &access.rules {
            let id = decision::id(self.request.id, self.request.received);
            self.audit.borrow_mut().set_decision(rules, self.worker.tables()?.rules.version, id);
        }
        Ok(())
    }

    fn audit_denial(self, resource: Resource<'_>, operation: &impl SecretOperation, route: KvRoute) {
        let question = AccessRequest {
            key: operation.key().map(|key| key.to_owned().into()),
            selector: operation.selector(),
            keeps_controls: operation.keeps_controls(),
            sender: self.sender,
            ..AccessRequest::plain(
                operation.action(),
                resource.mount.to_owned().into(),
                resource.path.to_owned().into(),
                (route.verb, resource.acl_path(route).into()),
            )
        };
        self.audit.borrow_mut().denied_access = Some(Arc::new(question));
    }

    /// The decision that all methods share. `by_rule` is the earlier result if the rules already evaluated the same
    /// question.
    fn decide<O: SecretOperation>(
        self,
        resource: Resource<'_>,
        operation: &O,
        by_rule: Option<bool>,
    ) -> Result<AccessDecision, Refusal> {
        if operation.action() == Action::Use {
            return Err(Refusal::internal("a use was requested without a destination"));
        }
        if operation.action() == Action::BreakGlass {
            return Err(Refusal::internal("break-glass was requested without an emergency"));
        }
        let rights = self.rights()?;
        let routes = resource.routes(operation);
        if let Some(declared) = resource.declared.filter(|_| routes.is_empty()) {
            let text = format!("a {} has no such operation", declared.noun);
            return Err(Refusal::Described(Problem::UNSUPPORTED_ENGINE, text.into()));
        }
        let verdicts = routes.iter().map(|route| (*route, self.acl(&rights, resource, operation, *route)));
        let mut verdicts: Vec<_> = verdicts.collect();
        // Without `patch`, keeping the other keys equals a read and a write.
        let needs_read =
            resource.declared.is_none() && operation.keeps_other_keys() && !allows_verb(&verdicts, Operation::Patch);
        if needs_read && allows_verb(&verdicts, Operation::Update) {
            let read = self.decide(resource, &Read::new(VersionSelector::Current, Reason::Disclose), None)?;
            // The caller gets no value by it, and so needs no binding.
            let has_right = read.outcome == Outcome::Allowed || read.lacks_binding;
            verdicts.retain(|(route, _)| route.verb != Operation::Update || has_right);
        }
        // One allowed route is enough, since the caller could use it directly. Otherwise the first explains the denial.
        let allowed = verdicts.iter().find(|(_, verdict)| verdict.allowed);
        let &(route, verdict) =
            allowed.or(verdicts.first()).ok_or_else(|| Refusal::internal("an operation has no route"))?;

        let (outcome, rules, by_rule) = match (by_rule, rights.rule_evaluator()) {
            (None, Some(evaluator)) => {
                let question = self.stated(resource.question(operation, route));
                let (outcome, rules) = self.evaluate(&rights, &evaluator, &verdict, &question)?;
                let permits = rules.as_ref().is_some_and(|rules| rules.effect == Effect::Permit);
                (outcome, rules, permits && evaluator.denied_route(&question).is_none())
            }
            // There are no rules, or they have decided before. Their permit never overrides a `deny`.
            (by_rule, _) => {
                let by_rule = by_rule.unwrap_or(false);
                let is_allowed = verdict.allowed || (by_rule && !verdict.denied);
                (if is_allowed { Outcome::Allowed } else { Outcome::NotPermitted }, None, by_rule)
            }
        };
        let veto = self.veto(&rights, resource, operation, by_rule).filter(|_| outcome == Outcome::Allowed);
        let is_limited = |route: &KvRoute| rights.grants_or_denies(route.verb, &resource.acl_path(*route));
        let explicitly_denied = match outcome {
            Outcome::Allowed => veto.is_some(),
            // A policy that has the capability and still refuses does so by its parameter rules.
            Outcome::NotPermitted => routes.iter().any(is_limited),
            _ => true,
        };
        // A rule permits the action `write`, which is both `create` and `update`.
        let only_operation = if by_rule { None } else { sole_write_operation(routes, &verdicts) };
        let terms = Terms {
            by_rule: Some(by_rule),
            by_acl: verdict.allowed,
            only_operation,
            needs_read: needs_read && !by_rule,
            keys_filter: verdict.keys_filter.map(|filter| Box::new((filter.clone(), resource.acl_path(route)))),
            only_names: rules.as_ref().filter(|_| !verdict.allowed).and_then(|rules| rules.only_names.clone()),
            detailed: None,
            pagination_limit: verdict.pagination_limit,
            mounts_generation: None,
        };
        // A missing scope is no explicit denial: a side effect that needs no right needs no scope either.
        let lacks_scope = outcome == Outcome::Allowed && !rights.scopes_cover(operation.action());
        let outcome = if veto.is_some() || lacks_scope { Outcome::NotPermitted } else { outcome };
        // Only after a permit, since this reveals the class of the secret.
        let lacks_binding = outcome == Outcome::Allowed
            && self.worker.unbound_class_limit(&self.session.token).is_some()
            && self.worker.lacks_binding(self.session, &resource.question(operation, route), None)?;
        let outcome = if lacks_binding { Outcome::Unbound } else { outcome };
        let acl = (verdict.allowed, verdict.denied || veto.is_some());
        Ok(AccessDecision {
            outcome,
            explicitly_denied,
            lacks_binding,
            route: veto.unwrap_or(route),
            acl,
            rules,
            terms,
        })
    }

    /// Adds the caller's purpose and proof to a question.
    fn stated<'q>(self, question: AccessRequest<'q>) -> AccessRequest<'q>
    where
        'a: 'q,
    {
        AccessRequest { purpose: self.purpose, sender: self.sender, ..question }.with_purpose_of(self.request)
    }

    /// Evaluates the rules; after [`Authorizer::with_any_purpose`], with a purpose that permits the read if it needs one.
    fn evaluate(
        self,
        rights: &Rights<'_>,
        evaluator: &RuleEvaluator<'_>,
        verdict: &Verdict<'_>,
        question: &AccessRequest<'_>,
    ) -> Result<(Outcome, Option<Decision>), Refusal> {
        let request = Some(self.request);
        if !self.tries_purposes || question.action != Action::Read {
            return evaluator.evaluate(verdict, request, question);
        }

        // A purpose that is only tried must not count as a denial.
        let circumstances = evaluator.circumstances(request, question);
        let mut local = evaluator.simulate_in(verdict, &circumstances, question, None)?;
        let mut found = None;
        if local.0 != Outcome::Allowed {
            let unstated = AccessRequest { purpose: None, ..question.clone() };
            found = rights.find_permitted(evaluator, &unstated, circumstances, None)?.and_then(|it| it.variant.purpose);
        }

        // Only the purpose is taken over: the right to one key or version does not cover the others.
        let stated = AccessRequest { purpose: found.as_deref().or(question.purpose), ..question.clone() };
        if found.is_some() {
            local = evaluator.simulate_in(verdict, &circumstances, &stated, None)?;
        }
        evaluator.narrow(request, &stated, local).map(|decided| (decided.outcome, decided.rules))
    }

    /// The combined ACL verdict on all KV requests that are equivalent to the operation on one route.
    fn acl<'r, O: SecretOperation>(
        self,
        rights: &'r Rights<'_>,
        resource: Resource<'_>,
        operation: &O,
        route: KvRoute,
    ) -> Verdict<'r> {
        let path = resource.acl_path(route);
        let versioned = resource.versioned;
        let wrap_ttl = self.request.wrap_ttl;
        let verdict = |index| {
            let parameters = KvRequest { operation, route, index, versioned };
            rights.acl(&AclRequest { operation: route.verb, path: &path, parameters: Some(&parameters), wrap_ttl })
        };

        if !operation.has_all_parameters() {
            let allowed =
                rights.policies().is_root() || rights.deciding_rule(route.verb, &path).is_some_and(|rule| rule.grants);
            let verdict = rights.acl(&AclRequest { operation: route.verb, path: &path, parameters: None, wrap_ttl });
            return Verdict { allowed, ..verdict };
        }

        // Every one of the requests must be allowed, so the first refusal is the verdict.
        let mut combined = verdict(0);
        for index in 1..operation.request_count() {
            if !combined.allowed {
                break;
            }
            combined = verdict(index);
        }
        combined
    }

    /// Returns the [implied route](SecretOperation::implied_route) if an ACL policy denies it. As on that route itself,
    /// a permitting rule overrides parameter rules but not `deny`.
    fn veto<O: SecretOperation>(
        self,
        rights: &Rights<'_>,
        resource: Resource<'_>,
        operation: &O,
        by_rule: bool,
    ) -> Option<KvRoute> {
        let route = operation.implied_route()?;
        // Only KV version 2 has several routes for one secret.
        if !resource.versioned || resource.declared.is_some() {
            return None;
        }
        let verdict = self.acl(rights, resource, operation, route);
        if verdict.allowed {
            return None;
        }
        // The implied route needs no right of its own: only an explicit refusal counts.
        let is_limited = || !by_rule && rights.grants_or_denies(route.verb, &resource.acl_path(route));
        (verdict.denied || is_limited()).then_some(route)
    }

    /// Checks the implied route of an operation whose own route the enforcement point has permitted.
    pub(crate) fn check_implied(
        self,
        mount: &Mount,
        path: &str,
        operation: &impl SecretOperation,
    ) -> Result<(), Refusal> {
        let resource = Resource::new(mount, path);
        // The rules are evaluated again only if their result matters.
        if self.veto(&self.rights()?, resource, operation, false).is_none() {
            return Ok(());
        }
        self.into_terms(resource, operation, self.decide(resource, operation, None)?).map(drop)
    }
}

fn allows_verb(verdicts: &[(KvRoute, Verdict<'_>)], verb: Operation) -> bool {
    verdicts.iter().any(|(route, verdict)| route.verb == verb && verdict.allowed)
}

/// `Create` or `Update`, if the operation could be either and ACL policies allow only one.
fn sole_write_operation(routes: &[KvRoute], verdicts: &[(KvRoute, Verdict<'_>)]) -> Option<Operation> {
    let could_be_either = routes.len() > 1 && routes.iter().any(|route| route.verb == Operation::Create);
    let may_create = allows_verb(verdicts, Operation::Create);
    let may_update = allows_verb(verdicts, Operation::Update) || allows_verb(verdicts, Operation::Patch);
    if !could_be_either || may_create == may_update {
        return None;
    }
    Some(if may_create { Operation::Create } else { Operation::Update })
}
