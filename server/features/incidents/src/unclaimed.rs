//! Finds out whether a person who was added for single sign-on may have logged in earlier, as another entity.

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::AliasName;
use keyward_core::identity::subjects::rows::{self as subjects, AliasKind, Rows as _};
use keyward_core::pipeline::names::{self, Kind};
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Table, Timestamp};

/// The address of the principal with these origins, if there is such a doubt.
pub(crate) fn address(worker: &Worker, origins: &[Id]) -> Result<Option<String>, Refusal> {
    let mut state = Applied::of(worker)?;
    for id in origins {
        let Some(entity) = subjects::entity(&mut state, *id)? else { continue };
        for alias in subjects::aliases_of(&mut state, entity.id)? {
            // Only a login gives an alias its metadata.
            let is_unclaimed = alias.metadata.is_empty() && alias.place.name.contains('@');
            if is_unclaimed && has_unnamed_person(worker, &alias.place)? {
                return Ok(Some(alias.place.name));
            }
        }
    }
    Ok(None)
}

/// Whether the provider of this login has logged in a person whom the server knows by no other name or address.
fn has_unnamed_person(worker: &Worker, login: &AliasName) -> Result<bool, Refusal> {
    let tables = worker.tables()?;
    if !tables.mounts.iter().any(|mount| mount.id == login.mount && matches!(mount.type_name(), "oidc" | "jwt")) {
        return Ok(false);
    }

    let mut state = Applied::of(worker)?;
    let prefix = subjects::alias_prefix(state.keyring(), AliasKind::Aliases, login.mount);
    for key in state.keys_with_prefix(Table::Subjects, &prefix.0)? {
        let Some(alias) = subjects::alias_by_key(&mut state, &key)? else { continue };
        if alias.metadata.is_empty() || alias.email.is_some() || alias.place.name.contains('@') {
            continue;
        }

        let Some(party) = names::of_id(worker, alias.entity)? else { continue };
        let is_unnamed = party.kind == Kind::Person && party.name == alias.place.name;
        if is_unnamed && !party.disabled && !worker.blocks(&[alias.entity], Timestamp::MAX)? {
            return Ok(true);
        }
    }
    Ok(false)
}
