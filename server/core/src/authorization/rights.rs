//! A caller's rights: the single entry point for permission checks.

use std::cell::Cell;
use std::sync::{Arc, OnceLock};

use keyward_cedar::Sender;
use keyward_model::{Id, Table, Timestamp};
use keyward_policy::{Acl, AclRequest, DecidingRule, KeysFilter, Operation, Parameters, Subject, Verdict};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use crate::audit::denial::Outcome;
use crate::authorization::decision::RuleEvaluator;
use crate::error::Refusal;
use crate::identity::scopes::{Scope, Scopes};
use crate::identity::subjects::identity::Identity;
use crate::identity::token::cache::TokenCache;
use crate::identity::token::{CompiledAcl, Session, SharedAcl, Token};
use crate::request::Request;
use crate::request::access::AccessRequest;
use crate::runtime::cache_budget::CacheBudget;
use crate::runtime::row_cache::ROW_BYTES;
use crate::runtime::worker::Worker;
use crate::tables::mounts::MountTable;
use crate::tables::{Tables, policies};

/// The estimated memory of the name of a group or policy.
const NAME_BYTES: usize = 80;

/// The rights of a token, computed from its ACL policies, its identity and the rules.
pub struct Rights<'a> {
    compiled: Arc<CompiledAcl>,
    worker: &'a Worker,
    tables: Arc<Tables>,
    /// The request being authorized, and its sender proof.
    request: Option<(&'a Request, Sender)>,
}

/// A request for a KV version 2 route that Vault does not have. A policy written for Vault cannot restrict such a
/// route.
#[derive(Debug)]
pub struct Extension<'a> {
    /// The mount path, with its trailing slash.
    mount: &'a str,
    secret: &'a str,
    /// Whether the deciding ACL rule names the route explicitly instead of matching it with a wildcard.
    pub is_named: bool,
}

impl Worker {
    /// Returns the rights of a session.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn rights(&self, session: &Session) -> Result<Rights<'_>, Refusal> {
        self.rights_at(session, self.app.barrier.effective_now())
    }

    /// The rights without the policies that have ended by `now`.
    pub(crate) fn rights_at(&self, session: &Session, now: Timestamp) -> Result<Rights<'_>, Refusal> {
        let tables = self.tables()?;
        let identity = self.identity(session)?;
        let generation = || self.app.barrier.generations().of(Table::Subjects);
        let is_fresh = |compiled: &Arc<CompiledAcl>| {
            compiled.policies == tables.policies_generation
                && compiled.mounts == tables.mounts_generation
                && compiled.shared.acl.is_valid_at(now)
                && compiled.subjects.is_none_or(|read| read == generation())
                && compiled.shared.identity.as_ref().map(Arc::as_ptr) == identity.as_ref().map(Arc::as_ptr)
        };
        if let Some(compiled) = session.compiled.load_full().filter(is_fresh) {
            return Rights::new(compiled, self, session, tables);
        }

        let mut creators = session.token.restricted_by.iter();
        let subjects = creators.any(|creator| creator.other_entity(&session.token).is_some()).then(generation);

        // The principal has each group twice.
        let names = identity.as_ref().map_or(0, |identity| 2 * identity.ids.len() + identity.policies.len());
        let compiled = Arc::new(CompiledAcl {
            shared: self.shared_acl(session, identity, &tables, now)?,
            policies: tables.policies_generation,
            mounts: tables.mounts_generation,
            subjects,
            scopes: self.enforced_scopes(&session.token),
            principal: OnceLock::new(),
            _charge: CacheBudget::of(&self.app).charge(size_of::<CompiledAcl>() + names * NAME_BYTES),
        });
        session.compiled.store(Some(Arc::clone(&compiled)));
        Rights::new(compiled, self, session, tables)
    }

    /// Compiles an ACL, unless this token or an equal one has it from the same inputs.
    fn shared_acl(
        &self,
        session: &Session,
        identity: Option<Arc<Identity>>,
        tables: &Tables,
        now: Timestamp,
    ) -> Result<Arc<SharedAcl>, Refusal> {
        let names = session.token.policies.iter().chain(identity.iter().flat_map(|identity| &identity.policies));
        let policies: Vec<_> = names.filter_map(|name| tables.policies.get(name)).cloned().collect();

        // A changed policy or identity is a new allocation. The ACL holds the old one, so no address is used again.
        let cache = &self.app.state::<TokenCache>().acls;
        let key = sharing_key(&session.token);
        if let Some(equal) = key.and_then(|key| cache.get(&key).0?.upgrade())
            && equal.acl.is_valid_at(now)
            && equal.identity.as_ref().map(Arc::as_ptr) == identity.as_ref().map(Arc::as_ptr)
            && equal.policies.iter().map(Arc::as_ptr).eq(policies.iter().map(Arc::as_ptr))
        {
            return Ok(equal);
        }

        let acl = self.compile_acl(session, identity.as_deref(), tables, now)?;
        let identity_bytes = identity.as_ref().map_or(0, |identity| ROW_BYTES + 2 * identity.ids.len() * NAME_BYTES);
        let charge = CacheBudget::of(&self.app).charge(acl.estimated_bytes() + identity_bytes);
        let shared = Arc::new(SharedAcl { acl, identity, policies, _charge: charge });
        if let Some(key) = key {
            cache.put(key, Arc::new(Arc::downgrade(&shared)), cache.generation());
        }
        Ok(shared)
    }

    fn compile_acl(
        &self,
        session: &Session,
        identity: Option<&Identity>,
        tables: &Tables,
        now: Timestamp,
    ) -> Result<Acl, Refusal> {
        let no_entity = Subject::default();
        let (token_policies, identity_policies, subject) = match identity {
            None => (session.token.policies.as_slice(), &[][..], &no_entity),
            Some(identity) if identity.enabled => {
                (session.token.policies.as_slice(), identity.policies.as_slice(), &identity.subject)
            }
            // A disabled entity has no rights, not even those of its token.
            Some(_) => (&[][..], &[][..], &no_entity),
        };

        let names: Vec<&str> = token_policies.iter().chain(identity_policies).map(String::as_str).collect();
        let mut acl = policies::compile(&tables.policies, &names, subject, now);
        self.inherit_denials(session, &mut acl, &names, subject, tables, now)?;
        Ok(acl)
    }
}

