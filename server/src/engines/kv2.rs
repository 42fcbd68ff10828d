//! KV version 2 on the wire: `config`, `data/`, `metadata/`, `delete/`, `undelete/`, `destroy/`, `subkeys/`, lists.
//!
//! What a record says and how it changes is in [`keyward_kv`]; here requests are read, rows opened and written,
//! answers rendered.

mod list;

mod aliases;

mod attributes;

mod attribution;

mod changes;

mod copies;

mod import;

mod moved;

mod provider;

use std::borrow::Cow;

use keyward_crypto::Keyring;
use keyward_model::event::EventKind;
use keyward_model::{Id, SecretBytes, Table};
use keyward_policy::Operation;
use keyward_providers::Fault;
use keyward_state::draft::open;
use keyward_state::error::{integrity, storage};
use keyward_state::tree::Tree;
use keyward_state::{Draft, Opened};
use keyward_storage::Reader;

use crate::core::app::Worker;
use crate::core::context::Context;
use crate::core::endpoint::{Act, Endpoint, Engine, Told};
use crate::core::mounts::{self, Mount};
use crate::core::refusal::Refusal;
use crate::core::token::Session;
use crate::engines::kv1::canonical;
use keyward_kv::render::Detail;
use keyward_kv::{
    ConfigChange, KvError, MetadataChange, RecordError, Resolution, SecretRecord, Selector, Verb, Version,
    cas_parameter, from_stored, render, subkeys, to_stored,
};
use keyward_wire::answer::{Answer, Form};
use keyward_wire::fields::Field;
use keyward_wire::json::Raw;

pub use attributes::{FORMAT as ATTRIBUTES_FORMAT, attributes, attributes_at};
pub use attribution::Caller;
pub use changes::{
    Patched, SecretAt, add_version, create, current, erase_leaf, place, put_first_version, put_record, version_shown,
};
pub use copies::{Taken, Versions, delete_all, put, take};
pub use moved::{Removed, erase, is_as_it_came, may_go_back_key, put_as_it_came, removed_of, succeed};
pub use provider::{Asked, apply};

/// Its name in the rows of mounts.
pub const KIND: &str = "kv2";
/// KV version 2.
pub static ENGINE: Engine = Engine {
    kind: KIND,
    endpoints: &[ENDPOINTS],
    otherwise: &OTHER,
    names: Some(Table::Secrets),
    attributes: Some(attributes_at),
    provider: Some(provider::of),
    imports: &[import::SECRET],
    ..Engine::SECRETS
};

const READ: Endpoint =
    Endpoint { told: Told::secret(EventKind::MetadataRead, "read_metadata", "kv2"), ..Endpoint::READ };
const LIST: Endpoint = Endpoint {
    verbs: &[Operation::List, Operation::Scan],
    told: Told::secret(EventKind::Listed, "list", "kv2"),
    ..Endpoint::READ
};
const WRITE: Endpoint =
    Endpoint { told: Told::secret(EventKind::MetadataChanged, "write_metadata", "kv2"), ..Endpoint::WRITE };

const fn told(kind: EventKind, action: &'static str) -> Told {
    Told::secret(kind, action, "kv2")
}

