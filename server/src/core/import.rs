//! How an engine takes over what a Vault or an OpenBao kept: the shape of the plug, and what importers share.
//!
//! An importer knows one sort of thing: how it looks here, how it is put and removed. Whether that happens is decided for all of
//! them alike, by the [`ledger`].

pub mod ledger;

use std::borrow::Cow;

use keyward_api::import::Hidden;
use keyward_api::import::content::TOKEN_STORE;
use keyward_model::{Id, SecretBytes, Table};
use keyward_state::Draft;
use keyward_state::keys::Keys;
use keyward_wire::fields::{Check, Field, Input, Params};
use keyward_wire::json::{Limits, Object};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::core::app::Worker;
use crate::core::authorization::OperatorAuthorization;
use crate::core::mounts::{self, Mount};
use crate::core::record::Facts;
use crate::core::refusal::Refusal;

/// The format of the data from which on tokens, roles and users say that they were imported.
pub const FORMAT: u32 = 5;

/// One sort of thing that an engine takes over.
#[derive(Clone, Copy)]
pub struct Importer {
    /// What the paths of these things begin with, below the mount. Of an engine's importers the first that fits counts.
    pub below: &'static str,
    /// What audit records call them.
    pub object: &'static str,
    /// What is here now, without what changes by mere use.
    pub look: fn(&mut Draft<'_>, At<'_>) -> Result<Option<SecretBytes>, Refusal>,
    /// Reads and checks what came, before any lock is taken.
    pub prepare: for<'a> fn(At<'a>, Given<'a>) -> Result<Prepared<'a>, Refusal>,
    /// Removes what is here.
    pub remove: fn(&mut Draft<'_>, At<'_>) -> Result<(), Refusal>,
    /// Whether the ledger remembers a removal here also when a snapshot lacks the thing: a later one may have it again.
    pub keeps_removals: bool,
    /// Where each thing gets an audit record of its own: fills it in.
    pub tell: Option<fn(&Keys, At<'_>, Change, &mut Facts)>,
}

/// What happens to a thing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// It is new or replaced.
    Put,
    /// It is removed.
    Removed,
}

/// Which thing is meant.
#[derive(Clone, Copy, Debug)]
pub struct At<'a> {
    /// The thread's parts.
    pub worker: &'a Worker,
    /// The cluster that it comes from.
    pub source: Id,
    /// Its mount here.
    pub mount: &'a Mount,
    /// The import may write and remove all secrets of that mount.
    pub operator: OperatorAuthorization,
    /// Its path below the mount.
    pub path: &'a str,
    /// The same without [`Importer::below`].
    pub name: &'a str,
    /// Whether the caller has a root token.
    pub by_root: bool,
}

/// What came.
#[derive(Clone, Copy)]
pub struct Given<'a> {
    /// JSON text.
    pub content: &'a str,
    /// As in [`Item`](keyward_api::import::Item).
    pub values: &'a [(u64, Hidden)],
    /// Whether values may be missing.
    pub partial: bool,
}

/// A thing that is ready to be put.
pub struct Prepared<'a> {
    /// Puts it. It may run several times; after a refusal the whole command is dropped.
    pub put: Put<'a>,
    /// What [`Importer::look`] gives afterwards, if that is known now: what is here may be the same already.
    pub state: Option<SecretBytes>,
    /// Whether `put` keeps what was changed here, so that changes on both sides are no conflict.
    pub merges: bool,
    /// What is different here.
    pub note: Option<String>,
}

type Put<'a> = Box<dyn Fn(&mut Draft<'_>) -> Result<(), Refusal> + 'a>;

impl<'a> Prepared<'a> {
    /// By how it is put.
    pub fn new(put: impl Fn(&mut Draft<'_>) -> Result<(), Refusal> + 'a) -> Self {
        Self { put: Box::new(put), state: None, merges: false, note: None }
    }
}

impl<'a> Given<'a> {
    /// The content as one of the types of [`content`](keyward_api::import::content).
    ///
    /// # Errors
    /// It is another. The text quotes nothing of it.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, Refusal> {
        serde_json::from_str(self.content).map_err(|_| unknown_form())
    }

    /// The content as the parameters of a write that declares `fields`, and a note that names those which are set and mean
    /// nothing here.
    ///
    /// # Errors
    /// It is no object, or a parameter has another type.
    pub fn params(self, fields: &[Field]) -> Result<(Params<'a>, Option<String>), Refusal> {
        let body = Object::parse(self.content.as_bytes(), &Limits::DEFAULT).map_err(|_| unknown_form())?;
        let params = Params::from_body(body, Check::Handler);
        params.check(fields)?;
        let is_set = |name: &str| match params.get(name) {
            Some(Input::Json(raw)) => !["null", "false", "0", "\"\"", "[]", "{}"].contains(&raw.text()),
            _ => false,
        };
        let mut unknown = params.names();
        unknown.retain(|name| is_set(name) && fields.iter().all(|field| field.name() != name));
        let note = (!unknown.is_empty()).then(|| format!("Keyward has no such setting: {}", unknown.join(", ")));
        Ok((params, note))
    }
}

/// The refusal of something that is not what this release of the command line sends.
pub fn unknown_form() -> Refusal {
    Refusal::malformed("the server does not know this form of an import: use the command line of the server's release")
}

/// The refusal of a thing that waits for another change. A dry run, in which nothing changes, does not count it.
pub fn waits(why: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::AbsentBecause(why.into())
}

/// An id that the source wrote as a UUID.
///
/// # Errors
/// It is none.
pub fn id_of(text: &str) -> Result<Id, Refusal> {
    Id::from_uuid(text).ok_or(Refusal::malformed("an id is no UUID"))
}

/// For [`Importer::look`]: a value as JSON.
///
/// # Errors
/// None in practice: plain data always serialises.
pub fn state_of(value: &impl Serialize) -> Result<SecretBytes, Refusal> {
    serde_json::to_vec(value).map(SecretBytes::new).map_err(|error| Refusal::internal(error.to_string()))
}

/// The mount here that came from the one with this UUID at the source, if it still stands.
///
/// # Errors
/// A row cannot be read.
pub fn mount_of(draft: &mut Draft<'_>, at: At<'_>, uuid: &str) -> Result<Option<Mount>, Refusal> {
    let id = match uuid {
        TOKEN_STORE => at.worker.tables()?.mounts.get("auth/token/").map(|mount| mount.id),
        _ => ledger::Fact::Mount(uuid)
            .get(draft, at.source)?
            .and_then(|id| id.expose().as_slice().try_into().ok())
            .map(Id),
    };
    let Some(id) = id else { return Ok(None) };
    let mount = draft.get(Table::Mounts, &mounts::key_of(id))?.map(|row| mounts::decode(row.body.expose()));
    Ok(mount.transpose()?.filter(|mount| mount.closed != Some(mounts::Closed::Removing)))
}

/// The refusal of a thing whose place something else has.
pub fn taken(why: impl Into<Cow<'static, str>>) -> Refusal {
    Refusal::Forbidden(why.into())
}
