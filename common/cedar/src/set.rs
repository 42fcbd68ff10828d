//! The rule set of a tenant, and its evaluation.

use std::collections::HashMap;
use std::sync::Arc;

use keyward_model::Timestamp;
use serde_json::Map;

use crate::builtin::{guards, lenient_guards};
use crate::cache::DecisionCache;
use crate::index::Index;
use crate::input::CedarInput;
use crate::rule::{Rule, Verdict};
use crate::{
    Action, Attributes, Compiled, Decision, Effect, Principal, Resource, RuleContext, RuleDiagnostic, RuleRequest,
};

/// Guards that deny only in strict mode.
const STRICT: &[&str] = &[
    "guard.human_plaintext_needs_mfa",
    "guard.restricted_needs_binding",
    "guard.destroy_needs_ticket",
    "guard.break_glass",
];

/// Returns the guard that denies a plain read, if the rule set [has only default
/// guards](RuleSet::has_only_default_guards) and the caller is neither disabled nor from another tenant. A test checks
/// this against the guards' source.
pub fn guard_denying_plain_read(attributes: &Attributes) -> Option<&'static str> {
    attributes.egress_only.then_some("guard.egress_only")
}

/// The tenant that owns the rules and secrets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TenantState {
    /// The tenant's name.
    pub tenant: String,
    /// Whether the tenant is suspended, which denies all requests.
    pub suspended: bool,
    /// Whether to enforce the guards that otherwise only report that they would deny.
    pub strict: bool,
}

/// All rules of a tenant. Building one only indexes each rule's scope, since the documents are already compiled.
#[derive(Clone)]
pub struct RuleSet {
    pub(crate) tenant_state: TenantState,
    pub(crate) index: Index,
    cache: DecisionCache,
    tenant_rules: usize,
    /// See [`Self::explicit`].
    explicit: Option<Box<Self>>,
    /// The tenant's own forbids.
    pub(crate) forbids: Vec<Arc<Rule>>,
    /// The rules for the principal `owner`.
    pub(crate) owner_rules: Vec<Arc<Rule>>,
}

impl RuleSet {
    /// Builds a set from these documents and the built-in guards.
    pub fn new(tenant_state: TenantState, documents: &[Arc<Compiled>]) -> Self {
        let lenient = if tenant_state.strict { None } else { lenient_guards() };
        let mut set = Self::without_guards(tenant_state);
        guards().into_iter().chain(lenient).flatten().for_each(|guard| set.index.add(guard));
        set.changed(&[], documents)
    }

    /// Returns a set without the documents `removed`, which this one must have, and with those `added`.
    #[must_use]
    pub fn changed(&self, removed: &[Arc<Compiled>], added: &[Arc<Compiled>]) -> Self {
        let mut set = self.clone();
        let mut explicit =
            set.explicit.take().unwrap_or_else(|| Self::without_guards(self.tenant_state.clone()).into());

        for located in removed.iter().flat_map(|document| &document.rules) {
            set.remove(&located.rule);
            if located.rule.engines.has_later() {
                explicit.remove(&located.rule);
            }
        }
        for located in added.iter().flat_map(|document| &document.rules) {
            set.add(&located.rule);
            if located.rule.engines.has_later() {
                explicit.add(&located.rule);
            }
        }

        if !explicit.is_empty() {
            set.explicit = Some(explicit);
        }
        set
    }

    fn without_guards(tenant_state: TenantState) -> Self {
        Self {
            tenant_state,
            index: Index::default(),
            cache: DecisionCache::default(),
            tenant_rules: 0,
            explicit: None,
            forbids: Vec::new(),
            owner_rules: Vec::new(),
        }
    }

    fn add(&mut self, rule: &Arc<Rule>) {
        self.index.add(rule);
        self.tenant_rules += 1;
        self.cache.bucket(rule, &self.tenant_state.tenant).push(Arc::clone(rule));

        if rule.is_for_owner {
            self.owner_rules.push(Arc::clone(rule));
        }
        if rule.forbids {
            self.forbids.push(Arc::clone(rule));
        }
    }

