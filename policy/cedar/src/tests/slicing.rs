//! Checks that rules skipped by the index can neither decide nor fail: decisions equal Cedar's over the whole set.

use std::sync::Arc;

use cedar_policy::{Authorizer, Decision as Answer, Entities, PolicySet};
use keyward_model::{Entropy, SeededEntropy, Timestamp};
use serde_json::Map;

use super::{home, read};
use crate::case::Case;
use crate::ground::{ground, guards};
use crate::{
    Action, Ask, Attributes, Circumstances, Compiled, Effect, Language, Place, Principal, PrincipalKind, Resource,
    RuleSet, Sender,
};

const SETS: usize = 40;
const RULES: usize = 25;
/// Requests per rule set, drawn from `CASES` generated ones.
const QUESTIONS: usize = 260;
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
const ASKED: &[Action] = &[
    Action::Read,
    Action::Write,
    Action::List,
    Action::ReadMetadata,
    Action::Destroy,
    Action::IssueLease,
    Action::Use,
    Action::BreakGlass,
];

struct Dice(SeededEntropy);

impl Dice {
    fn below(&self, sides: usize) -> usize {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        usize::try_from(u64::from_le_bytes(bytes) % sides as u64).unwrap()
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
    let dice = Dice(SeededEntropy::new(17));
    let cases: Vec<_> = (0..CASES).filter_map(|_| question(&dice)).collect();
    for case in cases.iter().step_by(20) {
        let entities = Entities::from_entities(case.entities.iter().cloned(), Some(ground().unwrap().schema()));
        assert!(entities.is_ok(), "{:?} do not fit the schema", case.entities);
    }
    let (mut asked, mut seen) = (0, [0; 4]);
    for _ in 0..SETS {
        let documents: Vec<_> = (0..RULES).filter_map(|n| rule(&dice, n)).collect();
        assert!(documents.len() > RULES / 2, "most combinations can apply");
        let set = RuleSet::new(home("acme"), &documents);
        let own = documents.iter().flat_map(|document| &document.rules).map(|placed| &placed.rule);
        let all = own.chain(guards().unwrap()).map(|rule| rule.policy().unwrap().clone());
        let all = PolicySet::from_policies(all).unwrap();
        for _ in 0..QUESTIONS {
            let case = &cases[dice.below(cases.len())];
            let decision = set.judge(case);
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
                Answer::Deny if reasons.is_empty() => Effect::Silent,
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

fn rule(dice: &Dice, n: usize) -> Option<Arc<Compiled>> {
    let effect = dice.one(&["permit", "permit", "forbid"]);
    let scope = [dice.one(PRINCIPALS), dice.one(ACTIONS), dice.one(RESOURCES)].join(", ");
    let text = format!("@id(\"r{n}\") {effect} ({scope}) {};", dice.one(CONDITIONS));
    read(Language::Cedar, &text).ok()
}

/// Generates a request, or `None` if it does not match the schema.
fn question(dice: &Dice) -> Option<Case> {
    let principal = Principal {
        kind: dice.one(&[PrincipalKind::User, PrincipalKind::Workload]),
        name: dice.one(&["a", "b", "c"]).to_owned(),
        groups: dice.some(&["g", "h"]),
        teams: dice.some(&["t"]),
        environment: dice.one(&[None, Some("prod"), Some("dev")]).map(str::to_owned),
        disabled: dice.below(20) == 0,
        ..Principal::default()
    };
    let attributes = Attributes { egress_only: dice.below(8) == 0, ..Attributes::DEFAULT };
    let place = Place { scheme: "keyward+kv2", mount: "secret", path: dice.one(PATHS) };
    let action = dice.one(ASKED);
    let on_folder = action == Action::List || place.path.is_empty() || dice.below(8) == 0;
    let resource = if on_folder { Resource::Folder(place) } else { Resource::Secret(place, &attributes) };
    let circumstances = Circumstances {
        purpose: dice.one(&[None, Some("p")]),
        mfa_age_s: dice.one(&[None, Some(60), Some(60)]),
        sender: dice.one(&[Sender::Unbound, Sender::Dpop]),
        ..Circumstances::at(Timestamp(0))
    };
    let ask = Ask { principal: &principal, action, resource, circumstances: &circumstances };
    Case::of(&home("acme"), &ask, &Map::new()).ok()
}
