//! Finds the logins that a subject stands for.
//!
//! | id | logins |
//! |---|---|
//! | `token:<accessor>` | that token |
//! | the name of an entity | one through each of its aliases, and each workload that is registered under the name |
//! | a SPIFFE ID, or a workload's name in rules | its registration |
//! | `<name>` or `<mount>/<name>` of a user or role | a login as that user or role |
//! | any other [name](names) of one entity | those of the entity |

use std::collections::HashMap;
use std::sync::Arc;

use keyward_auth::LOGIN_TABLES;
use keyward_auth::external::registered_sessions;
use keyward_cedar::generic::Party;
use keyward_cedar::{Principal, PrincipalKind};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows::{self, StateView};
use keyward_core::identity::token::{LoginOrigin, Session, Token, TokenKind};
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::login::{Account, is_valid_name};
use keyward_core::pipeline::{names, subject};
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_policy::sanitize_policies;
use parking_lot::RwLock;

use super::Stop;
use super::facts::Facts;
use crate::answer::Denial;

/// The most logins of one subject. With more, the decision is false.
const SUBJECT_LOGINS_MAX: usize = 32;
/// The number of cached subjects of a type at which the cache is emptied.
const CACHED_SUBJECTS_MAX: usize = 4096;
/// The metadata in which an auth method notes the role of an alias's last login.
const ROLE_KEYS: [(&str, &str); 4] =
    [("approle", "role_name"), ("jwt", "role"), ("oidc", "role"), ("cert", "cert_name")];

const UNKNOWN: &str = "there is no subject of this type with this id";
const TOO_MANY: &str = "the subject can log in in too many ways: ask about `token:<accessor>`";

/// One way in which a subject can make a request.
pub(super) struct Login {
    /// Unless it `is_token`, the session is not stored and cannot authenticate anybody.
    pub(super) session: Arc<Session>,
    pub(super) principal: Principal,
    pub(super) is_token: bool,
}

/// The logins of a subject, with the generations of [`LOGIN_TABLES`] at which they were found.
type Cached = ([u64; LOGIN_TABLES.len()], Arc<[Login]>);

/// Workloads and users by their id.
struct Cache([(RwLock<HashMap<String, Cached>>, Share); 2]);

impl FromApp for Cache {
    fn from_app(app: &App) -> Self {
        Self(
            ["AuthZEN workloads", "AuthZEN users"]
                .map(|name| (RwLock::default(), Share::new(app, name, CACHED_SUBJECTS_MAX))),
        )
    }
}

impl NodeState for Cache {
    fn on_seal(&self) {
        self.0.iter().for_each(|(subjects, _)| subjects.write().clear());
    }
}

impl Login {
    /// Whether an incident blocks it. A cached login counts as made now.
    pub(super) fn is_blocked(&self, worker: &Worker) -> Result<bool, Refusal> {
        if self.is_token || worker.tables()?.blocks.is_none() {
            return Ok(false);
        }
        subject::is_blocked(worker, &Token { created: worker.app.barrier.now(), ..self.session.token.clone() })
    }

    /// Checks the limits that the token puts on the sender of a request.
    pub(super) fn check_sender(&self, facts: &Facts<'_>) -> Result<(), Denial> {
        let token = &self.session.token;
        let is_near = token.bound_cidrs.is_empty() || facts.source_ip.is_some_and(|ip| token.allows_source(ip));
        let bindings = token.binding.as_ref().zip(facts.binding.as_ref());
        let has_key = !self.is_token || bindings.is_none_or(|(own, stated)| own == stated);
        if is_near && has_key && token.enrols.is_none() { Ok(()) } else { Err(Denial::NoPermit) }
    }
}

pub(super) fn kind(name: &str) -> Result<PrincipalKind, Denial> {
    match name {
        "user" => Ok(PrincipalKind::User),
        "workload" => Ok(PrincipalKind::Workload),
        _ => Err(Denial::schema("`subject.type` must be user or workload")),
    }
}

/// The logins of a subject; never none.
pub(super) fn logins(worker: &Worker, subject: Party<'_>) -> Result<Arc<[Login]>, Stop> {
    let kind = kind(subject.kind)?;
    let (cache, share) = &worker.app.state::<Cache>().0[usize::from(kind == PrincipalKind::User)];

    // Read first: a concurrent change then makes the entry stale, never wrongly current.
    let generations = LOGIN_TABLES.map(|table| worker.app.barrier.generations().of(table));
    let cached = cache.read().get(subject.id).cloned();
    if let Some((_, logins)) = cached.filter(|(found_at, _)| *found_at == generations) {
        return match logins.first().filter(|login| login.is_token) {
            Some(login) if worker.session_by_key(&login.session.key)?.is_none() => Err(Denial::schema(UNKNOWN).into()),
            _ => Ok(logins),
        };
    }

    let logins: Arc<[Login]> = find(worker, kind, subject.id)?.into();
    if logins.is_empty() {
        return Err(Denial::schema(UNKNOWN).into());
    }

    let mut cache = cache.write();
    if share.is_full(cache.len()) {
        cache.clear();
    }
    cache.insert(subject.id.to_owned(), (generations, Arc::clone(&logins)));
    Ok(logins)
}

