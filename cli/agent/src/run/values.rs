//! Resolves mappings to values.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::SecretData;
use keyward_dotenv::is_reserved;
use keyward_model::text::printable;
use keyward_sdk::Error;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::mapping::{Mapping, is_variable};
use crate::lease::until_rotation;

/// Linux's limit for `NAME=value` and its terminator.
const VARIABLE_BYTES_MAX: usize = 128 << 10;

/// Values by the name of their variable.
pub(super) type ByName = BTreeMap<String, Zeroizing<String>>;

/// The variables and files passed to the program.
#[derive(Default)]
pub(super) struct Values {
    pub(super) variables: ByName,
    pub(super) files: ByName,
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
        let countdown = until_rotation(data).and(data.get("ttl"));
        for (name, (key, value)) in select(mapping, data)? {
            if mapping.key.is_none() && is_reserved(&name) {
                let mark = if mapping.follows_environment { ", with `{env}` as in the line of `*`" } else { "" };
                let advice = format!("the line `{name}={}#{key}` passes it{mark}", mapping.secret);
                self.left_out.insert(name, advice);
                continue;
            }

            self.keys.insert(name.clone(), key);
            if countdown.is_some_and(|ttl| std::ptr::eq(ttl, value)) {
                self.countdowns.insert(name.clone());
            } else {
                self.countdowns.remove(&name);
            }
            self.set(name, value, mapping.in_file)?;
        }

        Ok(())
    }

    /// A warning for each name that `*` has left out, unless a line sets it.
    pub(super) fn omissions(&self) -> Vec<String> {
        let is_set = |name: &String| self.variables.contains_key(name) || self.files.contains_key(name);
        let warning = |(name, advice): (&String, &String)| {
            printable(&format!("warning: `*` leaves out {name}, which decides what code runs; {advice}"))
        };
        self.left_out.iter().filter(|(name, _)| !is_set(name)).map(warning).collect()
    }

    /// The names whose values differ in `other`.
    pub(super) fn changed<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let differing = |(a, b): (&'a ByName, &'a ByName)| {
            a.keys().chain(b.keys()).filter(move |name| a.get(*name) != b.get(*name)).map(String::as_str)
        };
        let pairs = [(&self.variables, &other.variables), (&self.files, &other.files)];
        let names = pairs.into_iter().flat_map(differing).filter(|name| !self.countdowns.contains(*name));
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) fn set(&mut self, name: String, value: &Value, in_file: bool) -> Result<(), Error> {
        let text = Zeroizing::new(value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        if in_file {
            self.variables.remove(&name);
            self.files.insert(name, text);
        } else if text.contains('\0') || name.len() + text.len() + 2 > VARIABLE_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "the value of {name} has a zero byte or is over 128 KiB, which no variable can hold: map it with `file:`"
            )));
        } else {
            self.files.remove(&name);
            self.variables.insert(name, text);
        }

        Ok(())
    }
}

/// Returns the keys and values of `data` that the mapping selects, keyed by variable name.
fn select<'a>(mapping: &Mapping, data: &'a Map<String, Value>) -> Result<BTreeMap<String, (String, &'a Value)>, Error> {
    let Mapping { name, secret, .. } = mapping;
    if let Some(key) = &mapping.key {
        let value = data.get(key).ok_or_else(|| {
            let keys = data.keys().map(|key| printable(key)).collect::<Vec<_>>().join(", ");
            Error::NotFound(format!("`{secret}` has no key `{key}` for {name}"), Some(format!("its keys: {keys}")))
        })?;
        return Ok(BTreeMap::from([(name.clone(), (key.clone(), value))]));
    }

    let mut selected = BTreeMap::new();
    for (key, value) in data {
        let name = mapping.variable(key);
        if mapping.overridden.contains(&name) {
            continue;
        }

        let why = if name.is_empty() || !(mapping.has_exact_names || is_variable(&name)) {
            "which is not a valid variable name: put a prefix before the `*`"
        } else if selected.insert(name.clone(), (key.clone(), value)).is_some() && !is_reserved(&name) {
            "as another key does: map the keys one by one"
        } else {
            continue;
        };
        return Err(Error::Invalid(format!("the key `{}` of `{secret}` would set `{name}`, {why}", printable(key))));
    }

    Ok(selected)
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
            assert_eq!(values.variables.keys().map(String::as_str).collect::<Vec<_>>(), names, "{lines:?}");
            assert!(values.variables.get("PATH").is_none_or(|value| value.as_str() == "/x"), "{lines:?}");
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
