//! Rows and endpoints that auth methods share: one configuration, and folders of named entries.

mod trust;

use std::sync::Arc;

use keyward_api::error::Code;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_approvals::administration::Administrator;
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Engine, Guard, Handler, Safeguard};
use keyward_core::pipeline::login::{
    Account, Accounts, NAME_BYTES_MAX, Settings, canonical_name, causes, is_valid_name, settings,
};
use keyward_core::pipeline::{author, listing};
use keyward_core::rows::folder::{self, Folder, tree};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::LoginForm;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed::{self, Parsed};
use keyward_model::event::EventKind;
use keyward_model::{Id, Table};
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::duration::format_seconds;
use keyward_wire::fields::{Field, Params};
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub(super) use self::trust::put_trust;
use crate::logins::{delete_account, meta};
use crate::mfa::Placement;

/// Path of a mount's configuration row.
pub(super) const CONFIG: &str = "config";
/// The error for a client that is not allowed to log in.
pub(super) const DENIED: Refusal = Refusal::Forbidden(Message::new("permission denied"));

/// Legacy aliases of the token settings that all auth methods now share.
const LEGACY_NAMES: &[&str] = &["policies", "ttl", "max_ttl", "period", "num_uses", "bound_cidrs"];
/// The parameters that all roles have.
pub(super) const ROLE_FIELDS: &[Field] = &[
    Field::captured("name"),
    Field::group(settings::FIELDS),
    Field::texts("policies"),
    Field::duration("ttl"),
    Field::duration("max_ttl"),
    Field::duration("period"),
    Field::int("num_uses"),
    Field::texts("bound_cidrs"),
];

/// An entry with its name.
pub(super) type Named<T> = (String, Arc<Parsed<T>>);

