//! The rows and endpoints that issuers, trust domains and workloads have in common.

use keyward_api::envelope::{KeyList, ListQuery};
use keyward_api::route::Route;
use keyward_approvals::administration::{Administrator, Target};
use keyward_core::error::Refusal;
use keyward_core::identity::external::Ids;
use keyward_core::identity::lease_orders::{self, Selector};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::pipeline::{author, listing};
use keyward_core::runtime::worker::Worker;
use keyward_crypto::Keyring;
use keyward_model::{Id, Table};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::{Columns, Draft, Opened};
use keyward_wire::response::ApiResponse;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::{KeySource, Location};
use crate::membership;
use crate::text::{self, quoted};

/// Settings that an administrator writes under a name. They are stored with the names of their parameters.
pub(super) trait Entry: Default + Serialize + DeserializeOwned + 'static {
    /// The response to a read.
    type Description: Serialize + 'static;
    /// The request of a write.
    type Change: DeserializeOwned + 'static;

    /// The prefix of the row keys in [`Table::Tenants`].
    const PREFIX: &'static [u8];
    /// The name in messages and audit records.
    const NOUN: &'static str;
    /// The most entries of a tenant.
    const COUNT_MAX: usize;
    /// The largest row.
    const BYTES_MAX: usize;
    const LIST: &'static Route<ListQuery, KeyList>;
    const GET: &'static Route<(), Self::Description, 1>;
    const WRITE: &'static Route<Self::Change, (), 1>;
    const DELETE: &'static Route<(), (), 1>;

    /// Applies a change, and checks the result.
    fn update(&mut self, context: &Context<'_>, name: &str, change: Self::Change) -> Result<(), Refusal>;

    fn describe(self) -> Self::Description;

    /// The text by which a credential selects it. No two entries have the same, and it never changes.
    fn selector(&self, name: &str) -> String;

    /// The issuer of its credentials, as in [`Ids`].
    fn issuer(&self, name: &str) -> String {
        self.selector(name)
    }

    /// The id that the leases of its credentials have.
    fn id(&self, keyring: &Keyring, name: &str) -> Id {
        Ids::of_issuer(keyring, &self.issuer(name))
    }

    /// What it gives to its callers, for [`membership::gate_grants`].
    fn grants(&self) -> Vec<String> {
        Vec::new()
    }

    /// The source of its keys, if it has any.
    fn location(&self) -> Option<Location> {
        None
    }
}

/// The row of an entry.
#[derive(Serialize, Deserialize)]
pub(super) struct Named<T> {
    pub(super) name: String,
    pub(super) settings: T,
}

