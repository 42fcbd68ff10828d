//! The differences between two answers, and those that are known. tests/compat/vault.toml describes their format.

use std::collections::BTreeSet;
use std::time::Duration;

use keyward_tests::replay::{Answer, Step, each_difference};
use serde::Deserialize;
use serde_json::Value;

/// Members whose seconds depend on the moment of a call, which the servers get one after the other.
const TIMED: [&str; 3] = [".ttl", ".lease_duration", ".last_renewal_time"];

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
    #[serde(default)]
    answers: Vec<String>,
    #[serde(default)]
    lines: Vec<String>,
    #[serde(default)]
    except: Vec<String>,
    #[serde(default)]
    after: Vec<String>,
    /// Whether the servers hold different data afterwards, although both accepted or both refused the call.
    #[serde(default)]
    pub(super) changes_state: bool,
}

/// A call, and Vault's answer.
pub(super) struct Exchange {
    request: String,
    answer: String,
}

impl Known {
    /// The rule for a line of the difference at the last call of `history`.
    pub(super) fn find(&self, history: &[Exchange], line: &str) -> Option<&Rule> {
        self.known.iter().find(|rule| any(&rule.lines, line) && !any(&rule.except, line) && rule.applies(history))
    }

    /// The rule by which the servers may hold different data after the last call, even if their answers are equal.
    pub(super) fn find_end(&self, history: &[Exchange]) -> Option<&Rule> {
        self.known.iter().find(|rule| rule.changes_state && !rule.answers.is_empty() && rule.applies(history))
    }
}

impl Rule {
    fn applies(&self, history: &[Exchange]) -> bool {
        // A call that was refused has changed nothing, so it explains no later difference.
        let is_cause = |sent: &Exchange| sent.answer.starts_with('2') && any(&self.after, &sent.request);
        let Some(Exchange { request, answer }) = history.last() else { return false };
        any(&self.requests, request)
            && (self.answers.is_empty() || any(&self.answers, answer) && !any(&self.except, answer))
            && (self.after.is_empty() || history.iter().any(is_cause))
    }
}

impl Exchange {
    pub(super) fn new(step: &Step, vault: &Answer, has_limited_uses: bool) -> Self {
        let uses = if has_limited_uses { "; limited uses" } else { "" };
        Self { request: request_line(step), answer: show(vault) + uses }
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

/// One line for each difference. The [`TIMED`] members may differ by `age`, the time since the sequence began.
pub(super) fn differences(vault: &Answer, keyward: &Answer, age: Duration) -> Vec<String> {
    if vault.status != keyward.status {
        return vec![format!("status: Vault {}, Keyward {}", show(vault), show(keyward))];
    }
    let mut lines = Vec::new();
    each_difference(&stable(&vault.body, ""), &stable(&keyward.body, ""), "body", &mut |place, vault, keyward| {
        let seconds = vault.and_then(Value::as_u64).zip(keyward.and_then(Value::as_u64));
        let is_close = |(one, other): (u64, u64)| one.min(other) > 0 && one.abs_diff(other) <= age.as_secs() + 2;
        let ids = [ids_lacking(place, "Vault", vault, keyward), ids_lacking(place, "Keyward", keyward, vault)].concat();
        if !ids.is_empty() {
            lines.extend(ids);
        } else if !(TIMED.iter().any(|name| place.ends_with(name)) && seconds.is_some_and(is_close)) {
            let show = |value: Option<&Value>| value.map_or("nothing".to_owned(), Value::to_string);
            lines.push(format!("{place}: Vault {}, Keyward {}", show(vault), show(keyward)));
        }
    });
    lines
}

fn show(answer: &Answer) -> String {
    format!("{} {}", answer.status, answer.body.get("errors").unwrap_or(&answer.body))
}

/// One line for each id that only the list of `server` has, so that a rule can accept one direction.
fn ids_lacking(place: &str, server: &str, own: Option<&Value>, other: Option<&Value>) -> Vec<String> {
    let [own, other] = [own, other].map(|list| list.and_then(Value::as_array).cloned().unwrap_or_default());
    if !place.ends_with("_ids") {
        return Vec::new();
    }
    own.iter().filter(|id| !other.contains(id)).map(|id| format!("{place}: only {server} has {id}")).collect()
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

fn any(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, text))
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
        assert_eq!(count(json!({"last_renewal_time": 1000}), json!({"last_renewal_time": 1001})), 0);
        assert_eq!(count(json!({"last_renewal_time": 1000}), json!({"last_renewal_time": 1010})), 1);
        assert_eq!(count(json!({"ttl": 600, "num_uses": 2}), json!({"ttl": 590, "num_uses": 1})), 2);
        assert_eq!(count(json!({"ttl": 1, "keys": ["a", "b"]}), json!({"ttl": 0, "keys": ["b", "a"]})), 3);
        assert_eq!(count(json!({"entity_id": "${a}"}), json!({"entity_id": "${b}", "more": null})), 2);
    }

