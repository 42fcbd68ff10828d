//! Explains a decision and what would change it.

use keyward_api::error::Code;
use keyward_cedar::{Action, Effect, Explanation};
use keyward_policy::{AclRequest, Verdict};
use serde_json::{Map, Value};

use super::{RuleEvaluator, RuleVerdict, acl_outcome, owner};
use crate::audit::denial::Outcome;
use crate::error::Refusal;
use crate::identity::token::Session;
use crate::request::Request;
use crate::request::access::AccessRequest;
use crate::request::consultation::RemoteDenial;
use crate::runtime::worker::Worker;

/// How thoroughly rules are examined for an explanation.
#[derive(Clone, Copy, Debug)]
pub enum ExplainDepth<'a> {
    /// Examines all rules that could permit the request. The map overrides members of the schema's `Ctx`.
    Full(&'a Map<String, Value>),
    /// Examines only a few rules, because the waiting caller did not ask for an explanation.
    Brief,
}

/// An explained decision.
#[derive(Clone, Debug)]
pub struct ExplainedDecision {
    /// The outcome of the decision.
    pub outcome: Outcome,
    /// The explanation of the rules; `None` if they were not evaluated.
    pub rules: Option<Box<Explanation>>,
    /// Whether an ACL policy has `deny`.
    pub acl_denies: bool,
    /// The cause of a denial, if it is on another path of the secret or in a policy of the token's creator.
    pub other_route: Option<String>,
}

impl Worker {
    /// Explains the decision on a question for this session.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn explain_decision(
        &self,
        session: &Session,
        request: Option<&Request>,
        question: &AccessRequest<'_>,
        depth: ExplainDepth<'_>,
    ) -> Result<ExplainedDecision, Refusal> {
        let tables = self.tables()?;
        let rights = self.rights(session)?;
        let operation = question.acl.0;
        let path = &*question.acl.1;
        let wrap_ttl = request.and_then(|request| request.wrap_ttl);
        let acl = match question.action {
            Action::Use | Action::BreakGlass => rights.acl_for(question, request)?,
            _ => rights.acl(&AclRequest { wrap_ttl, ..question.acl_request() }),
        };

        let by_wildcard =
            rights.policies().decide(&AclRequest { operation, path, parameters: Some(question), wrap_ttl }).allowed;
        let other_route = (by_wildcard && !acl.allowed && question.action != Action::BreakGlass).then(|| match question.action {
            Action::Use => format!("a wildcard does not allow {path}: name the path in a policy"),
            _ => format!("a wildcard allows {path} only as far as the secret's `metadata/` and `data/` are allowed: name the path in a policy"),
        });
        let other_route = other_route.or_else(|| {
            (acl.denied && rights.policies().is_denial_inherited(operation, path))
                .then(|| format!("an ACL policy denies {path} to the token's creator, and the token inherits that"))
        });

        // If the only rules are guards, they matter only for requests that ACL policies allow.
        if matches!(depth, ExplainDepth::Brief) && !tables.guarded && !acl.allowed {
            return Ok(ExplainedDecision {
                outcome: acl_outcome(&acl),
                rules: None,
                acl_denies: acl.denied,
                other_route,
            });
        }

        let principal = &self.principal(session)?;
        let evaluator = RuleEvaluator {
            worker: self,
            mounts: &tables.mounts,
            rules: &tables.rules,
            principal,
            acl: rights.policies(),
        };
        let explained = evaluator.explain(&acl, request, question, depth)?;
        Ok(ExplainedDecision { other_route: other_route.or(explained.other_route), ..explained })
    }
}

