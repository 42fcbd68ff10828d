//! Resolves mappings to values.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::SecretData;
use keyward_dotenv::project::{Added, ByName, Composition, Fault, Text, Variables};
use keyward_model::text::printable;
use keyward_sdk::Error;
use serde_json::Value;

use super::mapping::Mapping;
use crate::lease::until_rotation;

/// The result of reading a project's secrets.
#[derive(Default)]
pub(super) struct Values {
    /// The variables and files passed to the program.
    pub(super) passed: Variables,
    /// The key that each variable has in its secret.
    pub(super) keys: BTreeMap<String, String>,
    /// To be shown once, before the program starts.
    pub(super) warnings: Vec<String>,
    /// The reserved names that `*` has left out, each with the advice that passes it.
    left_out: BTreeMap<String, String>,
    /// The names that hold the `ttl` of a static role, which differs in every read.
    countdowns: BTreeSet<String>,
}

impl Values {
    /// Adds the values that a mapping selects from its secret.
    pub(super) fn add(&mut self, mapping: &Mapping, data: &SecretData) -> Result<(), Error> {
        let data = data.expose();
        let text = |value: &Value| Text::new(value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        let Added { keys, left_out, faults } =
            self.passed.add(mapping.selection(), data.keys(), |key| data.get(key).map(text));
        match faults.first() {
            Some(fault @ Fault::MissingKey(_)) => {
                let keys = data.keys().map(|key| printable(key)).collect::<Vec<_>>().join(", ");
                return Err(Error::NotFound(fault.problem(), Some(format!("its keys: {keys}"))));
            }
            Some(fault) => return Err(invalid(fault)),
            None => {}
        }

        let mark = if mapping.follows_environment { ", with `{env}` as in the line of `*`" } else { "" };
        for (name, key) in left_out {
            let advice = format!("the line `{name}={}#{key}` passes it{mark}", mapping.secret);
            self.left_out.insert(name, advice);
        }

        let is_static_role = until_rotation(data).is_some();
        for (name, key) in keys {
            if is_static_role && key == "ttl" {
                self.countdowns.insert(name.clone());
            } else {
                self.countdowns.remove(&name);
            }
            self.keys.insert(name, key);
        }
        Ok(())
    }

    /// Adds the project's own values, and expands references.
    pub(super) fn compose(&mut self, composition: &Composition) -> Result<(), Error> {
        let composed = composition.apply(&mut self.passed, &|name| std::env::var(name).ok().map(Text::new));
        self.warnings = self.omissions();
        self.warnings.extend(composed.warnings);
        composed.faults.first().map_or(Ok(()), |fault| Err(invalid(fault)))
    }

    /// A warning for each name that `*` has left out, unless a line sets it.
    fn omissions(&self) -> Vec<String> {
        let warning = |(name, advice): (&String, &String)| {
            printable(&format!("warning: `*` leaves out {name}, which decides what code runs; {advice}"))
        };
        self.left_out.iter().filter(|(name, _)| !self.passed.contains(name)).map(warning).collect()
    }

    /// The names whose values differ in `other`.
    pub(super) fn changed<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let differing = |(a, b): (&'a ByName, &'a ByName)| {
            a.keys().chain(b.keys()).filter(move |name| a.get(*name) != b.get(*name)).map(String::as_str)
        };
        let pairs = [(&self.passed.plain, &other.passed.plain), (&self.passed.files, &other.passed.files)];
        let names = pairs.into_iter().flat_map(differing).filter(|name| !self.countdowns.contains(*name));
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }
}

fn invalid(fault: &Fault) -> Error {
    Error::Invalid(printable(&fault.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_line_that_names_a_reserved_variable_sets_it() {
        let data = SecretData::new(json!({"A": "a", "path": "/x", "PATH": "/y"}).as_object().unwrap().clone());
        for (lines, names, warnings) in [
            (&["*=s/a"][..], &["A"][..], 1),
            (&["*=s/a", "PATH=s/a#path"], &["A", "PATH"], 0),
            (&["PATH=s/a#path", "*=s/a"], &["A", "PATH"], 0),
            (&["APP_*=s/a?names=exact"], &["APP_A", "APP_PATH", "APP_path"], 0),
        ] {
            let mut values = Values::default();
            for line in lines {
                values.add(&Mapping::parse(line).unwrap(), &data).unwrap();
            }
            assert_eq!(values.passed.plain.keys().map(String::as_str).collect::<Vec<_>>(), names, "{lines:?}");
            assert!(values.passed.plain.get("PATH").is_none_or(|value| value.as_str() == "/x"), "{lines:?}");
            assert_eq!(values.omissions().len(), warnings, "{lines:?}");
        }
    }

    #[test]
    fn the_ttl_of_a_static_role_is_no_change() {
        let values = |data: Value| {
            let mut values = Values::default();
            let data = SecretData::new(data.as_object().unwrap().clone());
            values.add(&Mapping::parse("DB_*=database/static-creds/web").unwrap(), &data).unwrap();
            values
        };
        let role =
            |password: &str, ttl: u32| values(json!({"last_vault_rotation": "", "password": password, "ttl": ttl}));
        assert_eq!(role("a", 60).changed(&role("a", 59)), [""; 0]);
        assert_eq!(role("a", 60).changed(&role("b", 59)), ["DB_PASSWORD"]);
        assert_eq!(values(json!({"ttl": 60})).changed(&values(json!({"ttl": 59}))), ["DB_TTL"]);
    }
}
