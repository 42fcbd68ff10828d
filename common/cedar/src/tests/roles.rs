//! Tests of the rules that apply to database roles.

use keyward_model::Timestamp;

use super::{rules, tenant_state};
use crate::{Action, Attributes, Effect, Principal, Resource, RuleContext, RuleRequest, SecretLocation};

#[test]
fn only_permits_about_roles_apply_to_them() {
    let location = SecretLocation { scheme: "hashicorp+db", mount: "database", path: "prod" };
    let resource = Resource::Secret(location, &Attributes::DEFAULT);
    let (principal, context) = (Principal::default(), RuleContext::at(Timestamp(0)));
    let request = RuleRequest { principal: &principal, action: Action::IssueLease, resource, context: &context };
    let (data, lease) =
        (r#"action in Keyward::Action::"group:data_read""#, r#"action == Keyward::Action::"issue_lease""#);
    let mount = r#"resource in Keyward::Mount::"acme|hashicorp+db://database/""#;
    for (text, effect) in [
        ("permit (principal, action, resource)".to_owned(), Effect::NotApplicable),
        (format!(r#"permit (principal, {data}, resource in Keyward::Tenant::"acme")"#), Effect::NotApplicable),
        (
            format!(r#"permit (principal, {data}, resource in Keyward::Environment::"acme|prod")"#),
            Effect::NotApplicable,
        ),
        (format!("permit (principal, {data}, {mount})"), Effect::Permit),
        (format!("permit (principal, {data}, resource) when {{ {mount} }}"), Effect::Permit),
        (format!("permit (principal, {lease}, resource)"), Effect::Permit),
        (format!("forbid (principal, {data}, resource)"), Effect::Forbid),
    ] {
        let set = rules(tenant_state("acme"), &[&format!(r#"@id("a") {text};"#)]);
        assert_eq!(set.decide(&request).effect, effect, "{text}");
        assert_eq!(
            set.scopes_at(Action::IssueLease, resource).iter().filter(|it| !it.forbids).count(),
            usize::from(effect == Effect::Permit),
            "{text}"
        );
    }
}
