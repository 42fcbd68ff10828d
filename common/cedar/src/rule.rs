//! A compiled rule: its scope and its Cedar policy.

use std::sync::{Arc, OnceLock};

use cedar_policy::{
    ActionConstraint, Authorizer, Effect, EntityTypeName, EntityUid, EvalResult, Policy, PolicySet,
    PrincipalConstraint, ResourceConstraint,
};

use crate::Action;
use crate::builtin::{Actions, BuiltinSchema};
use crate::decision::{Obligation, OfflineTerms, Terms};
use crate::dependencies::Dependencies;
use crate::engines::NamedEngines;
use crate::input::{CedarInput, EntityPath};
use crate::names::Names;
use crate::origins::Origins;
use crate::qualifiers::Qualifiers;
use crate::scopes::Conditions;

/// The ID prefix reserved for built-in rules.
pub const GUARD_PREFIX: &str = "guard.";

/// The most approvals that a rule can ask for.
pub const APPROVALS_MAX: u8 = 10;

pub(crate) struct Rule {
    pub(crate) id: Arc<str>,
    pub(crate) forbids: bool,
    pub(crate) scope: Scope,
    pub(crate) names: Names,
    pub(crate) engines: NamedEngines,
    pub(crate) terms: Terms,
    pub(crate) obligations: Vec<Obligation>,
    /// For a permit that `listParents` adds: the name that the listing shows.
    pub(crate) only_name: Option<Arc<str>>,
    /// It permits no change of how many versions a secret retains, or for how long.
    pub(crate) keeps_retention: bool,
    /// Its `administer` permits only schedules, and disabling and enabling versions.
    pub(crate) keeps_controls: bool,
    /// The offline copy that it permits.
    pub(crate) offline: Option<OfflineTerms>,
    /// It is a JSON policy with the principal `owner`.
    pub(crate) is_for_owner: bool,
    policy: Policy,
    /// A set with only this policy. Cedar evaluates sets, and does not report matching permits if another rule forbids.
    /// It is large, and most rules are never evaluated.
    policy_set: OnceLock<Option<Box<PolicySet>>>,
    dependencies: OnceLock<Dependencies>,
    qualifiers: OnceLock<Qualifiers>,
    origins: OnceLock<Origins>,
    conditions: OnceLock<Conditions>,
}

/// The result of evaluating one rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The rule does not apply.
    NotApplicable,
    /// The rule applies.
    Applies,
    /// Evaluation failed.
    Failed,
}

impl Rule {
    pub(crate) fn new(builtin: &BuiltinSchema, policy: Policy, terms: Terms, obligations: Vec<Obligation>) -> Self {
        let forbids = policy.effect() == Effect::Forbid;
        let scope = Scope::of(builtin, &policy);
        Self {
            id: Arc::from(AsRef::<str>::as_ref(policy.id())),
            forbids,
            names: Names::of(builtin, &policy, &scope, forbids),
            engines: NamedEngines::of(&policy, &scope),
            scope,
            terms,
            obligations,
            only_name: None,
            keeps_retention: false,
            keeps_controls: false,
            offline: None,
            is_for_owner: false,
            policy,
            policy_set: OnceLock::new(),
            dependencies: OnceLock::new(),
            qualifiers: OnceLock::new(),
            origins: OnceLock::new(),
            conditions: OnceLock::new(),
        }
    }

    /// The id without the number of a JSON policy's part, which an edit may change.
    pub(crate) fn name(&self) -> &str {
        self.id.split('#').next().unwrap_or_default()
    }

    pub(crate) fn is_guard(&self) -> bool {
        self.id.starts_with(GUARD_PREFIX)
    }

    /// Whether the rule can apply to the request's kind of resource. A permit covers only KV and the engines that it
    /// names, so that a new engine never widens a stored rule. A forbid covers all.
    pub(crate) fn covers(&self, input: &CedarInput) -> bool {
        self.forbids || input.engine.as_deref().is_none_or(|engine| self.engines.contains(engine))
    }

    /// Returns the Cedar policy.
    pub(crate) fn policy(&self) -> &Policy {
        &self.policy
    }