/// Tokens with the same key and the same identity have the same ACL. One that inherits denials has no key.
fn sharing_key(token: &Token) -> Option<[u8; 32]> {
    if !token.restricted_by.is_empty() {
        return None;
    }

    let mut hash = Sha256::new_with_prefix(token.entity.unwrap_or(Id::ZERO).0);
    for name in &token.policies {
        hash.update(name.len().to_be_bytes());
        hash.update(name);
    }
    Some(hash.finalize().into())
}

impl<'a> Rights<'a> {
    fn new(
        compiled: Arc<CompiledAcl>,
        worker: &'a Worker,
        session: &Session,
        tables: Arc<Tables>,
    ) -> Result<Self, Refusal> {
        if tables.guarded && compiled.principal.get().is_none() {
            let principal = worker.principal(session)?;
            compiled.principal.get_or_init(|| principal);
        }
        Ok(Self { compiled, worker, tables, request: None })
    }

    /// Binds the rights to a request, so that rules can see its source address and sender proof.
    pub fn for_request(self, request: &'a Request, sender: Sender) -> Self {
        Self { request: Some((request, sender)), ..self }
    }

    /// The pattern of the rule that grants `operation`, unless a template made it: callers may choose their own names.
    pub fn literal_grant(&self, session: &Session, operation: Operation, path: &str) -> Option<String> {
        let of_identity = self.compiled.shared.identity.iter().flat_map(|identity| &identity.policies);
        let names: Vec<&str> = session.token.policies.iter().chain(of_identity).map(String::as_str).collect();
        let now = self.worker.app.barrier.effective_now();
        let written = policies::compile(&self.tables.policies, &names, &Subject::default(), now);
        let rule = written.deciding_rule(operation, path)?;
        (rule.grants && rule == self.deciding_rule(operation, path)?).then_some(rule.path)
    }

    /// Whether the deciding ACL rule has `deny` or the capability. If such a rule does not allow a request, the denial
    /// is explicit.
    pub fn grants_or_denies(&self, operation: Operation, path: &str) -> bool {
        self.is_denied(operation, path) || self.deciding_rule(operation, path).is_some_and(|rule| rule.grants)
    }

