//! The file format of recorded scenarios.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use crate::suite;

/// A recorded exchange of several steps.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The file name without its extension.
    pub name: String,
    /// A one-sentence description.
    pub about: String,
    /// Body paths that no step compares.
    #[serde(default)]
    pub ignore: Vec<String>,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

/// One request and its recorded response.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Its name in the scenario.
    pub id: String,
    /// The HTTP method.
    pub method: String,
    /// Below `/v1/` unless it starts with `/`.
    pub path: String,
    /// Whether the path is sent as written, without encoding.
    #[serde(default)]
    pub raw_path: bool,
    /// The caller's token. Defaults to the root token; an empty string sends none.
    pub token: Option<String>,
    /// Additional headers; `null` removes one.
    #[serde(default)]
    pub headers: BTreeMap<String, Value>,
    /// Query parameters; a list repeats the parameter.
    #[serde(default)]
    pub query: BTreeMap<String, Value>,
    /// A JSON body.
    #[serde(default, deserialize_with = "also_null")]
    pub body: Option<Value>,
    /// A body that is sent verbatim.
    pub raw_body: Option<String>,
    /// Variables to set, each from a path in the response body.
    #[serde(default)]
    pub capture: BTreeMap<String, String>,
    /// The delay before this step.
    pub sleep_ms: Option<u64>,
    /// Body paths that are not compared.
    #[serde(default)]
    pub ignore: Vec<String>,
    /// If set, the only body paths that are compared.
    pub keep: Option<Vec<String>>,
    /// Paths of lists whose order is ignored.
    #[serde(default)]
    pub unordered: Vec<String>,
    /// Headers that were recorded.
    #[serde(default)]
    pub watch: Vec<String>,
    /// The recorded responses, one of which must match, because Vault-compatible servers differ.
    #[serde(deserialize_with = "one_or_several")]
    pub expect: Vec<RecordedResponse>,
}

/// A recorded response.
#[derive(Debug, Clone, Deserialize)]
pub struct RecordedResponse {
    /// The status.
    pub status: u16,
    /// The body, volatile values replaced; `null` where there was none.
    #[serde(default)]
    pub body: Value,
    /// The watched headers.
    #[serde(default)]
    pub headers: BTreeMap<String, Value>,
}

impl Scenario {
    /// Reads a file.
    pub fn read(path: &Path) -> Self {
        let text = suite::read(path);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Reads all scenarios in a directory below `tests/`, sorted by name.
    pub fn read_all(folder: &str) -> Vec<Self> {
        let folder = suite::data(folder);
        let entries = std::fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|ending| ending == "json"));
        paths.sort();
        assert!(!paths.is_empty(), "{} holds no scenario", folder.display());
        paths.iter().map(|path| Self::read(path)).collect()
    }
}

impl Step {
    /// Returns the step with its variables substituted.
    #[must_use]
    pub(super) fn filled_in(&self, variables: &BTreeMap<String, Value>) -> Self {
        let text = |text: &String| match fill(&Value::from(text.as_str()), variables) {
            Value::String(text) => text,
            other => other.to_string(),
        };
        let map = |map: &BTreeMap<String, Value>| -> BTreeMap<String, Value> {
            map.iter().map(|(name, value)| (text(name), fill(value, variables))).collect()
        };
        Self {
            path: text(&self.path),
            token: self.token.as_ref().map(text),
            headers: map(&self.headers),
            query: map(&self.query),
            body: self.body.as_ref().map(|body| fill(body, variables)),
            raw_body: self.raw_body.as_ref().map(text),
            capture: self.capture.iter().map(|(name, path)| (name.clone(), text(path))).collect(),
            ..self.clone()
        }
    }
}

/// Substitutes variables for `${NAME}`, and `ababab` for `${ab*3}`. A string that is exactly one variable takes that
/// variable's type.
fn fill(value: &Value, variables: &BTreeMap<String, Value>) -> Value {
    match value {
        Value::String(text) => {
            let alone = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
            match alone.and_then(|name| variables.get(name)) {
                Some(value) => value.clone(),
                None => Value::from(fill_text(text, variables)),
            }
        }
        Value::Array(items) => items.iter().map(|item| fill(item, variables)).collect(),
        Value::Object(members) => {
            members.iter().map(|(name, value)| (fill_text(name, variables), fill(value, variables))).collect()
        }
        other => other.clone(),
    }
}

fn fill_text(text: &str, variables: &BTreeMap<String, Value>) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(start) = rest.find("${") {
        let (before, from) = rest.split_at(start);
        out += before;
        let Some(end) = from.find('}') else {
            rest = from;
            break;
        };
        let name = &from[2..end];
        let (word, times) = name.split_once('*').map_or((name, None), |(word, times)| (word, times.parse().ok()));
        match (times, variables.get(word)) {
            (Some(times), _) => out += &word.repeat(times),
            (None, Some(Value::String(value))) => out += value,
            (None, Some(value)) => out += &value.to_string(),
            (None, None) => out += &from[..=end],
        }
        rest = &from[end + 1..];
    }
    out + rest
}

/// Distinguishes `"body": null`, which sends `null`, from a missing body.
fn also_null<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}

/// Deserializes one response, or a list of them under `any_of`.
fn one_or_several<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<RecordedResponse>, D::Error> {
    let mut value = Value::deserialize(from)?;
    let responses = match value.get_mut("any_of") {
        Some(several) => several.take(),
        None => Value::from(vec![value]),
    };
    serde_json::from_value(responses).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn whole_string_variables_keep_their_type() {
        let variables = BTreeMap::from([("N".to_owned(), json!(3)), ("RUN".to_owned(), json!("r1"))]);
        let filled = fill(&json!({"${RUN}": ["${N}", "n=${N}", "${ab*3}!", "${NONE}", "${"]}), &variables);
        assert_eq!(filled, json!({"r1": [3, "n=3", "ababab!", "${NONE}", "${"]}));
    }
}