/// An item that administrators write, read, list and delete by name.
pub(super) trait Entry: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The folder name, in both API paths and storage.
    const FOLDER: &'static str;
    /// The key of a token's metadata that names it; `None` if it issues no tokens.
    const METADATA_KEY: Option<&'static str> = Some("role");
    /// The parameters of a write.
    const PARAMETERS: &'static [Field];
    /// Applies the given parameters and returns the warnings that Vault has, too.
    fn update(&mut self, params: &Params<'_>, mount: &Mount, name: &str) -> Result<Vec<String>, Refusal>;
    /// Returns the warnings that Vault lacks, which leave the status of a write as it is.
    fn own_warnings(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns the known harm of storing it, for [`refuse_if_guarded`].
    fn harm(&self, _: &mut Draft<'_>, _mount: Id, _name: &str) -> Result<Option<String>, Refusal> {
        Ok(None)
    }
    /// Returns the rights that it newly gives to callers whom it does not name. Unlike [`Self::harm`], this may be
    /// meant, so it stops only a guarded write, and no login.
    fn exposure(&self, _before: Option<&Self>, _name: &str) -> Option<Finding> {
        None
    }
    /// Returns its settings that give a login its entity and its groups, if it has such.
    fn placement(&self) -> Option<Placement> {
        None
    }
    /// Returns the data of a read response.
    fn to_response(&self) -> Value;
    /// Returns the error for reading or deleting a missing entry, or `None` for the default behaviour.
    fn missing(_name: &str) -> Option<Refusal> {
        None
    }
}

/// An entry that issues tokens.
pub(super) trait TokenRole: Entry {
    /// Returns the cluster that the mount's tokens come from.
    fn source_cluster(_: &Worker, _: &Mount) -> Result<Option<String>, Refusal> {
        Ok(None)
    }
    /// Returns the alias that all its callers share; empty if each has its own.
    fn alias(&self, _: &Worker, _: &Mount) -> Result<String, Refusal> {
        Ok(String::new())
    }

    /// Returns the settings of its tokens.
    fn token(&self) -> &Settings;

    /// Returns why it would now refuse the caller who got `token`.
    fn obstacle(&self, worker: &Worker, mount: &Mount, token: &Token) -> Result<Option<&'static str>, Refusal>;

    /// Returns the form of its logins.
    fn form(&self) -> LoginForm {
        LoginForm::Machine
    }
}

/// Template for an auth method with roles of type `T`, without name and endpoints. Lockout is off, since signatures
/// cannot be guessed.
pub(super) const fn method<T: TokenRole>() -> Engine {
    Engine {
        excludes_path: Some(|path, _| {
            path.split_once('/').is_some_and(|(_, name)| !name.is_empty() && !is_valid_name(name))
        }),
        renew: Some(renew::<T>),
        accounts: Some(Accounts {
            noun: "role",
            metadata_key: T::METADATA_KEY,
            names: names::<T>,
            find: holder::<T>,
            aliases: |_, _, _| Ok(Vec::new()),
            role_of_alias: |_, _, _| Ok(None),
            obstacle: Some(obstacle::<T>),
        }),
        supports_lockout: false,
        ..Engine::AUTH
    }
}

/// An endpoint that reads an `object` of a method.
pub(super) const fn reads(method: &'static str, object: &'static str) -> Endpoint {
    Endpoint { audit: AuditSpec { engine: method, ..AuditSpec::system(object) }, ..Endpoint::READ }
}

/// An endpoint that changes an `object` of a method.
pub(super) const fn writes(method: &'static str, object: &'static str) -> Endpoint {
    Endpoint { audit: AuditSpec { engine: method, ..AuditSpec::config(object) }, ..Endpoint::WRITE }
}

/// The login endpoint of an auth method.
pub(super) const fn login_endpoint(method: &'static str) -> Endpoint {
    Endpoint {
        pattern: "login",
        effect: Effect::Neutral,
        family: Some(RouteFamily::Login),
        guard: Guard::Login,
        audit: AuditSpec::new(EventKind::AuthSuccess, "login", method),
        ..Endpoint::WRITE
    }
}

/// The endpoints of a folder. `at` is `<folder>/*`; `names` are those of the folder itself, list, read, write and delete.
pub(super) const fn endpoints<T: Entry>(
    method: &'static str,
    object: &'static str,
    at: &'static str,
    names: [&'static str; 5],
) -> [Endpoint; 5] {
    let reads = reads(method, object);
    let writes = writes(method, object);
    let folder = at.split_at(at.len() - 1).0;

    [
        Endpoint { name: names[0], pattern: T::FOLDER, verbs: &[], ..reads },
        Endpoint {
            name: names[1],
            fields: &listing::FIELDS,
            pattern: folder,
            verbs: &[Operation::List],
            handler: Handler::Sync(list::<T>),
            ..reads
        },
        Endpoint { name: names[2], pattern: at, handler: Handler::Sync(read::<T>), ..reads },
        Endpoint {
            name: names[3],
            fields: T::PARAMETERS,
            effect: Effect::Widens(if T::METADATA_KEY.is_some() { Safeguard::Membership } else { Safeguard::Policy }),
            pattern: at,
            existence_check: Some(|worker, _, mount, name| Ok(find::<T>(worker, mount, name)?.is_some())),
            handler: Handler::Async(|context, name| Box::pin(write::<T>(context, name, None))),
            ..writes
        },
        Endpoint {
            name: names[4],
            // A revocation list is an entry, too.
            effect: Effect::Widens(Safeguard::Policy),
            pattern: at,
            verbs: &[Operation::Delete],
            handler: Handler::Async(|context, name| Box::pin(delete::<T>(context, name))),
            ..writes
        },
    ]
}

/// Returns the configuration of the request's mount.
pub(super) fn config<T: DeserializeOwned + Send + Sync + 'static>(
    context: &Context<'_>,
) -> Result<Option<Arc<Parsed<T>>>, Refusal> {
    parsed::load(context.worker, context.mount()?.id, CONFIG)
}

/// An entry by its name, in any letter case.
pub(super) fn find<T: Entry>(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Arc<Parsed<T>>>, Refusal> {
    if is_valid_name(name) { parsed::load(worker, mount.id, &path::<T>(name)) } else { Ok(None) }
}

/// The names in a folder, sorted.
pub(super) fn names<T: Entry>(worker: &Worker, mount: &Mount) -> Result<Vec<String>, Refusal> {
    folder::names(worker, mount.id, T::FOLDER)
}

/// The entries of a folder, sorted by their names.
pub(super) fn all<T: Entry>(worker: &Worker, mount: &Mount) -> Result<Vec<Named<T>>, Refusal> {
    let mut found = Vec::new();
    for name in names::<T>(worker, mount)? {
        found.extend(find(worker, mount, &name)?.map(|entry| (name, entry)));
    }
    Ok(found)
}

/// Reads the row at `path`, including the effects of all earlier commands.
pub(super) fn get<T: DeserializeOwned>(draft: &mut Draft<'_>, mount: Id, path: &str) -> Result<Option<T>, Refusal> {
    Folder::TOP.get(draft, mount, path)
}

/// Writes the row at `path`.
pub(super) fn put(draft: &mut Draft<'_>, mount: Id, path: &str, value: &impl Serialize) -> Result<(), Refusal> {
    Folder::TOP.put(draft, mount, path, value)
}

/// Applies the token parameters of a role and returns warnings.
pub(super) fn update_token(params: &Params<'_>, mount: &Mount, token: &mut Settings) -> Result<Vec<String>, Refusal> {
    let mut warnings = token.update(params, LEGACY_NAMES)?;
    let max_s = mount.max_lease();
    if token.period_s > max_s {
        let [period, max] = [token.period_s, max_s].map(|seconds| quote(&format_seconds(seconds)));
        return Err(Refusal::malformed(format!(
            "'period' of '{period}' is greater than the backend's maximum lease TTL of '{max}'"
        )));
    }

    if token.max_ttl_s > max_s {
        warnings.push("token max ttl is greater than the system or backend mount's maximum TTL value; issued tokens' max TTL value will be truncated".into());
    }
    Ok(warnings)
}

/// Builds a role's read response from its stored fields, which are named after their parameters, and the members of
/// `constant`.
pub(super) fn role_response(role: &impl TokenRole, constant: Value) -> Value {
    let mut rendered = role.token().to_json();
    for part in [json!(role), constant] {
        if let Value::Object(members) = part {
            rendered.extend(members.into_iter().filter(|(name, _)| name != "token"));
        }
    }
    Value::Object(rendered)
}

/// Rejects a login from an address outside `token_bound_cidrs`.
pub(super) fn check_source(context: &Context<'_>, name: &str, token: &Settings) -> Result<(), Refusal> {
    if token.allows_source(context.request.source) {
        return Ok(());
    }
    Err(causes::reject(context, DENIED, &format!("role {}: the address is not in token_bound_cidrs", quote(name))))
}

/// The role that the metadata of a token names under `key`.
pub(super) fn role_of<T: Entry>(draft: &mut Draft<'_>, mount: &Mount, token: &Token, key: &str) -> Result<T, Refusal> {
    let name = meta(token, key).unwrap_or_default();
    let gone = || {
        Refusal::MalformedAs500(Message::coded(
            Code::ROLE_DELETED,
            format!("failed to renew entry: role {name} does not exist during renewal"),
        ))
    };
    get(draft, mount.id, &path::<T>(name))?.ok_or_else(gone)
}

fn renew<T: TokenRole>(
    draft: &mut Draft<'_>,
    mount: &Mount,
    token: &Token,
    _: &Context<'_>,
) -> Result<Settings, Refusal> {
    let role = role_of::<T>(draft, mount, token, "role")?;
    if let Some(harm) = role.harm(draft, mount.id, meta(token, "role").unwrap_or_default())? {
        return Err(crate::logins::not_renewed(&harm));
    }

    let settings = role.token().clone().with_policies_of(token);
    Ok(if token.is_person == Some(true) { settings.for_sign_on(mount) } else { settings })
}

/// Looks up a role for queries about its tokens.
fn holder<T: TokenRole>(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<Account>, Refusal> {
    let source_cluster = T::source_cluster(worker, mount)?;
    let Some(role) = find::<T>(worker, mount, name)? else { return Ok(None) };
    Ok(Some(Account {
        source_cluster,
        form: role.form(),
        alias: role.alias(worker, mount)?,
        metadata: [].into(),
        settings: role.token().clone(),
    }))
}

fn obstacle<T: TokenRole>(
    worker: &Worker,
    mount: &Mount,
    name: &str,
    token: &Token,
) -> Result<Option<&'static str>, Refusal> {
    find::<T>(worker, mount, name)?.map_or(Ok(None), |role| role.obstacle(worker, mount, token))
}

fn list<T: Entry>(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    listing::response(context, names::<T>(context.worker, context.mount()?)?)
}

fn read<T: Entry>(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let entry = find::<T>(context.worker, context.mount()?, &canonical_name(context, name)?)?;
    Ok(ApiResponse::data(&entry.ok_or_else(|| T::missing(name).unwrap_or(Refusal::Absent))?.to_response()))
}

/// Writes an entry. `complete` adds the parts that the parameters only refer to.
pub(super) async fn write<T: Entry>(
    context: &Context<'_>,
    name: &str,
    complete: Option<&dyn Fn(&mut T)>,
) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let name = canonical_name(context, name)?;
    let path = path::<T>(&name);
    let administrator = Administrator::of(context)?;

    let decide = |draft: &mut Draft<'_>| {
        let stored: Option<T> = get(draft, mount, &path)?;
        let placed = stored.as_ref().and_then(T::placement);
        let mut entry = stored.unwrap_or_default();
        let warnings = entry.update(context.params, context.mount()?, &name)?;
        if let Some(complete) = complete {
            complete(&mut entry);
        }

        let harm = entry.harm(draft, mount, &name)?;
        if harm.is_none() && context.request.is_guarded() {
            let before: Option<T> = get(draft, mount, &path)?;
            let findings = Vec::from_iter(entry.exposure(before.as_ref(), &name));
            Refusal::unless_accepted(&context.request.accepted(), findings)?;
        }

        let mut own_warnings = entry.own_warnings();
        own_warnings.extend(refuse_if_guarded(context, Vec::from_iter(harm))?);

        if let Some(placement) = entry.placement()
            && Placement::is_guarded(context, &administrator, draft)?
        {
            let before = match placed {
                Some(placed) => vec![placed],
                // Otherwise a role could be deleted, and written again with other claims.
                None => placements::<T>(context, draft)?,
            };
            placement.gate(context, draft, &before)?;
        }

        put_trust(context, &administrator, draft, &path, &entry)?;
        Ok((warnings, own_warnings))
    };
    context.write_with_response(decide, |(warnings, own)| Ok(ApiResponse::with_warnings(warnings).and_warn(own))).await
}

