//! The names of people, machines and groups, as the server resolves them.

use std::collections::BTreeMap;

use keyward_api::directory::{Kind, Party, PartyQuery};
use keyward_api::routes::team::SEARCH_DIRECTORY;
use serde_json::Value;

use crate::call::Failure;
use crate::context::Context;
use crate::pages::access::listing::{self, Listing, text};
use crate::view::Link;

pub(crate) const SEARCH: &str = SEARCH_DIRECTORY.declaration.path;
pub(crate) const ENTITIES: &str = "identity/entity/name";

pub(crate) async fn may_search(context: &Context) -> bool {
    context.may("read", SEARCH).await
}

/// The page of a person, machine or group.
pub(crate) fn page_of(name: impl std::fmt::Display) -> Link {
    Link::to("person").with("name", name)
}

/// The one party that a name means.
pub(crate) async fn resolve(context: &Context, name: &str) -> Result<Party, Failure> {
    if name.is_empty() {
        return Err(Failure::invalid("The name is missing."));
    }

    let unknown = Failure::absent(format!("Nobody whom you may see is named {name}."));
    if !may_search(context).await {
        let entity = match name.strip_prefix("id:") {
            Some(id) => listing::optional(context, "identity/entity/id", id).await?,
            None => listing::optional(context, ENTITIES, name.strip_prefix("entity:").unwrap_or(name)).await?,
        };
        return from_entity(&entity).ok_or(unknown.with_hint(format!("To find everybody, you need read on {SEARCH}.")));
    }

    let query = PartyQuery { name: Some(name.to_owned()), ..PartyQuery::default() };
    let mut found = context.call(SEARCH_DIRECTORY.with(&query)).await?;
    if found.parties.len() > 1 {
        let reading =
            |party: &Party| format!("{} for the {} {}", party.reference, party.kind.name(), party.logins.join(", "));
        let readings: Vec<String> = found.parties.iter().map(reading).collect();
        return Err(Failure::invalid(format!("Several are named {name}. Write {}.", readings.join("; or "))));
    }

    found.parties.pop().ok_or(unknown)
}

/// The names of entities by their ids, as far as the person may look them up.
pub(crate) async fn names(context: &Context, ids: Vec<String>) -> BTreeMap<String, String> {
    let parties = if !ids.is_empty() && may_search(context).await {
        let query = PartyQuery { ids: Some(ids.join(",")), ..PartyQuery::default() };
        context.call(SEARCH_DIRECTORY.with(&query)).await.unwrap_or_default().parties
    } else {
        let entities = Listing { names: ids, next: None }.details(context, "identity/entity/id").await;
        entities.unwrap_or_default().iter().filter_map(from_entity).collect()
    };
    parties.into_iter().filter_map(|party| Some((party.id?, party.label.unwrap_or(party.name)))).collect()
}

/// Describes an entity for a person whose policies permit `identity/`, but not the directory.
pub(super) fn from_entity(entity: &Value) -> Option<Party> {
    let id = entity["id"].as_str()?;
    let alias = &entity["aliases"][0];

    // The alias of an AppRole is its role id, which is half of its credentials.
    let login = if alias["mount_type"] == "approle" { &alias["metadata"]["role_name"] } else { &alias["name"] };
    let is_generated = text(&entity["name"]).starts_with("entity_") && login.is_string();

    Some(Party {
        kind: Kind::Person,
        name: text(if is_generated { login } else { &entity["name"] }),
        label: None,
        reference: format!("id:{id}"),
        id: Some(id.to_owned()),
        logins: Vec::new(),
        groups: Vec::new(),
        disabled: entity["disabled"] == true,
        merged: Vec::new(),
    })
}
