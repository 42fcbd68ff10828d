//! Routes a native API request to an action and validates its arguments. Syntax only; no state is read.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::header;
use keyward_api::reads::{READ_FIELDS, ReadQuery, ReadRequest};
use keyward_api::route::{Method, Route};
use keyward_api::routes::execute::{REMOVE_EGRESS_RULES, SET_EGRESS_RULES};
use keyward_api::routes::rotations::{REMOVE_SECRET_SCHEDULE, SET_SECRET_SCHEDULE};
use keyward_api::routes::secrets as routes;
use keyward_api::secret_changes::{AddVersionRequest, CreateSecretRequest, SetAliasRequest};
use keyward_api::secrets::FolderQuery;
use keyward_api::{Nullable, SecretJson};
use keyward_core::authorization::secret::{Lifecycle, VersionSelector};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::declared::read_input;
use keyward_core::request::input;
use keyward_core::request::input::{INVALID_AFTER, Members, Query, invalid};
use keyward_core::request::{KV2_SEGMENTS, Request};
use keyward_core::tables::mounts::Mount;
use keyward_kv::{Attributes, DESCRIPTION, Demote, Disable, Expected, Scope, Status, is_label_value};
use keyward_model::secret_uri::Form;
use keyward_model::{Id, SecretUri, Timestamp, secret_uri};
use keyward_policy::Operation;
use keyward_wire::fields::Params;
use keyward_wire::json::{Kind as Json, Raw};
use serde::de::DeserializeOwned;

use super::folder;
use super::read_params::ReadParams;

/// The mount used when a request names none.
const MOUNT_DEFAULT: &str = "secret";
/// Maximum length of a team, strategy or key, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Maximum cursor length, in bytes.
const CURSOR_BYTES_MAX: usize = 1024;

/// An action with its arguments.
#[derive(Debug)]
pub(super) enum Action {
    /// Creates a secret without versions, with the given attributes and custom metadata.
    Create(Attributes, BTreeMap<String, String>),
    /// Writes a version.
    Write { value: SecretJson, status: Status, expected: Option<u64>, expires: Option<Timestamp> },
    /// Reads the value of a version, or one key of it.
    Read(ReadParams),
    /// Reads a secret's metadata.
    Show(View),
    /// Lists a folder.
    List { after: String, limit: usize },
    /// Changes aliases, version status or attributes.
    Lifecycle(Lifecycle),
    /// Sets or removes the schedule. The settings stay in the request body.
    Schedule,
    /// Sets or removes the egress rules. They stay in the request body.
    Egress,
}

/// The part of the metadata to return.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum View {
    /// The secret itself.
    Secret,
    /// Its versions.
    Versions,
    /// Its aliases.
    Aliases,
}

/// How a request addresses its target.
pub(super) enum Target {
    /// By its id.
    Id(Id),
    /// By mount and path.
    Path { mount: String, path: String },
    /// A folder, by its URI; its path may be empty.
    Folder { scheme: String, mount: String, path: String },
    /// By its URI.
    Uri(SecretUri),
    /// By the reference of a library, whose mount is already found.
    Resolved(Arc<Mount>, String),
}

