//! Checks that rules skipped by the index can neither decide nor fail: decisions equal Cedar's over the whole set.

use std::sync::Arc;

use cedar_policy::{Authorizer, Decision as Answer, Entities, PolicySet};
use keyward_model::{Entropy, Id, SeededEntropy, Timestamp};
use serde_json::Map;

use super::{read, tenant_state};
use crate::builtin::{builtin_schema, guards};
use crate::input::CedarInput;
use crate::{
    Action, Attributes, Compiled, Effect, Language, Principal, PrincipalKind, Resource, RuleContext, RuleRequest,
    RuleSet, SecretLocation, Sender,
};

const SETS: usize = 40;
const RULES: usize = 25;
/// Requests per rule set, drawn from `CASES` generated ones.
const REQUESTS: usize = 260;
const CASES: usize = 2000;

const PRINCIPALS: &[&str] = &[
    "principal",
    "principal == Keyward::User::\"acme|a\"",
    "principal == Keyward::Workload::\"acme|b\"",
    "principal in Keyward::User::\"acme|a\"",
    "principal in Keyward::Group::\"acme|g\"",
    "principal in Keyward::Group::\"acme|h\"",
    "principal in Keyward::Team::\"acme|t\"",
    "principal in Keyward::Environment::\"acme|prod\"",
    "principal in Keyward::Tenant::\"acme\"",
    "principal is Keyward::User",
    "principal is Keyward::Workload",
    "principal is Keyward::User in Keyward::Group::\"acme|g\"",
    "principal is Keyward::Workload in Keyward::Group::\"acme|g\"",
];
const ACTIONS: &[&str] = &[
    "action",
    "action == Keyward::Action::\"read\"",
    "action in Keyward::Action::\"read\"",
    "action in [Keyward::Action::\"write\", Keyward::Action::\"list\"]",
    "action in Keyward::Action::\"group:data_read\"",
    "action in [Keyward::Action::\"group:metadata\", Keyward::Action::\"destroy\"]",
];
const RESOURCES: &[&str] = &[
    "resource",
    "resource == Keyward::Secret::\"acme|keyward+kv2://secret/prod/x\"",
    "resource == Keyward::Folder::\"acme|keyward+kv2://secret/prod/\"",
    "resource in Keyward::Folder::\"acme|keyward+kv2://secret/prod/\"",
    "resource in Keyward::Folder::\"acme|keyward+kv2://secret/prod/deep/\"",
    "resource in Keyward::Mount::\"acme|keyward+kv2://secret/\"",
    "resource in Keyward::Environment::\"acme|dev\"",
    "resource in Keyward::Tenant::\"acme\"",
    "resource is Keyward::Secret",
    "resource is Keyward::Secret in Keyward::Environment::\"acme|prod\"",
    "resource is Keyward::Folder",
];
const CONDITIONS: &[&str] = &[
    "",
    "",
    "when { context.mfa }",
    "unless { context.sender.bound }",
    "when { context has purpose && context.purpose == \"p\" }",
    "when { context.mfa_age_s + 9223372036854775807 > 0 }",
    "when { context.mfa && context.mfa_age_s + 9223372036854775807 > 0 }",
];
const PATHS: &[&str] = &["prod/x", "prod/deep/x", "dev/x", "prod", "prod/deep", ""];
const REQUEST_ACTIONS: &[Action] = &[
    Action::Read,
    Action::Write,
    Action::List,
    Action::ReadMetadata,
    Action::Destroy,
    Action::IssueLease,
    Action::Use,
    Action::BreakGlass,
];

struct Rng(SeededEntropy);

impl Rng {
    fn below(&self, bound: usize) -> usize {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        usize::try_from(u64::from_le_bytes(bytes) % bound as u64).unwrap()
    }

