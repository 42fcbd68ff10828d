//! The interface through which engines import data from Vault or OpenBao, and helpers shared by importers.
//!
//! An importer handles one type of item: it reads, writes and removes it. The [`ledger`] decides, in the same way for
//! all types, whether that happens.

use crate::error::Message;
use keyward_api::import::Hidden;
use keyward_api::import::content::TOKEN_STORE;
use keyward_model::{Id, SecretBytes};
use keyward_state::Draft;
use keyward_state::keys::Keys;
use keyward_wire::fields::{Check, Field, Params};
use keyward_wire::json::{Limits, Object};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::audit::record::AuditContext;
use crate::authorization::secret::OperatorAuthorization;
use crate::error::Refusal;
use crate::rows::encode;
use crate::runtime::worker::Worker;
use crate::tables::engine::EngineTypes;
use crate::tables::mounts::Mount;
use crate::tables::{ledger, mounts};

/// Imports one type of item into an engine.
#[derive(Clone, Copy)]
pub struct Importer {
    /// The mount-relative path prefix of these items. The first matching importer of an engine is used.
    pub prefix: &'static str,
    /// The object name in audit records.
    pub object: &'static str,
    /// Reads the item's local state, excluding fields that change through normal use.
    pub read_state: fn(&mut Draft<'_>, ImportTarget<'_>) -> Result<Option<SecretBytes>, Refusal>,
    /// Parses and validates the input, before any lock is taken.
    pub prepare: for<'a> fn(ImportTarget<'a>, ImportInput<'a>) -> Result<Prepared<'a>, Refusal>,
    /// Removes the local item.
    pub remove: fn(&mut Draft<'_>, ImportTarget<'_>) -> Result<(), Refusal>,
    /// Whether the ledger retains a local removal even when a snapshot lacks the item, since a later snapshot may
    /// contain it again.
    pub keeps_removals: bool,
    /// Fills in the audit record, if each item gets its own.
    pub audit: Option<fn(&Keys, ImportTarget<'_>, Change, &mut AuditContext)>,
}

/// The change made to an item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// The item is created or replaced.
    Put,
    /// The item is removed.
    Removed,
}

/// Identifies the item being imported.
#[derive(Clone, Copy)]
pub struct ImportTarget<'a> {
    /// The worker of this thread.
    pub worker: &'a Worker,
    /// The id of the source cluster.
    pub source: Id,
    /// The local mount.
    pub mount: &'a Mount,
    /// Authorizes the import to write and remove all secrets of that mount.
    pub operator: OperatorAuthorization,
    /// The item's path relative to the mount.
    pub path: &'a str,
    /// The path without [`Importer::prefix`].
    pub name: &'a str,
    /// Whether the caller has a root token.
    pub by_root: bool,
}

/// The input for one item.
#[derive(Clone, Copy)]
pub struct ImportInput<'a> {
    /// JSON text.
    pub content: &'a str,
    /// As in [`Item`](keyward_api::import::Item).
    pub values: &'a [(u64, Hidden)],
    /// Whether values may be missing.
    pub partial: bool,
}

/// An item that is ready to be written.
pub struct Prepared<'a> {
    /// Writes the item. May run several times; an error discards the whole command.
    pub put: Put<'a>,
    /// The result of [`Importer::read_state`] after the write, if known in advance. The local item may already match
    /// it.
    pub state: Option<SecretBytes>,
    /// Whether `put` preserves local changes, so that changes on both sides do not conflict.
    pub merges: bool,
    /// A note on how the imported item differs from the source.
    pub note: Option<String>,
}

type Put<'a> = Box<dyn Fn(&mut Draft<'_>) -> Result<(), Refusal> + 'a>;

