//! Explains a decision, and which conditions a denied request fails to meet.

use std::collections::BTreeMap;
use std::sync::Arc;

use cedar_policy::pst::{self, ActionConstraint, Clause, Expr, PrincipalConstraint, ResourceConstraint};
use cedar_policy::{Authorizer, Decision as Answer, Policy, PolicySet};
use keyward_model::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::case::{Case, context};
use crate::rule::{Rule, Verdict};
use crate::{Action, Ask, Circumstances, Decision, Effect, Principal, Resource, RuleSet, words};

/// Maximum number of near misses reported.
const NEAR_MISSES_MAX: usize = 20;
/// Maximum number of permits examined for near misses.
const LOOKED_AT_MAX: usize = 1000;
/// The same limit for callers that are waiting for a response and did not request an explanation.
const GLANCED_AT_MAX: usize = 8;

/// A decision with its reasons.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// The decision.
    pub decision: Decision,
    /// Permits for this principal, action and resource whose conditions do not hold, the nearest first.
    pub near_misses: Vec<NearMiss>,
    /// The requirements that would lift the denial, as in "needs the purpose `charge`". Empty if the caller can supply
    /// none.
    pub needs: Vec<String>,
    /// A coarse summary of `needs`.
    pub hint: Hint,
    /// The schema violation, if the effect is [`Effect::Schema`].
    pub misfit: Option<String>,
}

/// A permit whose scope matches but whose conditions do not hold.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct NearMiss {
    /// The rule ID.
    pub id: Arc<str>,
    /// The unmet requirements.
    pub wants: Vec<String>,
    /// The clauses that do not hold.
    pub failed: Vec<Failed>,
}

/// A clause that does not hold.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Failed {
    /// The clause's index in the rule, starting at 0.
    pub index: usize,
    /// The clause.
    pub text: String,
    /// The request's values for the attributes that the clause reads.
    pub observed: BTreeMap<String, String>,
}

/// A denial reason that may be shown to a caller who cannot read the rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hint {
    /// A second factor is missing, or too old.
    NeedMfa,
    /// A ticket is missing.
    NeedTicket,
    /// The request has no proof of possession of the sender's key.
    NeedBinding,
    /// The source is not an allowed one.
    WrongSource,
    /// The purpose is wrong or missing.
    WrongPurpose,
    /// No more specific hint applies.
    NotPermitted,
}

/// Attribute prefixes and their hints.
const HINTS: &[(&str, Hint)] = &[
    ("context.mfa", Hint::NeedMfa),
    ("context.ticket", Hint::NeedTicket),
    ("context.sender", Hint::NeedBinding),
    ("context.source_", Hint::WrongSource),
    ("context.purpose", Hint::WrongPurpose),
];

/// Pairs of a general attribute and a more specific one that makes it redundant in an explanation.
const NARROWER: &[(&str, &str)] =
    &[("context.mfa", "context.mfa_age_s"), ("context.sender.bound", "context.sender.method")];

impl Hint {
    /// Returns the hint's name in responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::NeedMfa => "need_mfa",
            Self::NeedTicket => "need_ticket",
            Self::NeedBinding => "need_binding",
            Self::WrongSource => "wrong_source",
            Self::WrongPurpose => "wrong_purpose",
            Self::NotPermitted => "not_permitted",
        }
    }

    fn of(attributes: &[String]) -> Self {
        let hint = HINTS.iter().find(|(start, _)| attributes.iter().any(|path| path.starts_with(start)));
        hint.map_or(Self::NotPermitted, |(_, hint)| *hint)
    }
}

impl RuleSet {
    /// Decides a request and explains the decision. `changes` are members of the schema's `Ctx` that override the
    /// request's context; `null` removes one.
    pub fn explain(&self, ask: &Ask<'_>, changes: &Map<String, Value>) -> Explanation {
        self.look_at(ask, changes, LOOKED_AT_MAX)
    }

    /// A cheaper [`Self::explain`]: it examines only a few permits, which may not be the nearest misses.
    pub fn glance(&self, ask: &Ask<'_>) -> Explanation {
        self.look_at(ask, &Map::new(), GLANCED_AT_MAX)
    }

    /// Returns the permits for an action on a resource, for any principal: the ID of each, and a description of its
    /// principals.
    pub fn permits(&self, action: Action, resource: Resource<'_>) -> Vec<(Arc<str>, String)> {
        let nobody = Principal::default();
        let Ok(case) = Case::new(&self.home, &nobody, action, resource, context(&Circumstances::at(Timestamp(0))))
        else {
            return Vec::new();
        };
        let rules = self.index.about(&case).filter(|rule| !rule.forbids);
        let mut found: Vec<_> = rules.map(|rule| (Arc::clone(&rule.id), rule.scope.whom(&self.home.tenant))).collect();
        found.sort();
        found
    }

    fn look_at(&self, ask: &Ask<'_>, changes: &Map<String, Value>, looked_at_max: usize) -> Explanation {
        let case = match Case::of(&self.home, ask, changes) {
            Ok(case) => case,
            Err(text) => {
                let decision = Decision::without_rules(Effect::Schema);
                let (near_misses, needs, hint) = (Vec::new(), Vec::new(), Hint::NotPermitted);
                return Explanation { decision, near_misses, needs, hint, misfit: Some(text) };
            }
        };
        let decision = self.judge(&case);
        let mut near = self.near_misses(&case, looked_at_max);
        let lacking = match decision.effect {
            Effect::Silent => near.first().map(|(_, lacking)| lacking.clone()).unwrap_or_default(),
            Effect::Forbid => self.lacking_for_forbids(&case, &decision),
            Effect::Permit | Effect::PolicyError | Effect::Schema => Lacking::default(),
        };
        near.truncate(NEAR_MISSES_MAX);
        Explanation {
            decision,
            near_misses: near.into_iter().map(|(miss, _)| miss).collect(),
            needs: lacking.words,
            hint: Hint::of(&lacking.attributes),
            misfit: None,
        }
    }