/// Refuses a guarded request for the harm that it has not accepted. Each of `harms` is a role that admits strangers.
/// Vault's clients get them as warnings, which this returns.
pub(super) fn refuse_if_guarded(context: &Context<'_>, harms: Vec<String>) -> Result<Vec<String>, Refusal> {
    if !context.request.is_guarded() {
        return Ok(harms);
    }

    let findings = harms.into_iter().map(|text| Finding::new(HarmKind::Exposes, text)).collect();
    Refusal::unless_accepted(&context.request.accepted(), findings).map(|()| Vec::new())
}

/// The placements of all entries of the request's mount.
fn placements<T: Entry>(context: &Context<'_>, draft: &mut Draft<'_>) -> Result<Vec<Placement>, Refusal> {
    let mount = context.mount()?;
    let mut placements = Vec::new();
    for name in names::<T>(context.worker, mount)? {
        placements.extend(get::<T>(draft, mount.id, &path::<T>(&name))?.and_then(|entry| entry.placement()));
    }
    Ok(placements)
}

/// Deletes an entry.
async fn delete<T: Entry>(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let tree = tree(context.mount()?.id);
    let path = path::<T>(&canonical_name(context, name)?);
    let decide = |draft: &mut Draft<'_>| {
        let key = tree.key(draft.keyring(), &path);
        if !draft.exists(Table::Entries, &key)? {
            return T::missing(name).map_or(Ok(()), Err);
        }
        if T::METADATA_KEY.is_some() {
            author::note_account_removal(draft, tree.mount, &name.to_ascii_lowercase())?;
        }
        Ok(draft.remove(Table::Entries, &key)?)
    };
    delete_account(context, T::METADATA_KEY, name, &decide).await
}

fn path<T: Entry>(name: &str) -> String {
    let mut path = [T::FOLDER, "/", name].concat();
    path[T::FOLDER.len()..].make_ascii_lowercase();
    path
}

/// Checks the name of a new entry. A stored one with a longer name can still be read, changed and deleted.
pub(super) fn check_new_name(name: &str) -> Result<(), Refusal> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Refusal::malformed(format!("a name is longer than {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}