fn find(worker: &Worker, kind: PrincipalKind, id: &str) -> Result<Vec<Login>, Stop> {
    let accessor = id.strip_prefix("token:");
    let mut has_any_kind = false;
    let sessions = if let Some(accessor) = accessor {
        worker.session_by_accessor(accessor)?.into_iter().collect()
    } else {
        let keyring = worker.app.barrier.keyring().map_err(Refusal::from)?;
        let mut view = StateView { keyring: &keyring, reader: worker.reader() };
        let mut sessions = registered_sessions(worker, id)?;
        match rows::entity_named(&mut view, id)? {
            Some(entity) => {
                let tokens = of_entity(worker, &mut view, entity.id)?;
                // An entity becomes a user or a workload by its first alias.
                has_any_kind = sessions.is_empty() && rows::relations(&mut view, entity.id)?.aliases.is_empty();
                sessions.extend(tokens.into_iter().map(session));
            }
            None if sessions.is_empty() => {
                let mut tokens = of_accounts(worker, &mut view, id)?;
                if tokens.is_empty()
                    && let [party] = names::find(worker, id)?.as_slice()
                    && party.kind != names::Kind::Group
                    && let Some(entity) = party.id
                {
                    tokens = of_entity(worker, &mut view, entity)?;
                }
                sessions.extend(tokens.into_iter().map(session));
            }
            None => {}
        }

        sessions
    };
    if sessions.len() > SUBJECT_LOGINS_MAX {
        return Err(Denial::schema(TOO_MANY).into());
    }

    let mut logins = Vec::new();
    for session in sessions {
        let principal = worker.principal(&session)?;
        if principal.kind == kind || has_any_kind {
            logins.push(Login { session, principal: Principal { kind, ..principal }, is_token: accessor.is_some() });
        }
    }

    Ok(logins)
}

/// The tokens that the entity's aliases would get now. Without an alias at a method with users or roles, it is a token
/// with only the entity's own policies.
fn of_entity(worker: &Worker, view: &mut StateView<'_>, entity: Id) -> Result<Vec<Token>, Stop> {
    let tables = worker.tables()?;
    let mut tokens = Vec::new();
    let mut needs_account = false;
    for alias in rows::aliases_of(view, entity)? {
        let Some(mount) = tables.mounts.by_id(alias.place.mount) else { continue };
        let Some(accounts) = Engine::of(mount).and_then(|engine| engine.accounts) else { continue };
        needs_account = true;

        let key = ROLE_KEYS.iter().find(|(kind, _)| mount.kind == *kind);
        let names = match key.and_then(|(_, key)| alias.metadata.get(*key)) {
            _ if accounts.noun == "user" => vec![alias.place.name.clone()],
            Some(role) => vec![role.clone()],
            // It could be any role, and each one's `deny` must hold.
            None => (accounts.names)(worker, mount)?,
        };
        if tokens.len() + names.len() > SUBJECT_LOGINS_MAX {
            return Err(Denial::schema(TOO_MANY).into());
        }

        for name in names {
            let account = (accounts.find)(worker, mount, &name)?;
            let is_its_own = |it: &Account| it.alias.is_empty() || it.alias.eq_ignore_ascii_case(&alias.place.name);
            let Some(mut account) = account.filter(is_its_own) else { continue };
            account.alias.clone_from(&alias.place.name);
            account.metadata.extend(alias.metadata.clone());
            tokens.push(login_token(worker, mount, account, Some(entity)));
        }
    }

    if !needs_account {
        tokens.push(Token { entity: Some(entity), ..token(worker, Vec::new()) });
    }
    Ok(tokens)
}

/// The tokens of the users and roles with this name. A role whose callers each get an entity is no subject.
fn of_accounts(worker: &Worker, view: &mut StateView<'_>, id: &str) -> Result<Vec<Token>, Refusal> {
    let (at, name) = id.rsplit_once('/').map_or((None, id), |(at, name)| (Some(format!("auth/{at}/")), name));
    let tables = worker.tables()?;
    let mut tokens = Vec::new();
    if !is_valid_name(name) {
        return Ok(tokens);
    }

    for mount in tables.mounts.iter().filter(|mount| at.as_ref().is_none_or(|at| mount.path == *at)) {
        let Some(accounts) = Engine::of(mount).and_then(|engine| engine.accounts) else { continue };
        if let Some(account) = (accounts.find)(worker, mount, name)?.filter(|account| !account.alias.is_empty()) {
            let entity = rows::entity_at(view, mount.id, &account.alias)?;
            // Without an entity this is its name in rules, which a remote decision point must get each time.
            let accessor = format!("{}{name}", mount.path);
            tokens.push(Token { accessor, ..login_token(worker, mount, account, entity) });
        }
    }

    Ok(tokens)
}

fn login_token(worker: &Worker, mount: &Mount, account: Account, entity: Option<Id>) -> Token {
    let Account { alias, form, source_cluster, metadata, settings } = account;
    Token {
        is_person: Some(form.is_person()),
        entity,
        login: Some(LoginOrigin { mount: mount.id, alias }),
        source_cluster,
        meta: Some(metadata),
        scopes: settings.scopes,
        bound_cidrs: settings.bound_cidrs,
        ..token(worker, sanitize_policies(&settings.policies, !settings.no_default_policy))
    }
}

fn token(worker: &Worker, policies: Vec<String>) -> Token {
    let barrier = &worker.app.barrier;
    Token::new(TokenKind::Service, "", policies, barrier.now(), barrier.entropy())
}

fn session(token: Token) -> Arc<Session> {
    Arc::new(Session::new([0; 32], token, Vec::new()))
}
