//! The step after all secrets are read: adds the project's own values, and expands references.

use std::collections::BTreeSet;

use keyward_sdk::Error;
use serde_json::Value;
use zeroize::Zeroizing;

use super::values::{ByName, Values};

/// Passes the lines of `-override` to a nested `run`.
pub const OVERRIDES_VARIABLE: &str = "KEYWARD_OVERRIDES";

const EXPAND: &str = "the line `@expand=true` replaces it";

/// The values that a project's files give, and which variables are expanded.
#[derive(Clone, Default)]
pub struct Composition {
    /// From `NAME:=value`.
    pub(super) values: ByName,
    /// Whether the values of secrets are expanded too; `None` if the project does not say.
    pub(super) expands_secrets: Option<bool>,
    /// The variables that are never expanded.
    pub(super) literal: BTreeSet<String>,
}

impl Composition {
    /// Sets a variable for a `run` that the program starts.
    pub fn pass_on(&mut self, name: &str, value: &str) {
        self.values.insert(name.to_owned(), Zeroizing::new(value.to_owned()));
        self.literal.insert(name.to_owned());
    }

    /// Whether a line `NAME:=value` sets this variable.
    pub fn sets(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    pub(super) fn apply(&self, values: &mut Values) -> Result<(), Error> {
        for (name, text) in &self.values {
            values.set(name.clone(), &Value::from(text.as_str()), false)?;
        }
        values.warnings = values.omissions();
        for (name, text) in &values.variables {
            values.warnings.extend(self.check_references(name, text, &values.variables)?);
        }

        // The author of a secret or of a repository must not be able to copy the user's token into a URL.
        let inherited = |name: &str| {
            if is_client_setting(name) {
                return None;
            }
            std::env::var(name).ok().map(Zeroizing::new)
        };
        let expanded = keyward_dotenv::expand(&values.variables, &|name| self.is_template(name), &inherited)
            .map_err(|error| Error::Invalid(format!("{error}; the line `@literal=NAME` keeps a value as it is")))?;
        expanded.into_iter().try_for_each(|(name, text)| values.set(name, &Value::from(text.as_str()), false))
    }

    fn is_template(&self, name: &str) -> bool {
        (self.expands_secrets == Some(true) || self.values.contains_key(name)) && !self.literal.contains(name)
    }

    /// Refuses a reference to another variable, or a required one, that would stay text. Returns a warning for what only
    /// looks like a reference. Neither quotes the text, which may be a part of a password.
    fn check_references(&self, name: &str, text: &str, variables: &ByName) -> Result<Option<String>, Error> {
        let is_template = self.is_template(name);
        if self.literal.contains(name) || (!is_template && self.expands_secrets.is_some()) {
            return Ok(None);
        }

        let advice = |remedy: &str| format!("{remedy}, and the line `@literal={name}` keeps it as it is");
        let refusal =
            |remedy: &str| Error::Invalid(format!("a reference in {name} would stay text: {}", advice(remedy)));
        let names_variable = keyward_dotenv::references(text).any(|other| variables.contains_key(other));
        if !is_template && (names_variable || keyward_dotenv::has_required_reference(text)) {
            return Err(refusal(EXPAND));
        }
        if shell_references(text).any(|other| variables.contains_key(other)) {
            return Err(refusal("write it as ${NAME} to have it replaced"));
        }

        let may_be_reference = !is_template && keyward_dotenv::references(text).next().is_some();
        Ok(may_be_reference.then(|| format!("warning: a reference in {name} stays text: {}", advice(EXPAND))))
    }
}

/// The names in `$NAME`, `${NAME%suffix}` and the like, which only a shell or Compose would replace.
fn shell_references(text: &str) -> impl Iterator<Item = &str> {
    text.split("$$").flat_map(|part| part.split('$').skip(1)).filter_map(|after| {
        let inside = after.trim_start_matches('{');
        let rest = inside.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let is_supported = after.starts_with('{')
            && ["}", ".", ":-", ":?", "?", ":+", "+"].into_iter().any(|operator| rest.starts_with(operator));
        if is_supported { None } else { inside.strip_suffix(rest) }
    })
}

/// Whether the variable may hold a client's credentials, or decide where it sends them.
pub(super) fn is_client_setting(name: &str) -> bool {
    ["KEYWARD_", "BAO_", "VAULT_"].iter().any(|prefix| name.starts_with(prefix))
}