const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "kv2.data.read",
        at: "data/**",
        told: told(EventKind::SecretPermit, "read"),
        act: Act::Now(read),
        ..READ
    },
    Endpoint {
        name: "kv2.data.write",
        at: "data/**",
        told: told(EventKind::VersionCreated, "write"),
        exists: Some(exists),
        act: Act::Later(|context, path| Box::pin(write_data(context, path))),
        ..WRITE
    },
    Endpoint {
        name: "kv2.data.patch",
        at: "data/**",
        verbs: &[Operation::Patch],
        told: told(EventKind::VersionCreated, "write"),
        act: Act::Later(|context, path| Box::pin(patch_data(context, path))),
        ..WRITE
    },
    Endpoint {
        name: "kv2.data.delete",
        at: "data/**",
        verbs: &[Operation::Delete],
        told: told(EventKind::SecretDeleted, "delete"),
        act: Act::Later(|context, path| Box::pin(delete_current(context, path))),
        ..WRITE
    },
    Endpoint { name: "kv2.metadata.read", at: "metadata/**", act: Act::Now(read_metadata), ..READ },
    Endpoint { name: "kv2.metadata.list", at: "metadata/**", act: Act::Now(list::names), ..LIST },
    Endpoint {
        name: "kv2.metadata.write",
        at: "metadata/**",
        exists: Some(exists),
        act: Act::Later(|context, path| Box::pin(change_metadata(context, path, Verb::Write))),
        ..WRITE
    },
    Endpoint {
        name: "kv2.metadata.patch",
        at: "metadata/**",
        verbs: &[Operation::Patch],
        act: Act::Later(|context, path| Box::pin(change_metadata(context, path, Verb::Patch))),
        ..WRITE
    },
    Endpoint {
        name: "kv2.metadata.delete",
        at: "metadata/**",
        verbs: &[Operation::Delete],
        told: told(EventKind::VersionDestroyed, "destroy"),
        act: Act::Later(|context, path| Box::pin(delete_metadata(context, path))),
        ..WRITE
    },
    Endpoint { name: "kv2.detailed-metadata.list", at: "detailed-metadata/**", act: Act::Now(list::detailed), ..LIST },
    Endpoint {
        name: "kv2.subkeys.read",
        at: "subkeys/**",
        told: told(EventKind::SecretPermit, "read"),
        act: Act::Now(read_subkeys),
        ..READ
    },
    Endpoint {
        name: "kv2.delete",
        at: "delete/**",
        told: told(EventKind::SecretDeleted, "delete"),
        act: Act::Later(|context, path| Box::pin(versions(context, Family::Delete, path))),
        ..WRITE
    },
    Endpoint {
        name: "kv2.undelete",
        at: "undelete/**",
        told: told(EventKind::SecretUndeleted, "undelete"),
        act: Act::Later(|context, path| Box::pin(versions(context, Family::Undelete, path))),
        ..WRITE
    },
    Endpoint {
        name: "kv2.destroy",
        at: "destroy/**",
        told: told(EventKind::VersionDestroyed, "destroy"),
        act: Act::Later(|context, path| Box::pin(versions(context, Family::Destroy, path))),
        ..WRITE
    },
    Endpoint { name: "kv2.aliases.read", at: "aliases/**", act: Act::Now(aliases::show), ..READ },
    Endpoint {
        name: "kv2.aliases.write",
        at: "aliases/**",
        told: told(EventKind::AliasMoved, "promote"),
        act: Act::Later(|context, path| Box::pin(aliases::set(context, path))),
        ..WRITE
    },
    Endpoint { name: "kv2.config.read", at: "config", act: Act::Now(show_config), ..READ },
    Endpoint {
        name: "kv2.config.write",
        at: "config",
        told: told(EventKind::SysConfig, "administer"),
        act: Act::Later(|context, _| Box::pin(change_config(context))),
        ..WRITE
    },
];

pub(in crate::engines) const OTHER: Endpoint = Endpoint {
    name: "kv2.other",
    at: "**",
    verbs: &[],
    act: Act::Now(|context, path| Ok(fallback(path, context.request.operation))),
    ..READ
};

/// What is done to versions by their numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Family {
    Destroy,
    Delete,
    Undelete,
}

/// What every family but `config` takes from the path.
const PATH: Field = Field::captured("path");
/// Which version is read, by a name of our own.
const ALIAS: Field = Field::text("alias");
pub(in crate::engines) const DATA: [Field; 4] =
    [PATH, Field::int("version"), Field::map("options"), Field::map("data")];
pub(in crate::engines) const DATA_READ: [Field; 5] =
    [PATH, Field::int("version"), Field::map("options"), Field::map("data"), ALIAS];