/// Parses the method, path, query and body.
///
/// # Errors
/// The request is malformed, or matches no endpoint.
pub(super) fn read(request: &Request, params: &Params<'_>) -> Result<(Action, Target), Refusal> {
    let sent = Sent { request, params };
    if sent.is(&routes::READ_SECRET) {
        return read_of_value(request, params);
    }

    let below = request.path.split_once('/').map(|(_, below)| below);
    if let Some(id) = below.and_then(|below| Id::from_uuid(below.split('/').next()?)) {
        return Ok((by_id(sent)?, Target::Id(id)));
    }

    if let Some(path) = below.filter(|_| sent.has_method(routes::READ_SECRET_BY_PATH.declaration.method)) {
        read_by_path(sent, path)
    } else if sent.is(&routes::LIST_SECRETS) {
        list(sent.input(&routes::LIST_SECRETS)?)
    } else if sent.is(&routes::CREATE_SECRET) {
        create(sent.input(&routes::CREATE_SECRET)?)
    } else if sent.is(&routes::SET_OWNER_BY_URI) {
        let body = sent.input(&routes::SET_OWNER_BY_URI)?;
        let uri = SecretUri::parse(&body.uri, Form::Secret)?;
        if uri.key().is_some() || uri.selector().is_some() {
            return Err(invalid("`uri` must name a secret, without key and version"));
        }
        Ok((Action::Lifecycle(Lifecycle::SetOwner(short_string(body.owner_team, INVALID_TEAM)?)), Target::Uri(uri)))
    } else {
        Err(Refusal::UnsupportedOperation)
    }
}

/// Parses the read of a value that its body names, which an emergency access makes at a path of its own.
///
/// # Errors
/// The request is malformed.
pub(super) fn read_of_value(request: &Request, params: &Params<'_>) -> Result<(Action, Target), Refusal> {
    Sent { request, params }.refuse_query()?;
    read_by_body(Members::of(params.body(), &READ_FIELDS)?)
}

/// Error message for an invalid `ownerTeam`.
const INVALID_TEAM: &str = "`ownerTeam` must be a string of 1 to 128 bytes";
const INVALID_ENVIRONMENT: &str =
    "`environment` must be one segment that is neither an id nor a reserved KV v2 path segment";

/// A request whose route is sought.
#[derive(Clone, Copy)]
struct Sent<'a> {
    request: &'a Request,
    params: &'a Params<'a>,
}

impl<'a> Sent<'a> {
    fn has_method(self, method: Method) -> bool {
        matches!(
            (self.request.operation, method),
            (Operation::Read, Method::Get)
                | (Operation::Update, Method::Post | Method::Put)
                | (Operation::Delete, Method::Delete)
        )
    }

    /// The texts of the wildcards, if the request is one to this route.
    fn to<In, Out, const N: usize>(self, route: &Route<In, Out, N>) -> Option<[&'a str; N]> {
        self.has_method(route.declaration.method).then(|| route.captures(&self.request.path))?
    }

    fn is<In, Out, const N: usize>(self, route: &Route<In, Out, N>) -> bool {
        self.to(route).is_some()
    }

    fn input<In: DeserializeOwned, Out, const N: usize>(self, route: &Route<In, Out, N>) -> Result<In, Refusal> {
        read_input(self.request, self.params, route)
    }

    /// Like [`Self::to`] for a route without input, which it refuses.
    fn bare<Out, const N: usize>(self, route: &Route<(), Out, N>) -> Result<Option<[&'a str; N]>, Refusal> {
        self.to(route).map(|wildcards| self.input(route).map(|()| wildcards)).transpose()
    }

    fn refuse_query(self) -> Result<(), Refusal> {
        Query::read(&self.request.query, &[]).map(drop)
    }
}

fn read_by_path(sent: Sent<'_>, path: &str) -> Result<(Action, Target), Refusal> {
    if !path.contains('/') {
        return Err(invalid("the path of a secret is `<environment>/<path>`"));
    }

    // Most reads have no query, and need no parser for it.
    let ReadQuery { version, alias, key: name } =
        if sent.request.query.is_empty() { ReadQuery::default() } else { sent.input(&routes::READ_SECRET_BY_PATH)? };
    let version = selector(version.as_deref(), alias.as_deref())?;
    let path = secret_uri::parse_path(path)?;
    let reading = ReadParams { version, key: key(name.as_deref())?, purpose: None, uri: None };
    Ok((Action::Read(reading), Target::Path { mount: MOUNT_DEFAULT.to_owned(), path }))
}