    fn one<T: Copy>(&self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    fn some(&self, of: &[&str]) -> Vec<String> {
        of.iter().filter(|_| self.below(2) == 0).map(|name| (*name).to_owned()).collect()
    }
}

#[test]
fn indexed_decisions_match_full_evaluation() {
    let rng = Rng(SeededEntropy::new(17));
    let cases: Vec<_> = (0..CASES).filter_map(|_| random_request(&rng)).collect();
    for case in cases.iter().step_by(20) {
        let entities = Entities::from_entities(case.entities.iter().cloned(), Some(builtin_schema().unwrap().schema()));
        assert!(entities.is_ok(), "{:?} do not fit the schema", case.entities);
    }
    let (mut asked, mut seen) = (0, [0; 4]);
    for _ in 0..SETS {
        let documents: Vec<_> = (0..RULES).filter_map(|n| rule(&rng, n)).collect();
        assert!(documents.len() > RULES / 2, "most combinations can apply");
        let set = RuleSet::new(tenant_state("acme"), &documents);
        let own = documents.iter().flat_map(|document| &document.rules).map(|placed| &placed.rule);
        let all = own.chain(guards().unwrap()).map(|rule| rule.policy().clone());
        let all = PolicySet::from_policies(all).unwrap();
        for _ in 0..REQUESTS {
            let case = &cases[rng.below(cases.len())];
            let decision = set.evaluate(case);
            let whole = Authorizer::new().is_authorized(&case.request, &all, &case.entities);
            let ids = |ids: &mut dyn Iterator<Item = String>| {
                let mut ids: Vec<_> = ids.collect();
                ids.sort();
                ids
            };
            let errors = ids(&mut whole.diagnostics().errors().map(|error| match error {
                cedar_policy::AuthorizationError::PolicyEvaluationError(error) => error.policy_id().to_string(),
            }));
            let mut reasons = ids(&mut whole.diagnostics().reason().map(ToString::to_string));
            let effect = match whole.decision() {
                _ if !errors.is_empty() => Effect::PolicyError,
                Answer::Allow => Effect::Permit,
                Answer::Deny if reasons.is_empty() => Effect::NotApplicable,
                Answer::Deny => Effect::Forbid,
            };
            if effect == Effect::PolicyError && whole.decision() == Answer::Allow {
                reasons.clear(); // Permits never determine a denial.
            }
            let found = (
                decision.effect,
                ids(&mut decision.determining.iter().map(ToString::to_string)),
                ids(&mut decision.errors.iter().map(ToString::to_string)),
            );
            assert_eq!(found, (effect, reasons, errors), "{:?}", case.request);
            asked += 1;
            seen[effect as usize] += 1;
        }
    }
    assert!(asked >= 10_000 && seen.iter().all(|times| *times > 100), "{asked} requests, by effect {seen:?}");
}

#[test]
fn a_changed_set_decides_as_a_new_one() {
    let rng = Rng(SeededEntropy::new(29));
    let cases: Vec<_> = (0..100).filter_map(|_| random_request(&rng)).collect();
    let mut documents: Vec<_> = (0..RULES).filter_map(|n| rule(&rng, n)).collect();
    let mut set = RuleSet::new(tenant_state("acme"), &documents);

    for added in (RULES..3 * RULES).filter_map(|n| rule(&rng, n)) {
        let removed = documents.swap_remove(rng.below(documents.len()));
        documents.push(Arc::clone(&added));
        set = set.changed(&[removed], &[added]);

        let new = RuleSet::new(tenant_state("acme"), &documents);
        assert_eq!(set.index.restricted, new.index.restricted);
        assert_eq!(set.forbids.len(), new.forbids.len());
        for case in &cases {
            assert_eq!(set.evaluate(case), new.evaluate(case), "{:?}", case.request);
        }
    }
    assert!(set.changed(&documents, &[]).is_empty());
}

#[test]
fn cached_decisions_match_new_ones() {
    let rng = Rng(SeededEntropy::new(23));
    let by_id = format!("principal in Keyward::Group::\"id:{}\"", Id([1; 16]));
    let principals = [&PRINCIPALS[1..8], &PRINCIPALS[11..], &[by_id.as_str()]].concat();
    let end = r#"when { context.now < datetime("1970-01-01T00:01:00Z") }"#;
    for _ in 0..20 {
        let rule = |n: usize| {
            let effect = rng.one(&["permit", "permit", "forbid"]);
            let scope = [rng.one(&principals), rng.one(ACTIONS), rng.one(&RESOURCES[1..7])].join(", ");
            let condition = rng.one(&["", "", "", end, CONDITIONS[4]]);
            read(Language::Cedar, &format!("@id(\"r{n}\") {effect} ({scope}) {condition};")).ok()
        };
        let state = crate::TenantState { strict: rng.below(3) == 0, ..tenant_state("acme") };
        let set = RuleSet::new(state, &(0..10).filter_map(rule).collect::<Vec<_>>());
        let action = rng.one(&[Action::Read, rng.one(REQUEST_ACTIONS)]);
        for _ in 0..200 {
            let principal = &Principal {
                kind: rng.one(&[PrincipalKind::User, PrincipalKind::Workload]),
                name: rng.one(&["a", "b", "g"]).to_owned(),
                login_names: rng.some(&["a", "b"]),
                ids: vec![Id([rng.one(&[1, 2]); 16])],
                groups: rng.some(&["g", "t"]),
                teams: rng.some(&["t"]),
                environment: rng.one(&[None, Some("prod")]).map(str::to_owned),
                disabled: rng.below(20) == 0,
                ..Principal::default()
            };
            let attributes = Attributes {
                classification: rng.one(&[2, 2, 2, 3]),
                egress_only: rng.below(20) == 0,
                ..Attributes::DEFAULT
            };
            let place = SecretLocation { scheme: "keyward+kv2", mount: "secret", path: rng.one(PATHS) };
            let is_folder = action == Action::List || place.path.is_empty();
            let resource = if is_folder { Resource::Folder(place) } else { Resource::Secret(place, &attributes) };
            let context = &RuleContext {
                purpose: rng.one(&[None, Some("p")]),
                mfa_age_s: rng.one(&[None, Some(3600), Some(3601)]),
                sender: rng.one(&[Sender::Unbound, Sender::Unbound, Sender::Dpop]),
                ticket: rng.one(&[None, None, None, Some(crate::Ticket { id: "1", verified: true })]),
                ..RuleContext::at(Timestamp(0).plus_seconds(rng.one(&[0, 60, 120])))
            };
            let request = RuleRequest { principal, action, resource, context };
            assert_eq!(set.decide(&request), set.decide_anew(&request), "{request:?}");
        }
    }
}

fn rule(rng: &Rng, n: usize) -> Option<Arc<Compiled>> {
    let effect = rng.one(&["permit", "permit", "forbid"]);
    let scope = [rng.one(PRINCIPALS), rng.one(ACTIONS), rng.one(RESOURCES)].join(", ");
    let text = format!("@id(\"r{n}\") {effect} ({scope}) {};", rng.one(CONDITIONS));
    read(Language::Cedar, &text).ok()
}

/// Generates a request, or `None` if it does not match the schema.
fn random_request(rng: &Rng) -> Option<CedarInput> {
    let principal = Principal {
        kind: rng.one(&[PrincipalKind::User, PrincipalKind::Workload]),
        name: rng.one(&["a", "b", "c"]).to_owned(),
        groups: rng.some(&["g", "h"]),
        teams: rng.some(&["t"]),
        environment: rng.one(&[None, Some("prod"), Some("dev")]).map(str::to_owned),
        disabled: rng.below(20) == 0,
        ..Principal::default()
    };
    let attributes = Attributes { egress_only: rng.below(8) == 0, ..Attributes::DEFAULT };
    let place = SecretLocation { scheme: "keyward+kv2", mount: "secret", path: rng.one(PATHS) };
    let action = rng.one(REQUEST_ACTIONS);
    let on_folder = action == Action::List || place.path.is_empty() || rng.below(8) == 0;
    let resource = if on_folder { Resource::Folder(place) } else { Resource::Secret(place, &attributes) };
    let circumstances = RuleContext {
        purpose: rng.one(&[None, Some("p")]),
        mfa_age_s: rng.one(&[None, Some(60), Some(60)]),
        sender: rng.one(&[Sender::Unbound, Sender::Dpop]),
        ..RuleContext::at(Timestamp(0))
    };
    let ask = RuleRequest { principal: &principal, action, resource, context: &circumstances };
    CedarInput::of(&RuleSet::new(tenant_state("acme"), &[]), &ask, &Map::new()).ok()
}
