//! The differences between two answers, and those that are known. tests/compat/vault.toml describes their format.

use std::collections::BTreeSet;
use std::time::Duration;

use keyward_tests::replay::{Answer, Step, each_difference};
use serde::Deserialize;
use serde_json::Value;

/// Members whose seconds count down.
const REMAINING: [&str; 2] = [".ttl", ".lease_duration"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Known {
    #[serde(default)]
    known: Vec<Rule>,
}

/// One documented difference.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    pub(super) title: String,
    requests: Vec<String>,
    lines: Vec<String>,
    #[serde(default)]
    after: Vec<String>,
    /// Whether the servers hold different data afterwards, although both accepted or both refused the call.
    #[serde(default)]
    pub(super) changes_state: bool,
}

impl Known {
    /// The rule for a line of the difference at the last of `requests`.
    pub(super) fn find(&self, requests: &[String], line: &str) -> Option<&Rule> {
        let any = |patterns: &[String], text: &str| patterns.iter().any(|pattern| matches(pattern, text));
        let has_cause = |rule: &Rule| rule.after.is_empty() || requests.iter().any(|sent| any(&rule.after, sent));
        let request = requests.last()?;
        self.known.iter().find(|rule| any(&rule.requests, request) && any(&rule.lines, line) && has_cause(rule))
    }
}

/// The call as the grammar writes it, without its captures.
pub(super) fn request_line(step: &Step) -> String {
    let caller = step.token.as_deref().map_or("root", |token| token.trim_matches(['$', '{', '}']));
    let caller = if caller.is_empty() { "none" } else { caller };
    let wrap = if step.headers.contains_key("X-Vault-Wrap-TTL") { ",wrap" } else { "" };
    let body = step.body.as_ref().map(|body| format!(" {body}")).unwrap_or_default();
    format!("{caller}{wrap} {} {}{body}", step.method, step.path)
}

/// One line for each difference. A remaining lifetime may differ by `age`, the time since the sequence began.
pub(super) fn differences(vault: &Answer, keyward: &Answer, age: Duration) -> Vec<String> {
    if vault.status != keyward.status {
        let show = |answer: &Answer| match answer.body.get("errors") {
            Some(errors) => format!("{} {errors}", answer.status),
            None => format!("{} {}", answer.status, answer.body),
        };
        return vec![format!("status: Vault {}, Keyward {}", show(vault), show(keyward))];
    }
    let mut lines = Vec::new();
    each_difference(&stable(&vault.body, ""), &stable(&keyward.body, ""), "body", &mut |place, vault, keyward| {
        let seconds = vault.and_then(Value::as_u64).zip(keyward.and_then(Value::as_u64));
        let is_close = |(one, other): (u64, u64)| one.min(other) > 0 && one.abs_diff(other) <= age.as_secs() + 2;
        if !(REMAINING.iter().any(|name| place.ends_with(name)) && seconds.is_some_and(is_close)) {
            let show = |value: Option<&Value>| value.map_or("nothing".to_owned(), Value::to_string);
            lines.push(format!("{place}: Vault {}, Keyward {}", show(vault), show(keyward)));
        }
    });
    lines
}

/// Removes what depends on chance or time. `name` is that of the member which holds `value`.
fn stable(value: &Value, name: &str) -> Value {
    match value {
        Value::String(text) if text.strip_prefix("entity_").is_some_and(is_random) => "<entity name>".into(),
        Value::Object(members) => members.iter().map(|(name, member)| (name.clone(), stable(member, name))).collect(),
        // Vault collects these in a map, and finds a policy in any letter case.
        Value::Array(names) if name.ends_with("policies") => {
            let names: BTreeSet<_> = names.iter().filter_map(Value::as_str).map(str::to_lowercase).collect();
            names.into_iter().collect()
        }
        // This warning depends on the seconds that have passed. The capped lifetime itself is compared.
        Value::Array(warnings) if name == "warnings" => {
            let is_stable = |warning: &&Value| !warning.to_string().contains("exceeded the effective max_ttl");
            let warnings: Vec<_> = warnings.iter().filter(is_stable).cloned().collect();
            if warnings.is_empty() { Value::Null } else { warnings.into() }
        }
        Value::Array(items) => {
            let mut items: Vec<_> = items.iter().map(|item| stable(item, "")).collect();
            // The order of these follows random ids.
            if name == "aliases" {
                items.sort_by_cached_key(|alias| alias["mount_type"].to_string());
            } else if items.iter().filter_map(Value::as_str).any(is_id) {
                items.sort_by_cached_key(Value::to_string);
            }
            items.into()
        }
        other => other.clone(),
    }
}

fn is_id(text: &str) -> bool {
    text.contains("${") || text.contains("<uuid>")
}

fn is_random(text: &str) -> bool {
    text.split_at_checked(8).is_some_and(|(start, _)| start.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Whether `pattern`, in which `*` stands for any text, matches all of `text`.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(start).and_then(|text| text.strip_suffix(end));
    middle.split('*').fold(inner, |text, part| Some(text?.split_once(part)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use keyward_tests::suite;
    use serde_json::json;

    use super::*;

    #[test]
    fn patterns_match_the_whole_text() {
        assert!(matches("a*c*e", "abcde") && matches("*", "") && matches("a*", "a") && matches("ab", "ab"));
        assert!(!matches("a*a", "a") && !matches("a*d*c*", "abcde") && !matches("b*", "ab") && !matches("a", "ab"));
    }

    #[test]
    fn only_time_and_random_values_may_differ() {
        let count = |vault: Value, keyward: Value| {
            let (vault, keyward) = (Answer { status: 200, body: vault }, Answer { status: 200, body: keyward });
            differences(&vault, &keyward, Duration::from_secs(1)).len()
        };
        assert_eq!(
            count(json!({"ttl": 600, "ids": ["${a}", "${b}"]}), json!({"ttl": 598, "ids": ["${b}", "${a}"]})),
            0
        );
        assert_eq!(count(json!({"ttl": 600, "num_uses": 2}), json!({"ttl": 590, "num_uses": 1})), 2);
        assert_eq!(count(json!({"ttl": 1, "keys": ["a", "b"]}), json!({"ttl": 0, "keys": ["b", "a"]})), 3);
        assert_eq!(count(json!({"entity_id": "${a}"}), json!({"entity_id": "${b}", "more": null})), 2);
    }

    #[test]
    fn every_known_difference_is_documented() {
        let known: Known = toml::from_str(include_str!("../../../compat/vault.toml")).unwrap();
        let page = |name: &str| suite::read(suite::root().join("docs/reference").join(name));
        let (openbao, vault) = (page("deviations.md"), page("deviations-vault.md"));
        for Rule { title, .. } in &known.known {
            assert!(
                openbao.contains(&format!("\n## {title}\n")) || vault.contains(&format!("\n| {title} |")),
                "{title}"
            );
        }
    }
}