fn list(query: FolderQuery) -> Result<(Action, Target), Refusal> {
    let limit = input::page_size(query.limit)?;
    let after = query.after.unwrap_or_default();
    if after.len() > CURSOR_BYTES_MAX {
        return Err(invalid(INVALID_AFTER));
    }

    let (scheme, mount, path) = folder::read(&query.prefix).map_err(Refusal::Problem)?;
    Ok((Action::List { after, limit }, Target::Folder { scheme, mount, path }))
}

fn create(body: CreateSecretRequest) -> Result<(Action, Target), Refusal> {
    let team = short_string(body.owner_team, INVALID_TEAM)?;
    let strategy = short_string(body.rotation_strategy, "`rotationStrategy` must be a string of 1 to 128 bytes")?;
    let classification = body.classification.map_or(Ok(Attributes::UNSET.classification), classification)?;
    let mount = body.mount.unwrap_or_else(|| MOUNT_DEFAULT.to_owned());
    let path = path_in(&body.environment, &body.path)?;

    let mut metadata = BTreeMap::from([
        ("owner_team".to_owned(), team.clone()),
        ("rotation_strategy".to_owned(), strategy),
        ("classification".to_owned(), classification.to_string()),
    ]);
    metadata.extend(description(&body.description)?.map(|text| (DESCRIPTION.to_owned(), text)));
    let attributes = Attributes { classification, owner_team: Some(team), ..Attributes::UNSET };
    Ok((Action::Create(attributes, metadata), Target::Path { mount, path }))
}

/// The member `description`; `None` if it is absent, null or empty.
fn description(given: &Nullable<String>) -> Result<Option<String>, Refusal> {
    match given.get().filter(|text| !text.is_empty()) {
        Some(text) if !is_label_value(text) => Err(invalid("`description` must be one line of at most 512 bytes")),
        text => Ok(text.cloned()),
    }
}

fn classification(level: u8) -> Result<u8, Refusal> {
    let fits = level <= Attributes::CLASSIFICATION_MAX;
    if fits { Ok(level) } else { Err(invalid("`classification` must be a number from 0 to 4")) }
}

fn selector(version: Option<&str>, alias: Option<&str>) -> Result<VersionSelector, Refusal> {
    match (version, alias) {
        (Some(_), Some(_)) => Err(Refusal::Problem(Problem::VERSION_ALIAS_CONFLICT)),
        (Some(number), None) => input::version(number).map(VersionSelector::Number),
        (None, Some(name)) => input::alias(name).map(VersionSelector::Alias),
        (None, None) => Ok(VersionSelector::Current),
    }
}

// For speed, a read does not build its message. A change of the message stops here, since it needs one below too.
const _: fn(ReadRequest) =
    |ReadRequest { uri: _, secret_id: _, environment: _, path: _, version: _, alias: _, key: _, purpose: _ }| ();

fn read_by_body(body: Members<'_>) -> Result<(Action, Target), Refusal> {
    if let Some(uri) = body.text("uri", "`uri` must be the URI of a secret")? {
        return ReadParams::by_uri(&uri, body).map(|(reading, target)| (Action::Read(reading), target));
    }

    let name = body.text("alias", "`alias` must be a string")?;
    let version = selector(body.get("version").map(Raw::text), name.as_deref())?;

    let key = key(body.text("key", "`key` must be a string")?.as_deref())?;
    let target = match body.text("secretId", "`secretId` must be the id of a secret")? {
        None => Target::Path { mount: MOUNT_DEFAULT.to_owned(), path: path_of(body)? },
        Some(_) if body.get("environment").is_some() || body.get("path").is_some() => {
            return Err(invalid("give either `secretId`, or `environment` and `path`"));
        }
        Some(id) => Target::Id(Id::from_uuid(&id).ok_or_else(|| invalid("`secretId` must be the id of a secret"))?),
    };
    Ok((Action::Read(ReadParams { version, key, purpose: input::purpose(body)?, uri: None }), target))
}

