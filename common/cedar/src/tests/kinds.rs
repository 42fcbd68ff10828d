//! Rules that name an entity as a user while it is a workload, or the reverse.

use keyward_model::Timestamp;
use serde_json::{Map, json};

use super::{cedar, read, tenant_state};
use crate::PrincipalKind::{User, Workload};
use crate::{
    Action, Attributes, Creator, Effect, Explanation, Language, Principal, PrincipalKind, Resource, RuleContext,
    RuleRequest, RuleSet, SecretLocation, TenantState,
};

const NAME: &str = "service:prod:ci";

fn principal(kind: PrincipalKind) -> Principal {
    Principal { kind, name: NAME.to_owned(), environment: Some("prod".to_owned()), ..Principal::default() }
}

fn rule_set(language: Language, text: &str) -> RuleSet {
    RuleSet::new(TenantState { strict: false, ..tenant_state("acme") }, &[read(language, text).unwrap()])
}

/// A rule in which `NAMED` stands for the entity under this kind.
fn rule(kind: PrincipalKind, effect: &str, scope: &str, clauses: &str) -> String {
    let text = format!(r#"@id("it") {effect} ({scope}, action == Keyward::Action::"read", resource) {clauses};"#);
    text.replace("NAMED", &format!(r#"Keyward::{kind:?}::"acme|{NAME}""#))
}

fn with_request<T>(principal: &Principal, action: Action, query: impl FnOnce(&RuleRequest<'_>) -> T) -> T {
    let location = SecretLocation { scheme: "keyward+kv2", mount: "secret", path: "prod/db" };
    let resource = Resource::Secret(location, &Attributes::DEFAULT);
    query(&RuleRequest { principal, action, resource, context: &RuleContext::at(Timestamp(0)) })
}

fn explain(rules: &RuleSet, principal: &Principal) -> Explanation {
    with_request(principal, Action::Read, |request| rules.explain(request, &Map::new()))
}

fn effect_on(rules: &RuleSet, principal: &Principal) -> Effect {
    let effect = with_request(principal, Action::Read, |request| rules.decide(request).effect);
    assert_eq!(explain(rules, principal).decision.effect, effect);
    effect
}

#[test]
fn json_denial_holds_under_either_kind() {
    for named in [&format!("user:{NAME}"), &format!("workload:{NAME}"), NAME, "env:prod"] {
        let policy = json!({ "effect": "deny", "principal": named, "actions": ["secrets:*"], "resources": ["prod/*"] });
        let rules = rule_set(Language::Json, &policy.to_string());
        for kind in [User, Workload] {
            assert_eq!(effect_on(&rules, &principal(kind)), Effect::Forbid, "{named} {kind:?}");
            assert_eq!(effect_on(&rules, &Principal { kind, ..Principal::default() }), Effect::NotApplicable);
        }
        let emergency = with_request(&principal(User), Action::BreakGlass, |request| rules.decide(request));
        assert!(emergency.determining.contains(&"test#0".into()), "{named}");
    }
}

#[test]
fn only_a_forbid_selects_the_other_kind() {
    for (scope, clauses) in [
        ("principal == NAMED", ""),
        ("principal in NAMED", ""),
        ("principal", "when { context.mfa || principal == NAMED }"),
        ("principal", "when { principal in [NAMED] }"),
        ("principal", "unless { principal != NAMED }"),
        ("principal", "unless { !(NAMED == principal) }"),
        ("principal", "unless { (principal == NAMED) == false }"),
        ("principal", "when { if principal == NAMED then true else context.mfa }"),
    ] {
        for kind in [User, Workload] {
            for (effect, same, other) in
                [("forbid", Effect::Forbid, Effect::Forbid), ("permit", Effect::Permit, Effect::NotApplicable)]
            {
                let text = rule(kind, effect, scope, clauses);
                let rules = rule_set(Language::Cedar, &text);
                assert_eq!(effect_on(&rules, &principal(kind)), same, "{text}");
                assert_eq!(effect_on(&rules, &principal(kind.other())), other, "{text}");
            }
        }
    }
}

#[test]
fn only_a_permit_excepts_the_other_kind() {
    for clauses in ["unless { principal == NAMED }", "when { principal != NAMED }"] {
        for kind in [User, Workload] {
            let forbid = rule_set(Language::Cedar, &rule(kind, "forbid", "principal", clauses));
            assert_eq!(effect_on(&forbid, &principal(kind)), Effect::NotApplicable);
            assert_eq!(effect_on(&forbid, &principal(kind.other())), Effect::Forbid);

            let permit = rule_set(Language::Cedar, &rule(kind, "permit", "principal", clauses));
            assert_eq!(effect_on(&permit, &Principal::default()), Effect::Permit);
            assert_eq!(effect_on(&permit, &principal(kind.other())), Effect::NotApplicable);
            assert_eq!(explain(&permit, &principal(kind.other())).near_misses[0].failed.len(), 1);
        }
    }
}

#[test]
fn forbid_for_a_whole_kind_spares_the_other() {
    for clauses in [
        "",
        "unless { principal == NAMED && context.mfa }",
        r#"when { resource in Keyward::Environment::"acme|prod" }"#,
    ] {
        let rules = rule_set(Language::Cedar, &rule(Workload, "forbid", "principal is Keyward::Workload", clauses));
        assert_eq!(effect_on(&rules, &principal(Workload)), Effect::Forbid, "{clauses}");
        assert_eq!(effect_on(&rules, &principal(User)), Effect::NotApplicable, "{clauses}");
    }
}

#[test]
fn conditions_of_a_forbid_for_the_other_kind_reach_caches_and_hints() {
    let clauses = r#"when { principal.environment.tier == "prod" } unless { context.mfa_age_s <= 300 }"#;
    let rules = rule_set(Language::Cedar, &rule(Workload, "forbid", "principal == NAMED", clauses));
    assert!(with_request(&principal(User), Action::Read, |request| rules.depends_on_time(request)));
    assert_eq!(explain(&rules, &principal(User)).hint, crate::Hint::NeedMfa);
}

#[test]
fn creator_passes_on_a_forbid_for_the_other_kind() {
    let rules = rule_set(Language::Cedar, &rule(User, "forbid", "principal == NAMED", ""));
    for names in [None, Some(rules.forbids_of(&principal(Workload)))] {
        let creator = Creator { principal: principal(Workload), rules: names, ..Creator::default() };
        assert_eq!(effect_on(&rules, &Principal { creators: vec![creator], ..Principal::default() }), Effect::Forbid);
    }
}

#[test]
fn grantees_are_those_whom_a_name_favours() {
    for (effect, scope, clauses, expected) in [
        ("permit", "principal == NAMED", "", 1),
        ("permit", "principal", "when { principal in [NAMED] }", 1),
        ("forbid", "principal", "unless { principal == NAMED }", 1),
        ("forbid", "principal == NAMED", "", 0),
        ("permit", "principal", "unless { principal == NAMED }", 0),
    ] {
        let text = rule(User, effect, scope, clauses);
        assert_eq!(cedar(&text).grantees("acme").len(), expected, "{text}");
    }
}