    fn near_misses(&self, case: &Case, looked_at_max: usize) -> Vec<(NearMiss, Lacking)> {
        let permits = self.index.candidates(case).filter(|rule| !rule.forbids).take(looked_at_max);
        let missed = permits.filter(|rule| rule.ask(case) != Verdict::Applies);
        let mut near: Vec<_> = missed
            .map(|rule| {
                let (failed, lacking) = failing(rule, case);
                (NearMiss { id: Arc::clone(&rule.id), wants: lacking.words.clone(), failed }, lacking)
            })
            .collect();
        near.sort_by(|(one, _), (other, _)| (one.wants.len(), &one.id).cmp(&(other.wants.len(), &other.id)));
        near
    }

    /// Returns the unmet `unless` conditions of the denying rules. A rule without an `unless` clause cannot be
    /// satisfied.
    fn lacking_for_forbids(&self, case: &Case, decision: &Decision) -> Lacking {
        let mut all = Lacking::default();
        for rule in self.index.candidates(case).filter(|rule| decision.determining.contains(&rule.id)) {
            let mut lacking = Lacking::default();
            for clause in clauses(rule) {
                if let Clause::Unless(expr) = clause {
                    lacking.add(case, &expr);
                }
            }
            if lacking.words.is_empty() {
                return Lacking::default();
            }
            all.words.append(&mut lacking.words);
            all.attributes.append(&mut lacking.attributes);
        }
        all
    }
}

/// Unmet conditions: their descriptions, and the attributes that they read.
#[derive(Clone, Default)]
struct Lacking {
    words: Vec<String>,
    attributes: Vec<String>,
}

impl Lacking {
    /// Adds the parts of a condition that do not hold.
    fn add(&mut self, case: &Case, expr: &Expr) {
        let parts = words::parts(expr).into_iter().filter(|part| !holds(case, part));
        let mut parts: Vec<_> = parts.map(|part| (part, words::attributes(part))).collect();
        // Omit a presence test if another part tests the same attribute.
        let about = |path: &String, other: &Vec<String>| other.iter().any(|longer| longer.starts_with(&**path));
        let all = parts.clone();
        parts.retain(|(part, paths)| {
            let is_presence = matches!(part, Expr::HasAttr { .. });
            let others = all.iter().filter(|(other, _)| !std::ptr::eq(*other, *part));
            !is_presence || !others.into_iter().any(|(_, other)| paths.iter().all(|path| about(path, other)))
        });
        // Omit a general attribute if a more specific one is required.
        let narrower = |path: &str| {
            let narrow = NARROWER.iter().find(|(plain, _)| *plain == path).map(|(_, narrow)| *narrow);
            narrow.is_some_and(|narrow| all.iter().any(|(_, paths)| paths.iter().any(|path| path == narrow)))
        };
        parts.retain(|(_, paths)| !matches!(&paths[..], [path] if narrower(path)));
        for (part, mut paths) in parts {
            self.words.push(words::wants(part));
            self.attributes.append(&mut paths);
        }
    }
}

fn clauses(rule: &Rule) -> Vec<Clause> {
    let template = rule.policy().and_then(|policy| policy.to_pst().ok());
    template.map(|policy| policy.body().clauses().clone()).unwrap_or_default()
}

fn failing(rule: &Rule, case: &Case) -> (Vec<Failed>, Lacking) {
    let (mut failed, mut lacking) = (Vec::new(), Lacking::default());
    for (index, clause) in clauses(rule).into_iter().enumerate() {
        let expr = match &clause {
            Clause::When(expr) if holds(case, expr) => continue,
            Clause::When(expr) => {
                lacking.add(case, expr);
                expr
            }
            Clause::Unless(expr) if !holds(case, expr) => continue,
            Clause::Unless(expr) => {
                lacking.words.push(format!("other than {}", words::wants(expr)));
                lacking.attributes.extend(words::attributes(expr));
                expr
            }
        };
        let observed = words::attributes(expr).into_iter().filter_map(|path| Some((path.clone(), known(case, &path)?)));
        failed.push(Failed { index, text: expr.to_string(), observed: observed.collect() });
    }
    (failed, lacking)
}

/// Whether an expression is true for the request. An evaluation error counts as false.
fn holds(case: &Case, expr: &Expr) -> bool {
    let (who, what) = (PrincipalConstraint::Any, ResourceConstraint::Any);
    let template = pst::Template::new("clause", pst::Effect::Permit, who, ActionConstraint::Any, what);
    let alone = template
        .try_with_clauses([Clause::When(Arc::new(expr.clone()))])
        .ok()
        .and_then(|template| Policy::from_pst(pst::Policy::Static(template.try_into().ok()?)).ok())
        .and_then(|policy| PolicySet::from_policies([policy]).ok());
    alone.is_some_and(|alone| {
        Authorizer::new().is_authorized(&case.request, &alone, &case.entities).decision() == Answer::Allow
    })
}

/// Returns the request's value of `context.<attribute>`.
fn known(case: &Case, path: &str) -> Option<String> {
    let attribute = path.strip_prefix("context.")?.split('.').next()?;
    Some(case.request.context()?.get(attribute)?.to_string())
}