/// Parses an action on a secret that is addressed by its id.
fn by_id(sent: Sent<'_>) -> Result<Action, Refusal> {
    Ok(if sent.is(&routes::ADD_VERSION) {
        write(sent.input(&routes::ADD_VERSION)?)?
    } else if sent.bare(&routes::GET_SECRET)?.is_some() {
        Action::Show(View::Secret)
    } else if sent.bare(&routes::LIST_VERSIONS)?.is_some() {
        Action::Show(View::Versions)
    } else if sent.bare(&routes::LIST_ALIASES)?.is_some() {
        Action::Show(View::Aliases)
    } else if sent.is(&SET_SECRET_SCHEDULE) || sent.is(&REMOVE_SECRET_SCHEDULE) {
        sent.refuse_query().map(|()| Action::Schedule)?
    } else if sent.is(&SET_EGRESS_RULES) || sent.is(&REMOVE_EGRESS_RULES) {
        sent.refuse_query().map(|()| Action::Egress)?
    } else {
        Action::Lifecycle(lifecycle(sent)?)
    })
}

fn lifecycle(sent: Sent<'_>) -> Result<Lifecycle, Refusal> {
    Ok(if let Some([_, name]) = sent.to(&routes::SET_ALIAS) {
        let name = input::alias(name)?;
        set_alias(sent.request, &sent.input(&routes::SET_ALIAS)?, name)?
    } else if let Some([_, name]) = sent.to(&routes::REMOVE_ALIAS) {
        let name = input::alias(name)?;
        let version = input::version(&sent.input(&routes::REMOVE_ALIAS)?.expected_version)?;
        Lifecycle::RemoveAlias {
            name,
            expected: Expected { version: Some(version), revision: revision(sent.request)? },
        }
    } else if let Some([_, number]) = sent.to(&routes::DISABLE_VERSION) {
        let number = input::version(number)?;
        let body = sent.input(&routes::DISABLE_VERSION)?;
        Lifecycle::Disable(number, if body.emergency { Disable::Emergency } else { Disable::Ordinary }, body.keys)
    } else if let Some([_, number]) = sent.bare(&routes::ENABLE_VERSION)? {
        Lifecycle::Enable(input::version(number)?)
    } else if let Some([_, number]) = sent.bare(&routes::DESTROY_VERSION)? {
        Lifecycle::Destroy(input::version(number)?)
    } else if let Some([_, number]) = sent.bare(&routes::UNDELETE_VERSION)? {
        Lifecycle::Undelete(Scope::Version(input::version(number)?))
    } else if let Some([_, number]) = sent.bare(&routes::DELETE_VERSION)? {
        Lifecycle::Delete(Scope::Version(input::version(number)?))
    } else if sent.is(&routes::SET_OWNER) {
        Lifecycle::SetOwner(short_string(sent.input(&routes::SET_OWNER)?.owner_team, INVALID_TEAM)?)
    } else if sent.is(&routes::SET_DESCRIPTION) {
        Lifecycle::Describe(description(&sent.input(&routes::SET_DESCRIPTION)?.description)?)
    } else if sent.is(&routes::SET_CLASSIFICATION) {
        let body = sent.input(&routes::SET_CLASSIFICATION)?;
        Lifecycle::Classify { classification: classification(body.classification)?, egress_only: body.egress_only }
    } else if sent.bare(&routes::DELETE_SECRET)?.is_some() {
        Lifecycle::Delete(Scope::Secret)
    } else if sent.bare(&routes::UNDELETE_SECRET)?.is_some() {
        Lifecycle::Undelete(Scope::Secret)
    } else {
        return Err(Refusal::UnsupportedOperation);
    })
}

