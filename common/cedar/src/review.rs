//! Examines documents for a review: lints, the principals that rules name, and changes that need a larger quorum.

use std::collections::BTreeSet;

use cedar_policy::pst::{BinaryOp, Clause, Expr, Literal, Var};

use crate::decision::Terms;
use crate::rule::Rule;
use crate::{Action, Compiled, RuleDiagnostic, describe, lint};

/// The lowest classification of a restricted secret.
const RESTRICTED: i64 = 3;

/// The principal in the scope of a rule.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NamedPrincipal {
    /// The line of the rule.
    pub line: u32,
    /// The column of the rule.
    pub column: u32,
    /// The entity type without its namespace: `User`, `Workload`, `Group`, `Team`, `Environment` or `Tenant`.
    pub kind: String,
    /// The name, without the tenant.
    pub name: String,
    /// Whether the rule can give it values of class 3 or 4.
    pub reaches_restricted: bool,
}

impl Compiled {
    /// The warnings that keep a draft from being submitted for review.
    pub fn lints(&self, tenant: &str) -> Vec<RuleDiagnostic> {
        let of_rules = self.rules.iter().flat_map(|located| {
            lint::of(&located.rule, tenant).into_iter().map(|text| (located.line, located.column, text))
        });
        let distinct: BTreeSet<_> = of_rules.collect();
        distinct.into_iter().map(|(line, column, text)| RuleDiagnostic { line, column, text }).collect()
    }

    /// The principals of `tenant` that the scopes of the rules name.
    pub fn named_principals(&self, tenant: &str) -> BTreeSet<NamedPrincipal> {
        let named = self.rules.iter().filter_map(|located| {
            let entity = located.rule.scope.principal.entity.as_ref()?;
            let text = entity.id().unescaped();
            let is_id = crate::names::id_of(entity).is_some();
            let name = if is_id { text } else { text.strip_prefix(tenant)?.strip_prefix('|')? };
            Some(NamedPrincipal {
                line: located.line,
                column: located.column,
                kind: entity.type_name().basename().to_owned(),
                name: name.to_owned(),
                reaches_restricted: reaches_restricted(&located.rule),
            })
        });
        named.collect()
    }

    /// Whether replacing one document by another adds, changes or removes a rule about `destroy`, `break_glass`, rules
    /// or the audit log, or a permit on a whole mount.
    pub fn is_sensitive_change(before: Option<&Self>, after: Option<&Self>) -> bool {
        // A rule that cannot be compared counts as changed.
        let both = definitions(before, is_sensitive).zip(definitions(after, is_sensitive));
        both.is_none_or(|(before, after)| before != after)
    }

    /// Whether a change of a document only adds forbids and removes permits, so that nobody can gain by it.
    pub fn only_narrows(before: Option<&Self>, after: Option<&Self>) -> bool {
        // The obligations and terms of a permit also limit what other permits give.
        let limits: fn(&Rule) -> bool =
            |rule| rule.forbids || !rule.obligations.is_empty() || rule.terms != Terms::default();
        let is_within = |part, whole, select: fn(&Rule) -> bool| {
            definitions(part, select)
                .zip(definitions(whole, select))
                .is_some_and(|(part, whole)| part.is_subset(&whole))
        };
        is_within(before, after, limits) && is_within(after, before, |rule| !rule.forbids)
    }
}

/// The selected rules of a document as texts; `None` if one has none.
fn definitions(document: Option<&Compiled>, select: fn(&Rule) -> bool) -> Option<BTreeSet<String>> {
    let rules = document.into_iter().flat_map(|document| &document.rules).map(|located| &*located.rule);
    rules.filter(|rule| select(rule)).map(definition).collect()
}

fn is_sensitive(rule: &Rule) -> bool {
    let is_listed = |action: Action| {
        action.is_about_rules()
            || matches!(action, Action::Destroy | Action::BreakGlass | Action::AuditRead | Action::AuditResolve)
    };
    if Action::ALL.iter().any(|action| rule.scope.actions.contains(*action) && is_listed(*action)) {
        return true;
    }

    // `listParents` names the mount, too, but shows only one name of it.
    let resource = rule.scope.resource.entity.as_ref();
    let is_wide = resource.is_none_or(|entity| matches!(entity.type_name().basename(), "Mount" | "Tenant"));
    is_wide && !rule.forbids && rule.only_name.is_none()
}

/// A rule as text, without the revision that it was compiled for.
fn definition(rule: &Rule) -> Option<String> {
    let policy = rule.policy();
    let mut json = policy.to_json().ok()?;
    json.as_object_mut()?.remove("annotations");
    let annotations: Vec<_> = policy.annotations().filter(|(name, _)| !matches!(*name, "id" | "source")).collect();

    // These limit a permit, and are no part of its Cedar policy.
    let limits = (rule.keeps_retention, rule.keeps_controls, rule.offline);
    Some(format!("{} {annotations:?} {limits:?} {json}", rule.id))
}