    /// Returns the [`Extension`] for a path in `aliases/` or `detailed-metadata/`; `None` for any other path.
    pub fn extension<'p>(&self, operation: Operation, path: &'p str) -> Option<Extension<'p>> {
        const FAMILIES: [&str; 2] = ["aliases", "detailed-metadata"];

        // This spares most requests the search for their mount.
        if !FAMILIES.iter().any(|family| path.contains(family)) {
            return None;
        }

        let (mount, relative_path) = self.tables.mounts.resolve(path)?;
        let (family, secret) = relative_path.split_once('/')?;
        if !mount.has_uris() || !FAMILIES.contains(&family) {
            return None;
        }

        let mount = path.get(..mount.path.len())?;
        let names_family = |rule: DecidingRule| {
            rule.path
                .split('/')
                .nth(mount.matches('/').count())
                .is_some_and(|segment| segment.trim_end_matches('*') == family)
        };
        let is_named =
            self.compiled.shared.acl.is_root() || self.deciding_rule(operation, path).is_some_and(names_family);
        Some(Extension { mount, secret, is_named })
    }

    /// A wildcard allows an [`Extension`] only as far as the secret's standard routes are allowed.
    fn extension_verdict<'r>(
        &'r self,
        acl_request: &AclRequest<'_>,
        verdict: Verdict<'r>,
        extension: &Extension<'_>,
    ) -> Verdict<'r> {
        let acl = &self.compiled.shared.acl;
        let Extension { mount, secret, .. } = extension;
        let metadata = format!("{mount}metadata/{secret}");
        let usual = acl.decide(&AclRequest { path: &metadata, ..*acl_request });
        if acl_request.operation != Operation::Update {
            return usual;
        }
        let may_update = |path: &str| acl.deciding_rule(Operation::Update, path).is_some_and(|rule| rule.grants);
        let allowed = !usual.denied && (may_update(&metadata) || may_update(&format!("{mount}data/{secret}")));
        Verdict { allowed, denied: usual.denied, ..verdict }
    }

    /// Whether the ACL verdict depends on the parameters of a request.
    pub fn reads_parameters(&self, operation: Operation, path: &str) -> bool {
        struct Probe(Cell<bool>);
        impl Parameters for Probe {
            fn each(&self, _: &mut dyn FnMut(&str, &Value) -> bool) {
                self.0.set(true);
            }
        }
        let probe = Probe(Cell::new(false));
        self.acl(&AclRequest { operation, path, parameters: Some(&probe), wrap_ttl: None });
        probe.0.get()
    }

    pub(super) fn worker(&self) -> &'a Worker {
        self.worker
    }

    pub(super) fn mounts(&self) -> &MountTable {
        &self.tables.mounts
    }

    /// The scopes that limit the token; `None` if it has none, or they are not enforced.
    pub fn scopes(&self) -> Option<Scopes> {
        self.compiled.scopes
    }

    /// Whether the token has a scope, or is not limited by scopes.
    pub fn has_scope(&self, scope: Scope) -> bool {
        self.scopes().is_none_or(|scopes| scopes.contains(scope))
    }

    /// The compiled ACL policies.
    pub fn policies(&self) -> &Acl {
        &self.compiled.shared.acl
    }

    /// Whether an ACL policy has `deny` for the operation.
    pub fn is_denied(&self, operation: Operation, path: &str) -> bool {
        self.acl(&AclRequest { operation, path, parameters: None, wrap_ttl: None }).denied
    }

    /// The ACL verdict for one operation. For secrets, rules apply too: see [`Rights::rule_evaluator`].
    pub fn acl(&self, acl_request: &AclRequest<'_>) -> Verdict<'_> {
        let verdict = self.compiled.shared.acl.decide(acl_request);
        match self.extension(acl_request.operation, acl_request.path) {
            Some(extension) if verdict.allowed && !extension.is_named => {
                self.extension_verdict(acl_request, verdict, &extension)
            }
            _ => verdict,
        }
    }

    /// The ACL rule that decides one operation.
    pub fn deciding_rule(&self, operation: Operation, path: &str) -> Option<DecidingRule> {
        self.compiled.shared.acl.deciding_rule(operation, path)
    }

    /// The ACL policy line that would allow one operation: see [`Acl::missing_rule`].
    pub fn missing_rule(&self, acl_request: &AclRequest<'_>) -> Option<String> {
        self.compiled.shared.acl.missing_rule(acl_request)
    }

    /// The evaluator for rules about secrets; `None` if ACL policies decide alone.
    pub fn rule_evaluator(&self) -> Option<RuleEvaluator<'_>> {
        let Self { worker, tables, .. } = self;
        if !tables.guarded {
            return None;
        }
        let principal = self.compiled.principal.get()?;
        Some(RuleEvaluator { worker, mounts: &tables.mounts, rules: &tables.rules, principal, acl: self.policies() })
    }

    /// Decides one operation using ACL policies, and for a secret also scopes and rules.
    pub fn decide(&self, acl_request: &AclRequest<'_>) -> Verdict<'_> {
        if !self.scopes_cover_path(acl_request) {
            return Verdict { allowed: false, ..self.acl(acl_request) };
        }

        let verdict = self.acl(acl_request);
        let Some(evaluator) = self.rule_evaluator() else { return verdict };
        let Some(question) = AccessRequest::from_path(evaluator.mounts, acl_request.operation, acl_request.path) else {
            return verdict;
        };

        let (request, sender) = self.request.unzip();
        let question = match request {
            Some(request) => question.with_purpose_in(evaluator.mounts, request),
            None => question,
        };
        let evaluated = evaluator.evaluate(
            &verdict,
            request,
            &AccessRequest { sender: sender.unwrap_or(Sender::Unbound), ..question },
        );

        // An error counts as a denial.
        Verdict { allowed: evaluated.is_ok_and(|(outcome, _)| outcome == Outcome::Allowed), ..verdict }
    }

    /// Whether an operation without parameters is permitted.
    pub fn allows(&self, operation: Operation, path: &str) -> bool {
        self.decide(&AclRequest { operation, path, parameters: None, wrap_ttl: None }).allowed
    }

    /// The capabilities on a path.
    pub fn capabilities(&self, path: &str) -> Vec<&'static str> {
        let acl = self.compiled.shared.acl.capabilities(path);

        // Routes such as `undelete/` have no read.
        let question = self.rule_evaluator().and_then(|evaluator| {
            let of = |operation| AccessRequest::from_path(evaluator.mounts, operation, path);
            of(Operation::Read).or_else(|| of(Operation::Update))
        });
        if (question.is_none() && self.extension(Operation::Read, path).is_none()) || acl == ["root"] {
            return acl;
        }

        // Capabilities that correspond to no single operation are passed through.
        let operations = [
            ("create", Operation::Create),
            ("delete", Operation::Delete),
            ("list", Operation::List),
            ("patch", Operation::Patch),
            ("read", Operation::Read),
            ("scan", Operation::Scan),
            ("update", Operation::Update),
        ];

        let unchanged = acl
            .iter()
            .copied()
            .filter(|name| !matches!(*name, "deny") && operations.iter().all(|(known, _)| known != name));
        let permitted = operations.iter().filter(|(_, operation)| self.allows(*operation, path)).map(|(name, _)| *name);
        let mut names: Vec<_> = unchanged.chain(permitted).collect();
        names.sort_unstable();
        if names.is_empty() { vec!["deny"] } else { names }
    }

    /// Whether anything is permitted at or below a path.
    pub fn has_access_under(&self, path: &str) -> bool {
        self.compiled.shared.acl.has_access_under(path)
    }

    /// Whether a listed name passes the key filter of the rule that allowed the listing.
    pub fn is_key_visible(&self, filter: &KeysFilter, folder: &str, name: &str) -> bool {
        let operation = if name.ends_with('/') { Operation::List } else { Operation::Read };
        self.allows(operation, &filter.target(folder, name))
    }

    /// All rules, merged, as `sys/internal/ui/resultant-acl` shows them.
    pub fn resultant(&self) -> Map<String, Value> {
        self.compiled.shared.acl.resultant()
    }
}