pub(in crate::engines) const SUBKEYS: [Field; 4] = [PATH, Field::int("version"), Field::int("depth"), ALIAS];
pub(in crate::engines) const VERSIONS: [Field; 2] = [PATH, Field::ints("versions")];
pub(in crate::engines) const METADATA: [Field; 9] = [
    PATH,
    Field::bool("cas_required"),
    Field::bool("metadata_cas_required"),
    Field::int("max_versions"),
    Field::duration("delete_version_after"),
    Field::map("custom_metadata"),
    Field::int("metadata_cas"),
    Field::text("after"),
    Field::limit("limit"),
];
/// Whether the answer says who destroyed a version, which no other server does.
const DESTROYED_BY: Field = Field::bool("destroyed_by");
const METADATA_READ: [Field; 10] = {
    let [a, b, c, d, e, f, g, h, i] = METADATA;
    [a, b, c, d, e, f, g, h, i, DESTROYED_BY]
};
const DETAILED_METADATA: [Field; 3] = [PATH, Field::text("after"), Field::limit("limit")];
pub(in crate::engines) const CONFIG: [Field; 4] = [
    Field::int("max_versions"),
    Field::bool("cas_required"),
    Field::bool("metadata_cas_required"),
    Field::signed_duration("delete_version_after"),
];

/// Whether there is a secret at a path.
fn exists(worker: &Worker, _: &Session, mount: &Mount, path: &str) -> Result<bool, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let key = secrets(mount).key(&keys, path);
    Ok(worker.reader().row(Table::Secrets, &key).map_err(storage)?.is_some())
}

/// The names of the secrets of a mount.
pub fn secrets(mount: &Mount) -> Tree {
    tree_of(mount.id)
}

/// The same by the mount's id.
pub const fn tree_of(mount: Id) -> Tree {
    Tree { mount, leaves: Table::Secrets }
}

/// What every path outside of the families gets, by every verb: 404 with a hint.
fn fallback(rest: &str, operation: Operation) -> Answer {
    let hint = match rest {
        "metadata" | "data" | "delete" | "undelete" | "destroy" => {
            "Non-listing operations on the root of a K/V v2 mount are not supported.".to_owned()
        }
        _ => {
            let verb = match operation {
                Operation::Patch => "patch",
                Operation::Read => "get",
                Operation::List => "list",
                Operation::Scan => "scan",
                Operation::Delete => "delete",
                _ => "put",
            };
            format!(
                "Invalid path for a versioned K/V secrets engine. See the API docs for the appropriate API endpoints to use. \
                 If using the OpenBao CLI, use 'bao kv {verb}' for this operation."
            )
        }
    };
    let mut answer = Answer::raw(404, b"null".to_vec());
    if let Form::Envelope(envelope) = &mut answer.form {
        envelope.data = None;
        envelope.warnings.push(hint);
    }
    answer
}

/// A path that can hold a secret. Empty: nothing is there. Not canonical: no such path.
pub(in crate::engines) fn key_path(context: &Context<'_>, path: &str) -> Result<Option<Answer>, Refusal> {
    if path.is_empty() {
        return Err(Refusal::Absent);
    }
    Ok(canonical(path).is_err().then(|| fallback("", context.request.operation)))
}

/// The record at a path, as the database has it, with its current value's blob.
pub(crate) struct Found<'a> {
    /// The record.
    pub(crate) record: SecretRecord,
    head: Option<u64>,
    blob: Option<keyward_model::VersionBlob>,
    /// Sees the state in which it was found, until a reader is asked for again.
    state: &'a Reader,
}

/// Finds the record at a path of the mount that answers, without who changed it.
///
/// # Errors
/// The row cannot be read or does not open.
pub(crate) fn find<'a>(context: &'a Context<'_>, keys: &Keyring, path: &str) -> Result<Option<Found<'a>>, Refusal> {
    find_in(context.worker, context.mount()?, keys, path, SecretRecord::decode_unattributed)
}

