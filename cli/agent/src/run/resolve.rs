//! Reads a project's variables once, for a program that somebody else starts.

use std::collections::BTreeSet;

use keyward_dotenv::project::is_client_setting;
use keyward_sdk::{Client, Error};
use zeroize::Zeroizing;

use super::Reporter;
use super::project::Project;
use super::source::Source;

/// A variable with its final value.
pub struct Variable {
    /// Letters, digits, `_`, `.` and `-`.
    pub name: String,
    /// It has no zero byte.
    pub value: Zeroizing<String>,
    /// Its key in a secret. `None` for `NAME:=value`, which is secret only in the parts from other variables.
    pub key: Option<String>,
}

/// Returns the variables that `run` would set.
///
/// # Errors
/// A secret cannot be read, or a mapping works only with `run`.
pub fn resolve(
    client: Client,
    project: Project,
    purpose: Option<String>,
    reporter: &mut dyn Reporter,
) -> Result<Vec<Variable>, Error> {
    let Project { mappings, composition, .. } = project;
    if let Some(file) = mappings.iter().find(|mapping| mapping.is_file()) {
        return Err(Error::Invalid(format!(
            "the `file:` mapping of `{}` works only with `keyward run`: replace it with -override",
            file.secret
        )));
    }
    let named: BTreeSet<_> = mappings.iter().filter(|it| it.key.is_some()).map(|it| it.name.clone()).collect();

    let mut source = Source::new(client, mappings, composition.clone());
    source.purpose = purpose;
    let values = source.read_with(Some(&*reporter)).inspect_err(|_| drop(source.revoke()))?;

    // The variables stay in the user's shell, where the author of a secret could redirect the user's token with them.
    if let Some(name) = values.passed.plain.keys().find(|name| is_client_setting(name) && !named.contains(*name)) {
        source.revoke();
        return Err(Error::Invalid(format!("`*` would set {name}, which later commands obey: map this key by name")));
    }

    values.warnings.iter().for_each(|warning| reporter.report(warning));
    if source.has_leases() {
        reporter.report("warning: these credentials end with their lease, which only `keyward run` renews");
    }
    let variables = values.passed.plain.into_iter();
    Ok(variables
        .map(|(name, value)| Variable {
            key: values.keys.get(&name).filter(|_| !composition.sets(&name)).cloned(),
            name,
            value,
        })
        .collect())
}
