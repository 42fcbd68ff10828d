//! The names of a secret's variables, and those in which two secrets differ. Nothing here discloses a value.

use keyward_api::variables::Differences;
use keyward_core::authorization::secret::{Authorization, Read};
use keyward_core::error::{Problem, Refusal};
use keyward_kv::keys::{is_kept, members};
use keyward_model::SecretBytes;
use keyward_model::text::printable;

use super::comparison::State;
use super::keys::{self, ReadNames};
use super::variables::{VariableHistory, history};
use super::{SecretStore, edit, rows};

/// The variables of a current version.
#[derive(Debug)]
pub struct VariableNames {
    /// Its number; 0 in KV version 1.
    pub version: u64,
    /// `None` if it is deleted or destroyed.
    pub names: Option<Vec<String>>,
    /// `None` if the mount has none to give.
    pub history: Option<VariableHistory>,
}

impl SecretStore {
    /// The names of the current variables, with their history. No read is counted.
    ///
    /// # Errors
    /// There is no such secret, nobody may read it, or the store fails.
    pub async fn variable_names(secret: &Authorization<'_, ReadNames>) -> Result<VariableNames, Refusal> {
        let (version, value) = current(secret).await?;
        let names = value.map(|value| keys::names(value.expose()));
        if names.is_none() || !Self::has_history(secret.mount()) {
            return Ok(VariableNames { version, names, history: None });
        }

        let history = match Box::pin(history(secret)).await {
            // The credential for a store may allow the current version alone.
            Err(Refusal::Store(_)) if !secret.mount().is_local() => None,
            found => Some(found?),
        };
        Ok(VariableNames { version, names, history })
    }

    /// Compares the names of two secrets, and with the right to read both, `reads`, also their values.
    ///
    /// # Errors
    /// As [`SecretStore::variable_names`]; a secret is deleted.
    pub async fn differences(
        secrets: &[Authorization<'_, ReadNames>; 2],
        reads: Option<&[Authorization<'_, Read>; 2]>,
    ) -> Result<Differences, Refusal> {
        let first = live_value(&secrets[0]).await?;
        let second = live_value(&secrets[1]).await?;
        let mut others = members(second.expose());

        let mut differences = Differences { compared: reads.is_some(), ..Differences::default() };
        for (name, value) in members(first.expose()) {
            let names = match others.remove(&*name) {
                None => &mut differences.missing,
                Some(other) if reads.is_some() && is_kept(Some(&value), Some(&other)) => &mut differences.equal,
                Some(_) => &mut differences.different,
            };
            names.push(name.into_owned());
        }
        differences.extra = others.into_keys().map(String::from).collect();
        Ok(differences)
    }
}

/// The current version, and its value unless it is deleted or destroyed.
async fn current(secret: &Authorization<'_, ReadNames>) -> Result<(u64, Option<SecretBytes>), Refusal> {
    let state = Box::pin(State::load(secret)).await?;
    match state.current() {
        Ok(_) if !rows::is_disclosed(&state.record.attributes) => Err(Refusal::Denied),
        Ok(value) => Ok((state.number(), Some(SecretBytes::new(value.to_vec())))),
        Err(refusal) => edit::removed_version(&refusal).map(|version| (version, None)).ok_or(refusal),
    }
}

async fn live_value(secret: &Authorization<'_, ReadNames>) -> Result<SecretBytes, Refusal> {
    let state = match current(secret).await {
        Ok((_, Some(value))) => return Ok(value),
        Ok((_, None)) => "is deleted",
        Err(refusal) if refusal.problem() == Problem::SECRET_NOT_FOUND => "does not exist",
        Err(refusal) => return Err(refusal),
    };
    let text = printable(&format!("{}{} {state}", secret.mount().path, secret.path()));
    Err(Refusal::Described(Problem::SECRET_NOT_FOUND, text.into()))
}
