//! A search for `PATH#KEY`: tells the records of one variable from the other records of its secret.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::record::Record;

/// The references of a variable and of its secret.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ResolvedVariable {
    /// Its name.
    pub key: String,
    /// Its references, which records have in `variable_refs`.
    pub refs: Vec<String>,
    /// The references of its secret, which records have in `resource_ref`.
    pub secret_refs: Vec<String>,
}

/// The variables that a search asks for.
#[derive(Debug, Default)]
pub struct Selection {
    variables: Vec<ResolvedVariable>,
    /// The references of the secrets that it also asks for without a key.
    whole: BTreeSet<String>,
}

impl ResolvedVariable {
    fn is_in_secret_of(&self, record: &Record) -> bool {
        record.resource_ref.as_ref().is_some_and(|secret| self.secret_refs.contains(secret))
    }

    fn is_among(&self, references: &[String]) -> bool {
        references.iter().any(|one| self.refs.contains(one))
    }
}

impl Selection {
    /// Adds the references of one name that is searched for, and its variable if it has one.
    pub fn add(&mut self, references: &[String], variable: Option<ResolvedVariable>) {
        match variable {
            Some(variable) => self.variables.push(variable),
            None => self.whole.extend(references.iter().cloned()),
        }
    }

    /// Returns whether the record concerns only other variables of a secret of which the search asks for some.
    pub fn excludes(&self, record: &Record) -> bool {
        let Some(references) = &record.variable_refs else { return false };
        let sought = self.in_secret_of(record);
        let is_sought_whole = record.resource_ref.as_ref().is_some_and(|secret| self.whole.contains(secret));
        !sought.is_empty() && !is_sought_whole && !sought.iter().any(|variable| variable.is_among(references))
    }

    /// The text that follows the record's path: the variable that it names, or that it was a read of all variables.
    pub fn suffix(&self, record: &Record) -> String {
        let sought = self.in_secret_of(record);
        if let Some(references) = &record.variable_refs {
            let named = sought.iter().filter(|variable| variable.is_among(references));
            return Vec::from_iter(named.map(|variable| format!("#{}", variable.key))).join(", ");
        }

        let has_read_values = record.action == "read" && record.is_success() && !record.names_only;
        if has_read_values && !sought.is_empty() { " (whole secret)".to_owned() } else { String::new() }
    }

    fn in_secret_of(&self, record: &Record) -> Vec<&ResolvedVariable> {
        self.variables.iter().filter(|variable| variable.is_in_secret_of(record)).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_read_is_of_the_key_of_the_whole_secret_or_left_out() {
        let secret_refs = vec!["secret".to_owned()];
        let variable =
            ResolvedVariable { key: "KEY".into(), refs: vec!["key".into()], secret_refs: secret_refs.clone() };
        let mut selection = Selection::default();
        selection.add(&secret_refs, Some(variable));
        let read = |secret: &str, variables: Value| {
            Record::from(
                json!({ "action": "read", "outcome": "success", "resource_ref": secret, "variable_refs": variables }),
            )
        };

        for (record, suffix) in [
            (read("secret", json!(["key"])), "#KEY"),
            (read("secret", Value::Null), " (whole secret)"),
            (read("another", json!(["other"])), ""),
        ] {
            assert!(!selection.excludes(&record), "{record:?}");
            assert_eq!(selection.suffix(&record), suffix);
        }

        let of_other_key = read("secret", json!(["other"]));
        assert!(selection.excludes(&of_other_key));
        selection.add(&secret_refs, None);
        assert!(!selection.excludes(&of_other_key));
    }
}
