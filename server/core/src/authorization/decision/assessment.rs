//! Decides hypothetical requests for the lists of who has access, and finds the policies and rules that decide.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_cedar::{Attributes, Principal, PrincipalKind, RuleScope};
use keyward_model::Timestamp;
use keyward_policy::Acl;

use super::{Circumstances, RuleEvaluator, RuleVerdict, can_step_up};
use crate::audit::denial::Outcome;
use crate::authorization::rights::Rights;
use crate::error::Refusal;
use crate::identity::token::Session;
use crate::request::access::AccessRequest;
use crate::runtime::worker::Worker;
use crate::tables::policies;

/// The decision on a hypothetical request.
#[derive(Clone, Debug)]
pub struct Assessment {
    /// Whether it is allowed, if need be with a ticket, a recent second factor, and what any caller may state.
    pub is_allowed: bool,
    /// Whether it is allowed only with those.
    pub needs_proof: bool,
    /// The ACL policy that agrees with the decision, and its pattern. `root` has no pattern.
    pub policy: Option<(String, Option<String>)>,
    /// The rules that agree with the decision.
    pub rules: Vec<Arc<str>>,
    /// The next time at which one of the caller's ACL policies, or a path in it, ends.
    pub acl_changes: Option<Timestamp>,
    /// The longest age of an offline copy that those rules permit, in seconds.
    pub offline_s: Option<u32>,
}

impl Worker {
    /// Decides a question at the time `now`, on the first of its routes that ACL policies allow. `attributes` replace
    /// those of the secret. No metrics are updated, and no remote decision point is asked.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn assess<'q>(
        &self,
        session: &Session,
        question: &AccessRequest<'q>,
        other_routes: &[AccessRequest<'q>],
        attributes: Option<&Attributes>,
        now: Timestamp,
    ) -> Result<Assessment, Refusal> {
        let tables = self.tables()?;
        let rights = self.rights_at(session, now)?;
        let mut routes = [question].into_iter().chain(other_routes);
        let question = routes.find(|route| rights.acl(&route.acl_request()).allowed).unwrap_or(question);
        let principal = &self.principal(session)?;
        let mut acl = rights.acl_for(question, None)?;
        let evaluator = RuleEvaluator {
            worker: self,
            mounts: &tables.mounts,
            rules: &tables.rules,
            principal,
            acl: rights.policies(),
        };

        let given = Circumstances { now, ..evaluator.circumstances(None, question) };
        let mut decided = evaluator.simulate_in(&acl, &given, question, attributes.cloned())?;
        let lacks_something = decided.0 != Outcome::Allowed;
        if lacks_something {
            // A user who has never logged in has no entity yet.
            let has_factor = principal.kind == PrincipalKind::User || can_step_up(session, &evaluator);
            let best = if has_factor { given.with_second_factor() } else { given };
            let best = best.with_ticket();
            decided = evaluator.simulate_in(&acl, &best, question, attributes.cloned())?;

            if decided.0 != Outcome::Allowed
                && let Some(found) = rights.find_permitted(&evaluator, question, best, attributes)?
            {
                acl.allowed = found.by_acl;
                decided = (Outcome::Allowed, found.rules);
            }
        }

        let is_allowed = decided.0 == Outcome::Allowed && rights.scopes_cover(question.action);
        let rules = decided.1.filter(|rules| rules.effect.denies() != is_allowed);
        let offline = rules.iter().filter(|_| !lacks_something).flat_map(|rules| &rules.offline);
        let offline_s = offline.map(|terms| terms.age_s).max();
        Ok(Assessment {
            is_allowed,
            offline_s,
            needs_proof: is_allowed && lacks_something,
            policy: if acl.allowed == is_allowed {
                self.deciding_policy(session, &rights, question, now)?
            } else {
                None
            },
            rules: rules.map(|rules| rules.determining).unwrap_or_default(),
            acl_changes: rights.policies().valid_until(),
        })
    }

    /// The tenant's rules whose scope includes the action and the secret of a question.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn rules_about(&self, question: &AccessRequest<'_>) -> Result<Vec<RuleScope>, Refusal> {
        let tables = self.tables()?;
        let principal = &Principal::default();
        let evaluator =
            RuleEvaluator { worker: self, mounts: &tables.mounts, rules: &tables.rules, principal, acl: &Acl::root() };
        let circumstances = evaluator.circumstances(None, question);
        match evaluator
            .with_rules(&circumstances, question, None, |rules, it| rules.scopes_at(it.action, it.resource))?
        {
            RuleVerdict::Evaluated(mut found) => {
                found.retain(|rule| rule.forbids || !question.is_for_credential(&tables.mounts));
                Ok(found)
            }
            RuleVerdict::NotApplicable | RuleVerdict::Denied(_) => Ok(Vec::new()),
        }
    }

    fn deciding_policy(
        &self,
        session: &Session,
        rights: &Rights<'_>,
        question: &AccessRequest<'_>,
        now: Timestamp,
    ) -> Result<Option<(String, Option<String>)>, Refusal> {
        if rights.policies().is_root() {
            return Ok(Some(("root".to_owned(), None)));
        }

        let reads = if rights.names_use(question) { Vec::new() } else { rights.reads_allowing_use(question, None)? };
        let (operation, path) = &reads.first().unwrap_or(question).acl;
        let Some(rule) = rights.deciding_rule(*operation, path) else { return Ok(None) };
        let tables = self.tables()?;
        let identity = self.identity(session)?;
        let subject = identity.as_ref().map(|identity| identity.subject.clone()).unwrap_or_default();
        let of_identity = identity.iter().flat_map(|identity| &identity.policies);
        let names: BTreeSet<&String> = session.token.policies.iter().chain(of_identity).collect();

        let name = names.into_iter().find(|name| {
            let alone = policies::compile(&tables.policies, &[name.as_str()], &subject, now);
            alone.deciding_rule(*operation, path).as_ref() == Some(&rule)
        });
        Ok(name.map(|name| (name.clone(), Some(rule.path))))
    }
}
