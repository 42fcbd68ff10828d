//! Caches Cedar's decisions on requests that meet only rules without conditions, other than an end.
//!
//! Such a decision follows from the way in which each rule's scope meets the request, and from the few facts that the
//! guards read. Those are the key, so all members of a group share one entry for all secrets of a folder.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use keyward_model::Id;

use crate::rule::Rule;
use crate::scopes::uri_of;
use crate::{Action, Decision, Name, Principal, PrincipalKind, Resource, RuleRequest, RuleSet, Sender};

/// The most decisions of one rule set. At the limit, all are dropped.
const DECISIONS_MAX: usize = 8192;
/// The age in `guard.human_plaintext_needs_mfa`, in seconds.
const RECENT_MFA_S: i64 = 3600;

#[derive(Default)]
pub(crate) struct DecisionCache {
    rules: Vec<Arc<Rule>>,
    by_uri: HashMap<String, ByPrincipal>,
    /// The rules whose scope names no secret, folder or mount.
    anywhere: ByPrincipal,
    decisions: RwLock<HashMap<Key, Decision>>,
}

/// Positions of rules, by the principal in their scope.
#[derive(Default)]
struct ByPrincipal {
    by_id: HashMap<Id, Vec<usize>>,
    by_name: HashMap<String, Vec<usize>>,
    others: Vec<usize>,
}

#[derive(PartialEq, Eq, Hash)]
struct Key {
    action: Action,
    classification: Option<u8>,
    facts: [u8; 8],
    matches: Vec<Match>,
}

#[derive(PartialEq, Eq, Hash)]
struct Match {
    rule: usize,
    relation: Relation,
    /// Whether the rule names the resource, and not a folder around it.
    is_exact: bool,
    has_ended: bool,
}

/// The part of a principal that has the name in a rule.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Relation {
    Id,
    Name,
    NameAsUser,
    Login,
    Group,
    Team,
    Unknown,
}

impl DecisionCache {
    pub(crate) fn new(set: &RuleSet) -> Self {
        let tenant = &set.tenant_state.tenant;
        let mut cache = Self { rules: set.index.own_rules().cloned().collect(), ..Self::default() };
        for (position, rule) in cache.rules.iter().enumerate() {
            let place = match rule.scope.resource.entity.as_ref().and_then(|entity| uri_of(entity, tenant)) {
                Some(uri) => cache.by_uri.entry(uri).or_default(),
                None => &mut cache.anywhere,
            };
            match rule.scope.principal.entity.as_ref().and_then(|entity| Name::of(entity, tenant)) {
                Some(Name::Id(id)) => place.by_id.entry(id).or_default().push(position),
                Some(Name::Caller(_, name) | Name::Group(name)) => {
                    place.by_name.entry(name).or_default().push(position)
                }
                None => place.others.push(position),
            }
        }
        cache
    }

    pub(crate) fn get_or_decide(&self, request: &RuleRequest<'_>, decide: impl FnOnce() -> Decision) -> Decision {
        let Some(key) = self.key(request) else { return decide() };
        if let Some(known) = self.decisions.read().unwrap_or_else(PoisonError::into_inner).get(&key) {
            return known.clone();
        }
        let decision = decide();
        if !decision.effect.denies() {
            let mut decisions = self.decisions.write().unwrap_or_else(PoisonError::into_inner);
            if decisions.len() >= DECISIONS_MAX {
                decisions.clear();
            }
            decisions.insert(key, decision.clone());
        }
        decision
    }

    /// `None` if the decision may depend on anything that a key lacks.
    fn key(&self, request: &RuleRequest<'_>) -> Option<Key> {
        let RuleRequest { principal, action, resource, context } = *request;
        if principal.tenant.is_some() || action == Action::BreakGlass {
            return None;
        }
        let (location, attributes) = match resource {
            Resource::Secret(location, attributes) => (location, Some(attributes)),
            Resource::Folder(location) => (location, None),
            Resource::PolicySet | Resource::AuditLog => return None,
        };
        let has_action = |position: usize| self.rules[position].scope.actions.contains(action);
        self.anywhere.each(principal, &mut |position, _| (!has_action(position)).then_some(()))?;

        let slash = if attributes.is_none() && !location.path.is_empty() { "/" } else { "" };
        let uri = [location.scheme, "://", location.mount, "/", location.path, slash].concat();
        let root_bytes = uri.len() - location.path.len() - slash.len();
        let mut matches = Vec::new();
        for end in (root_bytes..=uri.len()).filter(|end| *end == uri.len() || uri.as_bytes()[end - 1] == b'/') {
            let Some(place) = self.by_uri.get(&uri[..end]) else { continue };
            place.each(principal, &mut |rule, relation| {
                if has_action(rule) {
                    let conditions = self.rules[rule].conditions();
                    // Cedar's clock is coarser than ours.
                    let ends_now = conditions.until.is_some_and(|it| it.seconds().abs_diff(context.now.seconds()) <= 1);
                    if conditions.has_others || ends_now || relation == Relation::Unknown {
                        return None;
                    }
                    let has_ended = conditions.until.is_some_and(|until| until <= context.now);
                    matches.push(Match { rule, relation, is_exact: end == uri.len(), has_ended });
                }
                Some(())
            })?;
        }
        let facts = [
            principal.kind == PrincipalKind::User,
            principal.disabled,
            location.path.is_empty(),
            attributes.is_some_and(|it| it.egress_only),
            context.mfa_age_s.is_some_and(|age_s| age_s <= RECENT_MFA_S),
            context.sender != Sender::Unbound,
            context.destination.is_some(),
            context.ticket.is_some_and(|ticket| ticket.verified),
        ];
        Some(Key {
            action,
            classification: attributes.map(|it| it.classification),
            facts: facts.map(u8::from),
            matches,
        })
    }
}

impl ByPrincipal {
    /// Visits each rule that may name the principal, until `visit` returns `None`.
    fn each(&self, principal: &Principal, visit: &mut dyn FnMut(usize, Relation) -> Option<()>) -> Option<()> {
        let mut visit_all = |rules: Option<&Vec<usize>>, relation: Relation| {
            rules.map_or(Some(()), |rules| rules.iter().try_for_each(|rule| visit(*rule, relation)))
        };
        visit_all(Some(&self.others), Relation::Unknown)?;
        for id in &principal.ids {
            visit_all(self.by_id.get(id), Relation::Id)?;
        }
        for (names, relation) in [
            (std::slice::from_ref(&principal.name), Relation::Name),
            (principal.name_as_user.as_slice(), Relation::NameAsUser),
            (principal.login_names.as_slice(), Relation::Login),
            (principal.groups.as_slice(), Relation::Group),
            (principal.teams.as_slice(), Relation::Team),
        ] {
            for name in names {
                visit_all(self.by_name.get(name), relation)?;
            }
        }
        Some(())
    }
}
