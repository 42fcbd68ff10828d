//! A compiled rule: its scope and its Cedar policy.

use std::sync::Arc;

use cedar_policy::{
    ActionConstraint, Authorizer, Effect, EntityTypeName, EntityUid, Policy, PolicySet, PrincipalConstraint,
    ResourceConstraint,
};

use crate::case::{Case, Name};
use crate::decision::{Obligation, Terms};
use crate::ground::{Actions, Ground};

/// The ID prefix reserved for built-in rules.
pub(crate) const GUARD: &str = "guard.";

pub(crate) struct Rule {
    pub(crate) id: Arc<str>,
    pub(crate) forbids: bool,
    pub(crate) scope: Scope,
    pub(crate) terms: Terms,
    pub(crate) obligations: Vec<Obligation>,
    /// A set with only this policy. Cedar evaluates sets, and does not report matching permits if another rule forbids.
    alone: PolicySet,
}

/// The result of evaluating one rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The rule does not apply.
    Silent,
    /// The rule applies.
    Applies,
    /// Evaluation failed.
    Failed,
}

impl Rule {
    pub(crate) fn new(ground: &Ground, policy: Policy, terms: Terms, obligations: Vec<Obligation>) -> Option<Self> {
        Some(Self {
            id: Arc::from(AsRef::<str>::as_ref(policy.id())),
            forbids: policy.effect() == Effect::Forbid,
            scope: Scope::of(ground, &policy),
            terms,
            obligations,
            alone: PolicySet::from_policies([policy]).ok()?,
        })
    }

    pub(crate) fn is_guard(&self) -> bool {
        self.id.starts_with(GUARD)
    }

    /// Returns the Cedar policy.
    pub(crate) fn policy(&self) -> Option<&Policy> {
        self.alone.policies().next()
    }

    pub(crate) fn ask(&self, case: &Case) -> Verdict {
        let answer = Authorizer::new().is_authorized(&case.request, &self.alone, &case.entities);
        let diagnostics = answer.diagnostics();
        if diagnostics.errors().next().is_some() {
            Verdict::Failed
        } else if diagnostics.reason().next().is_some() {
            Verdict::Applies
        } else {
            Verdict::Silent
        }
    }
}

/// The principals, actions and resources that a rule covers, before its conditions.
pub(crate) struct Scope {
    pub(crate) principal: Side,
    pub(crate) actions: Actions,
    pub(crate) resource: Side,
}

/// The principal or resource constraint of a scope. Each part that is set must match.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Side {
    pub(crate) kind: Option<EntityTypeName>,
    pub(crate) entity: Option<EntityUid>,
    /// Match only the entity itself, not its descendants.
    pub(crate) exact: bool,
}

impl Scope {
    pub(crate) fn of(ground: &Ground, policy: &Policy) -> Self {
        use {PrincipalConstraint as P, ResourceConstraint as R};
        let side = |kind, entity, exact| Side { kind, entity, exact };
        Self {
            principal: match policy.principal_constraint() {
                P::Any => Side::default(),
                P::Eq(entity) => side(None, Some(entity), true),
                P::In(entity) => side(None, Some(entity), false),
                P::Is(kind) => side(Some(kind), None, false),
                P::IsIn(kind, entity) => side(Some(kind), Some(entity), false),
            },
            actions: match policy.action_constraint() {
                ActionConstraint::Any => Actions::ALL,
                ActionConstraint::Eq(action) => ground.actions_of(&action),
                ActionConstraint::In(listed) => {
                    listed.iter().map(|action| ground.actions_of(action)).fold(Actions::default(), Actions::or)
                }
            },
            resource: match policy.resource_constraint() {
                R::Any => Side::default(),
                R::Eq(entity) => side(None, Some(entity), true),
                R::In(entity) => side(None, Some(entity), false),
                R::Is(kind) => side(Some(kind), None, false),
                R::IsIn(kind, entity) => side(Some(kind), Some(entity), false),
            },
        }
    }

    /// Whether the scope matches the request, so that the conditions are evaluated.
    pub(crate) fn takes_in(&self, case: &Case) -> bool {
        self.actions.contains(case.action)
            && self.principal.matches(&case.principal)
            && self.resource.matches(&case.resource)
    }

    /// Whether the scope matches the action and resource, ignoring the principal.
    pub(crate) fn is_about(&self, case: &Case) -> bool {
        self.actions.contains(case.action) && self.resource.matches(&case.resource)
    }

    /// Describes the principals: `group policy:ci`, `any workload`, `anybody`. Names are relative to `tenant`.
    pub(crate) fn whom(&self, tenant: &str) -> String {
        let word = |kind: &EntityTypeName| kind.basename().to_lowercase();
        match (&self.principal.entity, &self.principal.kind) {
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

impl Side {
    fn matches(&self, name: &Name) -> bool {
        self.kind.as_ref().is_none_or(|kind| kind == name.uid.type_name())
            && self
                .entity
                .as_ref()
                .is_none_or(|entity| *entity == name.uid || (!self.exact && name.above.contains(entity)))
    }
}