fn reaches_restricted(rule: &Rule) -> bool {
    let gives_value = [Action::Read, Action::Use, Action::BreakGlass, Action::IssueLease];
    if rule.forbids || !gives_value.into_iter().any(|action| rule.scope.actions.contains(action)) {
        return false;
    }

    // Only a plain bound on the class is recognised. Any other rule is taken to reach restricted secrets.
    let Ok(policy) = rule.policy().to_pst() else { return true };
    !policy.body().clauses().iter().any(|clause| match clause {
        Clause::When(expr) => describe::parts(expr).into_iter().any(excludes_restricted),
        Clause::Unless(_) => false,
    })
}

/// Whether an expression is `resource.classification <= 2`, or stricter.
fn excludes_restricted(expr: &Expr) -> bool {
    let Expr::BinaryOp { op, left, right } = expr else { return false };
    let (Expr::GetAttr { expr: of, attr }, Expr::Literal(Literal::Long(bound))) = (&**left, &**right) else {
        return false;
    };

    let is_below = match op {
        BinaryOp::LessEq | BinaryOp::Eq => *bound < RESTRICTED,
        BinaryOp::Less => *bound <= RESTRICTED,
        _ => false,
    };
    is_below && matches!(&**of, Expr::Var(Var::Resource)) && attr.as_str() == "classification"
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{CompileContext, Document, Language};

    fn compile(policies: &[&Value], revision: u64) -> Compiled {
        let document = Document { name: "d".into(), language: Language::Json, text: json!(policies).to_string() };
        let scheme_of = |mount: &str| (mount == "secret").then(|| "keyward+kv2".to_owned());
        Compiled::read(&document, &CompileContext { tenant: "default", revision, scheme_of: &scheme_of }).unwrap()
    }

    fn policy(id: &str, effect: &str, action: &str, resource: &str) -> Value {
        json!({ "id": id, "effect": effect, "principal": "group:ops", "actions": [format!("secrets:{action}")],
            "resources": [resource] })
    }

    #[test]
    fn a_change_is_sensitive_if_a_sensitive_rule_differs() {
        for (effect, action, resource, expected) in [
            ("allow", "read", "secret/a/*", false),
            ("deny", "read", "secret/*", false),
            ("allow", "read", "secret/*", true),
            ("allow", "metadata", "*", true),
            ("allow", "destroy", "secret/a/b", true),
            ("deny", "*", "secret/a/*", true),
            ("allow", "read-break-glass", "secret/a/*", true),
        ] {
            let document = compile(&[&policy("a", effect, action, resource)], 1);
            assert_eq!(Compiled::is_sensitive_change(None, Some(&document)), expected, "{effect} {action} {resource}");
            assert_eq!(Compiled::is_sensitive_change(Some(&document), None), expected, "{effect} {action} {resource}");
        }
        let mut destroy = policy("a", "allow", "destroy", "a/*");
        let read = policy("b", "allow", "read", "a/*");
        let before = compile(&[&destroy], 1);
        assert!(!Compiled::is_sensitive_change(Some(&before), Some(&compile(&[&destroy, &read], 2))));
        destroy["conditions"] = json!({ "purpose": "cleanup" });
        assert!(Compiled::is_sensitive_change(Some(&before), Some(&compile(&[&destroy], 2))));
    }

    #[test]
    fn lifting_a_limit_of_a_permit_on_a_mount_is_sensitive() {
        for (action, limit) in [("write", "keepRetention"), ("administer", "keepControls")] {
            let unlimited = policy("a", "allow", action, "secret/*");
            let mut limited = unlimited.clone();
            limited[limit] = json!(true);

            let before = compile(&[&limited], 1);
            assert!(Compiled::is_sensitive_change(Some(&before), Some(&compile(&[&unlimited], 2))), "{limit}");
            assert!(!Compiled::is_sensitive_change(Some(&before), Some(&compile(&[&limited], 2))), "{limit}");
        }
    }

    #[test]
    fn only_a_bound_on_the_classification_excludes_restricted_secrets() {
        for (bound, expected) in [(None, true), (Some(3), true), (Some(2), false)] {
            let mut read = policy("a", "allow", "read", "a/*");
            if let Some(bound) = bound {
                read["conditions"] = json!({ "classificationMax": bound });
            }
            let named = compile(&[&read], 1).named_principals("default").pop_first().unwrap();
            assert_eq!((&*named.kind, &*named.name, named.reaches_restricted), ("Group", "ops", expected), "{bound:?}");
        }
    }
}