    /// See [`Scope::literals`].
    pub(crate) fn literals(&self) -> Vec<EntityUid> {
        self.scope.literals(&self.policy)
    }

    /// The members of the context that it reads.
    pub(crate) fn dependencies(&self) -> Dependencies {
        *self.dependencies.get_or_init(|| Dependencies::of(self))
    }

    /// The purposes, keys and aliases that it distinguishes.
    pub(crate) fn qualifiers(&self) -> &Qualifiers {
        self.qualifiers.get_or_init(|| Qualifiers::of(self))
    }

    /// The addresses and channels that it distinguishes.
    pub(crate) fn origins(&self) -> &Origins {
        self.origins.get_or_init(|| Origins::of(self))
    }

    /// The time at which it expires, and whether it has other conditions.
    pub(crate) fn conditions(&self) -> Conditions {
        *self.conditions.get_or_init(|| Conditions::of(self))
    }

    /// A permit that says nothing about approvals needs one for an emergency.
    pub(crate) fn lacks_default_approval(&self, input: &CedarInput) -> bool {
        if self.forbids || input.action != Action::BreakGlass || self.dependencies().intersects(Dependencies::APPROVALS)
        {
            return false;
        }

        let emergency = input.request.context().and_then(|context| context.get("emergency"));
        let Some(EvalResult::Record(emergency)) = emergency else { return true };
        !matches!(emergency.get("approvals"), Some(EvalResult::Long(1..)))
    }

    /// The requests of [`CedarInput::other_forms`] whose principal this rule restricts by name.
    pub(crate) fn restricted_inputs<'a>(&self, input: &'a CedarInput) -> impl Iterator<Item = &'a CedarInput> {
        input.other_forms.iter().filter(|other| {
            let EntityPath { uid, ancestors } = &other.principal;
            self.names.restricted.iter().any(|name| name == uid || ancestors.contains(name))
        })
    }

    pub(crate) fn evaluate(&self, input: &CedarInput) -> Verdict {
        self.strictest(input).0
    }

    /// The least favourable verdict for the principal, and the request that gets it.
    ///
    /// The login decides whether an entity is a user or a workload. A rule that restricts it by name is evaluated for
    /// each such form, so that another login does not avoid the rule.
    pub(crate) fn strictest<'a>(&self, input: &'a CedarInput) -> (Verdict, &'a CedarInput) {
        let favourable = if self.forbids { Verdict::NotApplicable } else { Verdict::Applies };
        let inputs = std::iter::once(input).chain(self.restricted_inputs(input));
        let mut verdicts = inputs.map(|input| (self.evaluate_as_given(input), input));
        verdicts.find(|(verdict, _)| *verdict != favourable).unwrap_or((favourable, input))
    }

    fn evaluate_as_given(&self, input: &CedarInput) -> Verdict {
        let build = || PolicySet::from_policies([self.policy.clone()]).ok().map(Box::new);
        let Some(policy_set) = self.policy_set.get_or_init(build) else { return Verdict::Failed };

        // Vault's paths had no purpose until 0.19, so a stored rule that tests the channel may rely on that. It does
        // not see the purpose there, or a header could meet a permit that no request met, or avoid a denial.
        let response = if input.has_purpose_on_vault() && self.origins().reads_channel {
            let Some(request) = input.without_purpose() else { return Verdict::Failed };
            Authorizer::new().is_authorized(&request, policy_set, &input.entities)
        } else {
            Authorizer::new().is_authorized(&input.request, policy_set, &input.entities)
        };

        // Cedar skips a policy that fails, which would let a request pass a faulty forbid.
        let diagnostics = response.diagnostics();
        if diagnostics.errors().next().is_some() {
            Verdict::Failed
        } else if diagnostics.reason().next().is_some() && !self.lacks_default_approval(input) {
            Verdict::Applies
        } else {
            Verdict::NotApplicable
        }
    }
}

/// The principals, actions and resources that a rule covers, before its conditions.
pub(crate) struct Scope {
    pub(crate) principal: EntityConstraint,
    pub(crate) actions: Actions,
    pub(crate) resource: EntityConstraint,
}