/// The same with who changed it.
///
/// # Errors
/// As [`find`].
pub(crate) fn find_attributed<'a>(
    context: &'a Context<'_>,
    keys: &Keyring,
    path: &str,
) -> Result<Option<Found<'a>>, Refusal> {
    find_in(context.worker, context.mount()?, keys, path, SecretRecord::decode)
}

/// The same at a path of any mount.
///
/// # Errors
/// As [`find`].
pub(crate) fn find_in<'a>(
    worker: &'a Worker,
    mount: &Mount,
    keys: &Keyring,
    path: &str,
    decode: fn(&[u8]) -> Result<SecretRecord, RecordError>,
) -> Result<Option<Found<'a>>, Refusal> {
    let key = secrets(mount).key(keys, path);
    let state = worker.reader();
    let Some((row, blob)) = state.secret(&key).map_err(storage)? else {
        return Ok(None);
    };
    let opened = open(keys, Table::Secrets, &row)?;
    let record = decode(opened.body.expose()).map_err(damaged)?;
    Ok(Some(Found { record, head: opened.head, blob, state }))
}

/// Opens a record.
///
/// # Errors
/// Impossible data.
pub fn decode(opened: &Opened) -> Result<SecretRecord, Refusal> {
    SecretRecord::decode(opened.body.expose()).map_err(damaged)
}

fn damaged(error: RecordError) -> Refusal {
    Refusal::internal(error.to_string())
}

/// The value of a version that may be read.
///
/// # Errors
/// A guard refuses every read of the secret; the blob cannot be read or does not open.
pub(crate) fn value_of(keys: &Keyring, found: &Found<'_>, version: &Version) -> Result<SecretBytes, Refusal> {
    attributes::check_readable(&found.record)?;
    let fetched;
    let blob = if found.head == Some(version.blob) {
        found.blob.as_ref()
    } else {
        // WHY: not of a newer state, which may have let go of it meanwhile.
        fetched = found.state.version(version.blob).map_err(storage)?;
        fetched.as_ref()
    };
    let blob = blob.ok_or_else(|| Refusal::internal(format!("version {} has no blob", version.number)))?;
    let stored = keys.open_version(found.record.id, version.number, &blob.wrapped, &blob.payload).map_err(integrity)?;
    Ok(from_stored(stored))
}

/// The version that the query names: `alias` or `version`, else the current one.
fn selector<'a>(context: &'a Context<'_>, alias: &'a mut String) -> Result<Selector<'a>, Refusal> {
    let number = context.params.int("version")?.unwrap_or(0);
    if let Some(name) = context.params.string("alias")?.filter(|name| !name.is_empty()) {
        if number > 0 {
            return Err(Refusal::malformed("`version` and `alias` name two versions: give one of them"));
        }
        *alias = name.into_owned();
        context.note(|facts| facts.alias = Some(alias.clone()));
        return Ok(Selector::Alias(alias));
    }
    Ok(match u64::try_from(number) {
        Ok(number) if number > 0 => Selector::Version(number),
        _ => Selector::Current,
    })
}

fn read(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    context.params.check(&DATA_READ)?;
    let mut alias = String::new();
    let selector = selector(context, &mut alias)?;
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let keys = context.keys()?;
    let found = find(context, &keys, path)?.ok_or(Refusal::Absent)?;
    let record = &found.record;
    let answer = match record.resolve(selector, context.worker.app.barrier.judged_at()) {
        Resolution::Live(version) => {
            context.note(|facts| facts.version = Some(version.number));
            let value = value_of(&keys, &found, version)?;
            let mut out = Vec::with_capacity(value.expose().len() + 192);
            render::read(&mut out, Some(value.expose()), version, record);
            Answer::json(out)
        }
        Resolution::Deleted(version) | Resolution::Destroyed(version) => {
            context.note(|facts| facts.version = Some(version.number));
            let mut out = Vec::with_capacity(192);
            render::read(&mut out, None, version, record);
            Answer::raw(404, out)
        }
        Resolution::Disabled | Resolution::Absent => return Err(Refusal::Absent),
    };
    Ok(context.with_parameter_warnings(answer, &DATA_READ))
}