/// The endpoints that list, read, write and delete entries.
pub(super) const fn endpoints<T: Entry>(names: [&'static str; 4]) -> [Endpoint; 4] {
    let reads = Endpoint { audit: AuditSpec::system(T::NOUN), ..Endpoint::READ };
    let writes = Endpoint { audit: AuditSpec::config(T::NOUN), ..Endpoint::WRITE };
    [
        Endpoint { name: names[0], handler: Handler::Sync(|context, _| list::<T>(context)), ..reads.serving(T::LIST) },
        Endpoint { name: names[1], handler: Handler::Sync(read::<T>), ..reads.serving(T::GET) },
        Endpoint {
            name: names[2],
            effect: Effect::Widens(Safeguard::Membership),
            handler: Handler::Async(|context, name| Box::pin(write::<T>(context, name))),
            ..writes.serving(T::WRITE)
        },
        Endpoint {
            name: names[3],
            effect: Effect::Neutral,
            handler: Handler::Async(|context, name| Box::pin(delete::<T>(context, name))),
            ..writes.serving(T::DELETE)
        },
    ]
}

/// Replaces a setting, if the request gives it.
pub(super) fn replace<T>(setting: &mut T, given: Option<T>) {
    if let Some(value) = given {
        *setting = value;
    }
}

/// All entries of a kind.
pub(super) fn all<T: Entry>(worker: &Worker) -> Result<Vec<Named<T>>, Refusal> {
    let keys = worker.app.barrier.keyring()?;
    let rows = worker.reader().children(Table::Tenants, T::PREFIX, None, T::COUNT_MAX).map_err(storage)?;
    rows.iter().map(|row| decode(&open(&keys, Table::Tenants, row)?)).collect()
}

/// The entry with this name.
pub(super) fn find<T: Entry>(worker: &Worker, name: &str) -> Result<Option<T>, Refusal> {
    let barrier = &worker.app.barrier;
    let row = barrier.read(worker.reader(), Table::Tenants, &key::<T>(&*barrier.keyring()?, name))?;
    row.map(|row| Ok(decode::<T>(&row)?.settings)).transpose()
}

/// Checks that the caller has `sudo`. Whoever can name an issuer can hand out any policy.
pub(super) fn require_sudo(context: &Context<'_>) -> Result<(), Refusal> {
    if context.permit.sudo() { Ok(()) } else { Err(Refusal::Denied) }
}

fn list<T: Entry>(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mut names: Vec<String> = all::<T>(context.worker)?.into_iter().map(|entry| entry.name).collect();
    names.sort_unstable();
    listing::response(context, names)
}

fn read<T: Entry>(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    respond(T::GET, &find::<T>(context.worker, name)?.ok_or(Refusal::Absent)?.describe())
}

async fn write<T: Entry>(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let change = context.input(T::WRITE)?;
    require_sudo(context)?;
    text::check_name(name)?;

    let app = &context.worker.app;
    let key = key::<T>(&*context.keys()?, name);
    let before = app.barrier.read(context.reader(), Table::Tenants, &key)?;
    let mut settings = before.as_ref().map(decode::<T>).transpose()?.map(|row| row.settings).unwrap_or_default();
    let selector = settings.selector(name);
    let location = settings.location();
    let old_grants = settings.grants();
    settings.update(context, name, change)?;

    // Credentials select the entry by this text, and their leases would not follow a change.
    if before.is_some() && settings.selector(name) != selector {
        let noun = T::NOUN;
        let selector = quoted(&selector);
        return Err(Refusal::malformed(format!("this {noun} is for {selector}: delete it, or choose another name")));
    }

    let entry = Named { name: name.to_owned(), settings };
    let body = serde_json::to_vec(&entry).map_err(Refusal::internal)?;
    if body.len() > T::BYTES_MAX {
        return Err(Refusal::malformed(format!("the settings are longer than {} bytes", T::BYTES_MAX)));
    }

    // Only a new source is fetched, so that rights can be withdrawn while the issuer is down.
    if let Some(new) = entry.settings.location().filter(|new| before.is_none() || Some(new) != location.as_ref()) {
        KeySource::new(app, new).check().await.map_err(Refusal::malformed)?;
    }

    let administrator = Administrator::of(context)?;
    let decide = |draft: &mut Draft<'_>| {
        // The new settings were made from the row as it was before the fetch, and must not undo a later change.
        let current = draft.get(Table::Tenants, &key)?;
        let [current, before] = [&current, &before].map(|row| row.as_ref().map(|row| row.body.expose().as_slice()));
        if current == Some(body.as_slice()) {
            return Ok(());
        }
        if current != before {
            return Err(Refusal::unavailable("another request has changed these settings; try again"));
        }

        if current.is_none() {
            check_room(draft, &entry)?;
        }
        membership::gate_grants(context, draft, &old_grants, &entry.settings.grants())?;

        // Whoever chooses the keys can sign credentials for all its callers.
        let has_other_keys = current.is_some() && entry.settings.location() != location;
        let needs_approval = has_other_keys && membership::logins::holds_logins(context, &administrator, draft)?;
        if needs_approval {
            let mut gains = membership::Gains::default();
            gains.add(format!("change the keys that `{}` trusts", context.request.path));
            gains.show_parameters(context, &["jwks_url", "bundle_url"])?;
            gains.bind(&body);
            gains.gate(context, draft)?;
        }

        draft.put(Table::Tenants, &key, Columns::default(), &body)?;

        // An approver has seen the change, so it needs no identity note.
        if needs_approval {
            return Ok(());
        }
        let target = Target::Mount(Ids::of_issuer(draft.keyring(), &entry.settings.issuer(name)));
        administrator.note(draft, target, format_args!("changed `{}`", context.request.path))
    };
    context.write_no_content(decide).await
}

/// Checks that there is room for a new entry, and that no other has its selector.
fn check_room<T: Entry>(draft: &mut Draft<'_>, new: &Named<T>) -> Result<(), Refusal> {
    let noun = T::NOUN;
    let selector = new.settings.selector(&new.name);
    let keys = draft.keys_below(Table::Tenants, T::PREFIX, None, T::COUNT_MAX)?;
    if keys.len() >= T::COUNT_MAX {
        return Err(Refusal::malformed(format!("there are {} {noun}s: delete one first", T::COUNT_MAX)));
    }

    for key in keys {
        let other = draft.get(Table::Tenants, &key)?.as_ref().map(decode::<T>).transpose()?;
        if let Some(Named { name, .. }) = other.filter(|other| other.settings.selector(&other.name) == selector) {
            return Err(Refusal::malformed(format!("the {noun} \"{name}\" is already for {}", quoted(&selector))));
        }
    }

    Ok(())
}

async fn delete<T: Entry>(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    require_sudo(context)?;

    // Another spelling would find nothing, and report that as success.
    text::check_name(name)?;

    let key = key::<T>(&*context.keys()?, name);
    let decide = |draft: &mut Draft<'_>| {
        let Some(row) = draft.get(Table::Tenants, &key)? else { return Ok(()) };
        let id = decode::<T>(&row)?.settings.id(draft.keyring(), name);
        draft.remove(Table::Tenants, &key)?;
        author::note_removal(draft, id)?;
        lease_orders::revoke_selected(draft, Selector::External(id))
    };
    context.write_no_content(decide).await
}

/// Row keys are stored in clear, so they hold a keyed hash of the name.
fn key<T: Entry>(keyring: &Keyring, name: &str) -> Vec<u8> {
    [T::PREFIX, &keyring.accessor_hash(&[T::PREFIX, name.as_bytes()].concat())].concat()
}

fn decode<T: Entry>(row: &Opened) -> Result<Named<T>, Refusal> {
    serde_json::from_slice(row.body.expose()).map_err(|error| Refusal::damaged(T::NOUN, error))
}
