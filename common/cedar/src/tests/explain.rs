//! Tests of decision explanations.

use keyward_model::Timestamp;
use serde_json::{Map, Value, json};

use super::{read, rules, tenant_state};
use crate::{
    Action, Attributes, Effect, Explanation, Language, Principal, PrincipalKind, Resource, RuleContext, RuleRequest,
    RuleSet, SecretLocation, TenantState,
};

fn explain(set: &RuleSet, action: Action, attributes: &Attributes, changes: &Value) -> Explanation {
    let principal = Principal { kind: PrincipalKind::User, name: "alice".to_owned(), ..Principal::default() };
    let context = RuleContext::at(Timestamp::parse_rfc3339("2026-11-22T10:00:00Z").unwrap());
    let resource =
        Resource::Secret(SecretLocation { scheme: "keyward+kv2", mount: "secret", path: "app/db" }, attributes);
    let request = RuleRequest { principal: &principal, action, resource, context: &context };
    set.explain(&request, changes.as_object().unwrap_or(&Map::new()))
}

fn with(conditions: &str) -> RuleSet {
    let text = format!(
        r#"{{"id":"p","effect":"allow","principal":"user:alice","actions":["secrets:read"],"resources":["app/*"],"conditions":{conditions}}}"#
    );
    RuleSet::new(TenantState { strict: false, ..tenant_state("acme") }, &[read(Language::Json, &text).unwrap()])
}