impl<'a> Prepared<'a> {
    /// Creates a prepared item from its write function.
    pub fn new(put: impl Fn(&mut Draft<'_>) -> Result<(), Refusal> + 'a) -> Self {
        Self { put: Box::new(put), state: None, merges: false, note: None }
    }
}

impl<'a> ImportInput<'a> {
    /// Parses the content as one of the types in [`content`](keyward_api::import::content).
    ///
    /// # Errors
    /// The content has another shape. The message quotes none of it.
    pub fn parse<T: DeserializeOwned>(self) -> Result<T, Refusal> {
        serde_json::from_str(self.content).map_err(|_| unknown_format())
    }

    /// Parses the content as the parameters of a write that declares `fields`. Also returns a note naming the
    /// parameters that are set but unsupported or without effect.
    ///
    /// # Errors
    /// The content is not an object, a parameter has the wrong type, or a restriction is unsupported.
    pub fn params(self, fields: &[Field]) -> Result<(Params<'a>, Option<String>), Refusal> {
        let body = Object::parse(self.content.as_bytes(), &Limits::DEFAULT).map_err(|_| unknown_format())?;
        let params = Params::from_body(body, Check::Handler);
        params.check(fields)?;

        // Without its restriction, the item would allow more than it did in the source.
        let mut restrictions = Field::flatten(fields).into_iter().filter(|field| field.is_restriction());
        if let Some(message) = restrictions.find_map(|field| params.refusal(field)) {
            return Err(Refusal::malformed(message));
        }

        let mut unknown = params.names();
        unknown.retain(|name| match Field::named(fields, name) {
            Some(field) => params.refusal(field).is_some(),
            None => params.is_set(name),
        });

        let note = (!unknown.is_empty()).then(|| format!("Keyward has no such setting: {}", unknown.join(", ")));
        let ignored = Field::flatten(fields).into_iter().filter_map(|field| params.lack_of_effect(field));
        let note = join_notes(note, ignored);
        Ok((params, note))
    }
}

/// Combines the notes about an item, so that none hides another.
pub fn join_notes(first: Option<String>, others: impl IntoIterator<Item = String>) -> Option<String> {
    first.into_iter().chain(others).reduce(|all, next| format!("{all}; {next}"))
}

/// The error for input that this release of the CLI would not send.
pub fn unknown_format() -> Refusal {
    Refusal::malformed("unsupported import format: use the CLI of the same release as the server")
}

/// The error for an item that depends on another change. A dry run, which changes nothing, does not count it.
pub fn missing_dependency(reason: impl Into<Message>) -> Refusal {
    Refusal::AbsentBecause(reason.into())
}

/// Parses an id that the source wrote as a UUID.
///
/// # Errors
/// The text is not a UUID.
pub fn parse_id(text: &str) -> Result<Id, Refusal> {
    Id::from_uuid(text).ok_or(Refusal::malformed("an id is not a UUID"))
}

/// Serializes a value as JSON, for [`Importer::read_state`].
///
/// # Errors
/// None in practice: plain data always serializes.
pub fn state_of(value: &impl Serialize) -> Result<SecretBytes, Refusal> {
    encode(value)
}

/// Returns the local mount imported from the source mount with this UUID, if it still exists.
///
/// # Errors
/// A row cannot be read.
pub fn mount_of(draft: &mut Draft<'_>, target: ImportTarget<'_>, uuid: &str) -> Result<Option<Mount>, Refusal> {
    let id = match uuid {
        TOKEN_STORE => target.worker.tables()?.mounts.get("auth/token/").map(|mount| mount.id),
        _ => ledger::SourceProperty::Mount(uuid)
            .get(draft, target.source)?
            .and_then(|id| id.expose().as_slice().try_into().ok())
            .map(Id),
    };
    let Some(id) = id else { return Ok(None) };
    let engines = target.worker.app.state::<EngineTypes>();
    let mount = mounts::current_by_id(draft, id)?.map(|mount| Mount { engine: engines.get(&mount.kind), ..mount });
    Ok(mount.filter(|mount| mount.closed != Some(mounts::Closed::Removing)))
}

/// The error for an item whose path or name is already in use.
pub fn conflict(reason: impl Into<Message>) -> Refusal {
    Refusal::Forbidden(reason.into())
}