impl RuleEvaluator<'_> {
    /// Explains the decision of these rules, given the verdict of the ACL policies.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn explain(
        &self,
        acl: &Verdict<'_>,
        request: Option<&Request>,
        question: &AccessRequest<'_>,
        depth: ExplainDepth<'_>,
    ) -> Result<ExplainedDecision, Refusal> {
        let result = self.with_rules(
            &self.circumstances(request, question),
            question,
            None,
            |rules, rule_request| match depth {
                ExplainDepth::Full(changes) => rules.explain(rule_request, changes),
                ExplainDepth::Brief => rules.explain_brief(rule_request),
            },
        )?;
        let (outcome, rules) = match result {
            RuleVerdict::NotApplicable => (acl_outcome(acl), None),
            RuleVerdict::Denied(outcome) => (outcome, None),
            RuleVerdict::Evaluated(result) => (self.outcome(acl, &result.decision, question), Some(Box::new(result))),
        };

        let denied_route = self.denied_route(question).filter(|_| !acl.allowed && !acl.denied);
        let denied_route =
            denied_route.filter(|_| rules.as_ref().is_some_and(|rules| rules.decision.effect == Effect::Permit));
        let other_route = denied_route.map(|path| format!("an ACL policy denies {path}, and no rule overrides that"));
        let other_route = other_route.or_else(|| self.denies_owner_change(question).then(|| owner::HINT.to_owned()));

        Ok(ExplainedDecision { outcome, rules, acl_denies: acl.denied, other_route })
    }
}

impl ExplainedDecision {
    /// A short hint at what is missing or what blocks the request. `None` if it is allowed.
    pub fn hint(&self, question: &AccessRequest<'_>) -> Option<String> {
        self.hint_and_cause(question).map(|(hint, _)| hint)
    }

    /// The hint, and the cause by which clients know what it says.
    pub(super) fn hint_and_cause(&self, question: &AccessRequest<'_>) -> Option<(String, Option<Code>)> {
        if self.outcome == Outcome::NotPermitted
            && let Some(hint) = &self.other_route
        {
            return Some((hint.clone(), (hint != owner::HINT).then_some(Code::ACL_POLICY_DENIES)));
        }

        let needs = self.rules.as_ref().map_or(&[][..], |rules| &rules.needs);
        Some(match self.outcome {
            Outcome::Allowed => return None,
            Outcome::NotPermitted if self.acl_denies => {
                (format!("an ACL policy denies {}", question.acl.1), Some(Code::ACL_POLICY_DENIES))
            }
            Outcome::NotPermitted | Outcome::Forbidden if !needs.is_empty() => {
                (format!("needs {}", needs.join(" and ")), None)
            }
            Outcome::NotPermitted if question.action == Action::BreakGlass => {
                ("needs a rule with the action `secrets:read-break-glass`".to_owned(), None)
            }
            Outcome::NotPermitted => {
                let capability = question.acl.0.capability().unwrap_or_default();
                (format!("needs `{capability}` on {} in an ACL policy", question.acl.1), Some(Code::NEEDS_CAPABILITY))
            }
            Outcome::Forbidden => ("a rule forbids it".to_owned(), Some(Code::RULE_FORBIDS)),
            Outcome::Unfulfillable => ("a rule has an obligation that this server cannot meet".to_owned(), None),
            Outcome::OtherMount => ("the tenant may not use this mount".to_owned(), None),
            Outcome::Remote | Outcome::Unbound | Outcome::Unanswered => {
                (RemoteDenial::default().hint().to_owned(), None)
            }
        })
    }

    /// The ids of the rules that determined the outcome, each with its effect.
    pub fn determining(&self) -> Vec<(&str, &'static str)> {
        let Some(rules) = &self.rules else { return Vec::new() };
        let effect = match self.outcome {
            Outcome::Allowed | Outcome::Unfulfillable => "permit",
            Outcome::Forbidden => "forbid",
            _ => return Vec::new(),
        };
        // A rule that fails to evaluate also denies the request.
        let failed = if effect == "forbid" { &rules.decision.errors[..] } else { &[] };
        rules.decision.determining.iter().chain(failed).map(|id| (&**id, effect)).collect()
    }
}