/// An unmet condition, its expected description and the expected hint.
const CONDITIONS: &[(&str, &str, &str)] = &[
    (r#"{"sourceCluster":["a","b"]}"#, "the source cluster `a` or `b`", "wrong_source"),
    (r#"{"mfa":true}"#, "a second factor", "need_mfa"),
    (r#"{"mfaMaxAgeSeconds":300}"#, "a second factor within the last 300 seconds", "need_mfa"),
    (r#"{"ticketRequired":true}"#, "a verified ticket", "need_ticket"),
    (r#"{"sourceIp":["10.0.0.0/8"]}"#, "a source in 10.0.0.0/8", "wrong_source"),
    (r#"{"sourceIp":["10.0.0.0/8","2001:db8::/32"]}"#, "a source in 10.0.0.0/8 or 2001:db8::/32", "wrong_source"),
    (r#"{"purpose":"charge"}"#, "the purpose `charge`", "wrong_purpose"),
    (r#"{"channel":["native"]}"#, "the channel `native`", "not_permitted"),
    (r#"{"senderBinding":"any"}"#, "a proof of the sender's key", "need_binding"),
    (r#"{"senderBinding":"dpop"}"#, "a DPoP proof of the sender's key", "need_binding"),
    (r#"{"keys":["token"]}"#, "the key `token`", "not_permitted"),
    (r#"{"versionPinned":true}"#, "a version named by its number", "not_permitted"),
    (r#"{"aliases":["next"]}"#, "the alias `next`", "not_permitted"),
    (r#"{"notBefore":"2027-01-01T00:00:00Z"}"#, "a time from 2027-01-01T00:00:00Z on", "not_permitted"),
    (r#"{"notAfter":"2026-01-01T00:00:00Z"}"#, "a time before 2026-01-01T00:00:00Z", "not_permitted"),
    (r#"{"timeOfDay":{"start":"12:00","end":"18:30"}}"#, "a time of day from 12:00 UTC on", "not_permitted"),
    (
        r#"{"timeOfDay":{"start":"22:00","end":"06:00"}}"#,
        "a time of day from 22:00 UTC on or a time of day before 06:00 UTC",
        "not_permitted",
    ),
    (
        r#"{"destination":{"hosts":["api.stripe.com"],"ports":[443]}}"#,
        "the destination host `api.stripe.com`; the destination port `443`",
        "not_permitted",
    ),
    (r#"{"classificationMax":1}"#, "a secret of class 1 at most", "not_permitted"),
    (r#"{"approvals":2}"#, "2 approvals at least", "not_permitted"),
    (r#"{"purpose":"charge","mfa":true}"#, "a second factor; the purpose `charge`", "need_mfa"),
];

#[test]
fn describes_unmet_conditions() {
    let mut mismatches = Vec::new();
    for (conditions, words, hint) in CONDITIONS {
        let found = explain(&with(conditions), Action::Read, &Attributes::DEFAULT, &Value::Null);
        assert_eq!((found.decision.effect, found.near_misses.len()), (Effect::NotApplicable, 1), "{conditions}");
        if (&*found.needs.join("; "), found.hint.name()) != (*words, *hint) {
            mismatches.push(format!("{conditions}: {:?} {}", found.needs, found.hint.name()));
        }
    }
    assert!(mismatches.is_empty(), "{mismatches:#?}");
}

#[test]
fn near_miss_reports_clauses_and_observed_values() {
    let found =
        explain(&with(r#"{"purpose":"charge"}"#), Action::Read, &Attributes::DEFAULT, &json!({"purpose": "debug"}));
    let text = "(context has purpose) && [\"charge\"].contains(context.purpose)";
    assert_eq!(
        serde_json::to_value(&found.near_misses).unwrap(),
        json!([{"id": "p#0", "wants": ["the purpose `charge`"], "failed": [
            {"index": 0, "text": text, "observed": {"context.purpose": "\"debug\""}},
        ]}])
    );
    let found =
        explain(&with(r#"{"purpose":"charge"}"#), Action::Read, &Attributes::DEFAULT, &json!({"purpose": "charge"}));
    assert_eq!((found.decision.effect, found.near_misses.len(), found.needs.len()), (Effect::Permit, 0, 0));
    let found = explain(&with("{}"), Action::Read, &Attributes::DEFAULT, &json!({"porpoise": "charge"}));
    assert_eq!(found.decision.effect, Effect::Schema);
    assert!(found.schema_error.is_some_and(|text| text.contains("porpoise")));
}

#[test]
fn describes_conditions_written_in_cedar() {
    let rule = r#"@id("a") permit (principal, action == Keyward::Action::"read", resource in Keyward::Mount::"acme|keyward+kv2://secret/")
        when { context has purpose && context.purpose == "charge" }
        when { context.now >= datetime("2027-01-01T00:00:00Z") && context.now.toTime() >= duration("8h") }
        when { principal in Keyward::Group::"acme|ops" }
        unless { context.mfa_age_s > 7 };"#;
    let set = rules(TenantState { strict: false, ..tenant_state("acme") }, &[rule]);
    let wants = explain(&set, Action::Read, &Attributes::DEFAULT, &Value::Null).needs;
    let expected = [
        "the purpose `charge`",
        "a time from 2027-01-01T00:00:00Z on",
        "`principal in Keyward::Group::\"acme|ops\"`",
        "other than `context.mfa_age_s > 7`",
    ];
    assert_eq!(wants, expected);
}

#[test]
fn describes_guard_requirements() {
    let restricted = Attributes { classification: 3, ..Attributes::DEFAULT };
    let egress_only = Attributes { egress_only: true, ..Attributes::DEFAULT };
    let cases: &[(Action, &Attributes, &Value, &str, &str)] = &[
        (Action::Read, &Attributes::DEFAULT, &Value::Null, "a second factor within the last 3600 seconds", "need_mfa"),
        (Action::Write, &egress_only, &Value::Null, "", "not_permitted"),
        (Action::Read, &egress_only, &json!({"mfa": true, "mfa_age_s": 1}), "", "not_permitted"),
        (
            Action::Read,
            &restricted,
            &json!({"mfa": true, "mfa_age_s": 1}),
            "a proof of the sender's key",
            "need_binding",
        ),
        (Action::Destroy, &Attributes::DEFAULT, &Value::Null, "a verified ticket", "need_ticket"),
        (Action::Use, &Attributes::DEFAULT, &Value::Null, "a destination", "not_permitted"),
    ];
    for (action, attributes, changes, words, hint) in cases {
        let found = explain(&rules(tenant_state("acme"), &[]), *action, attributes, changes);
        assert_eq!((&*found.needs.join("; "), found.hint.name()), (*words, *hint), "{action:?} {attributes:?}");
    }
}

#[test]
fn lists_permits_for_any_principal() {
    let set = rules(
        tenant_state("acme"),
        &[
            r#"@id("b") permit (principal == Keyward::User::"acme|alice", action == Keyward::Action::"read",
                resource in Keyward::Mount::"acme|keyward+kv2://secret/") when { context has purpose };"#,
            r#"@id("a") permit (principal is Keyward::Workload, action, resource);"#,
            r#"@id("c") permit (principal in Keyward::Group::"acme|policy:ci", action == Keyward::Action::"write", resource);"#,
            r#"@id("d") permit (principal, action, resource in Keyward::Mount::"acme|keyward+kv2://other/");"#,
        ],
    );
    let about = |action, mount| {
        let location = SecretLocation { scheme: "keyward+kv2", mount, path: "app/db" };
        let scopes = set.scopes_at(action, Resource::Secret(location, &Attributes::DEFAULT));
        let mut found: Vec<_> = scopes.into_iter().filter(|it| !it.forbids).map(|it| (it.id, it.principals)).collect();
        found.sort();
        found.into_iter().map(|(id, principals)| format!("{id}: {principals}")).collect::<Vec<_>>()
    };
    assert_eq!(about(Action::Read, "secret"), ["a: any workload", "b: user alice"]);
    assert_eq!(about(Action::Write, "secret"), ["a: any workload", "c: group policy:ci"]);
    assert_eq!(about(Action::Read, "other"), ["a: any workload", "d: anybody"]);
}