fn read_subkeys(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    context.params.check(&SUBKEYS)?;
    let mut alias = String::new();
    let selector = selector(context, &mut alias)?;
    let depth = context.params.int("depth")?.unwrap_or(0);
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let keys = context.keys()?;
    let found = find(context, &keys, path)?.ok_or(Refusal::Absent)?;
    let mut out = Vec::new();
    let answer = match found.record.resolve(selector, context.worker.app.barrier.judged_at()) {
        Resolution::Live(version) => {
            let value = value_of(&keys, &found, version)?;
            let tree = subkeys::of(value.expose(), depth).map_err(|error| Refusal::internal(error.to_string()))?;
            render::subkeys(&mut out, Some(&tree), version, &found.record);
            Answer::json(out)
        }
        Resolution::Deleted(version) | Resolution::Destroyed(version) => {
            render::subkeys(&mut out, None, version, &found.record);
            Answer::raw(404, out)
        }
        Resolution::Disabled | Resolution::Absent => return Err(Refusal::Absent),
    };
    Ok(context.with_parameter_warnings(answer, &SUBKEYS))
}

fn read_metadata(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    context.params.check(&METADATA_READ)?;
    let destroyers = context.params.bool("destroyed_by")?.unwrap_or_default();
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let keys = context.keys()?;
    let found = find_attributed(context, &keys, path)?.ok_or(Refusal::Absent)?;
    let mut out = Vec::with_capacity(512);
    render::metadata(&mut out, &found.record, if destroyers { Detail::Destroyers } else { Detail::Usual });
    Ok(context.with_parameter_warnings(Answer::json(out), &METADATA_READ))
}

/// The value that is to be written.
pub(in crate::engines) fn data_of<'a>(context: &'a Context<'_>) -> Result<Cow<'a, str>, Refusal> {
    context.params.check(&DATA)?;
    context.params.map("data")?.ok_or_else(|| Refusal::malformed("no data provided"))
}

/// The version that a write expects.
pub(in crate::engines) fn cas_of(context: &Context<'_>) -> Result<Option<i64>, Refusal> {
    let options = context.params.map("options")?;
    Ok(options.map(|options| cas_parameter(Raw::trusted(&options))).transpose()?.flatten())
}

fn written(context: &Context<'_>, record: &SecretRecord, number: u64) -> Answer {
    context.with_parameter_warnings(shown(record, number), &DATA)
}

async fn write_data(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    let (data, cas) = (data_of(context)?, cas_of(context)?);
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let value = to_stored(data.as_bytes());
    let secret = SecretAt::of(context.mount()?, path, Caller::of(context)?);
    context
        .write_answer(
            |draft| {
                let added = secret.write(draft, cas, value.expose())?;
                context.note(|facts| facts.version = Some(added.1));
                Ok(added)
            },
            |(record, number)| Ok(written(context, &record, number)),
        )
        .await
}

/// The answer to a write: the metadata of its version.
fn shown(record: &SecretRecord, number: u64) -> Answer {
    let mut out = Vec::with_capacity(160);
    if let Some(version) = record.version(number) {
        render::version(&mut out, version, record);
    }
    Answer::json(out)
}

async fn patch_data(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    let (data, cas) = (data_of(context)?, cas_of(context));
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let secret = SecretAt::of(context.mount()?, path, Caller::of(context)?);
    let patch = |draft: &mut Draft<'_>| {
        let patched = secret.patch(draft, &cas, data.as_bytes())?;
        if let Patched::Written(_, number) = &patched {
            context.note(|facts| facts.version = Some(*number));
        }
        Ok(patched)
    };
    let render = |patched| match patched {
        Patched::Written(record, number) => Ok(written(context, &record, number)),
        Patched::Missing => Err(Refusal::AbsentSilent),
        Patched::Removed(out) => Ok(Answer::raw(404, out)),
    };
    context.write_answer(patch, render).await
}