    fn remove(&mut self, rule: &Arc<Rule>) {
        self.index.remove(rule);
        self.tenant_rules -= 1;
        for rules in [self.cache.bucket(rule, &self.tenant_state.tenant), &mut self.owner_rules, &mut self.forbids] {
            rules.retain(|other| !Arc::ptr_eq(other, rule));
        }
    }

    /// Only the rules that name a [later engine](Compiled::later_engines), without guards; `None` if there are none.
    pub fn explicit(&self) -> Option<&Self> {
        self.explicit.as_deref()
    }

    /// Whether a forbid is not limited to a secret, folder or mount, and is missing from [`Self::explicit`].
    pub fn has_wildcard_forbid(&self) -> bool {
        self.forbids.iter().any(|rule| {
            let kind = rule.scope.resource.entity.as_ref().map(|entity| entity.type_name().basename());
            !matches!(kind, Some("Secret" | "Folder" | "Mount")) && !rule.engines.has_later()
        })
    }

    /// Finds rule IDs used in more than one document. Returns the later document's name and the position of each.
    pub fn duplicate_ids(documents: &[Arc<Compiled>]) -> Vec<(String, RuleDiagnostic)> {
        let count = documents.iter().map(|document| document.rules.len()).sum();
        let mut seen: HashMap<&str, &str> = HashMap::with_capacity(count);
        let mut duplicate_ids = Vec::new();
        for document in documents {
            for located in &document.rules {
                if let Some(first) = seen.insert(&located.rule.id, &document.name) {
                    let text = format!("`{}` is already the name of a rule in the document `{first}`", located.rule.id);
                    let fault = RuleDiagnostic { line: located.line, column: located.column, text };
                    duplicate_ids.push((document.name.to_string(), fault));
                }
            }
        }

        duplicate_ids
    }

    /// Whether the set contains only the built-in guards.
    pub fn is_empty(&self) -> bool {
        self.tenant_rules == 0
    }

    /// Whether only guards can apply, with strict mode off and the tenant not suspended. [`guard_denying_plain_read`]
    /// then decides a read without evaluating Cedar.
    pub fn has_only_default_guards(&self) -> bool {
        self.is_empty() && !self.tenant_state.strict && !self.tenant_state.suspended
    }

    /// Whether `principal` may lose a right if these documents are removed and added. False positives are possible.
    pub fn may_restrict(&self, principal: &Principal, removed: &[&Compiled], added: &[&Compiled]) -> bool {
        let context = crate::input::context(&RuleContext::at(Timestamp(0)));
        let Ok(input) = CedarInput::new(self, principal, Action::PolicyRead, Resource::PolicySet, context) else {
            return true;
        };

        let permits = |rule: &Rule| !rule.forbids && rule.scope.principal.matches(&input.principal);
        // Every forbid counts, because it can reach the principal through a creator or another name.
        let restricts = |rule: &Rule| rule.forbids || (permits(rule) && !rule.obligations.is_empty());

        removed.iter().flat_map(|document| &document.rules).any(|located| permits(&located.rule))
            || added.iter().flat_map(|document| &document.rules).any(|located| restricts(&located.rule))
    }

    /// Decides a request.
    pub fn decide(&self, request: &RuleRequest<'_>) -> Decision {
        // The key of a cached decision does not describe the creators.
        let inherits_denials = !self.forbids.is_empty() && !request.principal.creators.is_empty();
        if inherits_denials {
            return self.decide_anew(request);
        }

        self.cache.get_or_decide(request, || self.decide_anew(request))
    }

    pub(crate) fn decide_anew(&self, request: &RuleRequest<'_>) -> Decision {
        let input = CedarInput::of(self, request, &Map::new());
        let Ok(input) = input else { return Decision::without_rules(Effect::Schema) };

        let decision = self.with_creators(self.evaluate(&input), request, &Map::new());
        self.with_origins(decision, request, &input)
    }

