//! Explains a decision and what would change it.

use std::sync::Arc;

use keyward_cedar::{Effect, Explanation, Principal};
use keyward_policy::{Acl, Ask, Verdict};
use serde_json::{Map, Value};

use super::{Others, Said, of_acl};
use crate::audit::denial::Outcome;
use crate::error::Refusal;
use crate::identity::token::Session;
use crate::request::Request;
use crate::request::question::Question;
use crate::runtime::worker::Worker;

/// How thoroughly rules are examined for an explanation.
#[derive(Clone, Copy, Debug)]
pub enum Look<'a> {
    /// Examines all rules that could permit the request. The map overrides members of the schema's `Ctx`.
    Close(&'a Map<String, Value>),
    /// Examines only a few rules, because the waiting caller did not ask for an explanation.
    Quick,
}

/// An explained decision.
#[derive(Clone, Debug)]
pub struct Why {
    /// The outcome of the decision.
    pub outcome: Outcome,
    /// The explanation of the rules; `None` if they were not evaluated.
    pub rules: Option<Box<Explanation>>,
    /// Whether an ACL policy has `deny`.
    pub acl_denies: bool,
    /// The cause of a denial, if it is on a path of the secret other than the requested one.
    pub other_route: Option<String>,
}

impl Worker {
    /// Explains the decision on a question for this session.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn why(
        &self,
        session: &Session,
        request: Option<&Request>,
        question: &Question<'_>,
        look: Look<'_>,
    ) -> Result<Why, Refusal> {
        let (tables, rights) = (self.tables()?, self.rights(session)?);
        let (operation, path) = (question.acl.0, &*question.acl.1);
        let wrap_ttl = request.and_then(|request| request.wrap_ttl);
        let acl = rights.acl(&Ask { operation, path, parameters: Some(question), wrap_ttl });
        let by_wildcard =
            rights.policies().decide(&Ask { operation, path, parameters: Some(question), wrap_ttl }).allowed;
        let other_route = (by_wildcard && !acl.allowed).then(|| {
            format!("a wildcard allows {path} only as far as the secret's `metadata/` and `data/` are allowed: name the path in a policy")
        });
        // If the only rules are guards, they matter only for requests that ACL policies allow.
        if matches!(look, Look::Quick) && !tables.guarded && !acl.allowed {
            return Ok(Why { outcome: of_acl(&acl), rules: None, acl_denies: acl.denied, other_route });
        }
        let principal = &self.principal(session)?;
        let others =
            Others { worker: self, mounts: &tables.mounts, rules: &tables.rules, principal, acl: rights.policies() };
        let why = others.why(&acl, request, question, look)?;
        Ok(Why { other_route: other_route.or(why.other_route), ..why })
    }
}

impl Worker {
    /// Returns the outcome that a question would have for this session, without updating metrics.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn consider(&self, session: &Session, question: &Question<'_>) -> Result<Outcome, Refusal> {
        let (tables, rights, principal) = (self.tables()?, self.rights(session)?, &self.principal(session)?);
        let (operation, path) = (question.acl.0, &*question.acl.1);
        let acl = rights.acl(&Ask { operation, path, parameters: Some(question), wrap_ttl: None });
        let others =
            Others { worker: self, mounts: &tables.mounts, rules: &tables.rules, principal, acl: rights.policies() };
        Ok(others.consider(&acl, None, question)?.0)
    }

    /// Returns the rules that permit the action under any conditions: the id of each, and a description of its
    /// principals.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn permits(&self, question: &Question<'_>) -> Result<Vec<(Arc<str>, String)>, Refusal> {
        let (tables, principal) = (self.tables()?, &Principal::default());
        let others =
            Others { worker: self, mounts: &tables.mounts, rules: &tables.rules, principal, acl: &Acl::root() };
        match others.ask(None, question, |rules, ask| rules.permits(ask.action, ask.resource))? {
            Said::This(found) => Ok(found),
            Said::Nothing | Said::Refused(_) => Ok(Vec::new()),
        }
    }
}

impl Others<'_> {
    fn why(
        &self,
        acl: &Verdict<'_>,
        request: Option<&Request>,
        question: &Question<'_>,
        look: Look<'_>,
    ) -> Result<Why, Refusal> {
        let said = self.ask(request, question, |rules, ask| match look {
            Look::Close(changes) => rules.explain(ask, changes),
            Look::Quick => rules.glance(ask),
        })?;
        let (outcome, rules) = match said {
            Said::Nothing => (of_acl(acl), None),
            Said::Refused(outcome) => (outcome, None),
            Said::This(said) => (self.outcome(acl, &said.decision, question), Some(Box::new(said))),
        };
        let denied_route = self.denied_route(question).filter(|_| !acl.allowed && !acl.denied);
        let denied_route =
            denied_route.filter(|_| rules.as_ref().is_some_and(|rules| rules.decision.effect == Effect::Permit));
        let other_route = denied_route.map(|path| format!("an ACL policy denies {path}, and no rule overrides that"));
        Ok(Why { outcome, rules, acl_denies: acl.denied, other_route })
    }
}

impl Why {
    /// A short hint at what is missing or what blocks the request. `None` if it is allowed.
    pub fn hint(&self, question: &Question<'_>) -> Option<String> {
        if self.outcome == Outcome::NotPermitted && self.other_route.is_some() {
            return self.other_route.clone();
        }
        let needs = self.rules.as_ref().map_or(&[][..], |rules| &rules.needs);
        Some(match self.outcome {
            Outcome::Allowed => return None,
            Outcome::NotPermitted if self.acl_denies => format!("an ACL policy denies {}", question.acl.1),
            Outcome::NotPermitted | Outcome::Forbidden if !needs.is_empty() => format!("needs {}", needs.join(" and ")),
            Outcome::NotPermitted => {
                let capability = question.acl.0.capability().unwrap_or_default();
                format!("needs `{capability}` on {} in an ACL policy", question.acl.1)
            }
            Outcome::Forbidden => "a rule forbids it".to_owned(),
            Outcome::Unfulfillable => "a rule has an obligation that this server cannot meet".to_owned(),
            Outcome::OtherMount => "the tenant may not use this mount".to_owned(),
        })
    }

    /// The ids of the rules that determined the outcome, each with its effect.
    pub fn determining(&self) -> Vec<(&str, &'static str)> {
        let Some(rules) = &self.rules else { return Vec::new() };
        let effect = match self.outcome {
            Outcome::Allowed | Outcome::Unfulfillable => "permit",
            Outcome::Forbidden => "forbid",
            Outcome::NotPermitted | Outcome::OtherMount => return Vec::new(),
        };
        // A rule that fails to evaluate also denies the request.
        let failed = if effect == "forbid" { &rules.decision.errors[..] } else { &[] };
        rules.decision.determining.iter().chain(failed).map(|id| (&**id, effect)).collect()
    }
}