async fn delete_current(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    context.params.check(&DATA)?;
    if path.is_empty() {
        return Ok(Answer::no_content());
    }
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let secret = SecretAt::of(context.mount()?, path, Caller::of(context)?);
    let delete = |draft: &mut Draft<'_>| {
        let version = secret.delete_current(draft)?;
        context.note(|facts| facts.version = version);
        Ok(())
    };
    context.write_answer(delete, |()| Ok(Answer::no_content())).await
}

async fn versions(context: &Context<'_>, family: Family, path: &str) -> Result<Answer, Refusal> {
    context.params.check(&VERSIONS)?;
    let numbers = context.params.ints("versions")?.unwrap_or_default();
    if numbers.is_empty() {
        let text = if family == Family::Destroy { "no version number provided" } else { "No version number provided" };
        return Err(Refusal::malformed(text));
    }
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    if let [number] = *numbers {
        context.note(|facts| facts.version = u64::try_from(number).ok());
    }
    let secret = SecretAt::of(context.mount()?, path, Caller::of(context)?);
    let change = |draft: &mut Draft<'_>| match family {
        Family::Delete => secret.delete(draft, &numbers),
        Family::Undelete => secret.undelete(draft, &numbers),
        Family::Destroy => secret.destroy(draft, &numbers),
    };
    context.write_answer(change, |()| Ok(Answer::no_content())).await
}

async fn change_metadata(context: &Context<'_>, path: &str, verb: Verb) -> Result<Answer, Refusal> {
    context.params.check(&METADATA)?;
    let change = MetadataChange::from_params(context.params, verb)?;
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let secret = SecretAt::of(context.mount()?, path, Caller::of(context)?);
    let warned = || {
        let answer = Answer::warned(change.warnings(&secret.config).into_iter().map(str::to_owned).collect());
        context.with_parameter_warnings(answer, &METADATA)
    };
    if change.is_empty() {
        return Ok(warned());
    }
    context
        .write_answer(
            |draft| secret.describe(draft, &change, verb),
            |found| if found { Ok(warned()) } else { Err(Refusal::AbsentSilent) },
        )
        .await
}

async fn delete_metadata(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    context.params.check(&METADATA)?;
    if path.is_empty() {
        return Ok(Answer::no_content());
    }
    if let Some(answer) = key_path(context, path)? {
        return Ok(answer);
    }
    let secret = SecretAt::of(context.mount()?, path, Caller::of(context)?);
    context.write_answer(|draft| secret.remove(draft), |()| Ok(Answer::no_content())).await
}

fn show_config(context: &Context<'_>, _: &str) -> Result<Answer, Refusal> {
    context.params.check(&CONFIG)?;
    let mut out = Vec::new();
    render::config(&mut out, &context.mount()?.kv.unwrap_or_default());
    Ok(context.with_parameter_warnings(Answer::json(out), &CONFIG))
}

async fn change_config(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.params.check(&CONFIG)?;
    let change = ConfigChange::from_params(context.params)?;
    let id = context.mount()?.id;
    context
        .write_answer(
            |draft| {
                let Some(opened) = draft.get(Table::Mounts, &mounts::key_of(id))? else { return Err(Refusal::Absent) };
                let mut mount = mounts::decode(opened.body.expose())?;
                let before = mount.kv;
                mount.kv = Some(before.unwrap_or_default().with(change));
                if mount.kv == before { Ok(()) } else { mounts::put(draft, &mount) }
            },
            |()| Ok(Answer::no_content()),
        )
        .await
}

impl From<KvError> for Refusal {
    fn from(error: KvError) -> Self {
        match error {
            KvError::CasMismatch => Fault::CasMismatch.into(),
            KvError::CasRequired => Fault::Invalid(error.to_string().into()).into(),
            other => Self::malformed(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
