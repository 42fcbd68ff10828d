//! The paths and capabilities of an ACL policy, and how two texts differ in them.
//!
//! This is for display only: the server parses policies, and has accepted every text that arrives here. A text in a
//! form that is not known here has no outline, so that a comparison is never shown in part.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

const DENY: &str = "deny";

/// The rules of a policy, by their path patterns.
pub(super) type Outline = BTreeMap<String, Rule>;

/// All rules for one path pattern.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Rule {
    capabilities: BTreeSet<String>,
    /// Parameter rules and other conditions, as written.
    conditions: Vec<String>,
}

/// The change for one path pattern.
#[derive(Debug, PartialEq)]
pub(super) struct PathChange {
    pub(super) path: String,
    pub(super) gains: Vec<String>,
    pub(super) loses: Vec<String>,
    pub(super) remark: &'static str,
}

/// Reads a policy in HCL or JSON.
pub(super) fn read(text: &str) -> Option<Outline> {
    if text.trim_start().starts_with('{') { json(text) } else { hcl(&tokens(text)?) }
}

/// Compares two policies pattern by pattern.
pub(super) fn compare(before: &Outline, after: &Outline) -> Vec<PathChange> {
    let none = Rule::default();
    let paths: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let change = |path: &String| {
        let (old, new) = (before.get(path).unwrap_or(&none), after.get(path).unwrap_or(&none));
        let (had, has) = (old.granted(), new.granted());
        let remark = match (old.denies(), new.denies()) {
            (false, true) => "Now denied, also where another policy allows it",
            (true, false) => "No longer denied",
            _ if old.conditions != new.conditions && after.contains_key(path) => "Its conditions change",
            _ => "",
        };
        let only = |one: &BTreeSet<String>, other| one.difference(other).cloned().collect();
        PathChange { path: path.clone(), gains: only(&has, &had), loses: only(&had, &has), remark }
    };
    let is_change = |one: &PathChange| !(one.gains.is_empty() && one.loses.is_empty() && one.remark.is_empty());
    paths.into_iter().map(change).filter(is_change).collect()
}

impl Rule {
    pub(super) fn denies(&self) -> bool {
        self.capabilities.contains(DENY)
    }

    fn granted(&self) -> BTreeSet<String> {
        if self.denies() { BTreeSet::new() } else { self.capabilities.clone() }
    }
}

fn json(text: &str) -> Option<Outline> {
    let policy: Value = serde_json::from_str(text).ok()?;
    let mut outline = Outline::new();
    for (path, members) in policy.get("path")?.as_object()? {
        let rule = outline.entry(path.clone()).or_default();
        for (key, value) in members.as_object()? {
            match key.as_str() {
                "capabilities" => {
                    for capability in value.as_array()? {
                        rule.capabilities.insert(capability.as_str()?.to_owned());
                    }
                }
                "policy" => return None,
                _ => rule.conditions.push(format!("{key}={value}")),
            }
        }
    }
    Some(outline)
}

fn hcl(tokens: &[&str]) -> Option<Outline> {
    let (mut outline, mut rest) = (Outline::new(), tokens);
    while !rest.is_empty() {
        rest = match rest {
            ["name", "=", _, rest @ ..] => rest,
            ["path", path, "{", rest @ ..] => block(rest, outline.entry(unquoted(path)?).or_default())?,
            _ => return None,
        };
    }
    Some(outline)
}

/// Reads a block into `rule`, and returns the tokens after its end.
fn block<'a>(mut rest: &'a [&'a str], rule: &mut Rule) -> Option<&'a [&'a str]> {
    let mut depth = 0_usize;
    loop {
        rest = match (depth, rest) {
            (0, ["}", rest @ ..]) => return Some(rest),
            (0, ["capabilities" | "\"capabilities\"", "=", "[", rest @ ..]) => {
                let (list, rest) = rest.split_at(rest.iter().position(|token| *token == "]")?);
                for capability in list {
                    rule.capabilities.insert(unquoted(capability)?);
                }
                rest.get(1..)?
            }
            (0, ["policy" | "\"policy\"" | "capabilities" | "\"capabilities\"", ..]) | (_, []) => return None,
            (_, [token, rest @ ..]) => {
                depth = match *token {
                    "{" => depth + 1,
                    "}" => depth.saturating_sub(1),
                    _ => depth,
                };
                rule.conditions.push((*token).to_owned());
                rest
            }
        };
    }
}

fn unquoted(token: &str) -> Option<String> {
    serde_json::from_str(token).ok()
}

/// Splits HCL into strings, words and brackets. Comments and commas are dropped.
fn tokens(text: &str) -> Option<Vec<&str>> {
    let (mut tokens, mut rest) = (Vec::new(), text);
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
        if rest.starts_with('#') || rest.starts_with("//") {
            rest = rest.split_once('\n').map_or("", |(_, rest)| rest);
            continue;
        }
        if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/")?.1;
            continue;
        }
        let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        let length = match rest.chars().next() {
            None => return Some(tokens),
            Some('{' | '}' | '[' | ']' | '=') => 1,
            Some('"') => string_length(rest)?,
            Some(c) if is_word(c) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            Some(_) => return None,
        };
        let (token, after) = rest.split_at_checked(length)?;
        tokens.push(token);
        rest = after;
    }
}

/// The length of the string at the start of `text`, with its quotes.
fn string_length(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(1);
    loop {
        match bytes.next()? {
            (at, b'"') => return Some(at + 1),
            (_, b'\\') => _ = bytes.next(),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(before: &str, after: &str) -> Vec<String> {
        let changes = compare(&read(before).unwrap(), &read(after).unwrap());
        changes
            .iter()
            .map(|c| format!("{} +{} -{} {}", c.path, c.gains.join(","), c.loses.join(","), c.remark))
            .collect()
    }

    #[test]
    fn names_gains_losses_and_denials() {
        let before = r#"path "a/*" { capabilities = ["read", "list"] } path "b" { capabilities = ["read"] }"#;
        let after = "# path \"c\" {}\npath \"a/*\" { capabilities = [\"read\", /* x */ \"update\",] }\n\
                     path \"b\" { capabilities = [\"read\", \"deny\"] }";
        assert_eq!(
            changes(before, after),
            ["a/* +update -list ", "b + -read Now denied, also where another policy allows it"]
        );
    }

    #[test]
    fn json_and_hcl_give_one_outline() {
        let json = r#"{"path": {"a/*": {"capabilities": ["read"]}}}"#;
        assert!(changes(json, r#"path "a/*" { capabilities = ["read"] }"#).is_empty());
    }

    #[test]
    fn a_parameter_is_no_capability() {
        let after = r#"path "a" { allowed_parameters = { "capabilities" = ["sudo"] } capabilities = ["read"] }"#;
        assert_eq!(changes(r#"path "a" { capabilities = ["read"] }"#, after), ["a + - Its conditions change"]);
    }

    #[test]
    fn other_forms_and_cut_texts_have_no_outline() {
        assert_eq!(read(r#"path "a" { policy = "write" }"#), None);
        let text = r#"path "é\"" { capabilities = ["read"] }"#;
        assert!(text.char_indices().skip(1).all(|(at, _)| read(&text[..at]).is_none()));
    }
}
