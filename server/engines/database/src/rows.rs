//! The rows of a database mount: folders of named entries in [`Table::Entries`], which an unmount removes.
//!
//! The AWS engine stores its rows in the same way. Names are case-sensitive, as in Vault.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::parsed::{self, Parsed};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::tree::Tree;
use keyward_state::{Columns, Draft};
use keyward_wire::response::ApiResponse;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The data format that has database mounts.
pub const FORMAT: u32 = 7;
/// The folder of static roles. A dynamic role cannot have one of its names.
pub const STATIC_ROLES: &str = "static-roles";

/// A type that is stored by name.
pub trait Row: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The folder of the rows.
    const FOLDER: &'static str;

    /// The oldest data format that can hold this row.
    fn format(&self) -> u32 {
        FORMAT
    }
}

/// Returns a row from the applied state. It is parsed once for as long as it does not change.
///
/// # Errors
/// The server is sealed, or the row cannot be read.
pub fn find<T: Row>(worker: &Worker, mount: Id, name: &str) -> Result<Option<Arc<Parsed<T>>>, Refusal> {
    parsed::load(worker, mount, &path(T::FOLDER, name))
}

/// Returns the sorted names of the rows in the applied state.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn names<T: Row>(worker: &Worker, mount: Id) -> Result<Vec<String>, Refusal> {
    names_in(worker, mount, T::FOLDER)
}

pub(crate) fn names_in(worker: &Worker, mount: Id, folder: &str) -> Result<Vec<String>, Refusal> {
    Ok(tree(mount).list(&*worker.app.barrier.keyring()?, worker.reader(), folder)?)
}

/// The handler that lists the names.
///
/// # Errors
/// [`Refusal::Absent`] if there are none, and the errors of [`names`].
pub fn list<T: Row>(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    context.params.check(&listing::FIELDS)?;
    let response = listing::response(context, names::<T>(context.worker, context.mount()?.id)?)?;
    Ok(context.with_parameter_warnings(response, &listing::FIELDS))
}

/// Returns a row as the draft sees it.
///
/// # Errors
/// The row cannot be read.
pub fn get<T: Row>(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<Option<T>, Refusal> {
    let key = key(draft, mount, T::FOLDER, name);
    draft.get(Table::Entries, &key)?.map(|row| decode(&row.body)).transpose()
}

/// Returns all rows of a folder as the draft sees them.
///
/// # Errors
/// A row cannot be read.
pub fn all<T: DeserializeOwned>(draft: &mut Draft<'_>, mount: Id, folder: &str) -> Result<Vec<T>, Refusal> {
    let parent = draft.keyring().names().folder(mount, folder.as_bytes());
    let mut rows = Vec::new();
    for key in draft.keys_below(Table::Entries, &parent.0, None, usize::MAX >> 1)? {
        rows.extend(draft.get(Table::Entries, &key)?.map(|row| decode(&row.body)).transpose()?);
    }
    Ok(rows)
}

/// Returns whether the draft sees a row of this name in `folder`.
///
/// # Errors
/// The row cannot be read.
pub fn exists(draft: &mut Draft<'_>, mount: Id, folder: &str, name: &str) -> Result<bool, Refusal> {
    let key = key(draft, mount, folder, name);
    Ok(draft.exists(Table::Entries, &key)?)
}

/// Writes a row.
///
/// # Errors
/// A member does not support [`FORMAT`], or the row is too large.
pub fn put<T: Row>(draft: &mut Draft<'_>, mount: Id, name: &str, value: &T) -> Result<(), Refusal> {
    formats::require(draft, value.format())?;
    tree(mount).add_folders(draft, &path(T::FOLDER, name))?;
    let key = key(draft, mount, T::FOLDER, name);
    Ok(draft.put(Table::Entries, &key, Columns::default(), encode(value)?.expose())?)
}

/// Removes a row, if it exists.
///
/// # Errors
/// The row cannot be read.
pub fn remove<T: Row>(draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<(), Refusal> {
    let key = key(draft, mount, T::FOLDER, name);
    draft.remove(Table::Entries, &key)?;
    Ok(tree(mount).remove_empty_folders(draft, &path(T::FOLDER, name))?)
}

/// Returns the key of a row, as [`keyward_core::runtime::state::NodeState::on_row_change`] reports it.
pub(crate) fn key_of<T: Row>(worker: &Worker, mount: Id, name: &str) -> Result<Vec<u8>, Refusal> {
    Ok(tree(mount).key(&*worker.app.barrier.keyring()?, &path(T::FOLDER, name)))
}

pub(crate) fn encode(value: &impl Serialize) -> Result<SecretBytes, Refusal> {
    serde_json::to_vec(value).map(SecretBytes::new).map_err(|error| Refusal::internal(error.to_string()))
}

pub(crate) fn decode<T: DeserializeOwned>(body: &SecretBytes) -> Result<T, Refusal> {
    serde_json::from_slice(body.expose()).map_err(|error| Refusal::damaged("row of an engine", error))
}

fn key(draft: &Draft<'_>, mount: Id, folder: &str, name: &str) -> Vec<u8> {
    tree(mount).key(draft.keyring(), &path(folder, name))
}

fn tree(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Entries }
}

fn path(folder: &str, name: &str) -> String {
    format!("{folder}/{name}")
}