    #[test]
    fn no_known_difference_hides_a_wider_right() {
        let known: Known = toml::from_str(include_str!("../../../compat/vault.toml")).unwrap();
        let is_known = |calls: &[(&str, &str)], line: &str| {
            let exchange =
                |&(request, answer): &(&str, &str)| Exchange { request: request.into(), answer: answer.into() };
            known.find(&calls.iter().map(exchange).collect::<Vec<_>>(), line).is_some()
        };
        let (delete, ask) = ("root DELETE identity/entity/id/${e1}", ("root POST sys/capabilities {}", "400"));
        let rights =
            |second| format!(r#"status: Vault 400 ["invalid token"], Keyward 200 {{"a":["deny"],"b":["{second}"]}}"#);
        assert!(is_known(&[(delete, "204"), ask], &rights("deny")));
        assert!(!is_known(&[(delete, "204"), ask], &rights("read")));
        assert!(!is_known(&[(delete, "403"), ask], &rights("deny")));

        let listing =
            |with| format!("status: Vault 403 [], Keyward 200 {{}}; `list` with the slash: {with}, without: false");
        assert!(is_known(&[("t1 LIST kv/a/", "403")], &listing(true)));
        assert!(!is_known(&[("t1 LIST kv/a/", "403")], &listing(false)));

        let role = (r#"root POST auth/r-approle/role/a {"secret_id_bound_cidrs":["10.0.0.0/8"]}"#, "204");
        let login = ("none POST auth/r-approle/login {}", "400");
        assert!(!is_known(&[role, login], r#"status: Vault 400 ["invalid role or secret ID"], Keyward 200 {}"#));

        let groups = [("root DELETE identity/group/id/${g1}", "204"), ("root GET identity/group/id/${g2}", "200")];
        let parents = |ids: Value| Answer { status: 200, body: json!({"data": {"parent_group_ids": ids}}) };
        let (one, two) = (parents(json!(["${g3}"])), parents(json!(["${g1}", "${g3}"])));
        assert!(is_known(&groups, &differences(&two, &one, Duration::ZERO)[0]));
        assert!(!is_known(&groups, &differences(&one, &two, Duration::ZERO)[0]));
    }

    #[test]
    fn only_a_call_that_leaves_different_data_ends_a_sequence() {
        let known: Known = toml::from_str(include_str!("../../../compat/vault.toml")).unwrap();
        let ends = |request: &str, answer: &str| {
            let cause = Exchange { request: "root DELETE identity/entity/id/${e1}".into(), answer: "204 null".into() };
            known.find_end(&[cause, Exchange { request: request.into(), answer: answer.into() }]).is_some()
        };
        assert!(ends("t1 GET kv/a", r#"403 ["permission denied"]; limited uses"#));
        assert!(!ends("t1 GET kv/a", r#"403 ["permission denied"]"#));
        let renewal = "t1 POST auth/token/renew-self {}";
        assert!(ends(renewal, r#"200 {"auth":{"entity_id":"${e2}","metadata":null}}"#));
        assert!(!ends(renewal, r#"200 {"auth":{"entity_id":"${e2}","metadata":{"username":"a"}}}"#));
    }

    #[test]
    fn every_known_difference_is_documented() {
        let known: Known = toml::from_str(include_str!("../../../compat/vault.toml")).unwrap();
        let page = |name: &str| suite::read(suite::root().join("docs/reference").join(name));
        let (openbao, vault) = (page("deviations.md"), page("from-vault.md"));
        for Rule { title, .. } in &known.known {
            assert!(
                openbao.contains(&format!("\n## {title}\n")) || vault.contains(&format!("\n| {title} |")),
                "{title}"
            );
        }
    }
}