    /// Adds [`Decision::origins`].
    pub(crate) fn with_origins(
        &self,
        mut decision: Decision,
        request: &RuleRequest<'_>,
        input: &CedarInput,
    ) -> Decision {
        let context = request.context;
        if context.source_ip.is_some() && context.channel.is_some() {
            return decision;
        }
        // No guard reads the origin, and a denial cannot become more restrictive.
        if self.is_empty() || decision.effect.denies() {
            return decision;
        }

        let inherited = self.inherited_rules(request);
        for rule in self.index.candidates(input).chain(&inherited) {
            let own = rule.origins();
            let is_unknown = (own.reads_channel && context.channel.is_none())
                || (!own.addresses.is_empty() && context.source_ip.is_none());

            // From another origin, a forbid or an obligation may begin to apply, or a deciding permit may cease to.
            let may_restrict = rule.forbids || !rule.obligations.is_empty() || decision.determining.contains(&rule.id);
            if is_unknown && may_restrict {
                let all = decision.origins.get_or_insert_default();
                all.addresses.extend(&own.addresses);
                all.reads_channel |= own.reads_channel;
            }
        }

        decision
    }

    /// False for a guard that only reports what it would deny.
    pub(crate) fn enforces(&self, rule: &Rule) -> bool {
        self.tenant_state.strict || !STRICT.contains(&&*rule.id)
    }

    pub(crate) fn evaluate(&self, input: &CedarInput) -> Decision {
        // A set that was built without its guards would permit what they forbid.
        if guards().is_none() || lenient_guards().is_none() {
            return Decision::without_rules(Effect::PolicyError);
        }

        let mut permits = Vec::new();
        let mut forbids = Vec::new();
        let mut would_deny = Vec::new();
        let mut errors = Vec::new();
        let mut candidates = 0;
        for rule in self.index.candidates(input) {
            candidates += 1;

            // Tenant rules cannot block rule management, so that a bad rule can always be removed.
            let cannot_deny = input.action.is_about_rules() && !rule.is_guard();
            if cannot_deny && rule.forbids {
                continue;
            }

            match rule.evaluate(input) {
                Verdict::NotApplicable => {}
                Verdict::Failed if cannot_deny => {}
                Verdict::Failed => errors.push(rule),
                Verdict::Applies if !rule.forbids => permits.push(rule),
                Verdict::Applies if !self.enforces(rule) => would_deny.push(rule),
                Verdict::Applies => forbids.push(rule),
            }
        }

        // A failed rule might have forbidden or limited the request, so it denies whatever the others say.
        let effect = if !errors.is_empty() {
            Effect::PolicyError
        } else if !forbids.is_empty() {
            Effect::Forbid
        } else if !permits.is_empty() {
            Effect::Permit
        } else {
            Effect::NotApplicable
        };
        if effect != Effect::Permit {
            permits.clear();
        }

        // Terms and obligations add up: a second permit does not lift those of the first.
        let terms = permits.iter().map(|rule| rule.terms).reduce(|one, other| one.and(other)).unwrap_or_default();
        let mut obligations: Vec<_> = permits.iter().flat_map(|rule| &rule.obligations).cloned().collect();
        obligations.sort();
        obligations.dedup();

        // These three only narrow their own permit, so one permit without them gives the whole action.
        let is_limited = !permits.is_empty() && permits.iter().all(|rule| rule.only_name.is_some());
        let only_names = is_limited.then(|| permits.iter().filter_map(|rule| rule.only_name.clone()).collect());
        let keeps_retention = !permits.is_empty() && permits.iter().all(|rule| rule.keeps_retention);
        let keeps_controls = !permits.is_empty() && permits.iter().all(|rule| rule.keeps_controls);
        let offline = permits.iter().filter_map(|rule| rule.offline).collect();

        permits.append(&mut forbids);
        Decision {
            effect,
            determining: ids(&permits),
            would_deny: ids(&would_deny),
            errors: ids(&errors),
            terms,
            obligations,
            only_names,
            keeps_retention,
            keeps_controls,
            offline,
            candidates,
            origins: None,
        }
    }
}

fn ids(rules: &[&Arc<Rule>]) -> Vec<Arc<str>> {
    let mut ids: Vec<_> = rules.iter().map(|rule| Arc::clone(&rule.id)).collect();
    ids.sort();
    ids
}

impl std::fmt::Debug for RuleSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RuleSet")
            .field("home", &self.tenant_state)
            .field("own", &self.tenant_rules)
            .finish_non_exhaustive()
    }
}