/// The principal or resource constraint of a scope. Each part that is set must match.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct EntityConstraint {
    pub(crate) kind: Option<EntityTypeName>,
    pub(crate) entity: Option<EntityUid>,
    /// Match only the entity itself, not its descendants.
    pub(crate) exact: bool,
}

impl Scope {
    pub(crate) fn of(builtin: &BuiltinSchema, policy: &Policy) -> Self {
        Self {
            principal: EntityConstraint::of_principal(policy),
            actions: match policy.action_constraint() {
                ActionConstraint::Any => Actions::ALL,
                ActionConstraint::Eq(action) => builtin.actions_of(&action),
                ActionConstraint::In(listed) => {
                    listed.iter().map(|action| builtin.actions_of(action)).fold(Actions::default(), Actions::or)
                }
            },
            resource: EntityConstraint::of_resource(policy),
        }
    }

    /// The entities that the scope's policy names, also in conditions. Actions may be missing.
    pub(crate) fn literals(&self, policy: &Policy) -> Vec<EntityUid> {
        if policy.has_non_scope_constraint() {
            return policy.entity_literals();
        }
        self.resource.entity.iter().chain(&self.principal.entity).cloned().collect()
    }

    /// Whether the scope matches the request, so that the conditions are evaluated.
    pub(crate) fn matches(&self, input: &CedarInput) -> bool {
        self.actions.contains(input.action)
            && self.principal.matches(&input.principal)
            && self.resource.matches(&input.resource)
    }

    /// Whether the scope matches the action and resource, ignoring the principal.
    pub(crate) fn matches_ignoring_principal(&self, input: &CedarInput) -> bool {
        self.actions.contains(input.action) && self.resource.matches(&input.resource)
    }

    /// Describes the principals: `group policy:ci`, `any workload`, `anybody`. Names are relative to `tenant`.
    pub(crate) fn describe_principals(&self, tenant: &str) -> String {
        let word = |kind: &EntityTypeName| kind.basename().to_lowercase();
        match (&self.principal.entity, &self.principal.kind) {
            // An id is written as a Cedar group, so only the stated kind tells what it is.
            (Some(entity), Some(kind)) if crate::names::id_of(entity).is_some() => {
                format!("{} {}", word(kind), entity.id().unescaped())
            }
            (Some(entity), _) => {
                let id: &str = entity.id().as_ref();
                let name = id.strip_prefix(tenant).and_then(|rest| rest.strip_prefix('|')).unwrap_or(id);
                format!("{} {name}", word(entity.type_name()))
            }
            (None, Some(kind)) => format!("any {}", word(kind)),
            (None, None) => "anybody".to_owned(),
        }
    }
}

impl EntityConstraint {
    pub(crate) fn of_principal(policy: &Policy) -> Self {
        let (kind, entity, exact) = match policy.principal_constraint() {
            PrincipalConstraint::Any => (None, None, false),
            PrincipalConstraint::Eq(entity) => (None, Some(entity), true),
            PrincipalConstraint::In(entity) => (None, Some(entity), false),
            PrincipalConstraint::Is(kind) => (Some(kind), None, false),
            PrincipalConstraint::IsIn(kind, entity) => (Some(kind), Some(entity), false),
        };
        Self { kind, entity, exact }
    }

    pub(crate) fn of_resource(policy: &Policy) -> Self {
        let (kind, entity, exact) = match policy.resource_constraint() {
            ResourceConstraint::Any => (None, None, false),
            ResourceConstraint::Eq(entity) => (None, Some(entity), true),
            ResourceConstraint::In(entity) => (None, Some(entity), false),
            ResourceConstraint::Is(kind) => (Some(kind), None, false),
            ResourceConstraint::IsIn(kind, entity) => (Some(kind), Some(entity), false),
        };
        Self { kind, entity, exact }
    }

    pub(crate) fn matches(&self, name: &EntityPath) -> bool {
        self.kind.as_ref().is_none_or(|kind| kind == name.uid.type_name())
            && self
                .entity
                .as_ref()
                .is_none_or(|entity| *entity == name.uid || (!self.exact && name.ancestors.contains(entity)))
    }
}
