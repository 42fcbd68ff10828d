//! Detects decisions that depend on the current time and therefore must not be cached.

use cedar_policy::pst::{Clause, Expr, Var};
use serde_json::Map;

use crate::input::CedarInput;
use crate::rule::Rule;
use crate::{RuleRequest, RuleSet};

impl RuleSet {
    /// Whether a rule for this principal, action and resource may read `context.now`. True where that cannot be determined.
    pub fn depends_on_time(&self, request: &RuleRequest<'_>) -> bool {
        let Ok(input) = CedarInput::of(&self.tenant_state, request, &Map::new()) else { return true };
        // No guard reads the time, as a test checks.
        self.index.candidates(&input).any(|rule| !rule.is_guard() && reads_time(rule))
    }
}

fn reads_time(rule: &Rule) -> bool {
    let Some(policy) = rule.policy().and_then(|policy| policy.to_pst().ok()) else { return true };
    let is_context = |expr: &Expr| matches!(expr, Expr::Var(Var::Context));
    let visit = |expr: &Expr| match expr {
        Expr::GetAttr { expr, attr } if is_context(expr) => Some(attr == "now"),
        Expr::HasAttr { expr, .. } if is_context(expr) => Some(false),
        // The whole context as a value, as in `{c: context}.c.now`.
        _ => is_context(expr).then_some(true),
    };
    let mut clauses = policy.body().clauses().iter();
    clauses.any(|(Clause::When(expr) | Clause::Unless(expr))| expr.reduce(&visit, &|one, other| one || other, false))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use keyward_model::Timestamp;

    use super::*;
    use crate::builtin::guards;
    use crate::{
        Action, Attributes, CompileContext, Compiled, Document, Language, Principal, Resource, RuleContext,
        SecretLocation, TenantState,
    };

    const LATE: &str = r#"context.now > datetime("2030-01-01")"#;

    /// Whether a read depends on time where this rule is the only one.
    fn depends_on_time(scope: &str, clauses: &str) -> bool {
        let text = format!(r#"@id("test") forbid ({scope}) {clauses};"#);
        let site = CompileContext { tenant: "acme", revision: 1, scheme_of: &|_| Some("keyward+kv2".to_owned()) };
        let document = Compiled::read(&Document { name: "test".to_owned(), language: Language::Cedar, text }, &site);
        let home = TenantState { tenant: "acme".to_owned(), suspended: false, strict: true };
        let location = SecretLocation { scheme: "keyward+kv2", mount: "secret", path: "prod/db" };
        RuleSet::new(home, &[Arc::new(document.unwrap())]).depends_on_time(&RuleRequest {
            principal: &Principal { name: "ci".to_owned(), ..Principal::default() },
            action: Action::Read,
            resource: Resource::Secret(location, &Attributes::DEFAULT),
            context: &RuleContext::at(Timestamp(0)),
        })
    }

    #[test]
    fn detects_every_form_of_time_access() {
        for (clauses, expected) in [
            (format!("when {{ {LATE} }}"), true),
            (format!("when {{ context.mfa }} unless {{ context.version_pinned || {LATE} }}"), true),
            (r#"when { context["now"].toTime() > duration("8h") }"#.to_owned(), true),
            (r#"when { {c: context}.c.now > datetime("2030-01-01") }"#.to_owned(), true),
            (r#"when { (if context.mfa then context else context).now > datetime("2030-01-01") }"#.to_owned(), true),
            (r#"when { [context.now].contains(datetime("2030-01-01")) }"#.to_owned(), true),
            (r#"when { context has purpose && context.purpose == "now" }"#.to_owned(), false),
            ("unless { context.sender.bound }".to_owned(), false),
            (String::new(), false),
        ] {
            assert_eq!(depends_on_time("principal, action, resource", &clauses), expected, "{clauses}");
        }
    }

    #[test]
    fn rules_for_other_requests_do_not_count() {
        for scope in [
            r#"principal in Keyward::Group::"acme|others", action, resource"#,
            r#"principal, action == Keyward::Action::"write", resource"#,
            r#"principal, action, resource in Keyward::Folder::"acme|keyward+kv2://secret/dev/""#,
        ] {
            assert!(!depends_on_time(scope, &format!("when {{ {LATE} }}")), "{scope}");
        }
    }

    #[test]
    fn no_guard_reads_the_time() {
        assert!(!guards().unwrap().iter().any(|guard| reads_time(guard)));
    }
}
