//! The subject of an authorization query: a real token, or a synthetic one for a policy, entity, user or group.

use std::sync::Arc;

use keyward_model::{Id, Table};
use keyward_policy::{Subject, sanitize_policies, template};

use crate::error::Refusal;
use crate::identity::subjects::identity::Identity;
use crate::identity::subjects::{ancestors, rows};
use crate::identity::token::{LoginOrigin, Session, Token, TokenKind};
use crate::pipeline::context::Context;
use crate::pipeline::endpoint::Engine;
use crate::pipeline::login::Account;
use crate::request::input::invalid;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

const INVALID_FORM: &str = "`subject` must be \"self\", or `policy:`, `entity:`, `user:` or `group:` with a name, or `token:` with an accessor";
const NOT_FOUND: &str = "`subject` does not exist";
const AMBIGUOUS: &str = "this name exists in several auth methods: write `user:<mount>/<name>`";

/// Resolves a subject such as `policy:app` to a session.
///
/// # Errors
/// The subject is malformed or does not exist, or a row cannot be read.
pub fn resolve(context: &Context<'_>, subject: &str) -> Result<Arc<Session>, Refusal> {
    let worker = context.worker;
    let (kind, name) = subject.split_once(':').unwrap_or((subject, ""));
    let found = match kind {
        "self" if name.is_empty() => Some(Arc::clone(context.session()?)),
        // The policy need not exist: a token can be created with it, and has no rights.
        "policy" if !name.is_empty() => Some(session(token(worker, vec![name.to_lowercase()]))),
        "entity" => entity(worker, name)?.map(|id| session(Token { entity: Some(id), ..token(worker, Vec::new()) })),
        "user" => user(worker, name)?,
        "group" => group(worker, name)?,
        "token" => worker.session_by_accessor(name)?,
        _ => return Err(invalid(INVALID_FORM)),
    };
    found.ok_or_else(|| invalid(NOT_FOUND))
}

/// The session that a login as this user or role would create now.
pub fn login_session(worker: &Worker, mount: &Mount, holder: Account) -> Result<Arc<Session>, Refusal> {
    let keyring = worker.app.barrier.keyring()?;
    let mut reader = rows::StateView { keyring: &keyring, reader: worker.reader() };
    let entity = rows::entity_at(&mut reader, mount.id, &holder.alias)?;
    let policies = sanitize_policies(&holder.settings.policies, !holder.settings.no_default_policy);
    let login = Some(LoginOrigin { mount: mount.id, alias: holder.alias });
    let is_person = Some(holder.form.is_person());
    Ok(session(Token { entity, is_person, login, meta: Some(holder.metadata), ..token(worker, policies) }))
}

fn token(worker: &Worker, policies: Vec<String>) -> Token {
    let barrier = &worker.app.barrier;
    let token = Token::new(TokenKind::Service, "", policies, barrier.now(), barrier.entropy());
    // A random name would make each run of the request a new question for the remote decision point.
    Token { accessor: "hypothetical".into(), ..token }
}

/// A synthetic session. It is not stored, so it cannot be used to authenticate.
fn session(token: Token) -> Arc<Session> {
    Arc::new(Session::new([0; 32], token, Vec::new()))
}

fn entity(worker: &Worker, name: &str) -> Result<Option<Id>, Refusal> {
    let keyring = worker.app.barrier.keyring()?;
    let mut reader = rows::StateView { keyring: &keyring, reader: worker.reader() };
    let found = match Id::from_uuid(name) {
        Some(id) => rows::resolve_entity(&mut reader, id)?,
        None => rows::entity_named(&mut reader, name)?,
    };
    Ok(found.map(|entity| entity.id))
}

fn user(worker: &Worker, name: &str) -> Result<Option<Arc<Session>>, Refusal> {
    let (at, name) = name.rsplit_once('/').map_or((None, name), |(at, name)| (Some(at), name));
    let tables = worker.tables()?;
    let mut found = Vec::new();
    for mount in tables.mounts.iter() {
        let Some(holders) = Engine::of(mount).and_then(|engine| engine.accounts) else { continue };
        if at.is_none_or(|at| auth_mount_name(mount) == at)
            && let Some(holder) = (holders.find)(worker, mount, name)?
        {
            found.push((mount, holder));
        }
    }
    match found.pop() {
        Some(_) if !found.is_empty() => Err(invalid(AMBIGUOUS)),
        Some((mount, holder)) => login_session(worker, mount, holder).map(Some),
        None => Ok(None),
    }
}

/// An auth method's mount path, without `auth/` and the trailing slash.
pub fn auth_mount_name(mount: &Mount) -> &str {
    mount.path.strip_prefix("auth/").unwrap_or(&mount.path).trim_end_matches('/')
}

/// A synthetic member of this group and its ancestors only.
fn group(worker: &Worker, name: &str) -> Result<Option<Arc<Session>>, Refusal> {
    // Read first, so that a concurrent change makes the result look stale, never wrongly fresh.
    let generation = worker.app.barrier.generations().of(Table::Subjects);
    let keyring = worker.app.barrier.keyring()?;
    let mut reader = rows::StateView { keyring: &keyring, reader: worker.reader() };
    let Some(group) = rows::group_named(&mut reader, name)? else { return Ok(None) };
    let mut ids = ancestors::all(group.id, |of| Ok::<_, Refusal>(rows::relations(&mut reader, of)?.groups))?;
    ids.insert(group.id);
    let (mut policies, mut groups) = (Vec::new(), Vec::new());
    for id in ids {
        let Some(group) = rows::group(&mut reader, id)? else { continue };
        policies.extend(group.policies);
        groups.push(template::Group { id: id.to_uuid(), name: group.name, metadata: group.metadata });
    }
    policies.sort_unstable();
    policies.dedup();
    let member = template::Entity { name: format!("group:{name}"), ..template::Entity::default() };
    let identity = Identity { enabled: true, policies, subject: Subject { entity: Some(member), groups } };
    let session = session(Token { entity: Some(group.id), ..token(worker, Vec::new()) });
    session.identity.store(Some(Arc::new((generation, Arc::new(identity)))));
    Ok(Some(session))
}