fn write(body: AddVersionRequest) -> Result<Action, Refusal> {
    if !matches!(crate::raw(&body.value).kind(), Json::String | Json::Object) {
        return Err(invalid("`value` must be a string or an object"));
    }

    let status = match body.status.as_str() {
        "PENDING" => Status::Pending,
        "CURRENT" => Status::Current,
        _ => return Err(invalid("`status` must be \"PENDING\" or \"CURRENT\"")),
    };

    let message =
        "`expected_version` must be given: the version that `current` points to (0 if there is none), or null for any";
    let expected = match body.expected_version {
        // A pending version replaces nothing, so there is no update to lose.
        Nullable::Absent if status == Status::Pending => None,
        Nullable::Absent => return Err(invalid(message)),
        Nullable::Present(expected) => expected,
    };
    Ok(Action::Write { value: body.value, status, expected, expires: expiry(&body.expires_at)? })
}

/// The member `expiresAt`; `None` if it is absent, null, or a date such as the year 9999 that means "never".
fn expiry(given: &Nullable<String>) -> Result<Option<Timestamp>, Refusal> {
    const MESSAGE: &str = "`expiresAt` must be a time with its zone, like \"2027-01-31T12:00:00Z\"";
    let Some(text) = given.get() else { return Ok(None) };
    let at = Timestamp::parse_expiry(text).ok_or_else(|| invalid(MESSAGE))?;
    Ok((at != Timestamp::MAX).then_some(at))
}

fn set_alias(request: &Request, body: &SetAliasRequest, name: String) -> Result<Lifecycle, Refusal> {
    let version = body.version;
    if !input::is_version(version) {
        return Err(invalid("`version` must be a version number"));
    }

    let expected = Expected { version: body.expected_previous_version.get().copied(), revision: revision(request)? };
    let demote = match body.demote.as_deref() {
        None => Demote::Previous(None),
        Some("disable") if name == "current" => Demote::Disable,
        Some(_) => return Err(invalid("`demote` must be \"disable\", and applies only to the alias `current`")),
    };
    let demote = (name == "current").then_some(demote);
    Ok(Lifecycle::SetAlias { name, version, expected, demote })
}

/// Parses the quoted revision in `If-Match`.
fn revision(request: &Request) -> Result<Option<u64>, Refusal> {
    let mut values = request.headers.get_all(header::IF_MATCH).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let text = value.to_str().ok().and_then(|text| text.strip_prefix('"')?.strip_suffix('"'));
    let number = text.filter(|text| text.bytes().all(|b| b.is_ascii_digit())).and_then(|text| text.parse().ok());
    match (number, values.next()) {
        (Some(number), None) => Ok(Some(number)),
        _ => Err(invalid("`If-Match` must be the revision of the alias, in quotes")),
    }
}

/// The members `environment` and `path`, decoded.
fn path_of(body: Members<'_>) -> Result<String, Refusal> {
    let required = |name, message| body.text(name, message)?.ok_or_else(|| invalid(message));
    let environment = required("environment", INVALID_ENVIRONMENT)?;
    path_in(&environment, &required("path", "`path` must be the secret's path below its environment")?)
}

fn path_in(environment: &str, path: &str) -> Result<String, Refusal> {
    if environment.contains('/') || KV2_SEGMENTS.contains(&environment) || Id::from_uuid(environment).is_some() {
        return Err(invalid(INVALID_ENVIRONMENT));
    }
    Ok(secret_uri::parse_path(&format!("{environment}/{path}"))?)
}

fn short_string(text: String, message: &'static str) -> Result<String, Refusal> {
    let fits = !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.chars().all(keyward_wire::gotext::is_printable);
    if fits { Ok(text) } else { Err(invalid(message)) }
}

fn key(name: Option<&str>) -> Result<Option<String>, Refusal> {
    match name {
        Some(name) if name.is_empty() || name.len() > NAME_BYTES_MAX => {
            Err(invalid("`key` must be a string of 1 to 128 bytes"))
        }
        other => Ok(other.map(str::to_owned)),
    }
}
