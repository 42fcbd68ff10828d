//! The label of a caller: the shortest text for which [`find`] returns only that caller.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::routes::team::SEARCH_DIRECTORY;
use keyward_model::Id;
use keyward_policy::Operation;

use super::{Directory, Login, Party, find, of_id};
use crate::authorization::rights::Rights;
use crate::error::Refusal;
use crate::identity::subjects::rows;
use crate::pipeline::subject::auth_mount_name;
use crate::rows::Applied;
use crate::runtime::worker::Worker;

/// The most logins that one response has labels for. Each page of a report repeats them.
const LABELLED_LOGINS: usize = 5000;

/// Whether the caller may see every label, also one that is an e-mail address.
pub fn may_see_labels(rights: &Rights<'_>) -> bool {
    rights.allows(Operation::Read, SEARCH_DIRECTORY.declaration.path)
}

/// The party's name; if others have it too, a login such as `ann (corp)`; failing that, its reference.
pub fn label(worker: &Worker, party: &Party) -> Result<String, Refusal> {
    // Tokens without an entity are shown under these names, and nobody may pass for one.
    let looks_like_token = party.name.split(' ').next() == Some("root") || party.name.starts_with("token");
    let own = (!looks_like_token).then(|| party.name.clone());

    let reference = party.reference();
    for text in own.into_iter().chain(party.logins.iter().filter_map(with_method)) {
        if matches!(find(worker, &text)?.as_slice(), [only] if only.reference() == reference) {
            return Ok(text);
        }
    }
    Ok(reference)
}

/// The label of an entity or group, if it exists.
pub fn label_of_id(worker: &Worker, id: Id) -> Result<Option<String>, Refusal> {
    of_id(worker, id)?.map(|party| label(worker, &party)).transpose()
}

/// The label of the entity whose reads are counted under a [`Login::name`]; `None` for a token or a shared role.
pub fn label_of_login(worker: &Worker, login: &str) -> Result<Option<String>, Refusal> {
    let Some(party) = find(worker, login)?.into_iter().find(|party| party.named_login.is_some()) else {
        return label_of_token_name(worker, login);
    };
    if party.id.is_some() {
        return label(worker, &party).map(Some);
    }

    // A machine that was added with a role of its own has the name of that role.
    match find(worker, &party.name)?.as_slice() {
        [machine] if machine.id.is_some() => label(worker, machine).map(Some),
        _ => Ok(None),
    }
}

/// The labels of those logins that have one.
pub async fn labels_of_logins(worker: &Worker, logins: BTreeSet<&String>) -> Result<BTreeMap<String, String>, Refusal> {
    let mut labels = BTreeMap::new();
    let mut directory = None;
    for login in logins.into_iter().take(LABELLED_LOGINS) {
        let Some(label) = label_of_login(worker, login)? else { continue };
        // Further addresses are then checked in memory.
        if label.contains('@') && directory.is_none() {
            directory = Some(Directory::load(worker).await?);
        }
        labels.insert(login.clone(), label);
        tokio::task::coop::consume_budget().await;
    }

    Ok(labels)
}

/// Rotations and rules have stored only the name of a person's token, such as `corp-ann`.
fn label_of_token_name(worker: &Worker, name: &str) -> Result<Option<String>, Refusal> {
    let tables = worker.tables()?;
    let mut entities = Vec::new();
    for mount in tables.mounts.iter().filter(|mount| mount.admits_people()) {
        if let Some(alias) = name.strip_prefix(&format!("{}-", mount.display_name())) {
            entities.extend(rows::entity_at(&mut Applied::of(worker)?, mount.id, alias)?);
        }
    }
    if let [only] = entities[..] { label_of_id(worker, only) } else { Ok(None) }
}

fn with_method(login: &Login) -> Option<String> {
    // The alias of a machine may be a credential.
    let name = if login.is_person { &login.alias } else { &login.role };
    Some(format!("{} ({})", name.as_ref()?, auth_mount_name(&login.mount)))
}
